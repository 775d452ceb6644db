//! The store of `diskless` and the directory of `exactly_once` that commit `d5cd30ce` wrote open whole.
//!
//! Both programs got the same three rounds of requests. In each, an idempotent producer and one with
//! gzip wrote two records, a transaction was committed and one aborted, each with an offset, and a
//! group committed an offset. The first round is in an object of the index, beside the rows of a topic
//! that is deleted. A restart followed. The second round and the transaction `left-open` are in the
//! checkpoints. The third round and some changes of topics are only in the journal, which has gaps
//! where objects were deleted. Then the programs were killed.
//!
//! Their clock was set to the year 2100, so nothing expires or times out.

use crate::coordinators::{name, stable_offsets, topic_configs, transaction};
use crate::directories::{fetch, fetch_from, values};
use crate::nodes::wait_until;
use crate::program::{Client, Directory, Program};
use kafka_coordination::ErrorCode;
use kafka_coordination::codecs::Codecs;
use kafka_coordination::producer::{Compression, RecordBatch};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    EndTxnRequest, InitProducerIdRequest, ListOffsetsRequest, MetadataRequest, ProduceRequest,
};

const ROUNDS: usize = 3;
/// The timestamp of a record of `orders` is this plus its offset.
const FIRST_TIMESTAMP: i64 = 1_700_000_000_000;
const BATCH_HEADER_BYTES: usize = 61;

pub(crate) fn batches(mut bytes: &[u8]) -> Vec<RecordBatch<'_>> {
    let mut batches = Vec::new();
    while !bytes.is_empty() {
        let (batch, rest) = RecordBatch::read_first(bytes).unwrap();
        batches.push(batch);
        bytes = rest;
    }
    batches
}

fn check_topics(client: &mut Client) {
    let metadata = client.call(12, &MetadataRequest::default().with_topics(None));
    let topics = metadata.topics.iter().filter(|it| !it.is_internal);
    let mut topics: Vec<_> =
        topics.map(|it| (it.name.as_ref().unwrap().as_str(), it.partitions.len())).collect();
    topics.sort_unstable();
    assert_eq!(topics, [("orders", 3), ("payments", 1)]);
    assert_eq!(topic_configs(client, "orders"), ["max.message.bytes=50000"]);
}

fn check_records(client: &mut Client) {
    // The first record of these two partitions is deleted, and its batch stays.
    let [plain, compressed] = [0, 1].map(|partition| fetch_from(client, "orders", partition, 1));
    for fetched in [&plain, &compressed] {
        assert_eq!((fetched.log_start_offset, fetched.high_watermark), (1, 6));
    }
    assert_eq!(values(&plain), (0..6).map(|n| format!("order-{n}")).collect::<Vec<_>>());
    assert_eq!(values(&fetch(client, "orders", 2)), ["late"]);

    let compressed = compressed.records.unwrap();
    let compressed = batches(&compressed);
    assert_eq!(compressed.len(), ROUNDS);
    for (round, batch) in compressed.iter().enumerate() {
        batch.check_checksum().unwrap();
        let gzip = &batch.bytes()[BATCH_HEADER_BYTES..];
        let records = Codecs::default().decompress_to_vec(Compression::Gzip, gzip).unwrap();
        let value = format!("compressed-{}", 2 * round + 1);
        assert!(String::from_utf8_lossy(&records).contains(&value), "{value}");
    }
}

fn check_lookups_by_time(client: &mut Client) {
    for offset in 1..6 {
        let partition = ListOffsetsPartition::default().with_timestamp(FIRST_TIMESTAMP + offset);
        let partitions = [0, 1].map(|index| partition.clone().with_partition_index(index));
        let topic = ListOffsetsTopic::default()
            .with_name(name("orders"))
            .with_partitions(partitions.into());
        let request = ListOffsetsRequest::default().with_replica_id((-1).into());
        let response = client.call(7, &request.with_topics(vec![topic]));
        let found: Vec<_> = response.topics[0].partitions.iter().map(|it| it.offset).collect();
        assert_eq!(found, [offset; 2]);
    }
}

fn check_producers(client: &mut Client) {
    let stored = fetch_from(client, "orders", 0, 1).records.unwrap();
    for batch in batches(&stored) {
        // A producer sends each batch with the base offset 0.
        let retry = [&[0; 8], &batch.bytes()[8..]].concat();
        let data = PartitionProduceData::default().with_records(Some(retry.into()));
        let topic =
            TopicProduceData::default().with_name(name("orders")).with_partition_data(vec![data]);
        let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000);
        let response = client.call(12, &request.with_topic_data(vec![topic]));
        let result = &response.responses[0].partition_responses[0];
        assert_eq!((result.error_code, result.base_offset), (0, batch.header().base_offset));
    }
    // One more id was issued after that of `left-open`.
    let last_issued = transaction(client, "left-open").producer_id.0 + 1;
    let request = InitProducerIdRequest::default().with_transactional_id(None);
    assert!(client.call(4, &request).producer_id.0 > last_issued, "a producer id is issued again");
}

