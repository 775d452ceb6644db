//! The steps in which another broker loads the log.

use super::{CallKind, Fault, Simulation, replay};
use crate::key_table::table_records;
use crate::mixed_protocols::{compacted, replayed};
use crate::streams_model::checker::{Groups, groups};
use kafka_coordination::group::GroupCoordinator;

impl Simulation {
    pub(super) fn fail_over(&mut self, selector: u64) {
        self.begin_load(selector);
        self.finish_load();
    }

    pub(super) fn begin_load(&mut self, selector: u64) {
        for (request, response) in self.execute(GroupCoordinator::close) {
            self.deliver(request, &response);
        }
        assert!(self.open_requests.is_empty(), "one response to each request");
        self.uncommitted_end_offsets.insert(0, self.high_watermark);
        self.log.truncate(
            self.uncommitted_end_offsets
                [(selector >> 1) as usize % self.uncommitted_end_offsets.len()],
        );
        (self.uncommitted_end_offsets, self.high_watermark, self.in_flight) =
            (Vec::new(), self.log.len(), None);
        self.log_replay = (GroupCoordinator::new(self.config.clone()), Groups::new());
        replay(&mut self.log_replay, &self.log);
        self.committed_replay = self.log_replay.clone();
        let mut without_tombstones = replayed(&self.config, compacted(&self.log, selector, true));
        assert_eq!(
            groups(&mut without_tombstones),
            self.log_replay.1,
            "GS-5: a log without old tombstones"
        );
        let mut kept = if selector & 8 == 0 {
            compacted(&self.log, selector, false)
        } else {
            table_records(&self.log, selector)
        };
        if self.fault == Fault::PartialLoad {
            kept.truncate(kept.len() * 3 / 4);
        }
        self.unread = Some(kept.split_off(kept.len() / 2).into_iter().cloned().collect());
        self.coordinator = replayed(&self.config, kept);
        self.configure_standbys();
        self.current_groups.clear();
    }

    pub(super) fn finish_load(&mut self) {
        let Some(unread) = self.unread.take() else { return };
        for (key, value) in unread {
            self.coordinator.replay(&key, value.as_deref()).expect("the coordinator wrote it");
        }
        self.call(CallKind::RollbackOrLoad, |it, env| it.loaded_at(0, 0, env));
        self.check_member_records();
    }
}
