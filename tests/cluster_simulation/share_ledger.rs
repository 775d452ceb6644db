//! What the leaders of share partitions have delivered, confirmed and written, and the invariants
//! of that.
//!
//! A response can leave its broker long after its records were acquired, and a deposed leader
//! delivers until its next write is fenced. So each event has the [`Moment`] at which the leader
//! acted, and belongs to one [`Load`] of the share partition.

use crate::checker::{Invariant, Violation};
use crate::committed_log::CommittedLog;
use crate::scenario::{DELIVERY_LIMIT, RECORD_LOCK_MS};
use kafka_coordination::broker::ShareState;
use kafka_coordination::{Monotonic, TopicIdPartition};
use std::collections::{BTreeMap, BTreeSet};

// The acknowledgement types.
pub(crate) const GAP: i8 = 0;
pub(crate) const ACCEPT: i8 = 1;
pub(crate) const RELEASE: i8 = 2;
pub(crate) const REJECT: i8 = 3;
pub(crate) const RENEW: i8 = 4;

// Delivery states.
const AVAILABLE: i8 = 0;
const ACKNOWLEDGED: i8 = 2;

/// When and where something happened. `sequence` orders the events of one millisecond.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment {
    pub(crate) broker: i32,
    pub(crate) now: Monotonic,
    pub(crate) sequence: u64,
}

/// A leader's `ReadShareGroupState`.
#[derive(Clone, Copy, Debug)]
struct Load {
    at: Moment,
    leader_epoch: i32,
}

/// A lock on a record, from its acquisition or its renewal.
#[derive(Clone, Debug)]
struct Hold {
    member: String,
    at: Moment,
    load: Load,
    is_renewal: bool,
}

/// What is known of one offset.
#[derive(Default)]
struct Record {
    holds: Vec<Hold>,
    /// Who has asked to release it, and when.
    releases: Vec<(String, Moment)>,
    /// The types with which members have acknowledged it.
    acknowledgements: BTreeSet<i8>,
    /// When an acceptance was confirmed, and by which load.
    confirmations: Vec<(Moment, Load)>,
    /// Whether a leader has written, with a reason, that it is finished.
    is_finished: bool,
    /// Whether Kafka's protocol allows a delivery after a confirmed acceptance.
    may_be_redelivered: bool,
}

#[derive(Default)]
pub(crate) struct ShareLedger {
    loads: BTreeMap<TopicIdPartition, Vec<Load>>,
    records: BTreeMap<(TopicIdPartition, i64), Record>,
    /// When a broker has seen a connection of a member end.
    disconnections: Vec<(String, Moment)>,
    /// When a broker has got a member's last request. The release follows at some later time.
    closes: Vec<(String, Moment)>,
}

const fn violation(invariant: Invariant, detail: String) -> Result<(), Violation> {
    Err(Violation { invariant, detail })
}

impl ShareLedger {
    fn record(&mut self, id: TopicIdPartition, offset: i64) -> &mut Record {
        self.records.entry((id, offset)).or_default()
    }

    fn load_at(&self, id: TopicIdPartition, at: Moment) -> Load {
        let is_before = |it: &&Load| it.at.broker == at.broker && it.at.sequence < at.sequence;
        *self.loads[&id].iter().rfind(is_before).expect("a share partition is loaded before use")
    }

    pub(crate) fn loading(&mut self, id: TopicIdPartition, leader_epoch: i32, at: Moment) {
        self.loads.entry(id).or_default().push(Load { at, leader_epoch });
    }

    pub(crate) fn disconnected(&mut self, member: String, at: Moment) {
        self.disconnections.push((member, at));
    }

    pub(crate) fn closing(&mut self, member: String, at: Moment) {
        self.closes.push((member, at));
    }

    /// A broker has received an acknowledgement.
    pub(crate) fn acknowledging(
        &mut self,
        (id, offset, kind): (TopicIdPartition, i64, i8),
        member: &str,
        at: Moment,
    ) {
        let record = self.record(id, offset);
        record.acknowledgements.insert(kind);
        record.releases.extend((kind == RELEASE).then(|| (member.into(), at)));
    }

    /// A broker confirms the acknowledgement that it got at `received`.
    pub(crate) fn confirmed(
        &mut self,
        (id, offset, kind): (TopicIdPartition, i64, i8),
        member: &str,
        received: Moment,
        at: Moment,
    ) {
        let load = self.load_at(id, received);
        let record = self.record(id, offset);
        if kind == ACCEPT {
            record.confirmations.push((at, load));
        } else if kind == RENEW {
            record.holds.push(Hold { member: member.into(), at: received, load, is_renewal: true });
        }
    }

