//! The data directories that the broker of commit `a37e4295` wrote open whole: that of a single
//! node, and that of a member of a cluster.
//!
//! Both got the same requests: from confluent-kafka 2.16.1, and a streams group's heartbeat and
//! topology description. The single node was killed. The member was restarted before the last two
//! records of `orders`, and in the end shut down cleanly. The broker's clock was set to the year
//! 2100, so nothing in the directories expires or times out.

use crate::controller::Controller;
use crate::coordinators::{configs, name, stable_offsets, topic_configs, transaction};
use crate::directories::{fetch, values};
use crate::program::{Client, Directory, Program};
use kafka_coordination::ErrorCode;
use kafka_coordination::group::streams::{TopologyDescription, TopologyNode};
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{EndTxnRequest, ListGroupsRequest, OffsetForLeaderEpochRequest};
use std::time::Duration;

const GROUP: i8 = 32;
const DYNAMIC_GROUP_CONFIG: i8 = 8;

/// `StreamsGroupDescribe` (89) version 1 of the group `words`, with its topology description.
const DESCRIBE_WORDS: &[u8] = b"\0\x59\0\x01\0\0\0\x07\xff\xff\0\x02\x06words\0\x01\0";

pub(crate) fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let has_happened = (0..3_000).any(|_| {
        std::thread::sleep(Duration::from_millis(10));
        condition()
    });
    assert!(has_happened, "{what}");
}

/// Checks the records, configs, groups and transactions that both directories have.
fn check_contents(client: &mut Client) {
    wait_until("the coordinators are loaded", || {
        let is_loading = |code| {
            [ErrorCode::NotCoordinator, ErrorCode::CoordinatorLoadInProgress]
                .map(ErrorCode::code)
                .contains(&code)
        };
        let listed = client.call(5, &ListGroupsRequest::default());
        !listed.groups.is_empty() && !is_loading(transaction(client, "committer").error_code)
    });
    assert_eq!(values(&fetch(client, "orders", 0)), ["order-0", "order-2", "order-4"]);
    assert_eq!(values(&fetch(client, "orders", 1)), ["order-1", "order-3", "order-5"]);
    assert_eq!(topic_configs(client, "orders"), ["retention.ms=-1"]);

    let listed = client.call(5, &ListGroupsRequest::default()).groups.into_iter();
    let mut listed: Vec<_> =
        listed.map(|it| format!("{} {}", it.group_id.0, it.group_type)).collect();
    listed.sort();
    assert_eq!(listed, ["billing consumer", "words streams"]);
    assert_eq!(stable_offsets(client, "billing"), [1, 2].map(|it| (0, it, String::new())));
    for (group, config) in [
        ("billing", "consumer.session.timeout.ms=50000"),
        ("words", "streams.num.standby.replicas=1"),
    ] {
        assert_eq!(configs(client, GROUP, group, DYNAMIC_GROUP_CONFIG), [config]);
    }

    for (id, state) in
        [("committer", "CompleteCommit"), ("aborter", "CompleteAbort"), ("left-open", "Ongoing")]
    {
        assert_eq!(transaction(client, id).transaction_state.as_str(), state, "{id}");
    }
    let payments = fetch(client, "payments", 0);
    assert_eq!((payments.last_stable_offset, payments.high_watermark), (4, 5));
    assert_eq!(values(&payments), ["committed"]);
}

pub(crate) fn commit_the_open_transaction(client: &mut Client) {
    let open = transaction(client, "left-open");
    let end = EndTxnRequest::default()
        .with_transactional_id(name("left-open"))
        .with_producer_id(open.producer_id)
        .with_producer_epoch(open.producer_epoch)
        .with_committed(true);
    assert_eq!(client.call(3, &end).error_code, 0);
    wait_until("the marker is written", || fetch(client, "payments", 0).last_stable_offset == 6);
    assert_eq!(values(&fetch(client, "payments", 0)), ["committed", "open"]);
}

/// The description that the member of `words` has pushed.
fn description() -> TopologyDescription {
    let source = TopologyNode {
        name: "source".into(),
        node_type: TopologyNode::SOURCE,
        source_topics: vec!["orders".into()],
        successors: vec!["sink".into()],
        ..TopologyNode::default()
    };
    let sink = TopologyNode {
        name: "sink".into(),
        node_type: TopologyNode::SINK,
        sink_topic: Some("payments".into()),
        ..TopologyNode::default()
    };
    let subtopologies = vec![("0".into(), vec![source, sink])];
    TopologyDescription { subtopologies, global_stores: Vec::new() }
}

pub(crate) fn has_description(client: &mut Client) -> bool {
    let description = description().to_bytes();
    client.exchange(DESCRIBE_WORDS).windows(description.len()).any(|it| it == description)
}

#[test]
#[cfg_attr(not(unix), ignore = "the broker's data directory needs Unix")]
fn a_single_node_has_everything_before_and_after_a_restart() {
    let directory = Directory::copy("single");
    for is_restarted in [false, true] {
        let mut broker = Program::start("broker", &directory, &["--listen", "127.0.0.1:0"]);
        let client = &mut broker.connect();
        check_contents(client);
        assert!(has_description(client));
        if is_restarted {
            commit_the_open_transaction(client);
        }
    }
}

pub(crate) fn start_member(directory: &Directory, controller: &Controller) -> Program {
    let arguments = format!(
        "--listen 127.0.0.1:0 --controllers {} --cluster-id AAAAAAAAAAAAAAAAAAAAAQ --id 7 \
         --config transaction.state.log.min.isr=1 --config share.coordinator.state.topic.min.isr=1",
        controller.address
    );
    let arguments: Vec<_> = arguments.split_whitespace().collect();
    Program::start("broker", directory, &arguments)
}

/// Starts a member on the directory, and checks that it registers with this previous broker epoch.
fn check_member(directory: &Directory, previous_epoch: i64) {
    let controller = Controller::start(include_bytes!("directories/member-metadata.log"));
    let mut broker = start_member(directory, &controller);
    let client = &mut broker.connect();
    let registration = controller.registration.get().unwrap();
    assert_eq!(registration.previous_broker_epoch, previous_epoch);
    // `GN7uUKhLQu204WZfD_oxtg` in `meta.properties`.
    assert_eq!(
        registration.log_dirs,
        [uuid::Uuid::from_u128(0x18de_ee50_a84b_42ed_b4e1_665f_0ffa_31b6)]
    );
    check_contents(client);

    // The third record of the partition has the leader epoch 2.
    let partition = OffsetForLeaderPartition::default().with_leader_epoch(1);
    let topic =
        OffsetForLeaderTopic::default().with_topic(name("orders")).with_partitions(vec![partition]);
    let request = OffsetForLeaderEpochRequest::default().with_topics(vec![topic]);
    let end = client.call(4, &request).topics.remove(0).partitions.remove(0);
    assert_eq!((end.error_code, end.leader_epoch, end.end_offset), (0, 0, 2));
    commit_the_open_transaction(client);
}

#[test]
#[cfg_attr(not(unix), ignore = "the broker's data directory needs Unix")]
fn a_member_has_everything_after_a_clean_shutdown() {
    check_member(&Directory::copy("member"), 42);
}

#[test]
#[cfg_attr(not(unix), ignore = "the broker's data directory needs Unix")]
fn a_member_has_everything_after_an_unclean_shutdown() {
    let directory = Directory::copy("member");
    std::fs::remove_file(directory.path().join(".kafka_cleanshutdown")).unwrap();
    check_member(&directory, -1);
}
