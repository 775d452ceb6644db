//! Checks the invariants of streams groups, for one state and for one transition. The parent module
//! defines the labels GS-n.

use super::client::process_of;
use crate::{client_fields, rebalance_timeout_ms};
use kafka_coordination::Monotonic;
use kafka_coordination::group::streams::{
    InspectedStreamsGroup, StreamsGroupDescription, StreamsGroupState, Task, TaskRole,
};
use kafka_coordination::group::{GroupCoordinator, MemberState, SharedList};
use std::collections::{BTreeMap, BTreeSet};

/// The streams groups by id. Of the state that is not persisted, only the timers are included.
pub(super) type Groups = BTreeMap<String, InspectedStreamsGroup>;

pub(super) fn groups(coordinator: &mut GroupCoordinator) -> Groups {
    let inspect = coordinator.inspect();
    let groups = inspect.streams_groups().map(|(id, mut group)| {
        clear_unpersisted_state(&mut group.description);
        (id.to_owned(), group)
    });
    groups.collect()
}

pub(super) fn clear_unpersisted_state(group: &mut StreamsGroupDescription) {
    for member in &mut group.members {
        (member.task_offsets, member.task_end_offsets) = (SharedList::EMPTY, SharedList::EMPTY);
    }
    for subtopology in &mut group.topology.subtopologies {
        let changelogs = subtopology.state_changelog_topics.iter_mut();
        for topic in changelogs.chain(&mut subtopology.repartition_source_topics) {
            topic.partitions = 0;
        }
    }
}

/// Clears the timers, which leaves the persisted state of the groups.
pub(super) fn without_timers(mut groups: Groups) -> Groups {
    for group in groups.values_mut() {
        group.delay = None;
        for member in &mut group.members {
            (member.session, member.rebalance) = (None, None);
        }
    }
    groups
}

pub(super) fn deadlines(groups: &Groups) -> impl Iterator<Item = Monotonic> {
    let members = groups.values().flat_map(|group| &group.members);
    let timers = members.flat_map(|member| [member.session, member.rebalance]);
    timers.chain(groups.values().map(|group| group.delay)).flatten()
}

/// Checks the invariants that hold for a group at any time:
///
/// - GS-1 to GS-3: no task is active twice, twice in a process, or in two roles on a member.
/// - GS-7: member epoch <= assignment epoch <= group epoch.
/// - GS-8: a member's state and timers match its tasks to revoke.
/// - GS-13: a group is `Empty` exactly if it has no members, and then needs no assignment.
pub(super) fn check_state(group: &InspectedStreamsGroup) {
    let StreamsGroupDescription { epoch, assignment_epoch, state, members, .. } =
        &group.description;
    assert!(assignment_epoch <= epoch, "GS-7: {group:?}");
    assert_eq!(*state == StreamsGroupState::Empty, members.is_empty(), "GS-13: {group:?}");
    assert!(!members.is_empty() || assignment_epoch == epoch, "GS-13: {group:?}");
    let (mut active, mut process_tasks) = (BTreeSet::new(), BTreeSet::new());
    for (member, inspected) in members.iter().zip(&group.members) {
        let tasks = &inspected.tasks;
        let held = || tasks.assigned.tasks.iter().chain(tasks.pending.tasks.iter());
        for (_, task) in held().filter(|(role, _)| *role == TaskRole::Active) {
            assert!(active.insert(task), "GS-1: {task:?} in {group:?}");
        }
        if let Some(process) = process_of(&member.member_id) {
            for task in held().map(|(_, task)| task).collect::<BTreeSet<_>>() {
                assert!(process_tasks.insert((process, task)), "GS-2: {task:?} in {group:?}");
            }
        }
        let assigned: BTreeSet<_> = tasks.assigned.tasks.iter().map(|(_, task)| task).collect();
        assert_eq!(assigned.len(), tasks.assigned.tasks.len(), "GS-3: {tasks:?}");
        assert!(tasks.epoch <= *assignment_epoch, "GS-7: {group:?}");
        assert!(inspected.session.is_some(), "GS-8: {group:?}");
        let is_revoking = !tasks.pending.tasks.is_empty();
        if tasks.epoch == -2 {
            assert!(!is_revoking, "GS-8: {tasks:?}");
        } else {
            assert_eq!(tasks.state == MemberState::Unrevoked, is_revoking, "GS-8: {tasks:?}");
            assert_eq!(inspected.rebalance.is_some(), is_revoking, "GS-8: {inspected:?}");
        }
    }
}

