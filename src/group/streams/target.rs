//! The target assignment of a streams group, and the initial delay before it.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::assignor::{SubtopologySpec, TaskAssignment, TaskGroupSpec, TaskId, TaskMemberSpec};
use super::config::{RACK_AWARE_TAGS, STANDBY_REPLICAS};
use super::configure::{ConfiguredSubtopology, ConfiguredTopology};
use super::group::{Streams, StreamsGroup, StreamsGroupMut, TASK_BYTES};
use super::request::StreamsGroupError;
use super::tasks::{Task, TaskRole, Tasks};
use crate::events::warn;
use crate::group::heap;
use crate::group::modern::{Change, Member};
use crate::group::runtime::TimerKey;

/// The memory of a task's input topic in the endpoint list, if no other task of the member reads
/// that topic.
const INPUT_TOPIC_BYTES: usize = 256;

impl StreamsGroup {
    /// The value of an assignment config in the group's record.
    fn assignment_config(&self, key: &str) -> Option<&str> {
        let configs = self.typed.record.as_ref()?.last_assignment_configs.as_ref()?;
        configs.iter().find(|config| config.key == key).map(|config| &*config.value)
    }

    fn standby_replicas(&self) -> u32 {
        self.assignment_config(STANDBY_REPLICAS).and_then(|it| it.parse().ok()).unwrap_or_default()
    }
}

impl StreamsGroupMut<'_> {
    /// Starts the initial rebalance delay, in which a group that was empty waits for more members.
    /// Later joins do not extend it.
    pub(super) fn start_initial_delay(&mut self) {
        let delay_ms = self.context.initial_rebalance_delay_ms;
        if delay_ms > 0 && self.group.typed.initial_delay.is_none() {
            let at = self.now.saturating_add(delay_ms.into());
            self.timers.set(&mut self.group.typed.initial_delay, TimerKey::Group(self.key), at);
        }
    }

    /// Ends the initial delay, and assigns the tasks of the topology that the last heartbeat
    /// configured. If that is not possible now, the next heartbeat assigns them.
    pub(in crate::group) fn end_initial_delay(&mut self) {
        self.timers.cancel(&mut self.group.typed.initial_delay);
        if let Some(cached) = self.group.typed.transient.cached_topology.clone()
            && let Ok(configured) = &cached.topology
            && !self.group.is_empty()
            // A heartbeat that has failed has not stored the hash of its image.
            && !self.is_new_hash(cached.metadata_hash)
        {
            // A failure is logged, and has written nothing.
            _ = self.update_target(configured, false, false);
        }
    }

    /// Computes a new target assignment if the group needs one. Returns whether the assignment is
    /// delayed. With `keeps_targets`, the current targets are kept for the new epoch.
    ///
    /// If the tasks exceed the limits, a new member is rejected. Existing members keep the old
    /// assignment, and the group backs off.
    pub(super) fn update_target(
        &mut self,
        configured: &ConfiguredTopology,
        keeps_targets: bool,
        is_new_member: bool,
    ) -> Result<bool, StreamsGroupError> {
        if self.group.typed.initial_delay.is_some() || !self.group.needs_target() {
            return Ok(self.group.typed.initial_delay.is_some());
        }
        if keeps_targets {
            self.write(Change::TargetMetadata(Some((
                self.group.epoch(),
                self.group.assignment_time(),
            ))));
            return Ok(false);
        }
        if self.is_within_assignment_interval() || self.backoff.may_rebalance(self.now).is_err() {
            return Ok(true);
        }
        let bytes = self.task_bytes(configured).saturating_sub(self.group.typed.task_bytes());
        if let Err(limit) = self.check_growth(bytes, is_new_member) {
            if is_new_member {
                return Err(limit.into());
            }
            warn!(group = self.id, %limit, "a streams group keeps its old assignment");
            self.backoff.rebalance_failed(self.now, false);
            return Ok(true);
        }
        let assignment = if configured.is_ready() {
            self.assign(configured)?
        } else {
            TaskAssignment::default()
        };
        let members = self.group.members().enumerate();
        let changed = members.filter_map(|(index, (_, member))| {
            let target = member_target(&assignment, index, configured);
            (member.target_record() != Some(&target)).then(|| (Box::from(member.id()), target))
        });
        let changed = changed.collect();
        self.write_targets(changed);
        Ok(false)
    }

    /// Returns an upper bound on the memory of an assignment and its endpoints. O(subtopologies).
    fn task_bytes(&self, configured: &ConfiguredTopology) -> usize {
        let members = self.group.len();
        let replicas = (self.group.standby_replicas() as usize).saturating_add(1).min(members);
        let bytes = |subtopology: &ConfiguredSubtopology| {
            let tasks = usize::try_from(subtopology.tasks).unwrap_or_default();
            let tasks = tasks.saturating_mul(if subtopology.is_stateful { replicas } else { 1 });
            let topology = self.group.typed.topology.as_ref();
            let topics = topology.map_or(0, |topology| topology.inputs(&subtopology.id).len());
            let list_bytes =
                2 * heap::allocation(subtopology.id.len() + 1) + topics * INPUT_TOPIC_BYTES;
            let lists_total = tasks.min(2 * members).saturating_mul(list_bytes);
            tasks
                .saturating_mul(TASK_BYTES + topics * 2 * size_of::<i32>())
                .saturating_add(lists_total)
        };
        let subtopologies = configured.subtopologies.iter().filter(|_| configured.is_ready());
        subtopologies.map(bytes).fold(0, usize::saturating_add)
    }

    /// Runs the group's assignor.
    fn assign(&self, configured: &ConfiguredTopology) -> Result<TaskAssignment, StreamsGroupError> {
        let assignor = &self.context.assignor.as_ref().ok_or(StreamsGroupError::Failed)?.assignor;
        let subtopologies = configured.subtopologies.iter().map(|it| {
            let tasks = u32::try_from(it.tasks).unwrap_or_default();
            SubtopologySpec::new(&it.id, tasks, it.is_stateful)
        });
        let subtopologies: Vec<_> = subtopologies.collect();
        let inputs =
            self.group.members().map(|(_, it)| MemberInput::new(self.group, it, configured));
        let inputs: Vec<_> = inputs.collect();
        let members: Vec<_> = inputs.iter().map(MemberInput::spec).collect();
        let tags = self.group.assignment_config(RACK_AWARE_TAGS);
        let tags: Vec<_> = tags.into_iter().flat_map(|tags| tags.split(',')).collect();
        let mut group = TaskGroupSpec::new(&subtopologies, &members);
        (group.standby_replicas, group.rack_aware_tags) = (self.group.standby_replicas(), &tags);
        assignor.assign(&group).map_err(|error| {
            let assignor = assignor.name();
            warn!(group = self.id, assignor, %error, "a streams group cannot be assigned");
            StreamsGroupError::Failed
        })
    }
}

