//! Runs the check of the fuzz target on valid frames, some of whose bytes are changed.

use crate::client::{FETCH, PRODUCE, batch, fetch, list_offsets, metadata, produce, text};
use crate::coordinator_client::{
    Producer, TRANSACTIONS, consumer_join, init_producer_id, join_group, offset_commit,
    offset_fetch,
};
use crate::dice::Dice;
use crate::frames::{DISCONNECT, HOLD_WRITES, RELEASE_WRITES, WAIT, check, start};
use crate::host::frame;
use crate::lookups::timed_batch;
use crate::seed::storage_seeds;
use crate::topic_client::{
    create_partitions, create_topics, delete_records, delete_topics, describe_producers,
    set_configs,
};
use kafka_coordination::wire::bytes::Bytes;
use kafka_coordination::wire::kafka_protocol::messages::{
    AlterConfigsRequest, ApiVersionsRequest, DeleteGroupsRequest, DescribeConfigsRequest,
    DescribeGroupsRequest, DescribeLogDirsRequest, DescribeTransactionsRequest,
    FindCoordinatorRequest, ListGroupsRequest, WriteTxnMarkersRequest,
    alter_configs_request::AlterConfigsResource,
    describe_configs_request::DescribeConfigsResource,
    write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic},
};

/// Where the checksum of a batch begins, and what it covers.
const CHECKSUM: usize = 17;
const CHECKED: usize = 21;

fn mutate(bytes: &mut Vec<u8>, from: usize, dice: &Dice) {
    let at = from + dice.index(bytes.len() - from);
    let end = bytes.len().min(at + dice.pick(&[1, 2, 4, 8]));
    match dice.below(8) {
        0 => bytes.truncate(at),
        1 => bytes[at..end].fill(0),
        2 => bytes[at..end].fill(0xff),
        3 => {
            bytes[at..end].fill(0xff);
            bytes[at] = 0x7f;
        }
        4 => bytes[at] ^= 1 << dice.below(8),
        5 => bytes[at] = bytes[at].wrapping_sub(1),
        _ => bytes[at] = bytes[at].wrapping_add(1),
    }
}

/// A changed batch with the right checksum.
fn mutated_batch(batch: &[u8], dice: &Dice) -> Bytes {
    let mut batch = batch.to_vec();
    mutate(&mut batch, CHECKED, dice);
    let checksum = crc32c::crc32c(&batch[CHECKED..]);
    batch[CHECKSUM..CHECKED].copy_from_slice(&checksum.to_be_bytes());
    batch.into()
}

fn write_marker(producer: Producer, topic: &str, commits: bool) -> WriteTxnMarkersRequest {
    let topic =
        WritableTxnMarkerTopic::default().with_name(text(topic)).with_partition_indexes(vec![0]);
    let marker = WritableTxnMarker::default()
        .with_producer_id(producer.id.into())
        .with_producer_epoch(producer.epoch)
        .with_transaction_result(commits)
        .with_topics(vec![topic]);
    WriteTxnMarkersRequest::default().with_markers(vec![marker])
}

