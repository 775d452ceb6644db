//! Checks the invariants of consumer groups (GN-n) and of migrations between the classic and the
//! consumer protocol (GM-n) after every call. The parent module defines the labels.

use crate::classic;
use crate::mixed_protocols::client::Partitions;
use crate::mixed_protocols::snapshot::{Record, Snapshot};
use kafka_coordination::group::{
    ConsumerGroupState, GroupCoordinator, GroupFilter, InspectedConsumerMember, MemberState,
    MigrationPolicy,
};
use kafka_coordination::group_record::GroupRecord;
use kafka_coordination::metadata::ClusterImage;
use std::collections::{BTreeMap, BTreeSet};

/// The epoch of a static member that has left temporarily.
const STATIC_LEAVE_EPOCH: i32 = -2;

/// Checks the invariants that hold for each group at any time: no partition has two owners (GN-1),
/// member epoch <= assignment epoch <= group epoch (GN-6), instance ids are unique (GN-16), and an
/// empty group needs no assignment (GN-14).
pub(crate) fn check_state(
    coordinator: &mut GroupCoordinator,
    groups: &BTreeMap<String, Snapshot>,
    has_pending_writes: bool,
) {
    let inspect = coordinator.inspect();
    for group in inspect.classic() {
        classic::checker::Checker::check_state(
            &classic::snapshot::Snapshot::of(&group),
            usize::MAX,
            has_pending_writes,
        );
    }
    for (id, group) in groups {
        let Snapshot::Consumer(group, _) = group else { continue };
        let members = inspect.consumer_members(id);
        let mut owned = Partitions::new();
        for member in &members {
            for partition in member.assignment.owned() {
                assert!(owned.insert(partition.partition), "GN-1: {id}: {members:?}");
            }
            check_member(member, group.assignment_epoch, has_pending_writes);
        }
        assert!(group.assignment_epoch <= group.epoch, "GN-6: {group:?}");
        let instances: Vec<_> = members.iter().filter_map(|it| it.instance_id.as_ref()).collect();
        let distinct: BTreeSet<_> = instances.iter().collect();
        assert_eq!(distinct.len(), instances.len(), "GN-16: {members:?}");
        if members.is_empty() {
            assert_eq!(group.state, ConsumerGroupState::Empty, "GN-14: {group:?}");
            assert_eq!(group.assignment_epoch, group.epoch, "GN-14: {group:?}");
        }
    }
}

fn check_member(member: &InspectedConsumerMember, assignment_epoch: i32, has_pending_writes: bool) {
    let assignment = &member.assignment;
    let has_left_temporarily = assignment.epoch == STATIC_LEAVE_EPOCH;
    assert!(assignment.epoch <= assignment_epoch, "GN-6: {member:?}");
    let is_unrevoked = assignment.state == MemberState::Unrevoked;
    assert!(
        has_left_temporarily || is_unrevoked != assignment.pending.is_empty(),
        "GN-9: {member:?}"
    );
    assert!(has_expected_timers(member, has_pending_writes), "GN-10, GM-13: {member:?}");
    // A static member takes over its predecessor's partitions at epoch 0. If that write is split, a
    // load or a rollback can leave it there until the client joins again.
    let max_epoch = if assignment.epoch == 0 { assignment_epoch } else { assignment.epoch.max(0) };
    for owned in assignment.owned() {
        assert!(owned.epoch <= max_epoch, "GN-15: {member:?}");
    }
    let has_join_or_sync_timer = member.join.is_some() || member.sync.is_some();
    assert!(!has_join_or_sync_timer || member.classic.is_some(), "GM-13: {member:?}");
}

/// Whether a member has a session timeout, and a rebalance timeout if and only if it has partitions
/// to revoke.
pub(crate) fn has_expected_timers(
    member: &InspectedConsumerMember,
    has_pending_writes: bool,
) -> bool {
    // The session of a classic member starts when its response is sent.
    let is_joining = member.classic.is_some() && has_pending_writes;
    let is_unrevoked = member.assignment.state == MemberState::Unrevoked;
    // A revoking classic member may have a join timeout instead of a rebalance timeout.
    let expects_rebalance_timeout =
        is_unrevoked && (member.classic.is_none() || member.rebalance.is_some());
    (member.session.is_some() || is_joining)
        && (member.assignment.epoch == STATIC_LEAVE_EPOCH
            || expects_rebalance_timeout == member.rebalance.is_some())
}

