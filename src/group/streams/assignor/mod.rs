//! Task assignors: which member of a streams group runs which task.
//!
//! An assignor is a pure function from the subtopologies, the members and their current tasks to a
//! target assignment. The group then reconciles each member with its target.
//! [`StickyTaskAssignor`] is Kafka's default. A host adds its own by implementing [`TaskAssignor`].
//!
//! ```
//! use kafka_coordination::group::streams::assignor::{
//!     StickyTaskAssignor, SubtopologySpec, TaskAssignor, TaskGroupSpec, TaskId, TaskMemberSpec,
//! };
//!
//! // One stateful subtopology of two tasks. `a` ran both until `b` joined.
//! let subtopologies = [SubtopologySpec::new("0", 2, true)];
//! let tasks = [0, 1].map(|partition| TaskId { subtopology: 0, partition });
//! let mut a = TaskMemberSpec::new("a", "first process");
//! a.active = &tasks;
//! let members = [a, TaskMemberSpec::new("b", "second process")];
//! let mut group = TaskGroupSpec::new(&subtopologies, &members);
//! group.standby_replicas = 1;
//!
//! let target = StickyTaskAssignor.assign(&group)?;
//! assert_eq!((target.active(0), target.standby(0)), (&tasks[..1], &tasks[1..]));
//! assert_eq!((target.active(1), target.standby(1)), (&tasks[1..], &tasks[..1]));
//! # Ok::<(), kafka_coordination::group::assignor::AssignorError>(())
//! ```

mod sticky;

use crate::group::assignor::AssignorError;
use crate::group::assignor::buckets::Buckets;

/// A task: one partition of each input topic of a subtopology.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[allow(clippy::exhaustive_structs, reason = "Kafka's TaskId")]
pub struct TaskId {
    /// The index of the subtopology in [`TaskGroupSpec::subtopologies`].
    pub subtopology: u32,
    /// The partition.
    pub partition: i32,
}

/// A subtopology in the input of an assignor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SubtopologySpec<'a> {
    /// The subtopology's id.
    pub id: &'a str,
    /// The task count.
    pub tasks: u32,
    /// Whether it has a changelog topic. Only stateful tasks have standbys.
    pub is_stateful: bool,
}

impl<'a> SubtopologySpec<'a> {
    /// A subtopology with this many tasks.
    pub const fn new(id: &'a str, tasks: u32, is_stateful: bool) -> Self {
        Self { id, tasks, is_stateful }
    }
}

/// A member in the input of an assignor. Its lists may contain tasks that do not exist.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TaskMemberSpec<'a> {
    /// The member's id.
    pub id: &'a str,
    /// The process id of the application instance, whose members share a state directory.
    pub process_id: &'a str,
    /// The instance id of a static member.
    pub instance_id: Option<&'a str>,
    /// The member's rack.
    pub rack_id: Option<&'a str>,
    /// The member's client tags, as keys and values.
    pub client_tags: &'a [(&'a str, &'a str)],
    /// The active tasks of the member's current assignment, without tasks pending revocation.
    pub active: &'a [TaskId],
    /// The standby tasks of the member's current assignment.
    pub standby: &'a [TaskId],
    /// The warm-up tasks of the member's current assignment.
    pub warmup: &'a [TaskId],
    /// For each task whose state the member has on disk, the sum of its changelog offsets.
    pub task_offsets: &'a [(TaskId, i64)],
    /// The sums of the changelogs' end offsets, as the member last reported them.
    pub task_end_offsets: &'a [(TaskId, i64)],
}

impl<'a> TaskMemberSpec<'a> {
    /// A member without tasks or state.
    pub fn new(id: &'a str, process_id: &'a str) -> Self {
        Self { id, process_id, ..Self::default() }
    }
}

/// The input of an assignor: a streams group's subtopologies, members and assignment configs.
///
/// Deviation: Kafka's assignor iterates over hash tables. Here the order of the members breaks
/// ties, and processes are ordered by id. In that order the result is Kafka's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TaskGroupSpec<'a> {
    /// The subtopologies. The coordinator sorts them by id.
    pub subtopologies: &'a [SubtopologySpec<'a>],
    /// The members. The coordinator sorts them by id.
    pub members: &'a [TaskMemberSpec<'a>],
    /// `num.standby.replicas`.
    pub standby_replicas: u32,
    /// `rack.aware.assignment.tags`.
    pub rack_aware_tags: &'a [&'a str],
}

impl<'a> TaskGroupSpec<'a> {
    /// A group without standby replicas.
    pub fn new(
        subtopologies: &'a [SubtopologySpec<'a>],
        members: &'a [TaskMemberSpec<'a>],
    ) -> Self {
        Self { subtopologies, members, ..Self::default() }
    }
}

/// The active and standby tasks of each member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskAssignment {
    active: Buckets<TaskId>,
    standby: Buckets<TaskId>,
}

impl TaskAssignment {
    /// Creates an assignment from the active and the standby tasks of each member, in the order of
    /// [`TaskGroupSpec::members`]. Duplicates within a list are dropped.
    pub fn new<T: IntoIterator<Item = TaskId>>(members: impl IntoIterator<Item = (T, T)>) -> Self {
        let mut assignment = Self::default();
        for (active, standby) in members {
            assignment.active.push_set(active);
            assignment.standby.push_set(standby);
        }
        assignment
    }

    /// The active tasks of the member at this index, sorted. Empty if the index is out of range.
    pub fn active(&self, member: usize) -> &[TaskId] {
        self.active.get(member)
    }

    /// The standby tasks of the member at this index, sorted. Empty if the index is out of range.
    pub fn standby(&self, member: usize) -> &[TaskId] {
        self.standby.get(member)
    }
}

/// Computes the target assignment of a streams group.
pub trait TaskAssignor {
    /// The name by which the group config `streams.assignor.name` selects it.
    fn name(&self) -> &str;

    /// Computes a new target assignment. It must have only tasks that exist, each task active on at
    /// most one member, and no task twice in one process.
    ///
    /// # Errors
    /// [`AssignorError`]. The group keeps its target.
    fn assign(&self, group: &TaskGroupSpec<'_>) -> Result<TaskAssignment, AssignorError>;
}

/// Balances the number of tasks per member, and keeps each task where its state is as far as the
/// balance permits. Kafka: `StickyTaskAssignor`. It ignores racks and tags.
///
/// Each stateful task gets `standby_replicas` standbys, or one in every other process if there are
/// too few processes. Fails only if there are tasks and no members.
///
/// O((m + t r²) log m + h (r + log h)), with m members, t tasks, r replicas of a task, and h
/// standby tasks and task offsets in the input.
#[derive(Clone, Copy, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "it has no state")]
pub struct StickyTaskAssignor;

impl TaskAssignor for StickyTaskAssignor {
    fn name(&self) -> &'static str {
        "sticky"
    }

    fn assign(&self, group: &TaskGroupSpec<'_>) -> Result<TaskAssignment, AssignorError> {
        sticky::assign(group)
    }
}
