//! Tasks, and the tasks of a member.

use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::group::modern::MemberState;
use crate::group::shared_list::SharedList;
use crate::sort::sort;

/// A task, a streams group's unit of work: one partition of each input of a subtopology.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[allow(clippy::exhaustive_structs, reason = "the fields that identify a task")]
pub struct Task {
    /// The id of the subtopology.
    pub subtopology: Arc<str>,
    /// The partition.
    pub partition: i32,
}

impl Task {
    /// The task of a subtopology for a partition.
    pub fn new(subtopology: impl Into<Arc<str>>, partition: i32) -> Self {
        Self { subtopology: subtopology.into(), partition }
    }

    /// Groups a sorted list of tasks by subtopology, as messages and records list them.
    pub fn by_subtopology(tasks: &[Self]) -> impl Iterator<Item = (&str, &[Self])> {
        let groups = tasks.chunk_by(|one, next| one.subtopology == next.subtopology);
        groups.filter_map(|tasks| Some((&*tasks.first()?.subtopology, tasks)))
    }
}

/// The role in which a member holds a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[allow(clippy::exhaustive_enums, reason = "the roles of KIP-1071")]
pub enum TaskRole {
    /// The member processes the task.
    Active,
    /// The member keeps a copy of the task's state.
    Standby,
    /// The member restores the task's state, so that it can take over the active task. Kafka 4.4
    /// assigns no warm-up tasks, but a log may contain them.
    Warmup,
}

impl TaskRole {
    /// All roles, in the order of messages and records.
    pub const ALL: [Self; 3] = [Self::Active, Self::Standby, Self::Warmup];
}

/// Tasks by role. Each list is sorted, without duplicates. Cloning is O(1).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "one list for each role")]
#[doc(alias = "TasksTuple")]
pub struct Tasks {
    /// The active tasks.
    pub active: SharedList<Task>,
    /// The standby tasks.
    pub standby: SharedList<Task>,
    /// The warm-up tasks.
    pub warmup: SharedList<Task>,
}

impl Tasks {
    /// No tasks.
    pub const EMPTY: Self =
        Self { active: SharedList::EMPTY, standby: SharedList::EMPTY, warmup: SharedList::EMPTY };

    /// The tasks of one role.
    pub fn of(&self, role: TaskRole) -> &[Task] {
        match role {
            TaskRole::Active => &self.active,
            TaskRole::Standby => &self.standby,
            TaskRole::Warmup => &self.warmup,
        }
    }

    /// All tasks with their roles, by role.
    pub fn iter(&self) -> impl Iterator<Item = (TaskRole, &Task)> {
        let of = |role| self.of(role).iter().map(move |task| (role, task));
        TaskRole::ALL.into_iter().flat_map(of)
    }

    /// Whether the task is present in this role. O(log tasks).
    pub fn contains(&self, role: TaskRole, task: &Task) -> bool {
        self.of(role).binary_search(task).is_ok()
    }

    /// Returns the task count over all roles.
    pub fn len(&self) -> usize {
        self.active.len() + self.standby.len() + self.warmup.len()
    }

    /// Whether there is no task in any role.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The tasks of one subtopology in a role, and the position of the first.
    fn of_subtopology(&self, role: TaskRole, id: &str) -> (usize, &[Task]) {
        let tasks = self.of(role);
        let start = tasks.partition_point(|task| (*task.subtopology).cmp(id).is_lt());
        let end = tasks.partition_point(|task| (*task.subtopology).cmp(id).is_le());
        (start, tasks.get(start..end).unwrap_or_default())
    }
}

/// Accepts tasks in any order, and drops duplicates.
impl FromIterator<(TaskRole, Task)> for Tasks {
    fn from_iter<I: IntoIterator<Item = (TaskRole, Task)>>(tasks: I) -> Self {
        let mut tasks = Vec::from_iter(tasks);
        sort(&mut tasks);
        tasks.dedup();
        let mut rest = tasks.into_iter().peekable();
        let [active, standby, warmup] = TaskRole::ALL.map(|role| {
            core::iter::from_fn(|| Some(rest.next_if(|(next, _)| *next == role)?.1)).collect()
        });
        Self { active, standby, warmup }
    }
}

/// Tasks that a member holds, with the assignment epochs of the active tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the record")]
#[doc(alias = "TasksTupleWithEpochs")]
pub struct OwnedTasks {
    /// The tasks.
    pub tasks: Tasks,
    /// The assignment epoch of each active task, in the same order. Offset commits with an older
    /// epoch are rejected.
    pub active_epochs: SharedList<i32>,
}

impl OwnedTasks {
    /// No tasks.
    pub const EMPTY: Self = Self { tasks: Tasks::EMPTY, active_epochs: SharedList::EMPTY };

