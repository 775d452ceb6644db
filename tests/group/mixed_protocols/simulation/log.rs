//! The log of the simulation: appends, replication, and the steps of a load.

use super::{COMMIT_TIMEOUT_MS, Fault, GROUPS, Simulation};
use crate::events::host_mistakes;
use crate::key_table::table_offsets;
use crate::mixed_protocols::checker;
use crate::mixed_protocols::client::RebalanceProtocol;
use crate::mixed_protocols::snapshot::{Record, compacted_offsets, groups, offsets};
use kafka_coordination::ErrorCode;
use kafka_coordination::group::{GroupCoordinator, GroupOutput, GroupWrite, GroupWriteKind};
use kafka_coordination::group_record::GroupRecord;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

/// A record, and the kind of its batch. A transaction marker has an empty key.
pub(super) type Entry = (GroupWriteKind, Record);

/// A load that has not finished.
#[derive(Clone, Debug)]
pub(super) struct Load {
    /// The log offsets of the records that are left to replay.
    pub(super) unread: VecDeque<usize>,
    /// Whether the host passes the log offsets.
    has_offsets: bool,
    /// Whether the host has called `loaded_at`.
    pub(super) is_reported: bool,
}

fn entries(write: &GroupWrite) -> Vec<Entry> {
    if let GroupWriteKind::Marker { .. } = write.kind() {
        return vec![(write.kind(), Record::default())];
    }
    let records = write.records().map(|(key, value)| (key.into(), value.map(Into::into)));
    records.map(|record| (write.kind(), record)).collect()
}

pub(super) fn replay(coordinator: &mut GroupCoordinator, offset: Option<usize>, entry: &Entry) {
    let (kind, (key, value)) = entry;
    let result = match (*kind, offset) {
        (GroupWriteKind::Marker { producer_id, commit, .. }, _) => {
            return coordinator.replay_end(producer_id, commit);
        }
        (GroupWriteKind::Transactional { producer_id, .. }, _) => {
            coordinator.replay_staged(producer_id, key, value.as_deref())
        }
        (_, Some(offset)) => coordinator.replay_at(offset as i64, key, value.as_deref()),
        (_, None) => coordinator.replay(key, value.as_deref()),
    };
    result.expect("the coordinator wrote it");
}

impl Simulation {
    /// Whether no write has timed out.
    pub(super) fn no_write_timed_out(&self) -> bool {
        self.writes_pending_since.is_none_or(|since| self.now - since < COMMIT_TIMEOUT_MS)
    }

    /// The records of the write in flight, and of the writes that wait behind it.
    pub(super) fn unappended(&self) -> Vec<Entry> {
        let Some(write) = &self.in_flight else { return Vec::new() };
        let mut coordinator = self.coordinator.clone();
        let mut unappended = Vec::new();
        let mut next = Some(write.clone());
        while let Some(write) = next.take() {
            let offset = (self.log.len() + unappended.len()) as i64;
            unappended.extend(entries(&write));
            self.with_env(|env| coordinator.appended(write.id(), Ok(offset), env));
            if let Some(GroupOutput::Append(write)) = coordinator.poll() {
                next = Some(write);
            }
        }
        unappended
    }

