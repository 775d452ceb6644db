//! The data directory that the broker of commit `5678956` wrote opens whole.
//!
//! confluent-kafka 2.16.1 made its topics, groups and transactions, and then the broker was killed.
//! The broker's clock was set to the year 2100, so nothing in the directory expires or times out.

use crate::directories::{fetch, fetch_from, values};
use crate::program::{Client, Directory, Program};
use kafka_coordination::ErrorCode;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_transactions_response::TransactionState;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, DescribeConfigsRequest,
    DescribeGroupsRequest, DescribeTransactionsRequest, EndTxnRequest, InitProducerIdRequest,
    ListGroupsRequest, MetadataRequest, OffsetFetchRequest, TopicName,
};
use kafka_protocol::protocol::StrBytes;

/// Runs `check` on a broker that opens the released directory, and again after a restart: what the
/// first broker makes of the directory must be whole too.
fn before_and_after_a_restart(mut check: impl FnMut(&mut Client)) {
    let directory = Directory::copy("coordinators");
    for _ in 0..2 {
        check(&mut start(&directory).connect());
    }
}

fn start(directory: &Directory) -> Program {
    Program::start("broker", directory, &["--listen", "127.0.0.1:0"])
}

pub(crate) fn name<T: From<StrBytes>>(name: &'static str) -> T {
    StrBytes::from_static_str(name).into()
}

/// The configs that were set for a topic, as `name=value`.
pub(crate) fn topic_configs(client: &mut Client, topic: &'static str) -> Vec<String> {
    const TOPIC: i8 = 2;
    const DYNAMIC_TOPIC_CONFIG: i8 = 1;
    configs(client, TOPIC, topic, DYNAMIC_TOPIC_CONFIG)
}

/// The configs of a resource that have this source, as `name=value`.
pub(crate) fn configs(client: &mut Client, kind: i8, id: &'static str, source: i8) -> Vec<String> {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(name(id))
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let configs = client.call(4, &request).results.remove(0).configs.into_iter();
    let set = configs.filter(|config| config.config_source == source);
    let mut set: Vec<_> = set.map(|it| format!("{}={}", it.name, it.value.unwrap())).collect();
    set.sort();
    set
}

/// The error code, offset and metadata of both partitions of `orders`.
pub(crate) fn stable_offsets(client: &mut Client, group: &'static str) -> [(i16, i64, String); 2] {
    let topic = OffsetFetchRequestTopic::default()
        .with_name(name("orders"))
        .with_partition_indexes(vec![0, 1]);
    let request = OffsetFetchRequest::default()
        .with_group_id(name(group))
        .with_topics(Some(vec![topic]))
        .with_require_stable(true);
    let partitions = client.call(7, &request).topics.remove(0).partitions;
    [&partitions[0], &partitions[1]].map(|it| {
        (it.error_code, it.committed_offset, it.metadata.as_deref().unwrap_or("").to_owned())
    })
}

pub(crate) fn transaction(client: &mut Client, id: &'static str) -> TransactionState {
    let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![name(id)]);
    client.call(0, &request).transaction_states.remove(0)
}

#[test]
#[cfg_attr(not(unix), ignore = "the broker's data directory needs Unix")]
fn topics_have_their_configs_and_records() {
    before_and_after_a_restart(|client| {
        let metadata = client.call(12, &MetadataRequest::default().with_topics(None));
        let topics = metadata.topics.iter();
        let mut topics: Vec<_> =
            topics.map(|it| (it.name.as_ref().unwrap().as_str(), it.partitions.len())).collect();
        topics.sort_unstable();
        let internal = [("__consumer_offsets", 1), ("__transaction_state", 1)];
        assert_eq!(topics[..2], internal);
        assert_eq!(topics[2..], [("orders", 2), ("payments", 1), ("table", 1)]);

        assert_eq!(topic_configs(client, "orders"), ["max.message.bytes=50000", "retention.ms=-1"]);
        let altered = ["cleanup.policy=compact", "delete.retention.ms=12345"];
        assert_eq!(topic_configs(client, "table"), altered);

        // DeleteRecords had moved the start of the second partition.
        for (partition, start) in [(0, 0), (1, 5)] {
            let found = fetch_from(client, "orders", partition, start.into());
            let record = |offset| format!("order-{}{}", 2 * offset + partition, ".".repeat(100));
            assert_eq!(found.log_start_offset, i64::from(start));
            assert_eq!(values(&found), (start..20).map(record).collect::<Vec<_>>());
        }
        assert_eq!(values(&fetch(client, "table", 0)), ["row-a", "row-b"]);
    });
}

