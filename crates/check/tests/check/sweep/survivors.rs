//! The changes that fail no check, and why.
//!
//! A model has compared what a reason says of clients with the source of Java's client 4.4, unless
//! the reason is marked as unchecked. Other clients were read only where a reason names them.

use super::Outcome;

/// A reason, and its changes. A name without `wrong` or `unset` stands for both, and for the fields
/// under it. `*` stands for each API.
const SURVIVORS: &[(&str, &[&str])] = &[
    (
        "Any value can be right",
        &[
            "*.throttle_time_ms",
            "Metadata.brokers.rack",
            "ConsumerGroupHeartbeat.heartbeat_interval_ms wrong",
        ],
    ),
    (
        "Clients only show the text",
        &[
            "*.error_message",
            "CreatePartitions.results.error_message",
            "CreateTopics.topics.error_message",
            "DeleteTopics.responses.error_message",
            "FindCoordinator.coordinators.error_message",
            "IncrementalAlterConfigs.responses.error_message",
            "Produce.responses.partition_responses.error_message",
        ],
    ),
    (
        "A gap: Java's client and librdkafka choose by it the error of each record of a refused batch",
        &["Produce.responses.partition_responses.record_errors"],
    ),
    (
        "Java's client sends it back in `ApiVersions` 5, unless it is null. A wrong one fails only \
         here, where the proxy hides that version from `producer-newer-client`",
        &["Metadata.cluster_id unset"],
    ),
    (
        "A gap: Java's client throws for a range that is negative or empty",
        &["ApiVersions.supported_features"],
    ),
    (
        "A gap: Java's admin client needs it after a deletion by id, which no check sends",
        &["DeleteTopics.responses.topic_id"],
    ),
    (
        "Java's producer needs it only with `UNKNOWN_PRODUCER_ID`, which the test broker never sends. \
         There `producer-first-sequence` demands it",
        &["Produce.responses.partition_responses.log_start_offset unset"],
    ),
    (
        "Clients only hand it to the application",
        &[
            "CreateTopics.topics.configs",
            "CreateTopics.topics.num_partitions",
            "CreateTopics.topics.replication_factor",
            "CreateTopics.topics.topic_config_error_code",
            "CreateTopics.topics.topic_id",
            "DeleteRecords.topics.partitions.low_watermark",
            "Metadata.cluster_authorized_operations",
            "Metadata.topics.partitions.isr_nodes",
            "Metadata.topics.topic_authorized_operations",
        ],
    ),
    ("A consumer that leaves only logs the response", &["LeaveGroup"]),
    (
        "Clients accept null or -1",
        &[
            "ConsumerGroupHeartbeat.member_id unset",
            "Fetch.responses.partitions.log_start_offset unset",
            "JoinGroup.protocol_type unset",
            "ListOffsets.topics.partitions.leader_epoch unset",
            "Metadata.topics.partitions.leader_epoch unset",
            "SyncGroup.protocol_name unset",
            "SyncGroup.protocol_type unset",
        ],
    ),
    (
        "The broker then lacks a feature, so checks are skipped or use an older version",
        &[
            "ApiVersions.api_keys unset",
            "ApiVersions.api_keys.api_key",
            "ApiVersions.api_keys.max_version unset",
            "ApiVersions.api_keys.min_version wrong",
            "ApiVersions.finalized_features",
            "ApiVersions.finalized_features_epoch",
            "Fetch.session_id unset",
        ],
    ),
    (
        "The program sends no version beyond those that the test broker serves",
        &["ApiVersions.api_keys.max_version wrong", "ApiVersions.api_keys.min_version unset"],
    ),
    (
        "Only brokers and admin tools read it",
        &[
            "AddPartitionsToTxn.error_code",
            "AddPartitionsToTxn.results_by_transaction",
            "ApiVersions.zk_migration_ready",
            "Fetch.responses.partitions.diverging_epoch",
            "Fetch.responses.partitions.snapshot_id",
        ],
    ),
    (
        "It matters only for a change of leader, or for a client with a rack (unchecked)",
        &[
            "Fetch.node_endpoints",
            "Fetch.responses.partitions.current_leader",
            "Metadata.topics.partitions.offline_replicas",
            "Metadata.topics.partitions.replica_nodes",
            "Produce.node_endpoints",
            "Produce.responses.partition_responses.current_leader",
        ],
    ),
    (
        "No check uses two-phase commits",
        &["InitProducerId.ongoing_txn_producer_epoch", "InitProducerId.ongoing_txn_producer_id"],
    ),
    ("`group-deleted` compares it, and needs --restart", &["DeleteGroups.results"]),
    ("Only the clean-up deletes a missing topic", &["DeleteTopics.responses.error_code unset"]),
    (
        "Clients wait for a topic without partitions as for a missing one (unchecked)",
        &["Metadata.topics.error_code unset"],
    ),
    ("No check has static members", &["JoinGroup.members.group_instance_id"]),
    (
        "Only a race gives that error, which the next heartbeat repeats (unchecked)",
        &["SyncGroup.error_code unset"],
    ),
    (
        "The test broker refuses the configs of groups, so any error skips `group-config`",
        &["IncrementalAlterConfigs.responses.error_code wrong"],
    ),
];

fn covers(entry: &str, case: &str) -> bool {
    let case = if entry.starts_with('*') { &case[case.find('.').unwrap()..] } else { case };
    let rest = case.strip_prefix(entry.trim_start_matches('*'));
    rest.is_some_and(|it| it.is_empty() || it.starts_with(['.', ' ']))
}

/// The differences between the list and the outcomes, which may be those of only some APIs.
pub(super) fn compare(outcomes: &[(&str, Outcome)], is_complete: bool) -> Vec<String> {
    let entries =
        || SURVIVORS.iter().flat_map(|(reason, it)| it.iter().map(move |it| (it, reason)));
    let mut problems = Vec::new();
    for (case, outcome) in outcomes {
        match (outcome, entries().find(|(entry, _)| covers(entry, case))) {
            (Outcome::Caught(check), Some((_, reason))) => {
                problems.push(format!("{case} fails {check}, but is listed: {reason}"));
            }
            (Outcome::Survived | Outcome::NeverSent, None) => {
                problems.push(format!("{case} needs a check or a reason ({outcome:?})"));
            }
            _ => {}
        }
    }
    for (entry, _) in entries().filter(|_| is_complete) {
        if !outcomes.iter().any(|(case, _)| covers(entry, case)) {
            problems.push(format!("{entry} is listed, but is no field"));
        }
    }
    problems.sort();
    problems
}