fn valid_frame(producer: Producer, dice: &Dice) -> Bytes {
    let producer = Producer { epoch: dice.pick(&[0, 0, 1]), ..producer };
    let topic = dice.pick(&["orders", "orders", "orders", "other", "__consumer_offsets"]);
    let number = dice.pick(&[0, 0, 1, 2]);
    let offset = i64::from(number);
    let commits = dice.one_in(2);
    let records = match dice.below(3) {
        0 => batch(&["a", "b"]),
        1 => producer.batch(number, &["a"]),
        _ => timed_batch(&[5, -1, 3], dice.one_in(2)),
    };
    let resource = DescribeConfigsResource::default().with_resource_type(2);
    let resources = vec![resource.with_resource_name(text(topic))];
    match dice.below(33) {
        0 | 1 => frame(PRODUCE, 0, produce(topic, 0, records).with_acks(dice.pick(&[-1, 0, 1]))),
        2 | 3 => {
            let request = produce(topic, 0, mutated_batch(&records, dice));
            frame(PRODUCE, 2, request.with_transactional_id(Some(text("t"))))
        }
        4 | 5 => frame(dice.pick(&[3, PRODUCE]), 4, producer.produce(topic, 0, number, "a")),
        6 => {
            frame(4, 6, fetch(topic, &[(0, offset)]).with_isolation_level(1).with_max_wait_ms(500))
        }
        7 => frame(FETCH, 7, fetch(topic, &[(0, offset), (1, 0)]).with_session_epoch(0)),
        8 => frame(7, 8, list_offsets(topic, 0, dice.pick(&[-3, -2, -1, 0, 4]))),
        9 => frame(dice.pick(&[1, 12]), 9, metadata(topic)),
        10 => frame(3, 10, ApiVersionsRequest::default()),
        11 => frame(dice.pick(&[2, 7]), 11, create_topics(topic, 2, &[("retention.ms", "1000")])),
        12 => frame(3, 12, create_partitions(topic, 3)),
        13 => frame(5, 13, delete_topics(topic)),
        14 => frame(2, 14, delete_records(topic, 0, offset - 1)),
        15 => frame(4, 15, DescribeConfigsRequest::default().with_resources(resources)),
        16 => frame(2, 16, FindCoordinatorRequest::default().with_key(text("g"))),
        17 => frame(dice.pick(&[3, 9]), 17, join_group("g")),
        18 => frame(1, 18, consumer_join("g", &[topic])),
        19 => frame(dice.pick(&[2, 8]), 19, offset_commit("g", topic, 0, offset)),
        20 => frame(7, 20, offset_fetch("g", topic, 0)),
        21 => match dice.below(4) {
            0 => frame(5, 21, DescribeGroupsRequest::default().with_groups(vec![text("g")])),
            1 => frame(2, 21, DeleteGroupsRequest::default().with_groups_names(vec![text("g")])),
            2 => frame(5, 21, ListGroupsRequest::default()),
            _ => frame(
                0,
                21,
                DescribeTransactionsRequest::default().with_transactional_ids(vec![text("t")]),
            ),
        },
        22 => frame(TRANSACTIONS, 22, init_producer_id(dice.pick(&[None, Some("t")]))),
        23 => frame(3, 23, producer.add_partitions(&[topic])),
        24 => {
            frame(dice.pick(&[3, TRANSACTIONS]), 24, producer.commit_offset("g", topic, 0, offset))
        }
        25 => frame(1, 25, write_marker(producer, topic, commits)),
        26 | 27 => {
            let config =
                dice.pick(&[("retention.ms", "2000"), ("cleanup.policy", "compact,delete")]);
            let mut request = set_configs(topic, &[config]);
            request.resources[0].configs[0].config_operation = dice.pick(&[0, 0, 1, 2, 3]);
            frame(dice.pick(&[0, 1]), 27, request)
        }
        28 => {
            let resource = AlterConfigsResource::default().with_resource_type(2);
            let resources = vec![resource.with_resource_name(text(topic))];
            frame(dice.pick(&[0, 2]), 28, AlterConfigsRequest::default().with_resources(resources))
        }
        29 => frame(0, 29, describe_producers(topic, &[0, number])),
        30 => frame(dice.pick(&[1, 5]), 30, DescribeLogDirsRequest::default().with_topics(None)),
        _ => frame(dice.pick(&[3, TRANSACTIONS]), 26, producer.end(commits)),
    }
}

fn input(producer: Producer, dice: &Dice) -> Vec<u8> {
    let mut input = Vec::new();
    let send = |input: &mut Vec<u8>, client: u8, frame: &[u8]| {
        input.push(client);
        input.extend(u16::try_from(frame.len()).unwrap().to_be_bytes());
        input.extend(frame);
    };
    send(&mut input, 0, &frame(TRANSACTIONS, 0, init_producer_id(producer.transactional_id)));
    for _ in 0..60 {
        let client = dice.pick(&[0, 1, 2, 3]);
        if dice.one_in(6) {
            input.push(
                client
                    | dice.pick(&[HOLD_WRITES, RELEASE_WRITES, RELEASE_WRITES, WAIT, DISCONNECT]),
            );
        }
        let mut frame = valid_frame(producer, dice).to_vec();
        if dice.one_in(2) {
            mutate(&mut frame, 0, dice);
        }
        send(&mut input, client, &frame);
    }
    input
}

#[test]
fn each_frame_gets_a_response_or_closes_its_connection() {
    // Each broker issues this id first.
    let producer = start().start_producer(Some("t"));
    for seed in storage_seeds(40) {
        let run = || check(&input(producer, &Dice::new(seed)));
        assert!(std::panic::catch_unwind(run).is_ok(), "STORAGE_SEED={seed}");
    }
}