fn check_offsets(client: &mut Client) {
    let none = (0, -1, String::new());
    for (group, offset) in [("plain-0", 30), ("plain-1", 31), ("plain-2", 32)] {
        assert_eq!(stable_offsets(client, group), [none.clone(), (0, offset, "note".to_owned())]);
    }
    // The aborted transactions had other offsets for these groups.
    for (group, offset) in [("committed-0", 10), ("committed-1", 11), ("committed-2", 12)] {
        assert_eq!(stable_offsets(client, group), [(0, offset, String::new()), none.clone()]);
    }
}

/// Checks all that the commit of `left-open` does not change.
fn check_settled(client: &mut Client) {
    check_topics(client);
    check_records(client);
    check_lookups_by_time(client);
    check_producers(client);
    check_offsets(client);
    for (id, state) in [("committer", "CompleteCommit"), ("aborter", "CompleteAbort")] {
        assert_eq!(transaction(client, id).transaction_state.as_str(), state, "{id}");
    }
}

fn check_committed(client: &mut Client) {
    let committed = ["committed-0", "committed-1", "open", "committed-2"];
    assert_eq!(values(&fetch(client, "payments", 0)), committed);
    assert_eq!(stable_offsets(client, "left-open")[0], (0, 40, String::new()));
}

/// Checks everything, and commits the open transaction.
pub(crate) fn check_contents(client: &mut Client) {
    check_settled(client);
    let payments = fetch(client, "payments", 0);
    assert_eq!((payments.last_stable_offset, payments.high_watermark), (8, 13));
    assert_eq!(values(&payments), ["committed-0", "committed-1"]);
    assert_eq!(stable_offsets(client, "left-open")[0].0, ErrorCode::UnstableOffsetCommit.code());

    let open = transaction(client, "left-open");
    let end = EndTxnRequest::default()
        .with_transactional_id(name("left-open"))
        .with_producer_id(open.producer_id)
        .with_producer_epoch(open.producer_epoch)
        .with_committed(true);
    assert_eq!(client.call(3, &end).error_code, 0);
    wait_until("the markers are written", || {
        transaction(client, "left-open").transaction_state.as_str() == "CompleteCommit"
    });
    check_committed(client);
}

/// What today's program makes of the data must be whole too.
fn check_before_and_after_a_restart(start: impl Fn() -> Program) {
    check_contents(&mut start().connect());
    let mut restarted = start();
    let client = &mut restarted.connect();
    check_settled(client);
    check_committed(client);
}

#[test]
fn diskless_has_everything() {
    let store = Directory::copy("standalone/diskless");
    let arguments = ["--store", store.path().to_str().unwrap(), "--listen", "127.0.0.1:0"];
    check_before_and_after_a_restart(|| Program::with_arguments("diskless", &arguments));
}

#[test]
fn exactly_once_has_everything() {
    let directory = Directory::copy("standalone/exactly_once");
    let option = format!("--data-dir={}", directory.path().display());
    check_before_and_after_a_restart(|| Program::with_arguments("exactly_once", &[&option, "0"]));
}

#[test]
fn exactly_once_imports_a_directory_with_a_file_for_each_partition() {
    let directory = Directory::copy("exactly_once");
    let batches = std::fs::read(directory.path().join("firsts-0")).unwrap();
    let option = format!("--data-dir={}", directory.path().display());
    // The second start reads what the first has converted.
    for _ in 0..2 {
        let mut program = Program::with_arguments("exactly_once", &[&option, "0"]);
        let fetched = fetch(&mut program.connect(), "firsts", 0);
        assert_eq!(fetched.records.unwrap(), batches);
    }
}

/// Starts `exactly_once` on these bytes as its file. Returns whether it listens.
pub(crate) fn starts_with_file(directory: &Directory, file: &[u8]) -> bool {
    std::fs::write(directory.path().join("objects"), file).unwrap();
    let option = format!("--data-dir={}", directory.path().display());
    let mut program = Program::with_arguments("exactly_once", &[&option, "0"]);
    program.wait_for(|line| line.starts_with("listening on ").then_some(())).is_some()
}

#[test]
fn exactly_once_takes_no_damaged_length_of_an_older_file_for_a_torn_write() {
    for (name, has_checksums) in [("standalone", false), ("compaction", true)] {
        let directory = Directory::copy(&format!("{name}/exactly_once"));
        let read = |name| std::fs::read(directory.path().join(name));
        let intact = read("objects").unwrap();
        let first_object = intact.windows(4).position(|it| it == b"KCDL").unwrap();
        let last_name = intact.windows(8).rposition(|it| it == b"journal/").unwrap();
        let places: Vec<_> = if has_checksums {
            (0..first_object).chain(last_name - 16..last_name + 28).collect()
        } else {
            // The high bytes of the first two lengths.
            vec![0, first_object - 4]
        };
        for at in places {
            let mut damaged = intact.clone();
            damaged[at] ^= 1;
            assert!(!starts_with_file(&directory, &damaged), "byte {at}");
            assert!(read("objects").unwrap() == damaged && read("torn").is_err(), "byte {at}");
        }
        for len in [last_name - 2, last_name + 5] {
            assert!(starts_with_file(&directory, &intact[..len]), "{len} bytes");
            assert!(intact[..len].ends_with(&read("torn").unwrap()));
            std::fs::remove_file(directory.path().join("torn")).unwrap();
        }
    }
}