    /// A broker responds with a record that `member` acquired at `at`.
    pub(crate) fn delivered(
        &mut self,
        (id, offset): (TopicIdPartition, i64),
        member: &str,
        at: Moment,
        log: &CommittedLog,
    ) -> Result<(), Violation> {
        let load = self.load_at(id, at);
        let hold = Hold { member: member.into(), at, load, is_renewal: false };
        if offset >= log.readable_end(true) || log.is_aborted(offset) {
            return violation(Invariant::NoAbortedRecord, format!("{id:?}@{offset}: {hold:?}"));
        }
        self.record(id, offset).holds.push(hold.clone());
        let record = &self.records[&(id, offset)];

        let mut confirmations = record.confirmations.iter();
        let earlier = confirmations
            .find(|it| it.0.sequence < at.sequence && it.1.leader_epoch <= load.leader_epoch);
        // A new leader may still have records that its predecessor has deleted and forgotten.
        if earlier.is_some() && !record.may_be_redelivered && offset >= log.start_offset {
            let detail = format!("{id:?}@{offset}: {hold:?} after {earlier:?}");
            return violation(Invariant::NoDeliveryAfterAcceptance, detail);
        }
        for other in record.holds.iter().filter(|it| it.load.at.sequence == load.at.sequence) {
            if self.is_held_at(record, other, at)
                || !other.is_renewal && self.is_held_at(record, &hold, other.at)
            {
                let detail = format!("{id:?}@{offset}: {hold:?} and {other:?}");
                return violation(Invariant::OneMemberPerRecord, detail);
            }
        }
        Ok(())
    }

    /// Whether `hold` began before `at`, and nothing can have ended it since.
    fn is_held_at(&self, record: &Record, hold: &Hold, at: Moment) -> bool {
        let has_event = |events: &[(String, Moment)], since: u64| {
            events.iter().any(|(member, it)| {
                (member, it.broker) == (&hold.member, at.broker)
                    && (since..at.sequence).contains(&it.sequence)
            })
        };
        hold.at.sequence < at.sequence
            && at.now.millis_since(hold.at.now) < RECORD_LOCK_MS.into()
            && !has_event(&record.releases, hold.at.sequence)
            && !has_event(&self.disconnections, hold.at.sequence)
            && !has_event(&self.closes, 0)
    }

    /// A leader writes `state`. It must have a reason for each offset that it finishes or passes.
    pub(crate) fn writing(
        &mut self,
        id: TopicIdPartition,
        state: &ShareState,
        log: &CommittedLog,
    ) -> Result<(), Violation> {
        const INVARIANT: Invariant = Invariant::RecordIsDeliveredOrArchived;
        for batch in state.batches.iter().filter(|it| it.delivery_state != AVAILABLE) {
            let is_accepted = batch.delivery_state == ACKNOWLEDGED;
            let is_given_up = !is_accepted && batch.delivery_count == DELIVERY_LIMIT as i16;
            let reasons: &[i8] = if is_accepted { &[ACCEPT] } else { &[REJECT, GAP] };
            for offset in batch.first_offset..=batch.last_offset {
                let record = self.record(id, offset);
                if !is_given_up && !reasons.iter().any(|it| record.acknowledgements.contains(it)) {
                    return violation(INVARIANT, format!("{id:?}@{offset} is in {batch:?}"));
                }
                record.is_finished = true;
                // The timeout of the last delivery counts before it is stored, and any
                // acknowledgement below the start offset succeeds.
                record.may_be_redelivered |= is_given_up;
            }
        }
        match self.first_unfinished(id, log).filter(|offset| *offset < state.start_offset) {
            Some(offset) => violation(INVARIANT, format!("{id:?}@{offset} is below {state:?}")),
            None => Ok(()),
        }
    }

    /// A share coordinator gets an `InitializeShareGroupState`. As in Kafka, one that is repeated
    /// or late erases the state.
    pub(crate) fn initializing(&mut self, id: TopicIdPartition) {
        for (_, record) in self.records.range_mut((id, 0)..(id, i64::MAX)) {
            record.may_be_redelivered |= record.is_finished;
        }
    }

    /// The first record that the group may read, and that no leader has finished.
    pub(crate) fn first_unfinished(&self, id: TopicIdPartition, log: &CommittedLog) -> Option<i64> {
        let batches = log.batches_from(log.start_offset).iter();
        let mut offsets = batches
            .filter(|it| !log.is_control(it.base_offset) && !log.is_aborted(it.base_offset))
            .flat_map(|it| it.base_offset.max(log.start_offset)..it.end_offset);
        offsets.find(|offset| !self.records.get(&(id, *offset)).is_some_and(|it| it.is_finished))
    }
}
