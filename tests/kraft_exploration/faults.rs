//! Faulty leaders, each of which omits one safety rule.

use crate::fixtures::{bits, endpoints, key, voter_set};
use crate::model::Fault;
use crate::replica::{Change, Log, Replica, log};
use kafka_coordination::kraft::voter_changes::{
    PendingChange, Progress, Situation, check_add, decide_add, decide_remove,
};
use kafka_coordination::kraft::voters::SupportedVersions;

impl Replica {
    /// Like [`change`](Self::change), but omits the rule `fault` by passing a falsified state to
    /// the crate's checks.
    pub(crate) fn change_with_fault(
        &mut self,
        fault: Fault,
        change: Change,
        committed: &Log,
    ) -> bool {
        let (mut offset, voters) = self.voters();
        let Some(leader_state) = &mut self.leader_state else { return false };
        let mut pending =
            if leader_state.queued.is_some() { PendingChange::Yes } else { PendingChange::No };
        let mut high_watermark = leader_state.leader.high_watermark();
        match fault {
            Fault::ChangesBeforeItsFirstCommit => {
                // The highest high watermark that the leader can have learned as a follower.
                let common = self.log.iter().zip(committed);
                let common = common.take_while(|(one, other)| one == other).count();
                let known = i64::try_from(common).unwrap();
                high_watermark = high_watermark.or(Some(known));
            }
            Fault::ChangesUncommittedVoters => {
                offset = 0;
            }
            Fault::IgnoresQueuedRecords => pending = PendingChange::No,
            Fault::None => {}
        }
        let set = voter_set(voters);
        let situation = Situation { pending, high_watermark, log: log(&set, offset) };
        let decided = match change {
            Change::Add(id) => check_add(&situation, key(id)).and_then(|()| {
                let supported = Some(SupportedVersions::ALL);
                decide_add(situation.log, key(id), endpoints(), supported, Progress::CaughtUp)
            }),
            Change::Remove(id) => decide_remove(&situation, &key(id)),
        };
        let Ok(decided) = decided else { return false };
        self.append_queued();
        let Some(leader_state) = &mut self.leader_state else { return false };
        leader_state.queued = Some(bits(&decided));
        true
    }
}