#[test]
#[cfg_attr(not(unix), ignore = "the broker's data directory needs Unix")]
fn groups_of_both_protocols_have_their_members_and_offsets() {
    before_and_after_a_restart(|client| {
        let listed = client.call(5, &ListGroupsRequest::default()).groups.into_iter();
        let mut listed: Vec<_> = listed
            .map(|it| format!("{} {} {}", it.group_id.0, it.group_type, it.group_state))
            .collect();
        listed.sort();
        let expected = [
            "classic classic Stable",
            "consumer consumer Stable",
            "left classic Empty",
            "transactional classic Empty",
        ];
        assert_eq!(listed, expected);

        let request = DescribeGroupsRequest::default().with_groups(vec![name("classic")]);
        let group = client.call(5, &request).groups.remove(0);
        assert_eq!((group.protocol_data.as_str(), group.members.len()), ("range", 1));
        assert_eq!(group.members[0].client_id.as_str(), "classic-client");
        assert!(group.members[0].member_assignment.windows(6).any(|topic| topic == b"orders"));

        let request =
            ConsumerGroupDescribeRequest::default().with_group_ids(vec![name("consumer")]);
        let member = client.call(0, &request).groups.remove(0).members.remove(0);
        assert_eq!(member.subscribed_topic_names, [name::<TopicName>("orders")]);
        assert_eq!(member.assignment.topic_partitions[0].partitions, [0, 1]);
        let heartbeat = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(name("consumer"))
            .with_member_id(member.member_id)
            .with_member_epoch(member.member_epoch);
        let response = client.call(1, &heartbeat);
        assert_eq!((response.error_code, response.member_epoch), (0, member.member_epoch));

        let plain = |offset| (0, offset, String::new());
        // The client sent its metadata with the terminator of a C string.
        assert_eq!(stable_offsets(client, "classic"), [(0, 3, "note\0".to_owned()), plain(7)]);
        assert_eq!(stable_offsets(client, "consumer"), [plain(11), plain(13)]);
        assert_eq!(stable_offsets(client, "left"), [plain(20), plain(20)]);
    });
}

#[test]
#[cfg_attr(not(unix), ignore = "the broker's data directory needs Unix")]
fn transactions_stay_committed_aborted_and_open() {
    before_and_after_a_restart(|client| {
        for (id, state) in [
            ("committer", "CompleteCommit"),
            ("aborter", "CompleteAbort"),
            ("left-open", "Ongoing"),
        ] {
            assert_eq!(transaction(client, id).transaction_state.as_str(), state, "{id}");
        }
        let payments = fetch(client, "payments", 0);
        assert_eq!((payments.last_stable_offset, payments.high_watermark), (6, 9));
        assert_eq!(values(&payments), ["committed-0", "committed-1"]);
        let (error, ..) = stable_offsets(client, "transactional")[0];
        assert_eq!(error, ErrorCode::UnstableOffsetCommit.code());

        // No producer id is used twice.
        let request = InitProducerIdRequest::default().with_transactional_id(None);
        assert!(
            client.call(4, &request).producer_id.0 > transaction(client, "left-open").producer_id.0
        );
    });
}

#[test]
#[cfg_attr(not(unix), ignore = "the broker's data directory needs Unix")]
fn the_open_transaction_can_be_committed_or_aborted() {
    let committed = ["committed-0", "committed-1", "open-0", "open-1", "behind-the-open-one"];
    let aborted = ["committed-0", "committed-1", "behind-the-open-one"];
    for (commit, records, offset) in [(true, &committed[..], 4), (false, &aborted[..], 1)] {
        let directory = Directory::copy("coordinators");
        let mut broker = start(&directory);
        let client = &mut broker.connect();
        let open = transaction(client, "left-open");
        let end = EndTxnRequest::default()
            .with_transactional_id(name("left-open"))
            .with_producer_id(open.producer_id)
            .with_producer_epoch(open.producer_epoch)
            .with_committed(commit);
        assert_eq!(client.call(3, &end).error_code, 0);
        // The markers may be written after the response.
        let is_complete = |_| {
            std::thread::sleep(std::time::Duration::from_millis(10));
            transaction(client, "left-open").transaction_state.starts_with("Complete")
        };
        assert!((0..3_000).any(is_complete));
        assert_eq!(values(&fetch(client, "payments", 0)), records);
        assert_eq!(stable_offsets(client, "transactional")[0], (0, offset, String::new()));
    }
}
