//! Arbitrary bytes as records of `__share_group_state`: the load does not panic and takes bounded
//! memory, requests on the loaded state do not panic, and all that the shard then writes can be
//! loaded.
#![no_main]

#[path = "../../tests/support/share_coordinator.rs"]
mod host;

use host::ShareHost;
use kafka_coordination::broker::ShareStateOperation::{Initialize, Read, ReadSummary, Write};
use kafka_coordination::broker::{ShareCoordinatorConfig, ShareState, ShareStateRequest};
use kafka_coordination::{RequestId, TopicId, TopicIdPartition};
use libfuzzer_sys::fuzz_target;

const TOPIC: TopicId = TopicId::from_u128(1);

fuzz_target!(|input: &[u8]| {
    let mut config = ShareCoordinatorConfig::default();
    config.updates_per_snapshot = 1;
    let mut host = ShareHost::new(config);
    host.create_topic(TOPIC, 1);
    // Each record is a byte for its kind, a byte for its length, and its value.
    let mut rest = input;
    while let [kind, length, tail @ ..] = rest {
        let (bytes, tail) = tail.split_at(tail.len().min((*length).into()));
        let key = [&[0, kind & 1, 0, 1, b'g'][..], TOPIC.as_bytes(), &[0; 4]].concat();
        host.records.push(match kind >> 1 {
            0 => (key, None),
            1 => (bytes.to_vec(), None),
            _ => (key, Some(bytes.to_vec())),
        });
        rest = tail;
    }
    let memory = allocation_counter::measure(|| host.load(0));
    assert!(memory.bytes_max <= 64 * 1024 + 64 * input.len() as u64);
    let skipped = host.shard.stats().skipped_records;

    let mut state = ShareState::default();
    (state.state_epoch, state.leader_epoch) = (i32::MAX, i32::MAX);
    let call = |host: &mut ShareHost, operation| {
        let partitions = vec![(TopicIdPartition::new(TOPIC, 0), state.clone())];
        host.handle(
            RequestId(0),
            &ShareStateRequest { operation, group_id: "g".into(), partitions },
        );
        host.responses.pop().unwrap()
    };
    for operation in [ReadSummary, Write, Read, Initialize] {
        call(&mut host, operation);
        host.time_out();
        let live = call(&mut host, Read);
        host.load(0);
        assert_eq!(host.shard.stats().skipped_records, skipped);
        assert_eq!(call(&mut host, Read), live);
    }
});
