//! Conversions between the records of streams groups and the changes that they make.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::configure::Topology;
use super::group::{GroupRecord, Streams};
use super::tasks::{CurrentTasks, OwnedTasks, Task, TaskRole, Tasks};
use crate::codec::TextTooLong;
use crate::group::heap::{self, HeapSize};
use crate::group::modern::{
    AssignmentRecord, Change, MemberState, STATIC_LEAVE_EPOCH, TargetRecord,
};
use crate::group::runtime::Records;
use crate::group_record::{
    AssignmentConfig, StreamsGroupCurrentMemberAssignmentValue as AssignmentValue,
    StreamsGroupRecord, StreamsGroupTargetAssignmentMemberValue as TargetValue,
    StreamsGroupTargetAssignmentMetadataValue as TargetMetadataValue, StreamsRecordValue as Value,
    TaskIds,
};
use crate::sort::{SortedMap, sort};

/// The change that a record makes.
pub(in crate::group) fn to_change(value: Value<'_>) -> Change<'_, Streams> {
    match value {
        Value::Metadata(mut value) => {
            if let Some(value) = &mut value {
                let configs = value.last_assignment_configs.take().into_iter().flatten();
                let configs: SortedMap<_, _> = configs.map(|it| (it.key, it.value)).collect();
                let configs = configs.into_entries().into_iter();
                let configs = configs.map(|(key, value)| AssignmentConfig { key, value });
                value.last_assignment_configs = Some(configs.collect());
            }
            Change::Group(GroupRecord::Metadata(value.map(Box::new)))
        }
        Value::Topology(value) => {
            Change::Group(GroupRecord::Topology(value.map(Topology::new).map(Arc::new)))
        }
        Value::TargetAssignmentMetadata(value) => {
            Change::TargetMetadata(value.map(|it| (it.epoch, it.time)))
        }
        Value::MemberMetadata(id, mut value) => {
            if let Some(value) = &mut value {
                value.client_tags =
                    SortedMap::from(core::mem::take(&mut value.client_tags)).into_entries();
            }
            Change::Metadata(id, value.map(Box::new))
        }
        Value::TargetAssignmentMember(id, value) => {
            let target = |it: TargetValue| {
                read_tasks([it.active_tasks, it.standby_tasks, it.warmup_tasks], 0)
            };
            Change::Target(id, value.map(|value| target(value).tasks))
        }
        Value::CurrentMemberAssignment(id, value) => {
            Change::Assignment(id, value.map(read_assignment))
        }
    }
}

fn read_assignment(value: AssignmentValue) -> CurrentTasks {
    let pending = [
        value.active_tasks_pending_revocation,
        value.standby_tasks_pending_revocation,
        value.warmup_tasks_pending_revocation,
    ];
    CurrentTasks {
        state: MemberState::from_number(value.state.wrapping_sub(1)),
        epoch: value.epoch,
        previous_epoch: value.previous_epoch,
        assigned: read_tasks(
            [value.active_tasks, value.standby_tasks, value.warmup_tasks],
            value.epoch,
        ),
        pending: read_tasks(pending, value.epoch),
    }
}

/// Reads the active, standby and warm-up tasks. `default_epoch` is the assignment epoch of tasks
/// whose record has none.
fn read_tasks(lists: [Vec<TaskIds>; 3], default_epoch: i32) -> OwnedTasks {
    let mut all = Vec::new();
    for (role, list) in TaskRole::ALL.into_iter().zip(lists) {
        for TaskIds { subtopology_id, partitions, assignment_epochs } in list {
            let id = Arc::<str>::from(subtopology_id);
            let epochs = assignment_epochs.filter(|epochs| epochs.len() == partitions.len());
            let mut epochs = epochs.into_iter().flatten();
            all.extend(partitions.into_iter().map(|partition| {
                (
                    (role, Task::new(Arc::clone(&id), partition)),
                    epochs.next().unwrap_or(default_epoch),
                )
            }));
        }
    }
    sort(&mut all);
    all.dedup_by(|next, previous| next.0 == previous.0);
    let active = all.iter().filter(|((role, _), _)| *role == TaskRole::Active);
    let active_epochs = active.map(|&(_, epoch)| epoch).collect();
    OwnedTasks { tasks: all.into_iter().map(|(task, _)| task).collect(), active_epochs }
}

/// Encodes the record of a change, and appends it to `records`.
pub(super) fn put(
    change: &Change<'_, Streams>,
    group_id: &str,
    records: &mut Records,
) -> Result<(), TextTooLong> {
    let value = match change {
        Change::Group(GroupRecord::Metadata(value)) => Value::Metadata(value.as_deref().cloned()),
        Change::Group(GroupRecord::Topology(topology)) => {
            Value::Topology(topology.as_ref().map(|topology| topology.value.clone()))
        }
        Change::TargetMetadata(value) => Value::TargetAssignmentMetadata(
            value.map(|(epoch, time)| TargetMetadataValue { epoch, time }),
        ),
        Change::Metadata(id, metadata) => Value::MemberMetadata(id, metadata.as_deref().cloned()),
        Change::Target(id, target) => {
            let value = target.as_ref().map(|tasks| TargetValue {
                active_tasks: to_task_ids(&tasks.active, None),
                standby_tasks: to_task_ids(&tasks.standby, None),
                warmup_tasks: to_task_ids(&tasks.warmup, None),
            });
            Value::TargetAssignmentMember(id, value)
        }
        Change::Assignment(id, member) => {
            Value::CurrentMemberAssignment(id, member.as_ref().map(assignment_value))
        }
    };
    let record = StreamsGroupRecord { group_id, value };
    records.put(|key| record.encode_key(key), |value| Ok(record.encode_value(value)))
}

fn assignment_value(member: &CurrentTasks) -> AssignmentValue {
    let CurrentTasks { assigned, pending, .. } = member;
    AssignmentValue {
        epoch: member.epoch,
        previous_epoch: member.previous_epoch,
        // Streams state codes start at 1. Saturates: the unknown state has the largest code.
        state: member.state.number().saturating_add(1),
        active_tasks: to_task_ids(&assigned.tasks.active, Some(&assigned.active_epochs)),
        standby_tasks: to_task_ids(&assigned.tasks.standby, None),
        warmup_tasks: to_task_ids(&assigned.tasks.warmup, None),
        active_tasks_pending_revocation: to_task_ids(
            &pending.tasks.active,
            Some(&pending.active_epochs),
        ),
        standby_tasks_pending_revocation: to_task_ids(&pending.tasks.standby, None),
        warmup_tasks_pending_revocation: to_task_ids(&pending.tasks.warmup, None),
    }
}

fn to_task_ids(tasks: &[Task], epochs: Option<&[i32]>) -> Vec<TaskIds> {
    let mut epochs = epochs.map(|epochs| epochs.iter().copied());
    let entries = Task::by_subtopology(tasks).map(|(id, tasks)| TaskIds {
        subtopology_id: id.into(),
        partitions: tasks.iter().map(|task| task.partition).collect(),
        assignment_epochs: epochs.as_mut().map(|epochs| epochs.take(tasks.len()).collect()),
    });
    entries.collect()
}

impl Tasks {
    /// The memory of the subtopology ids, assuming that each list has its own copies. This exceeds
    /// the size of their entries in a record.
    pub(super) fn subtopology_bytes(&self) -> usize {
        let entries =
            TaskRole::ALL.into_iter().flat_map(|role| Task::by_subtopology(self.of(role)));
        entries.map(|(id, _)| heap::allocation(id.len() + 1)).sum()
    }
}

impl HeapSize for Tasks {
    fn heap_size(&self) -> usize {
        let lists = TaskRole::ALL.into_iter().map(|role| heap::array::<Task>(self.of(role).len()));
        lists.sum::<usize>() + self.subtopology_bytes()
    }
}

impl TargetRecord for Tasks {
    fn record_bytes(&self) -> usize {
        self.subtopology_bytes() + size_of::<i32>() * self.len()
    }

    fn without_revoked(&self, next: &Self) -> Option<Self> {
        let kept = self.iter().filter(|&(role, task)| next.contains(role, task));
        let kept: Self = kept.map(|(role, task)| (role, task.clone())).collect();
        (kept.len() < self.len()).then_some(kept)
    }
}

impl HeapSize for CurrentTasks {
    fn heap_size(&self) -> usize {
        let bytes =
            |it: &OwnedTasks| it.tasks.heap_size() + heap::array::<i32>(it.active_epochs.len());
        bytes(&self.assigned) + bytes(&self.pending)
    }
}

impl AssignmentRecord for CurrentTasks {
    fn initial() -> &'static Self {
        static NEW: CurrentTasks = CurrentTasks::NEW;
        &NEW
    }

    fn state(&self) -> MemberState {
        self.state
    }

    fn epoch(&self) -> i32 {
        self.epoch
    }

    fn previous_epoch(&self) -> i32 {
        self.previous_epoch
    }

    fn for_static_rejoin(&self) -> Self {
        Self { epoch: 0, previous_epoch: 0, ..self.clone() }
    }

    fn for_static_leave(&self) -> Self {
        let tasks = self.assigned.tasks.clone();
        let assigned =
            OwnedTasks { active_epochs: tasks.active.iter().map(|_| 0).collect(), tasks };
        Self { epoch: STATIC_LEAVE_EPOCH, assigned, pending: OwnedTasks::EMPTY, ..*self }
    }
}
