//! The file of `exactly_once` in which one checksum covers all that one sync covers.
//!
//! The commit that added this format wrote the directory `shared_syncs`. librdkafka sent `orders` 450 records,
//! of which the last 30 did not wait for each other, and the program was killed. One write of the file
//! has an object of the journal and 17 deletions.

use crate::coordinators::name;
use crate::directories::{fetch, values};
use crate::program::{Client, Directory, Program};
use crate::standalone::starts_with_file;
use kafka_coordination::Timestamp;
use kafka_coordination::producer::{BatchHeader, encode_records};
use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use std::fs;
use std::ops::Range;

fn start(directory: &Directory) -> Program {
    let option = format!("--data-dir={}", directory.path().display());
    Program::with_arguments("exactly_once", &[&option, "0"])
}

#[test]
fn exactly_once_has_everything() {
    let directory = Directory::copy("shared_syncs/exactly_once");
    let expected: Vec<_> = (0..450).map(|it| format!("order-{it}")).collect();
    // The second start reads what the first has written.
    for _ in 0..2 {
        let mut program = start(&directory);
        assert_eq!(values(&fetch(&mut program.connect(), "orders", 0)), expected);
        assert!(!directory.path().join("torn").exists());
    }
}

fn produce(client: &mut Client, value: &[u8]) {
    let header = BatchHeader::new(Timestamp::from_millis(1_700_000_000_000));
    let batch = encode_records(header, [(&b"key"[..], Some(value))]).unwrap();
    let data = PartitionProduceData::default().with_records(Some(batch.into()));
    let topic =
        TopicProduceData::default().with_name(name("orders")).with_partition_data(vec![data]);
    let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000);
    let response = client.call(12, &request.with_topic_data(vec![topic]));
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
}

/// A directory that has got two more records. Also returns its file, and where the write of each is.
fn with_two_writes() -> (Directory, Vec<u8>, [Range<usize>; 2]) {
    let directory = Directory::copy("compaction/exactly_once");
    let read = || fs::read(directory.path().join("objects")).unwrap();
    let mut program = start(&directory);
    let client = &mut program.connect();
    // The writes of the start end before this one does.
    produce(client, b"first");
    let writes = ["synced", "last"].map(|value| {
        let start = read().len();
        produce(client, value.as_bytes());
        start..read().len()
    });
    drop(program);
    let file = read();
    assert_eq!(writes[1].end, file.len());
    (directory, file, writes)
}

fn zeroed(file: &[u8], range: Range<usize>) -> Vec<u8> {
    let mut file = file.to_vec();
    file[range].fill(0);
    file
}

#[test]
fn exactly_once_starts_whichever_part_of_its_last_write_is_lost() {
    let (directory, intact, [_, Range { start: first, end }]) = with_two_writes();
    let read_last_value = |file: &[u8]| {
        fs::write(directory.path().join("objects"), file).unwrap();
        let mut program = start(&directory);
        values(&fetch(&mut program.connect(), "orders", 0)).pop().unwrap()
    };
    let torn = directory.path().join("torn");
    assert_eq!(read_last_value(&intact), "last");
    assert!(!torn.exists());
    let middle = first + 40..end - 40;
    let mut files = vec![zeroed(&intact, first..end), zeroed(&intact, middle)];
    for at in [first + 4, first + 15, first + 20, first + 24, first + 50, end - 3] {
        files.extend([zeroed(&intact, first..at), zeroed(&intact, at..end), intact[..at].into()]);
    }
    for file in files.into_iter().filter(|it| *it != intact) {
        assert_eq!(read_last_value(&file), "synced");
        assert_eq!(fs::read(&torn).unwrap(), file[first..]);
        fs::remove_file(&torn).unwrap();
    }
}

#[test]
fn exactly_once_refuses_damage_before_its_last_write() {
    let (directory, intact, [synced, last]) = with_two_writes();
    let flipped = |at: usize| [&intact[..at], &[intact[at] ^ 1], &intact[at + 1..]].concat();
    let places = (0..50).chain(synced.start..synced.start + 40).chain([synced.end - 1]);
    let mut files: Vec<_> = places.map(flipped).collect();
    files.extend([
        zeroed(&intact, synced.clone()),
        // The last write is torn too.
        zeroed(&intact, synced.end - 10..last.end),
        zeroed(&intact[..last.end - 10], synced),
        // The first write was synced before the file got its name.
        zeroed(&intact, 10..last.end),
        intact[..10].into(),
        intact[..1_000].into(),
    ]);
    for (index, file) in files.iter().enumerate() {
        assert!(!starts_with_file(&directory, file), "case {index}");
        assert!(fs::read(directory.path().join("objects")).unwrap() == *file, "case {index}");
        assert!(!directory.path().join("torn").exists(), "case {index}");
    }
}