/// The rebalance deadlines that each client has had. A rollback may restore one of them.
pub(super) type RebalanceDeadlines = BTreeSet<(usize, Monotonic)>;

/// GS-16. A member's client id tells its client.
pub(super) fn check_client_fields(groups: &Groups, now: i64, known: &mut RebalanceDeadlines) {
    for group in groups.values() {
        for (member, inspected) in group.description.members.iter().zip(&group.members) {
            let client = member.client_id.trim_start_matches("client-").parse().expect("GS-16");
            let [_, host, rack_id] = client_fields(client);
            assert_eq!(member.client_host, host, "GS-16");
            assert_eq!(member.rack_id, Some(rack_id), "GS-16");
            if let Some(deadline) = inspected.rebalance.filter(|&at| known.insert((client, at))) {
                // The removal of a member is retried after 500 ms if its write was rejected.
                let expected = [rebalance_timeout_ms(client), 500]
                    .map(|ms| Monotonic::from_millis(now.saturating_add(ms.into())));
                assert!(expected.contains(&deadline), "GS-16: {deadline:?} of {member:?}");
            }
        }
    }
}

/// Checks a call that rolls nothing back: the group epoch is bumped by at most one (GS-7), the
/// topology stays (GS-9), and only `write_description_epochs` changes the stored and failed
/// epochs of the topology description (GS-11).
pub(super) fn check_transition(before: &Groups, after: &Groups, writes_description_epochs: bool) {
    for (id, before) in before {
        let epochs = before.description.topology_epochs.description;
        let Some(after) = after.get(id) else {
            assert!(before.members.is_empty() && epochs.stored == -1, "GS-11: {before:?} is gone");
            continue;
        };
        let (old, new) = (&before.description, &after.description);
        assert!((0..=1).contains(&(new.epoch - old.epoch)), "GS-7: {old:?} {new:?}");
        assert!(new.assignment_epoch >= old.assignment_epoch, "GS-7: {old:?} {new:?}");
        assert_eq!(old.topology, new.topology, "GS-9");
        if writes_description_epochs {
            let mut after = after.clone();
            after.description.topology_epochs.description = epochs;
            assert_eq!(*before, after, "GS-11");
        } else {
            assert_eq!(epochs, new.topology_epochs.description, "GS-11");
        }
    }
    for (_, new) in after.iter().filter(|(id, _)| !before.contains_key(*id)) {
        let epochs = new.description.topology_epochs.description;
        assert_eq!((epochs.stored, epochs.failed), (-1, -1), "GS-11");
    }
}

/// GS-10: whether the target assignment is valid for `task_count` tasks per subtopology and
/// `standbys` standby replicas.
pub(super) fn is_valid_target_assignment(
    group: &StreamsGroupDescription,
    task_count: i32,
    standbys: usize,
) -> bool {
    let processes: BTreeSet<_> = group.members.iter().map(|it| &it.process_id).collect();
    let (mut found, mut process_tasks) = (Vec::new(), BTreeSet::new());
    for member in &group.members {
        for (role, task) in member.target.iter() {
            found.push((task.clone(), role));
            process_tasks.insert((&member.process_id, task));
        }
    }
    let mut expected = Vec::new();
    for partition in 0..task_count {
        expected.extend(["0", "1"].map(|id| (Task::new(id, partition), TaskRole::Active)));
        let standby = (Task::new("1", partition), TaskRole::Standby);
        expected.extend(vec![standby; standbys.min(processes.len() - 1)]);
    }
    found.sort();
    expected.sort();
    found == expected && process_tasks.len() == found.len()
}