    /// The assignment epoch of an active task. O(log tasks).
    pub fn epoch_of(&self, subtopology: &str, partition: i32) -> Option<i32> {
        let compare =
            |task: &Task| (&*task.subtopology, task.partition).cmp(&(subtopology, partition));
        self.active_epochs.get(self.tasks.active.binary_search_by(compare).ok()?).copied()
    }
}

/// A member's current assignment: the value of its `StreamsGroupCurrentMemberAssignment` record.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the record")]
pub struct CurrentTasks {
    /// The member's reconciliation state. Its code in the record is one higher than in a consumer
    /// group's record.
    pub state: MemberState,
    /// The member epoch; -2 for a static member that has left temporarily.
    pub epoch: i32,
    /// The previous member epoch.
    pub previous_epoch: i32,
    /// The assigned tasks, which the member may run.
    pub assigned: OwnedTasks,
    /// The tasks pending revocation. The member still holds them.
    pub pending: OwnedTasks,
}

impl CurrentTasks {
    /// The assignment of a member that has just joined.
    pub const NEW: Self = Self {
        state: MemberState::Stable,
        epoch: 0,
        previous_epoch: 0,
        assigned: OwnedTasks::EMPTY,
        pending: OwnedTasks::EMPTY,
    };

    /// Whether the member holds a task in this role, assigned or pending revocation. O(log tasks).
    pub fn holds(&self, role: TaskRole, task: &Task) -> bool {
        self.assigned.tasks.contains(role, task) || self.pending.tasks.contains(role, task)
    }

    /// Returns whether the member holds the task of a partition of this subtopology, in any role.
    pub(super) fn holds_in_any_role(&self, subtopology: &str) -> impl Fn(i32) -> bool {
        let lists = [&self.assigned.tasks, &self.pending.tasks]
            .map(|tasks| TaskRole::ALL.map(|role| tasks.of_subtopology(role, subtopology).1));
        move |partition| {
            let mut lists = lists.iter().flatten();
            lists.any(|tasks| tasks.binary_search_by_key(&partition, |it| it.partition).is_ok())
        }
    }
}

/// Tasks in a request: subtopology ids with their partitions, in any order.
pub type TaskList<'a> = &'a [(&'a str, &'a [i32])];

/// The owned tasks that a client reports in its heartbeat.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "one list for each role")]
pub struct TaskReport<'a> {
    /// The active tasks.
    pub active: TaskList<'a>,
    /// The standby tasks.
    pub standby: TaskList<'a>,
    /// The warm-up tasks.
    pub warmup: TaskList<'a>,
}

impl<'a> TaskReport<'a> {
    /// Each entry of the three lists.
    pub(super) fn entries(self) -> impl Iterator<Item = (TaskRole, &'a str, &'a [i32])> {
        let lists = TaskRole::ALL.into_iter().zip([self.active, self.standby, self.warmup]);
        lists.flat_map(|(role, list)| list.iter().map(move |&(id, tasks)| (role, id, tasks)))
    }

    fn tasks(self) -> impl Iterator<Item = (TaskRole, &'a str, i32)> {
        self.entries().flat_map(|(role, id, tasks)| tasks.iter().map(move |&it| (role, id, it)))
    }

    /// Returns the role of each reported task and its position in `tasks`; `None` if it is not
    /// there. A subtopology id may be long, so it is looked up once for all partitions of its
    /// entry.
    fn positions(self, tasks: &Tasks) -> impl Iterator<Item = Option<(TaskRole, usize)>> {
        self.entries().flat_map(move |(role, id, partitions)| {
            let (start, candidates) = tasks.of_subtopology(role, id);
            partitions.iter().map(move |partition| {
                let index = candidates.binary_search_by(|task| task.partition.cmp(partition));
                index.ok().map(|index| (role, start + index))
            })
        })
    }

    /// Whether the report has any of these tasks, in the same role.
    pub fn has_any(self, tasks: &Tasks) -> bool {
        self.positions(tasks).any(|position| position.is_some())
    }

    /// Whether the report is a subset of these tasks. As in Kafka, an entry without partitions
    /// still requires a task of its subtopology.
    pub fn is_within(self, tasks: &Tasks) -> bool {
        let has_subtopology = |(role, id, _)| !tasks.of_subtopology(role, id).1.is_empty();
        self.entries().all(has_subtopology) && self.positions(tasks).all(|it| it.is_some())
    }

    /// Whether the report has exactly these tasks. Allocates nothing if it lists them in the same
    /// order.
    pub fn is_exactly(self, tasks: &Tasks) -> bool {
        let expected = || tasks.iter().map(|(role, it)| (role, &*it.subtopology, it.partition));
        if self.tasks().eq(expected()) {
            return true;
        }
        let reported: Option<Vec<(TaskRole, usize)>> = self.positions(tasks).collect();
        let Some(mut reported) = reported else { return false };
        sort(&mut reported);
        reported.dedup();
        reported.len() == tasks.len()
    }
}
