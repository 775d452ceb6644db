//! Where Kafka's weaknesses end a replay: the crate repairs them, and what follows is of another group.

/// What is repaired in a scenario first shows in this step, counted from 0, and in this part of it.
pub(super) fn deviation(name: &str) -> Option<(usize, &'static str)> {
    let found = DEVIATIONS.iter().find(|(known, ..)| *known == name);
    found.map(|&(_, step, part)| (step, part))
}

const DEVIATIONS: &[(&str, usize, &str)] = &[
    ("upgrade_of_a_custom_assignor", 8, "answers"),
    ("upgrade_in_the_first_rebalance", 3, "answers"),
    ("upgrade_when_a_member_has_another_protocol", 7, "answers"),
    ("upgrade_when_two_members_share_a_partition", 8, "answers"),
    ("upgrade_after_an_interrupted_sync", 11, "answers"),
    ("upgrade_before_a_member_has_synced", 15, "records"),
    ("upgrade_by_a_static_member_in_a_cooperative_rebalance", 10, "answers"),
    ("upgrade_refused_for_the_new_member", 7, "answers"),
    ("protocol_is_named_twice_in_a_consumer_group", 5, "answers"),
    ("classic_member_without_rebalance_time_out", 3, "records"),
    ("downgrade_with_several_subscription_versions", 43, "groups"),
    ("downgrade_by_a_static_member", 22, "answers"),
    ("downgrade_leaves_nobody_to_watch_the_topics", 3, "answers"),
    ("downgrade_by_a_static_member_with_another_subscription", 23, "answers"),
    ("downgrade_by_a_static_member_between_two_assignments", 7, "answers"),
    ("downgrade_of_a_lonely_static_member", 3, "answers"),
    ("downgrade_leaves_partitions_without_owner", 6, "answers"),
    ("downgrade_gives_partitions_to_two_members", 7, "answers"),
    ("no_downgrade_by_policy", 23, "answers"),
    ("no_downgrade_of_a_large_group", 34, "answers"),
    ("downgrade_waits_for_an_absent_static_member", 9, "answers"),
    ("downgrade_by_a_static_member_is_not_written", 22, "refused"),
    ("sync_time_out_of_the_former_protocol", 19, "timers"),
    ("join_time_out_of_the_former_protocol", 32, "answers"),
    ("empty_consumer_group_and_a_refused_join", 3, "records"),
    // After a load one rebalance too many, since the log looks as after a downgrade.
    ("empty_consumer_group_turns_classic", 10, "groups"),
    ("empty_consumer_group_is_forgotten", 4, "groups"),
    ("empty_consumer_group_turns_classic_but_is_not_written", 4, "answers"),
    ("request_to_each_kind_of_group_join_with_an_id", 25, "groups"),
    ("load_after_moves_compacted", 39, "groups"),
    ("load_in_the_rebalance_after_a_downgrade", 23, "groups"),
    ("load_fails_for_a_record_of_a_later_version", 4, "groups"),
    ("load_fails_for_a_record_cut_short", 4, "groups"),
    ("load_fails_for_a_record_with_a_short_key", 4, "groups"),
    ("load_consumer_records_behind_classic_ones", 7, "groups"),
    ("load_a_consumer_tombstone_behind_classic_records", 7, "groups"),
    ("load_a_classic_tombstone_behind_consumer_records", 4, "groups"),
    ("walk_calm_1039", 11, "answers"),
    ("walk_moved_1126", 5, "answers"),
    ("walk_rough_1280", 12, "answers"),
    // In Kafka the join timer of a former classic group hits the next one. The vector lacks the label `time_out_of_former_protocol`.
    ("walk_rough_1407", 13, "groups"),
];