/// Returns the target of the member at this index. Drops the invalid tasks that a faulty assignor
/// may add: tasks that do not exist, and standbys of the member's own active tasks.
fn member_target(
    assignment: &TaskAssignment,
    index: usize,
    configured: &ConfiguredTopology,
) -> Tasks {
    let task = |id: &TaskId| {
        let subtopology = configured.subtopologies.get(id.subtopology as usize)?;
        let exists = (0..subtopology.tasks).contains(&id.partition);
        exists.then(|| Task::new(Arc::clone(&subtopology.id), id.partition))
    };
    let active = assignment.active(index);
    let standby = assignment.standby(index).iter().filter(|id| active.binary_search(id).is_err());
    Tasks {
        active: active.iter().filter_map(task).collect(),
        standby: standby.filter_map(task).collect(),
        ..Tasks::EMPTY
    }
}

/// The assignor's input for one member. It refers to subtopologies by index.
struct MemberInput<'g> {
    member: &'g Member<Streams>,
    tags: Vec<(&'g str, &'g str)>,
    /// The member's active, standby and warm-up tasks, without tasks pending revocation.
    tasks: [Vec<TaskId>; 3],
    task_offsets: [Vec<(TaskId, i64)>; 2],
}

impl<'g> MemberInput<'g> {
    fn new(
        group: &StreamsGroup,
        member: &'g Member<Streams>,
        configured: &ConfiguredTopology,
    ) -> Self {
        let id = |task: &Task| {
            let subtopology = u32::try_from(configured.subtopology(&task.subtopology)?.0).ok()?;
            Some(TaskId { subtopology, partition: task.partition })
        };
        let (assigned, tags) =
            (&member.assignment().assigned.tasks, &member.metadata().client_tags);
        let reported = group.typed.transient.task_offsets(member.id()).cloned().unwrap_or_default();
        Self {
            member,
            tags: tags.iter().map(|(key, value)| (&**key, &**value)).collect(),
            tasks: TaskRole::ALL.map(|role| assigned.of(role).iter().filter_map(id).collect()),
            task_offsets: [reported.offsets, reported.end_offsets]
                .map(|list| list.iter().filter_map(|(task, it)| Some((id(task)?, *it))).collect()),
        }
    }

    fn spec(&self) -> TaskMemberSpec<'_> {
        let metadata = self.member.metadata();
        let ([active, standby, warmup], [task_offsets, task_end_offsets]) =
            (&self.tasks, &self.task_offsets);
        TaskMemberSpec {
            id: self.member.id(),
            process_id: &metadata.process_id,
            instance_id: metadata.instance_id.as_deref(),
            rack_id: metadata.rack_id.as_deref(),
            client_tags: &self.tags,
            active,
            standby,
            warmup,
            task_offsets,
            task_end_offsets,
        }
    }
}
