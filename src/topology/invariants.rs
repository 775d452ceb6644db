//! What a debug build checks after each call that begins, continues or ends an operation.

use super::manager::TopologyManager;
use super::operation::{Deletion, DeletionStep, OperationId, OperationKind, PushStep};

impl TopologyManager {
    /// Checks that nothing outlives its shard or its operation, and the operations that a call has
    /// touched. O(log operations) for each, plus O(1) for each barrier that is being written.
    pub(super) fn check_invariants(&self, ids: impl IntoIterator<Item = OperationId>) {
        if !cfg!(debug_assertions) {
            return;
        }
        let locks = self.locks.len() + self.unlocked_early.len();
        let windows = self.push_backoff.len() + self.conversion_backoff.len();
        debug_assert!(
            self.shard.is_some() || locks + windows + self.cleanup_candidates.len() == 0,
            "a group has state without a loaded shard"
        );
        debug_assert!(
            !self.operations.is_empty() || locks + self.calls.len() == 0,
            "a lock or a plugin call has outlived its operation"
        );
        debug_assert!(
            self.cleanup_cycle.is_none_or(|cycle| self.operations.contains_key(&cycle)),
            "a cleanup that has ended blocks the next one"
        );
        for (id, operation) in ids.into_iter().filter_map(|id| self.operations.get_key_value(&id)) {
            let calls = operation.pending_call_count();
            debug_assert!(
                calls <= self.calls.len() && (calls > 0 || !operation.is_shard_unloaded),
                "an operation waits for a result that will never come"
            );
            let is_locked = |group_id: &str| self.locks.get(group_id) == Some(id);
            let has_locks = match &operation.kind {
                OperationKind::Push(push) => {
                    matches!(push.step, PushStep::WritingResult(_)) || is_locked(&push.group_id)
                }
                OperationKind::Deletion(Deletion {
                    step: DeletionStep::WritingBarriers(barriers),
                    ..
                }) => barriers.iter().all(|barrier| is_locked(barrier.group_id())),
                OperationKind::Deletion(_) | OperationKind::MarkUncertain(_) => true,
            };
            debug_assert!(
                has_locks || operation.is_shard_unloaded,
                "an operation would call the plugin without the lock of its group"
            );
        }
    }
}

#[cfg(test)]
#[cfg(debug_assertions)]
mod tests {
    use super::*;
    use crate::time::Monotonic;
    use crate::topology::{BackoffWindow, TopologyConfig};

    #[test]
    #[should_panic(expected = "a group has state without a loaded shard")]
    fn a_window_of_an_unloaded_shard_is_detected() {
        let mut manager = TopologyManager::new(TopologyConfig::default());
        let window = BackoffWindow { epoch: 0, attempts: 0, ends: Monotonic::from_millis(0) };
        manager.push_backoff.insert("g".into(), window);
        manager.check_invariants(None);
    }

    #[test]
    #[should_panic(expected = "a lock or a plugin call has outlived its operation")]
    fn a_lock_without_an_operation_is_detected() {
        let mut manager = TopologyManager::new(TopologyConfig::default());
        manager.loaded(0, Monotonic::from_millis(0)).unwrap();
        manager.locks.insert("g".into(), OperationId(0));
        manager.check_invariants(None);
    }
}