/// GM-3: `ListGroups` has each group id once, with the type `consumer` if and only if
/// `ConsumerGroupDescribe` finds the group.
pub(crate) fn check_listing(coordinator: &GroupCoordinator, image: &ClusterImage) {
    let filter = GroupFilter::default();
    let mut ids = BTreeSet::new();
    for group in coordinator.list(&filter).unwrap() {
        assert!(ids.insert(group.group_id), "GM-3: {group:?} is listed twice");
        let is_consumer = coordinator.describe_consumer_group(group.group_id, image).is_ok();
        assert_eq!(is_consumer, group.group_type == "consumer", "GM-3: {group:?}");
    }
}

/// Checks that no prefix of the log has live records of both group types for one id (GM-3), or
/// target assignments or regexes for an empty group (GN-14).
pub(crate) fn check_log(log: &[Record]) {
    use GroupRecord::{
        ConsumerGroupMemberMetadata as Member, ConsumerGroupRegularExpression as Regex,
        ConsumerGroupTargetAssignmentMember as Target,
        ConsumerGroupTargetAssignmentMetadata as TargetMetadata, GroupMetadata as Classic,
        OffsetCommit,
    };
    let mut groups = BTreeMap::<_, BTreeMap<_, _>>::new();
    for (key, value) in log {
        let record = GroupRecord::decode(key, value.as_deref()).unwrap();
        let live = groups.entry(record.group_id().to_string()).or_default();
        // When the last member leaves, this record is written last.
        let is_target_metadata = matches!(record, TargetMetadata { value: Some(_), .. });
        if value.is_none() {
            live.remove(key);
        } else if !matches!(record, OffsetCommit { .. }) {
            live.insert(key, record);
        }
        let is_classic = live.values().any(|it| matches!(it, Classic { .. }));
        assert!(!is_classic || live.len() == 1, "GM-3: {:?}", live.values());
        if is_target_metadata && !live.values().any(|it| matches!(it, Member { .. })) {
            let leftover = live.values().find(|it| matches!(it, Target { .. } | Regex { .. }));
            assert_eq!(leftover, None, "GN-14");
        }
    }
}

/// GM-7: a consumer group with only classic members is downgraded, if the policy allows it.
pub(crate) fn check_group_types(groups: &BTreeMap<String, Snapshot>, policy: MigrationPolicy) {
    let downgrades = matches!(policy, MigrationPolicy::Bidirectional | MigrationPolicy::Downgrade);
    for group in groups.values() {
        if let Snapshot::Consumer(_, members) = group {
            let has_non_classic = members.iter().any(|member| member.classic.is_none());
            assert!(has_non_classic || members.is_empty() || !downgrades, "GM-7: {group:?}");
        }
    }
}

/// GM-4, GM-8: a migration keeps the members of the classic protocol, and no others.
fn check_migration(before: &Snapshot, after: &Snapshot) {
    match (before, after) {
        (Snapshot::Classic(group), Snapshot::Consumer(_, members)) => {
            for (id, member) in &group.members {
                let is_kept = members.iter().any(|it| {
                    let is_replaced = it.classic.is_none() && it.instance_id.is_some();
                    it.instance_id.as_deref() == member.instance.as_deref()
                        && (*it.member_id == **id || is_replaced)
                });
                assert!(is_kept, "GM-4: {before:?}\n{after:?}");
            }
        }
        (Snapshot::Consumer(_, members), Snapshot::Classic(_)) => {
            for member in members {
                let is_kept = after.has_member(&member.member_id);
                assert_eq!(is_kept, member.classic.is_some(), "GM-4, GM-8: {before:?}\n{after:?}");
            }
        }
        _ => {}
    }
}

/// Checks the transition of all groups during one call: the epoch or generation never decreases
/// (GN-6, GM-6), is bumped by at most one (GN-7), and does not overflow (GN-18).
pub(crate) fn check_transition(
    before: &BTreeMap<String, Snapshot>,
    after: &BTreeMap<String, Snapshot>,
) {
    for (id, before) in before {
        let Some(after) = after.get(id) else { continue };
        check_migration(before, after);
        let ((epoch, members), (epoch_after, members_after)) =
            (before.epoch_and_size(), after.epoch_and_size());
        if epoch == i32::MAX
            && matches!((before, after), (Snapshot::Consumer(..), Snapshot::Consumer(..)))
        {
            assert_eq!(epoch_after, epoch, "GN-18: {before:?}\n{after:?}");
        }
        // A classic group's generation wraps from `i32::MAX` to 1.
        let has_wrapped =
            (epoch, epoch_after) == (i32::MAX, 1) && matches!(after, Snapshot::Classic(_));
        if members > 0 && members_after > 0 && !has_wrapped {
            assert!(epoch_after >= epoch, "GN-6, GM-6: {before:?}\n{after:?}");
        }
        if let (Snapshot::Consumer(..), Snapshot::Consumer(..)) = (before, after) {
            assert!(epoch_after <= epoch.saturating_add(1), "GN-7: {before:?}\n{after:?}");
        }
    }
}
