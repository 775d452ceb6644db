//! Reconciliation: one step of a member towards its target. Kafka: `CurrentAssignmentBuilder`.

use alloc::vec::Vec;

use super::tasks::TaskRole::{Active, Standby, Warmup};
use super::tasks::{CurrentTasks, OwnedTasks, Task, TaskReport, TaskRole, Tasks};
use crate::group::modern::{MemberState, UnknownMemberState};

/// A member's target assignment, and the owned tasks in its request.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs, reason = "the inputs of a pure function")]
pub struct TaskTarget<'a> {
    /// The epoch of the target assignment.
    pub epoch: i32,
    /// The member's tasks in the target assignment.
    pub tasks: &'a Tasks,
    /// The tasks that the client runs; `None` if the request has no lists of tasks.
    pub owned: Option<TaskReport<'a>>,
}

/// Which process holds a task in a role, assigned or pending revocation, relative to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[allow(clippy::exhaustive_enums, reason = "the inputs of a pure function")]
pub enum Holder {
    /// No member holds the task.
    None,
    /// Only members of other processes hold the task.
    OtherProcess,
    /// A member of the same process holds the task.
    SameProcess,
}

/// Moves a member one step towards its target. Returns its new current assignment, or `None` if
/// that is unchanged. O(t log t), with t tasks in the member, its target and its request.
///
/// A member first revokes the tasks that are not in its target, and keeps its old epoch meanwhile.
/// It gets an active task only when no other member has that task as active. It gets a task in any
/// role only when no other member of its process holds the task, since they share a state
/// directory. A task that only changes its role is not revoked first.
///
/// `holder` returns where other members hold a task. It may count this member too.
///
/// The host stores the result, expires members, and makes one call at a time for a group, as for
/// [a consumer](crate::group::reconcile).
///
/// ```
/// use kafka_coordination::group::MemberState;
/// use kafka_coordination::group::streams::{
///     CurrentTasks, Holder, Task, TaskRole, TaskTarget, Tasks, reconcile,
/// };
///
/// let tasks: Tasks = (0..2).map(|it| (TaskRole::Active, Task::new("0", it))).collect();
/// let target = TaskTarget { epoch: 3, tasks: &tasks, owned: None };
/// // Another process still runs the second task.
/// let holder = |role, task: &Task| match (role, task.partition) {
///     (TaskRole::Active, 1) => Holder::OtherProcess,
///     _ => Holder::None,
/// };
/// let member = reconcile(&CurrentTasks::NEW, &target, holder)?.ok_or("it moves")?;
/// assert_eq!((member.state, member.epoch), (MemberState::Unreleased, 3));
/// assert_eq!(*member.assigned.tasks.active, [Task::new("0", 0)]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Errors
/// [`UnknownMemberState`], unless the client reports that it runs no task.
pub fn reconcile(
    member: &CurrentTasks,
    target: &TaskTarget<'_>,
    holder: impl Fn(TaskRole, &Task) -> Holder,
) -> Result<Option<CurrentTasks>, UnknownMemberState> {
    let revocation_epoch = match member.state {
        MemberState::Stable if member.epoch == target.epoch => return Ok(None),
        MemberState::Stable | MemberState::Unreleased => member.epoch,
        MemberState::Unrevoked if target.may_own(&member.pending.tasks) => return Ok(None),
        MemberState::Unrevoked => member.epoch.saturating_add(1),
        MemberState::Unknown if target.owned.is_some_and(|it| it.entries().next().is_none()) => {
            target.epoch
        }
        MemberState::Unknown => return Err(UnknownMemberState),
    };
    let next = next_assignment(member, target, revocation_epoch, &holder);
    Ok((next != *member).then_some(next))
}

impl TaskTarget<'_> {
    /// Whether the client may still own one of these tasks.
    fn may_own(&self, tasks: &Tasks) -> bool {
        self.owned.is_none_or(|owned| owned.has_any(tasks))
    }
}

