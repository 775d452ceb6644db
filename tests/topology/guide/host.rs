use kafka_coordination::topology::*;
use kafka_coordination::{ErrorCode, Monotonic, Random};
use std::collections::VecDeque;
use std::sync::Arc;

/// Your own groups and log of one shard.
trait Shard: Groups {
    fn streams_group_ids(&self) -> Vec<String>;
    fn end_offset(&self) -> i64;
    /// The high watermark of this leader epoch. `Groups::committed` has all records below it.
    fn high_watermark(&self) -> i64;
    /// Appends a metadata record for each group, and changes its latest state. After an error,
    /// the latest state is rolled back to what the log has.
    fn append(&mut self, writes: &[BeliefWrite], atomicity: Atomicity) -> Result<(), ErrorCode>;
    /// Goes on with `DeleteGroups`. The groups in `failed` get `GROUP_DELETION_FAILED`.
    fn delete_groups(&mut self, request: OperationId, allowed: &[Arc<str>], failed: &[Arc<str>]);
    /// Goes on with `JoinGroup`. If the group is empty and may not be converted, the member gets
    /// `REBALANCE_IN_PROGRESS`.
    fn join(&mut self, request: OperationId, may_convert: bool);
    /// Starts the plugin call of a `Set` or a `Delete`, or sends the response of another effect.
    fn send(&mut self, effect: TopologyEffect);
    /// Responds with this error to each request that still waits for the manager.
    fn fail_waiting_requests(&mut self, code: ErrorCode);
}

struct Descriptions {
    manager: TopologyManager,
    /// The operations that wait for the high watermark, each with the offset that it must reach.
    uncommitted: VecDeque<(i64, OperationId)>,
}

impl Descriptions {
    /// Call this when the shard is replayed. `leader_epoch` is higher than at each earlier load.
    fn load(
        shard: &impl Shard,
        leader_epoch: i32,
        fencing: Fencing,
        now: Monotonic,
    ) -> Result<Self, TopologyLoadError> {
        let config = TopologyConfig::default().with_plugin(Plugin::Present(fencing));
        let manager = TopologyManager::new(config);
        let mut descriptions = Self { manager, uncommitted: VecDeque::new() };
        descriptions.manager.loaded(leader_epoch, now)?;
        for group_id in shard.streams_group_ids() {
            descriptions.observe(shard, &group_id);
        }
        Ok(descriptions)
    }

    /// Call this after each of your own changes of a streams group.
    fn observe(&mut self, shard: &impl Shard, group_id: &str) {
        self.manager.observe(group_id, shard.latest(group_id).as_ref());
    }

    /// Call this also before you remove a group that has expired.
    fn may_remove(&self, shard: &impl Shard, group_id: &str) -> bool {
        self.manager.may_remove(group_id, shard.latest(group_id).as_ref())
    }

    /// Call this after each call of the manager, when the high watermark has moved, and at the
    /// manager's `next_deadline`.
    fn run(&mut self, shard: &mut impl Shard, random: &mut impl Random, now: Monotonic) {
        loop {
            if let Some(effect) = self.manager.poll_effect() {
                self.execute(effect, shard, random, now);
            } else if let Some(&(end_offset, operation)) = self.uncommitted.front()
                && end_offset <= shard.high_watermark()
            {
                // No crash can undo the write any more, so the plugin may be called.
                self.uncommitted.pop_front();
                self.manager.written(operation, Ok(()), shard, random, now);
            } else if self.manager.next_deadline().is_some_and(|deadline| deadline <= now) {
                self.manager.handle_timeout(shard, random, now);
            } else {
                return;
            }
        }
    }

    fn execute(
        &mut self,
        effect: TopologyEffect,
        shard: &mut impl Shard,
        random: &mut impl Random,
        now: Monotonic,
    ) {
        match effect {
            TopologyEffect::Write { operation, beliefs, atomicity } => {
                let appended = shard.append(&beliefs, atomicity);
                for write in &beliefs {
                    self.observe(shard, &write.group_id);
                }
                match appended {
                    Ok(()) => self.uncommitted.push_back((shard.end_offset(), operation)),
                    Err(_) => self.manager.written(operation, appended, shard, random, now),
                }
            }
            TopologyEffect::AwaitCommit { operation } => {
                self.uncommitted.push_back((shard.end_offset(), operation));
            }
            TopologyEffect::DeleteGroups { operation, failed, remaining } => {
                let (allowed, kept): (Vec<_>, Vec<_>) =
                    remaining.into_iter().partition(|id| self.may_remove(shard, id));
                shard.delete_groups(operation, &allowed, &[failed, kept].concat());
                for group_id in &allowed {
                    self.observe(shard, group_id);
                }
            }
            TopologyEffect::Join { operation, group_id } => {
                shard.join(operation, self.may_remove(shard, &group_id));
                self.observe(shard, &group_id);
            }
            TopologyEffect::Set { .. }
            | TopologyEffect::Delete(_)
            | TopologyEffect::AnswerPush { .. }
            | TopologyEffect::RefuseDeleteGroups { .. }
            | TopologyEffect::RefuseJoin { .. }
            | TopologyEffect::CleanupEnded { .. } => shard.send(effect),
        }
    }

    /// Call this when you no longer lead the shard.
    fn unload(self, shard: &mut impl Shard) {
        // No effect may be executed any more, since nothing may be written.
        drop(self);
        shard.fail_waiting_requests(ErrorCode::NotCoordinator);
    }
}
