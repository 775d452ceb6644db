//! The size of a response where a length or a count takes a further byte.

use crate::host::{Broker, DEFAULT_FETCH_PARAMS, FOO, fetch};
use crate::model::encoding::encode;
use crate::model::read_result::ReadResult;
use kafka_coordination::fetch::{
    FetchCache, FetchMetadata, FetchRequest, PartitionRead, PartitionRequest,
};
use kafka_coordination::{Monotonic, TopicId};

/// Checks the size of a full response against the encoder. Each topic is given by the length of its
/// name and by its number of partitions.
fn assert_encoded_size(topics: &[(usize, i32)], read_result: ReadResult) {
    let names = topics.iter().enumerate().map(|(index, &(len, _))| format!("{index:0len$}"));
    let names: Vec<_> = names.collect();
    let mut partitions = Vec::new();
    for (id, (name, &(_, count))) in (1..).zip(names.iter().zip(topics)) {
        let (id, name) = (TopicId::from_u128(id), Some(name.as_str()));
        partitions.extend((0..count).map(|partition| (id, name, partition, &read_result)));
    }
    for version in [11, 12, 13] {
        let requested = partitions.iter().map(|&(id, name, partition, _)| {
            (id, name.unwrap(), PartitionRequest { partition, params: DEFAULT_FETCH_PARAMS })
        });
        let mut cache = FetchCache::default();
        let context =
            FetchRequest::new(version, FetchMetadata::LEGACY)
                .with_lists(requested, [], |it| cache.begin(it, &(), Monotonic::from_millis(0)));
        let reads: Vec<_> = cache.visit(&context).map(|it| read_result.to_read(it.slot)).collect();
        let expected = 4 + encode(version, 0, 0, &partitions).len() as u64;
        assert_eq!(cache.response_size(&context, &reads), expected, "{version}: {topics:?}");
    }
}

#[test]
fn each_count_and_length_of_a_response_takes_a_second_byte_from_127_on() {
    let idle = ReadResult::ok(1, 0);
    for count in [126_u8, 127] {
        assert_encoded_size(&vec![(3, 1); count.into()], idle);
        assert_encoded_size(&[(count.into(), 1)], idle);
        assert_encoded_size(&[(1, 2), (1, count.into()), (1, 1), (1, count.into())], idle);
        assert_encoded_size(&[(1, 1)], ReadResult { records: count.into(), ..idle });
        let aborted_transactions = Some(count.into());
        assert_encoded_size(&[(1, 1)], ReadResult { aborted_transactions, ..idle });
    }
}

#[test]
fn the_length_of_records_takes_a_byte_for_each_seven_bits() {
    let mut broker = Broker::with_one_shard(1, 1000);
    let context = broker.begin(&fetch(0, -1).with_partition(FOO, 0));
    let slot = broker.cache.visit(&context).next().expect("one partition").slot;
    let size_without_records = |records: u32| {
        let read = PartitionRead::new(slot, 1, 0).with_records(records);
        broker.cache.response_size(&context, &[read]) - u64::from(records)
    };
    let smallest = size_without_records(0);
    for extra_bytes in 1..=4 {
        // A compact length is the varint of the length plus one.
        let first = (1 << (7 * extra_bytes)) - 1;
        assert_eq!(size_without_records(first - 1), smallest + extra_bytes - 1);
        assert_eq!(size_without_records(first), smallest + extra_bytes);
    }
    assert_eq!(size_without_records(u32::MAX), smallest + 4);
}