/// Whether a member must wait for a task to be released before it gets the task in this role.
fn is_blocked(
    member: &CurrentTasks,
    role: TaskRole,
    task: &Task,
    holder: &dyn Fn(TaskRole, &Task) -> Holder,
) -> bool {
    let process_holds =
        |role| member.holds(role, task) || holder(role, task) == Holder::SameProcess;
    // The member can change the role of a task that is assigned to itself.
    let is_unreleased = |role| process_holds(role) && !member.assigned.tasks.contains(role, task);
    match role {
        Active => {
            process_holds(Active)
                || holder(Active, task) != Holder::None
                || is_unreleased(Standby)
                || is_unreleased(Warmup)
        }
        Standby => process_holds(Standby) || is_unreleased(Active) || is_unreleased(Warmup),
        Warmup => process_holds(Warmup) || process_holds(Active) || is_unreleased(Standby),
    }
}

/// Returns the member's next assignment, with epoch `revocation_epoch` if it has to revoke tasks.
fn next_assignment(
    member: &CurrentTasks,
    target: &TaskTarget<'_>,
    revocation_epoch: i32,
    holder: &dyn Fn(TaskRole, &Task) -> Holder,
) -> CurrentTasks {
    let assigned = &member.assigned.tasks;
    // `converted` has the old roles of tasks that go from standby to warm-up, or back.
    let (mut kept, mut unblocked, mut converted) = (Vec::new(), Vec::new(), Vec::new());
    let mut has_unreleased = false;
    for (role, task) in target.tasks.iter() {
        if assigned.contains(role, task) {
            kept.push((role, task));
        } else if is_blocked(member, role, task, holder) {
            has_unreleased = true;
        } else if role == Standby && assigned.contains(Active, task) {
            // A demotion. The active task is still revoked.
            kept.push((role, task));
        } else if role != Active && assigned.contains(other_replica_role(role), task) {
            kept.push((role, task));
            converted.push((other_replica_role(role), task));
        } else {
            unblocked.push((role, task));
        }
    }
    let (converted, assignable) = (to_tasks(converted), to_tasks(unblocked.iter().copied()));
    let is_promoted =
        |&(role, task): &(TaskRole, &Task)| role != Active && target.tasks.contains(Active, task);
    let revoked = to_tasks(assigned.iter().filter(|held @ &(role, task)| {
        !target.tasks.contains(role, task) && !converted.contains(role, task) && !is_promoted(held)
    }));
    let is_revoking = !revoked.is_empty() && target.may_own(&revoked);
    // A task stays in its old role until it is promoted, so that its state stays open.
    let promoted = assigned.iter().filter(is_promoted);
    kept.extend(promoted.filter(|(_, task)| is_revoking || !assignable.contains(Active, task)));

    let with_epochs = |tasks: Tasks| {
        let epoch = |task: &Task| member.assigned.epoch_of(&task.subtopology, task.partition);
        let epochs = tasks.active.iter().map(|task| epoch(task).unwrap_or(target.epoch));
        OwnedTasks { active_epochs: epochs.collect(), tasks }
    };
    let (state, epoch, pending) = if is_revoking {
        (MemberState::Unrevoked, revocation_epoch, with_epochs(revoked))
    } else {
        kept.extend(unblocked);
        let state = if has_unreleased { MemberState::Unreleased } else { MemberState::Stable };
        (state, target.epoch, OwnedTasks::EMPTY)
    };
    let assigned = with_epochs(to_tasks(kept));
    CurrentTasks { state, epoch, previous_epoch: member.epoch, assigned, pending }
}

/// Returns `Warmup` for `Standby`, and `Standby` for `Warmup`.
fn other_replica_role(role: TaskRole) -> TaskRole {
    if role == Standby { Warmup } else { Standby }
}

fn to_tasks<'t>(tasks: impl IntoIterator<Item = (TaskRole, &'t Task)>) -> Tasks {
    tasks.into_iter().map(|(role, task)| (role, task.clone())).collect()
}
