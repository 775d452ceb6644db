//! Creating, growing and deleting topics, and deleting records.

use super::{
    add, auto_create, configured, create, delete_each, delete_records, grow, listing,
    low_watermark, outcome, topic, try_add, try_grow,
};
use crate::client::{batch, error, metadata, text};
use crate::host::{Host, config};
use crate::topic_client::{DELETE_TOPICS, delete_topics};
use kafka_coordination::ErrorCode::{
    self, InvalidConfig, InvalidPartitions, InvalidReplicaAssignment, InvalidReplicationFactor,
    InvalidRequest, InvalidTopicException, OffsetOutOfRange, PolicyViolation, TopicAlreadyExists,
    UnknownTopicId, UnknownTopicOrPartition,
};
use kafka_coordination::TopicId;
use kafka_coordination::wire::kafka_protocol::messages::{
    BrokerId, CreatePartitionsRequest,
    create_partitions_request::CreatePartitionsAssignment,
    create_topics_request::{CreatableReplicaAssignment, CreatableTopic},
};

fn brokers(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

fn assigned(assignments: &[(i32, &[i32])]) -> CreatableTopic {
    let assignment = |&(index, ids): &(i32, &[i32])| {
        let assignment = CreatableReplicaAssignment::default().with_partition_index(index);
        assignment.with_broker_ids(brokers(ids))
    };
    topic("assigned", -1).with_assignments(assignments.iter().map(assignment).collect())
}

fn grow_assigned(count: i32, replicas: &[&[i32]]) -> CreatePartitionsRequest {
    let assignment =
        |ids: &&[i32]| CreatePartitionsAssignment::default().with_broker_ids(brokers(ids));
    let mut request = grow("orders", count);
    request.topics[0].assignments = Some(replicas.iter().map(assignment).collect());
    request
}

#[test]
fn created_topics_have_their_partitions_and_ids_after_a_reload() {
    let mut config = config();
    config.default_partitions = 3;
    let host = &mut Host::new(config);
    let topics = [
        topic("explicit", 5).with_replication_factor(1),
        topic("default", -1),
        assigned(&[(1, &[1]), (0, &[1])]),
    ];
    let results = host.request(7, create(topics)).topics;
    let counts = results.iter().map(|it| (it.error_code, it.num_partitions, it.replication_factor));
    assert_eq!(counts.collect::<Vec<_>>(), [(0, 5, 1), (0, 3, 1), (0, 2, 1)]);
    assert_eq!(host.produce("explicit", 4, batch(&["a"])), Ok(0));

    host.reload();
    assert_eq!(listing(host), ["assigned:2", "default:3", "explicit:5"]);
    for result in results {
        assert_eq!(host.request(12, metadata(&result.name)).topics[0].topic_id, result.topic_id);
    }
    assert_eq!(try_add(host, topic("default", 1)).0, TopicAlreadyExists);
}

#[test]
fn invalid_topics_get_kafkas_errors() {
    let host = &mut Host::new(config());
    add(host, topic("a.b", 1));
    let mut null_value = configured("new", &[("retention.ms", ""), ("segment.ms", "")]);
    for config in &mut null_value.configs {
        config.value = None;
    }
    let bad_factor = "Replication factor must be larger than 0, or -1 to use the default value.";
    let bad_count = "Number of partitions was set to an invalid non-positive value.";
    for (topic, code, message) in [
        (topic("a.b", 1), TopicAlreadyExists, "Topic 'a.b' already exists."),
        (topic("a_b", 1), InvalidTopicException, "Topic 'a_b' collides with existing topic: a.b"),
        (topic("..", 1), InvalidTopicException, "Topic name is invalid: '..' is not allowed"),
        (
            topic("__cluster_metadata", 1),
            InvalidRequest,
            "Creation of internal topic __cluster_metadata is prohibited.",
        ),
        (topic("new", 0), InvalidPartitions, bad_count),
        (topic("new", -2), InvalidPartitions, bad_count),
        (topic("new", 0).with_replication_factor(3), InvalidPartitions, bad_count),
        (topic("new", 0).with_replication_factor(0), InvalidReplicationFactor, bad_factor),
        (topic("new", 1).with_replication_factor(-2), InvalidReplicationFactor, bad_factor),
        (
            topic("new", 1).with_replication_factor(3),
            InvalidReplicationFactor,
            "Unable to replicate the partition 3 time(s): The target replication factor of 3 \
             cannot be reached because only 1 broker(s) are registered or some brokers have all \
             their log directories cordoned.",
        ),
        (
            null_value,
            InvalidConfig,
            "Null value not supported for topic configs: retention.ms,segment.ms",
        ),
        (
            configured("new", &[("colour", "red")]),
            InvalidConfig,
            "Unknown topic config name: colour",
        ),
        (
            configured("new", &[("retention.ms", "soon")]),
            InvalidConfig,
            "Invalid value soon for configuration retention.ms: Not a number of type LONG",
        ),
    ] {
        assert_eq!(try_add(host, topic), (code, message.into()));
    }
    assert_eq!(listing(host), ["a.b:1"]);
}

#[test]
fn invalid_assignments_get_kafkas_errors() {
    let host = &mut Host::new(config());
    let valid = assigned(&[(0, &[1])]);
    for (topic, field) in [
        (valid.clone().with_replication_factor(1), "replication factor"),
        (valid.with_num_partitions(1), "numPartitions"),
    ] {
        let message =
            format!("A manual partition assignment was specified, but {field} was not set to -1.");
        assert_eq!(try_add(host, topic), (InvalidRequest, message));
    }
    for (indexes, message) in [
        ([0, 0], "Found multiple manual partition assignments for partition 0"),
        ([0, 2], "partitions should be a consecutive 0-based integer sequence"),
        ([-1, 0], "partitions should be a consecutive 0-based integer sequence"),
    ] {
        let topic = assigned(&indexes.map(|index| (index, &[1][..])));
        assert_eq!(try_add(host, topic), (InvalidReplicaAssignment, message.into()));
    }
    add(host, topic("orders", 1));
    for (ids, problem) in [
        (&[][..], "an empty replica list"),
        (&[2], "broker 2, but no such broker is registered"),
        (&[3, 1, 2], "broker 2, but no such broker is registered"),
        (&[1, 1], "the broker 1 more than once"),
    ] {
        let message = format!("The manual partition assignment includes {problem}.");
        let expected = (InvalidReplicaAssignment, message);
        assert_eq!(try_add(host, assigned(&[(0, ids)])), expected);
        assert_eq!(try_grow(host, grow_assigned(2, &[ids])), expected);
    }
    assert_eq!(listing(host), ["orders:1"]);
}

#[test]
fn one_request_creates_neither_a_repeated_name_nor_two_that_collide() {
    let host = &mut Host::new(config());
    let topics = ["twice", "a.b", "twice", "a_b"].map(|name| topic(name, 1));
    let results = host.request(7, create(topics)).topics;
    let errors: Vec<_> = results.iter().map(|it| error(it.error_code)).collect();
    assert_eq!(errors, [InvalidRequest, ErrorCode::None, InvalidTopicException]);
    assert_eq!(results[0].error_message.as_deref(), Some("Duplicate topic name."));
    assert_eq!(listing(host), ["a.b:1"]);
}

#[test]
fn no_request_creates_an_internal_topic() {
    let host = &mut Host::new(config());
    let names =
        ["__cluster_metadata", "__consumer_offsets", "__share_group_state", "__transaction_state"];
    for name in names {
        let message = format!("Creation of internal topic {name} is prohibited.");
        assert_eq!(try_add(host, topic(name, 1)), (InvalidRequest, message));
    }
    assert_eq!(auto_create(host, &names), [UnknownTopicOrPartition; 4]);
    assert!(listing(host).is_empty());
}

#[test]
fn a_message_that_quotes_the_longest_name_is_truncated() {
    let host = &mut Host::new(config());
    let name = "é".repeat(16_383);
    let result = host.request(2, create([topic(&name, 1)])).topics.remove(0);
    assert_eq!(error(result.error_code), InvalidTopicException);
    assert!(result.error_message.unwrap().starts_with("Topic name is invalid: the length of 'é"));
}

#[test]
fn validate_only_changes_nothing() {
    let host = &mut Host::new(config());
    add(host, topic("orders", 1));
    let stored = host.store.len();
    let request = create([topic("new", 4), topic("orders", 1)]).with_validate_only(true);
    let results = host.request(7, request).topics;
    assert_eq!((results[0].error_code, results[0].num_partitions), (0, 4));
    assert!(!results[0].topic_id.is_nil());
    assert_eq!(error(results[1].error_code), TopicAlreadyExists);
    assert_eq!(try_grow(host, grow("orders", 2).with_validate_only(true)).0, ErrorCode::None);
    assert_eq!(host.store.len(), stored);

    add(host, topic("new", 1));
    assert_eq!(try_grow(host, grow("orders", 2)).0, ErrorCode::None);
}

#[test]
fn metadata_creates_topics_only_if_both_sides_allow_it() {
    let host = &mut Host::new(config());
    let request = metadata("unasked").with_allow_auto_topic_creation(false);
    assert_eq!(error(host.request(12, request).topics[0].error_code), UnknownTopicOrPartition);
    let errors = auto_create(host, &["a b", "a.b", "a_b", "c"]);
    let ok = ErrorCode::None;
    assert_eq!(errors, [InvalidTopicException, ok, InvalidTopicException, ok]);

    host.config.auto_create_topics = false;
    host.reload();
    assert_eq!(auto_create(host, &["c", "d"]), [ok, UnknownTopicOrPartition]);
    assert_eq!(listing(host), ["a.b:1", "c:1"]);
}

#[test]
fn partitions_can_only_be_added() {
    let host = &mut Host::new(config());
    add(host, topic("orders", 2));
    let mut repeated = grow("orders", 3);
    repeated.topics.push(repeated.topics[0].clone());
    let no_increase = "The topic orders currently has 2 partition(s); -1 would not be an increase.";
    let too_few =
        "Attempted to add 2 additional partition(s), but only 1 assignment(s) were specified.";
    for (request, code, message) in [
        (grow("unknown", 2), UnknownTopicOrPartition, ""),
        (repeated, InvalidRequest, "Duplicate topic name."),
        (grow("orders", 2), InvalidPartitions, "Topic already has 2 partition(s)."),
        (grow("orders", -1), InvalidPartitions, no_increase),
        (grow_assigned(4, &[&[1]]), InvalidReplicaAssignment, too_few),
        (grow_assigned(4, &[&[1], &[1]]), ErrorCode::None, ""),
    ] {
        assert_eq!(try_grow(host, request), (code, message.into()));
    }
    assert_eq!(host.produce("orders", 3, batch(&["a"])), Ok(0));
    host.reload();
    assert_eq!(listing(host), ["orders:4"]);
    assert_eq!(host.fetch("orders", 3, 0).unwrap(), ["a"]);
}

#[test]
fn topics_are_deleted_by_name_or_by_id() {
    let host = &mut Host::new(config());
    let [one, two, _] = ["one.a", "two", "three"].map(|name| add(host, topic(name, 1)));
    host.produce("two", 0, batch(&["old"])).unwrap();
    let request = delete_each(&[(Some("one.a"), TopicId::ZERO), (None, two)]);
    let results = host.request(6, request).responses.into_iter();
    let results: Vec<_> = results.map(|it| (it.error_code, it.name, it.topic_id.into())).collect();
    assert_eq!(results, [(0, Some(text("one.a")), one), (0, Some(text("two")), two)]);

    add(host, topic("one_a", 1));
    assert_ne!(add(host, topic("two", 1)), two);
    host.reload();
    assert_eq!(listing(host), ["one_a:1", "three:1", "two:1"]);
    assert_eq!(host.fetch("two", 0, 0), Ok(Vec::new()));
}

#[test]
fn invalid_deletions_get_kafkas_errors() {
    let host = &mut Host::new(config());
    let id = add(host, topic("orders", 1));
    let (by_name, by_id) = ((Some("orders"), TopicId::ZERO), (None, id));
    let mapped = "The provided topic name maps to an ID that was already supplied.";
    for (topics, code, message) in [
        (&[(None, TopicId::ZERO)][..], InvalidRequest, "Neither topic name nor id were specified."),
        (
            &[(Some("orders"), id)],
            InvalidRequest,
            "You may not specify both topic name and topic id.",
        ),
        (&[by_name, by_name], InvalidRequest, "Duplicate topic name."),
        (&[by_id, by_id], InvalidRequest, "Duplicate topic id."),
        (&[by_name, by_id], InvalidRequest, mapped),
        (&[by_id, by_name], InvalidRequest, mapped),
        (
            &[(Some("unknown"), TopicId::ZERO)],
            UnknownTopicOrPartition,
            "This server does not host this topic-partition.",
        ),
        (
            &[(None, TopicId::from_u128(7))],
            UnknownTopicId,
            "This server does not host this topic ID.",
        ),
    ] {
        let results = host.request(6, delete_each(topics)).responses;
        let results = results.iter().map(|it| outcome(it.error_code, it.error_message.as_ref()));
        assert_eq!(results.collect::<Vec<_>>(), [(code, message.into())]);
    }
    assert_eq!(listing(host), ["orders:1"]);
}

#[test]
fn records_are_deleted_up_to_the_high_watermark() {
    let host = &mut Host::new(config());
    add(host, topic("orders", 1));
    for value in ["a", "b", "c"] {
        host.produce("orders", 0, batch(&[value])).unwrap();
    }
    for (name, index, offset, expected) in [
        ("unknown", 0, 0, Err(UnknownTopicOrPartition)),
        ("orders", 1, 0, Err(UnknownTopicOrPartition)),
        ("orders", -1, 0, Err(UnknownTopicOrPartition)),
        ("orders", 0, 4, Err(OffsetOutOfRange)),
        ("orders", 0, -2, Err(OffsetOutOfRange)),
        ("orders", 0, 2, Ok(2)),
        ("orders", 0, 1, Ok(2)),
    ] {
        assert_eq!(low_watermark(&host.request(2, delete_records(name, index, offset))), expected);
    }
    host.reload();
    assert_eq!(host.fetch("orders", 0, 1), Err(OffsetOutOfRange));
    assert_eq!(host.fetch("orders", 0, 2).unwrap(), ["c"]);
    assert_eq!(low_watermark(&host.request(2, delete_records("orders", 0, -1))), Ok(3));
    host.reload();
    assert_eq!(host.fetch("orders", 0, 2), Err(OffsetOutOfRange));
    assert_eq!(host.produce("orders", 0, batch(&["d"])), Ok(3));
}

#[test]
fn the_last_offset_of_a_repeated_partition_counts() {
    let host = &mut Host::new(config());
    add(host, topic("orders", 1));
    host.produce("orders", 0, batch(&["a", "b", "c"])).unwrap();
    let mut request = delete_records("orders", 0, 3);
    request.topics.extend(delete_records("orders", 0, 1).topics);
    let response = host.request(2, request);
    assert_eq!((response.topics.len(), response.topics[0].partitions.len()), (1, 1));
    assert_eq!(low_watermark(&response), Ok(1));
}

#[test]
fn a_topic_that_is_only_compacted_keeps_its_records() {
    let host = &mut Host::new(config());
    for (name, policy, expected) in
        [("compact", "compact", Err(PolicyViolation)), ("both", "compact,delete", Ok(1))]
    {
        add(host, configured(name, &[("cleanup.policy", policy)]));
        host.produce(name, 0, batch(&["a"])).unwrap();
        assert_eq!(low_watermark(&host.request(2, delete_records(name, 0, -1))), expected);
    }
    assert_eq!(host.fetch("compact", 0, 0).unwrap(), ["a"]);
}

#[test]
fn a_load_deletes_the_offsets_of_a_topic_whose_deletion_was_the_last_write() {
    let mut host = Host::with_orders(config());
    host.add_topic("kept", 1, &[]);
    for topic in ["orders", "kept"] {
        host.store_offset("g", topic, 7);
    }
    host.hold_writes();
    let client = host.connect();
    let pending = host.send(client, DELETE_TOPICS, delete_topics("orders"));
    host.release_one(0);
    assert_eq!(host.response(pending).responses[0].error_code, 0);
    assert_eq!(host.held.len(), 1, "the tombstones are in a later write");
    host.reload();
    assert_eq!(["orders", "kept"].map(|it| host.stored_offset("g", it, 0)), [-1, 7]);
    host.requests.clear();
    host.reload();
    assert_eq!(host.created("journal/").len(), 2, "only the fence, and its probe");
}
