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

/// A leader's response that an acceptance has succeeded.
#[derive(Clone, Copy, Debug)]
struct Confirmation {
    at: Moment,
    load: Load,
    /// Whether the same load had archived the record after its last delivery.
    is_given_up: bool,
    /// Whether a leader had deleted the record from its log.
    is_deleted: bool,
}

/// What is known of one offset.
#[derive(Default)]
struct Record {
    holds: Vec<Hold>,
    /// Who has asked to release it, and when.
    releases: Vec<(String, Moment)>,
    /// The types with which members have acknowledged it.
    acknowledgements: BTreeSet<i8>,
    confirmations: Vec<Confirmation>,
    /// Whether a leader has written, with a reason, that it is finished.
    is_finished: bool,
    /// The loads that have archived it after its last delivery, by their sequence.
    given_up_by: BTreeSet<u64>,
    /// Whether a write has succeeded in which it is finished.
    is_stored: bool,
    /// The sequence of the last initialization that may have erased that it is finished.
    erased_at: Option<u64>,
}

impl Record {
    /// Whether Kafka's protocol lets `load` deliver the record after `confirmation`, while its broker
    /// knows `leader_epoch`. A repair of any case would change what Kafka's peers see.
    fn may_redeliver(&self, confirmation: Confirmation, load: Load, leader_epoch: i32) -> bool {
        let Confirmation { load: confirmer, is_given_up, is_deleted, .. } = confirmation;
        // Acquiring sends no request, so a deposed leader delivers until it learns of its successor.
        // The alternative is a call to the share coordinator for each fetch.
        let is_deposed = leader_epoch < confirmer.leader_epoch;
        // An acknowledgement below the start offset succeeds without a write, and must: clients
        // repeat those whose response was lost. The start offset passes two kinds of records before
        // that is stored: those whose last lock has timed out, and deleted ones, which the next
        // leader may still have.
        let is_stored = self.is_stored && self.erased_at.is_none();
        let is_unstored = (is_given_up || is_deleted) && !is_stored;
        // An initialization that is late or repeated equals that of an `AlterShareGroupOffsets`,
        // which must erase the state: Kafka 4.4.0 sends both with the group epoch, and does not
        // raise it for the latter.
        let is_erased = self.erased_at.is_some_and(|it| confirmer.at.sequence < it);
        load.at.sequence != confirmer.at.sequence && (is_deposed || is_unstored || is_erased)
    }
}

#[derive(Default)]
pub(crate) struct ShareLedger {
    loads: BTreeMap<TopicIdPartition, Vec<Load>>,
    records: BTreeMap<(TopicIdPartition, i64), Record>,
    /// The highest state epoch that a leader has loaded and then written with.
    state_epochs: BTreeMap<TopicIdPartition, i32>,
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
        (received, at): (Moment, Moment),
        is_deleted: bool,
    ) {
        let load = self.load_at(id, received);
        let record = self.record(id, offset);
        if kind == ACCEPT {
            let is_given_up = record.given_up_by.contains(&load.at.sequence);
            record.confirmations.push(Confirmation { at, load, is_given_up, is_deleted });
        } else if kind == RENEW {
            record.holds.push(Hold { member: member.into(), at: received, load, is_renewal: true });
        }
    }

    /// A broker responds with a record that `member` acquired at `at`, when the broker knew
    /// `leader_epoch`.
    pub(crate) fn delivered(
        &mut self,
        (id, offset): (TopicIdPartition, i64),
        member: &str,
        (at, leader_epoch): (Moment, i32),
        log: &CommittedLog,
    ) -> Result<(), Violation> {
        let load = self.load_at(id, at);
        let hold = Hold { member: member.into(), at, load, is_renewal: false };
        if offset >= log.readable_end(true) || log.is_aborted(offset) {
            return violation(Invariant::NoAbortedRecord, format!("{id:?}@{offset}: {hold:?}"));
        }
        self.record(id, offset).holds.push(hold.clone());
        let record = &self.records[&(id, offset)];

        let mut earlier = record.confirmations.iter().filter(|it| it.at.sequence < at.sequence);
        if let Some(earlier) = earlier.find(|it| !record.may_redeliver(**it, load, leader_epoch)) {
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
        at: Moment,
        log: &CommittedLog,
    ) -> Result<(), Violation> {
        const INVARIANT: Invariant = Invariant::RecordIsDeliveredOrArchived;
        let (load, epoch) = (self.load_at(id, at), self.state_epochs.entry(id).or_default());
        *epoch = state.state_epoch.max(*epoch);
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
                record.given_up_by.extend(is_given_up.then_some(load.at.sequence));
            }
        }
        match self.first_unfinished(id, log).filter(|offset| *offset < state.start_offset) {
            Some(offset) => violation(INVARIANT, format!("{id:?}@{offset} is below {state:?}")),
            None => Ok(()),
        }
    }

    /// The write of `state` has succeeded.
    pub(crate) fn stored(&mut self, id: TopicIdPartition, state: &ShareState) {
        for batch in state.batches.iter().filter(|it| it.delivery_state != AVAILABLE) {
            for offset in batch.first_offset..=batch.last_offset {
                self.record(id, offset).is_stored = true;
            }
        }
    }

    /// A share coordinator gets an `InitializeShareGroupState`. It may erase the state, unless its
    /// state epoch is fenced.
    pub(crate) fn initializing(&mut self, id: TopicIdPartition, state_epoch: i32, at: Moment) {
        if self.state_epochs.get(&id).is_some_and(|it| state_epoch < *it) {
            return;
        }
        let records = self.records.range_mut((id, 0)..(id, i64::MAX)).map(|(_, record)| record);
        for record in records.filter(|it| it.is_finished) {
            record.erased_at = Some(at.sequence);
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