    pub(super) fn complete_write(&mut self, write_error: Option<ErrorCode>) {
        let Some(write) = self.in_flight.take() else { return };
        let offset = self.log.len() as i64;
        if write_error.is_some() {
            self.maybe_unpersisted.extend(GROUPS.map(str::to_owned));
            self.writes_pending_since = None;
            self.plain_offsets.truncate(self.log.len());
            self.deleted_topics.iter_mut().for_each(|topic| topic.awaits_retry = true);
        }
        for entry in entries(&write).into_iter().filter(|_| write_error.is_none()) {
            let (_, (key, value)) = &entry;
            if let Some(outputs) = &mut self.recorded_outputs {
                outputs.push(format!("{entry:?}"));
            }
            replay(&mut self.log_replay, None, &entry);
            if let Ok(GroupRecord::GroupMetadata { group_id, .. }) =
                GroupRecord::decode(key, value.as_deref())
                && self.no_write_timed_out()
            {
                self.maybe_unpersisted.retain(|id| group_id != **id);
            }
            self.log.push(entry);
        }
        self.uncommitted_end_offsets.push(self.log.len());
        let is_kept = write_error.is_none() || self.fault == Fault::KeepsFailedWrite;
        let result = if is_kept { Ok(offset) } else { Err(write_error.unwrap_or(ErrorCode::None)) };
        self.is_rolling_back = write_error.is_some();
        let late = self.writes.earlier_ids();
        self.call(|it, env| {
            for id in late {
                it.appended(id, Err(ErrorCode::NotLeaderOrFollower), env);
            }
            it.appended(write.id(), result, env);
        });
        self.last_rollback = self.is_rolling_back.then_some(self.call_count);
        self.is_rolling_back = false;
    }

    /// Advances the high watermark to `offset`, which is the end of a write.
    pub(super) fn replicate(&mut self, offset: usize) {
        self.high_watermark = offset;
        self.uncommitted_end_offsets.retain(|&end| end > offset);
        if self.in_flight.is_none() && offset == self.log.len() {
            self.writes_pending_since = None;
        }
        self.call(|it, env| it.committed(offset as i64, env));
    }

    /// Appends and commits all pending writes.
    pub(super) fn commit_all_writes(&mut self) {
        while self.in_flight.is_some() {
            self.complete_write(None);
        }
        if self.high_watermark < self.log.len() {
            self.replicate(self.log.len());
        }
    }

    /// Makes reports that are late, early or repeated. They must change nothing.
    pub(super) fn repeat_reports(&mut self) {
        let before = (Rc::clone(&self.groups), self.in_flight.clone());
        let late = self.writes.earlier_ids();
        let has_replayed = self.load.as_ref().is_none_or(|load| load.is_reported);
        let log = if has_replayed { self.log.clone() } else { Vec::new() };
        self.call(|it, env| {
            for id in late {
                it.appended(id, Ok(0), env);
            }
            it.committed(0, env);
            if has_replayed {
                let late = log.iter().take(log.len() / 2);
                // This is a mistake of the host, and the coordinator rightly warns of it.
                host_mistakes(|| late.for_each(|entry| replay(it, None, entry)));
                it.loaded_at(0, 0, env);
            }
            if it.next_deadline().is_none_or(|due| due > env.now) {
                it.handle_timeout(env);
            }
        });
        assert_eq!((Rc::clone(&self.groups), self.in_flight.clone()), before, "GP-6");
    }

    /// The records of the log, without its markers.
    pub(super) fn records(&self) -> Vec<Record> {
        let records = self.log.iter().map(|(_, record)| record);
        records.filter(|(key, _)| !key.is_empty()).cloned().collect()
    }

    /// The log offsets that a compaction keeps. It removes no key that a transaction has written.
    fn compact(&self, selector: u64, drops_tombstones: bool) -> BTreeSet<usize> {
        let in_transactions = self.log.iter().filter(|(kind, _)| *kind != GroupWriteKind::Plain);
        let keys: BTreeSet<_> = in_transactions.map(|(_, (key, _))| key).collect();
        let records: Vec<Record> = self.log.iter().map(|(_, record)| record.clone()).collect();
        let retained = (0..records.len()).filter(|&offset| keys.contains(&records[offset].0));
        retained.chain(compacted_offsets(&records, selector, drops_tombstones)).collect()
    }

    /// A new coordinator that has replayed the records at these log offsets.
    pub(super) fn replayed(&self, offsets: impl IntoIterator<Item = usize>) -> GroupCoordinator {
        let mut coordinator = GroupCoordinator::new(self.config.clone());
        offsets.into_iter().for_each(|offset| replay(&mut coordinator, None, &self.log[offset]));
        coordinator
    }

    /// Loads the log into a new coordinator, without any input in between.
    pub(super) fn fail_over(&mut self, selector: u64) {
        self.begin_load(selector);
        self.finish_load();
    }

