//! Warnings of failed writes. A group whose writes keep failing stays uncertain and does not expire,
//! and during a cleanup no client sees the error.

use alloc::sync::Arc;
use alloc::vec::Vec;

use super::operation::{Deletion, DeletionStep, Operation, OperationKind, Push, PushStep};
use crate::error_code::ErrorCode;
use crate::events::{WarningInterval, warn};
use crate::time::Monotonic;

/// How many groups a warning names.
const NAMED_GROUPS_MAX: usize = 5;

/// When each of the two warnings was last logged.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FailedWrites {
    barrier: WarningInterval,
    result: WarningInterval,
}

impl FailedWrites {
    /// Warns if the failed write of `operation` was its barrier or its final write. O(its groups).
    pub(super) fn warn(&mut self, operation: &Operation, code: ErrorCode, now: Monotonic) {
        let is_barrier = matches!(
            operation.kind,
            OperationKind::Push(Push { step: PushStep::WritingBarrier(_), .. })
                | OperationKind::Deletion(Deletion { step: DeletionStep::WritingBarriers(_), .. })
        );
        let (mut groups, interval): (Vec<Arc<str>>, _) = if is_barrier {
            (operation.locked_groups(), &mut self.barrier)
        } else {
            (operation.finalizing_groups().cloned().collect(), &mut self.result)
        };
        let count = groups.len();
        if count == 0 || !interval.is_due(now) {
            return;
        }
        groups.truncate(NAMED_GROUPS_MAX);
        if is_barrier {
            warn!(%code, count, ?groups, "barrier of topology descriptions not written");
        } else {
            warn!(%code, count, ?groups, "result of the topology description plugin not written");
        }
    }
}