    /// Like `fail_over`, from the last value of each key.
    pub(super) fn load_table(&mut self, selector: u64) {
        self.begin_load(selector);
        if self.log.iter().all(|(kind, _)| *kind == GroupWriteKind::Plain) {
            let records = self.records();
            let mut unread = VecDeque::from(table_offsets(&records, selector));
            if self.fault == Fault::DropsDowngradeTombstone {
                unread.retain(|&offset| records[offset].1.is_some());
            }
            self.load = Some(Load { unread, has_offsets: selector & 16 != 0, is_reported: false });
        }
        self.finish_load();
    }

    /// Replaces the coordinator with one that has to load the log. The log may have lost
    /// uncommitted writes, and may contain writes that were never acknowledged.
    pub(super) fn begin_load(&mut self, selector: u64) {
        let responses = self.execute(GroupCoordinator::close);
        self.deliver(responses, &[], &BTreeMap::new());
        assert!(self.sent_requests.is_empty(), "GM-11: {:?} after close", self.sent_requests);
        checker::check_log(&self.records());
        if let Some(write) = self.in_flight.take().filter(|_| selector % 2 == 0) {
            self.log.extend(entries(&write));
            self.uncommitted_end_offsets.push(self.log.len());
        }
        let ends = &mut self.uncommitted_end_offsets;
        ends.truncate((selector >> 1) as usize % (ends.len() + 1));
        self.log.truncate(ends.last().copied().unwrap_or(self.high_watermark));
        self.plain_offsets.truncate(self.log.len());
        // No host reports to a coordinator the deletions from before its election.
        self.deleted_topics.clear();
        self.writes_pending_since = None;
        self.maybe_unpersisted.clear();

        self.log_replay = self.replayed(0..self.log.len());
        let log_replay = groups(&mut self.log_replay, &self.image);
        let without_tombstones =
            groups(&mut self.replayed(self.compact(selector, true)), &self.image);
        self.compare(&without_tombstones, &log_replay, "its log without old tombstones");
        let mut unread: VecDeque<usize> = (0..self.log.len()).collect();
        if selector > 0 {
            unread = self.compact(selector, false).into_iter().collect();
        }
        if self.fault == Fault::PartialLoad {
            unread.truncate(unread.len() * 3 / 4);
        }
        self.load = Some(Load { unread, has_offsets: selector & 16 != 0, is_reported: false });
        self.coordinator = GroupCoordinator::new(self.config.clone());
        self.configure();
        // A consumer that has lost a response may lose another in this failover, and be fenced.
        for client in self.clients.iter_mut().filter(|client| client.sends_full_heartbeat) {
            client.is_zombie |= client.rebalance_protocol == RebalanceProtocol::Consumer;
        }
    }

    /// Replays this share of the records that the load has not read yet.
    pub(super) fn continue_load(&mut self, percent: u8) {
        let Some(load) = &mut self.load else { return };
        for offset in load.unread.drain(..load.unread.len() * usize::from(percent) / 100) {
            replay(&mut self.coordinator, load.has_offsets.then_some(offset), &self.log[offset]);
        }
    }

    /// Replays the rest of the log, and reports that. The load goes on until the log is committed.
    pub(super) fn end_replay(&mut self) {
        self.continue_load(100);
        let Some(load) = self.load.as_mut().filter(|load| !load.is_reported) else { return };
        load.is_reported = true;
        self.groups = Rc::new(groups(&mut self.coordinator, &self.image));
        let log_replay = groups(&mut self.log_replay, &self.image);
        self.compare(&self.groups, &log_replay, "its whole log");
        let expected = offsets(&mut self.log_replay);
        assert_eq!(offsets(&mut self.coordinator), expected, "GN-3, GM-5: a load");
        let (end, high_watermark) = (self.log.len() as i64, self.high_watermark as i64);
        self.call(|it, env| it.loaded_at(end, high_watermark, env));
    }

    pub(super) fn finish_load(&mut self) {
        self.end_replay();
        if self.load.is_some() {
            self.replicate(self.log.len());
        }
    }
}
