//! What the vectors of the share coordinator lack: its lifecycle, its limits, mistakes of its host,
//! and requests for several shards. [`model`] checks its invariants.

#[path = "../../support/share_coordinator.rs"]
mod host;
mod model;

use crate::events::events;
use host::ShareHost;
use kafka_coordination::broker::ShareStateOperation::{self, Delete, Initialize, Read, Write};
use kafka_coordination::broker::{
    PartitionLog, Shard as _, ShareCoordinatorConfig, ShareShard, ShareState, ShareStateRequest,
    StateBatch,
};
use kafka_coordination::{ErrorCode, RequestId, TopicId, TopicIdPartition};

const TOPIC: TopicId = TopicId::from_u128(1);

fn host(configure: impl FnOnce(&mut ShareCoordinatorConfig)) -> ShareHost {
    let mut config = ShareCoordinatorConfig::default();
    configure(&mut config);
    assert_eq!(config.validate(), Ok(()));
    let mut host = ShareHost::new(config);
    host.create_topic(TOPIC, 100);
    host
}

/// A request for these partitions, with one acknowledged batch at each of `offsets`.
fn request(
    operation: ShareStateOperation,
    partitions: impl IntoIterator<Item = i32>,
    offsets: impl IntoIterator<Item = i64>,
) -> ShareStateRequest {
    let mut state = ShareState::default();
    let batch =
        |it| StateBatch { first_offset: it, last_offset: it, delivery_state: 2, delivery_count: 1 };
    state.batches = offsets.into_iter().map(batch).collect();
    let partitions =
        partitions.into_iter().map(|it| (TopicIdPartition::new(TOPIC, it), state.clone()));
    ShareStateRequest { operation, group_id: "g".into(), partitions: partitions.collect() }
}

/// The error codes of the responses so far.
fn codes(host: &mut ShareHost) -> Vec<i16> {
    let results = host.responses.drain(..).flat_map(|(_, response)| response.partitions);
    results.map(|(_, result)| result.err().map_or(0, ErrorCode::code)).collect()
}

fn call(host: &mut ShareHost, request: &ShareStateRequest) -> Vec<i16> {
    host.handle(RequestId(0), request);
    codes(host)
}

fn errors(run: impl FnOnce()) -> usize {
    events(run).iter().filter(|event| event.starts_with("ERROR")).count()
}

#[test]
fn a_share_shard_serves_from_the_commit_of_its_log_until_its_epoch_ends() {
    let mut host = host(|_| {});
    assert_eq!(call(&mut host, &request(Initialize, [0], [])), [0]);
    host.holds = true;
    host.load(0);
    assert_eq!(call(&mut host, &request(Read, [0], [])), [14]);
    assert_eq!(host.shard.next_deadline(), None);
    host.log.advance_high_watermark(1);
    host.poll();
    assert_eq!(call(&mut host, &request(Read, [0], [])), [0]);

    assert_eq!(call(&mut host, &request(Write, [0], [5])), [0; 0]);
    host.time_out();
    assert_eq!((codes(&mut host), host.now_ms), (vec![15], 1_005_000));

    assert_eq!(call(&mut host, &request(Write, [0], [6])), [0; 0]);
    host.log.set_leader_epoch(Some(1));
    host.log.advance_high_watermark(host.log.end_offset());
    host.poll();
    assert_eq!(codes(&mut host), [16]);
    assert_eq!(call(&mut host, &request(Delete, [0], [])), [16]);
    assert_eq!((host.records.len(), host.shard.next_deadline()), (3, None));
}

#[test]
fn share_partitions_and_their_memory_are_limited() {
    let mut few = host(|config| config.share_partitions_max = 2);
    assert_eq!(call(&mut few, &request(Initialize, 0..3, [])), [0, 0, -1]);
    assert_eq!(call(&mut few, &request(Initialize, [1], [])), [0]);
    few.config.share_partitions_max = 1;
    few.load(0);
    assert_eq!(few.shard.stats().share_partitions, 2);
    assert_eq!(call(&mut few, &request(Delete, 0..2, [])), [0, 0]);
    assert_eq!(few.shard.stats().bytes, 0);

    let mut small = host(|config| config.bytes_max = 8_000);
    let results = call(&mut small, &request(Initialize, 0..100, []));
    assert!(results.starts_with(&[0; 10]) && results.ends_with(&[-1; 50]), "{results:?}");
    assert_eq!(call(&mut small, &request(Write, [0], (0..20).map(|it| 2 * it))), [0]);
    assert_eq!(call(&mut small, &request(Write, [0], (0..100).map(|it| 2 * it))), [-1]);
    assert!((7_000..=9_000).contains(&small.shard.stats().bytes));

    let mut long_id = request(Initialize, [0], []);
    long_id.group_id = "g".repeat(32_768).into();
    assert_eq!(call(&mut host(|_| {}), &long_id), [-1]);
}

#[test]
fn a_backlog_refuses_all_share_state_requests_but_deletions() {
    let mut host = host(|config| config.pending_bytes_max = 1);
    host.holds = true;
    host.handle(RequestId(0), &request(Initialize, 0..2, []));
    host.handle(RequestId(1), &request(Delete, [0], []));
    assert!(host.shard.stats().pending_bytes > 0);
    host.holds = false;
    host.poll();
    assert_eq!((codes(&mut host), host.shard.stats().pending_bytes), (vec![0, 15, 0], 0));
}

#[test]
fn a_share_partition_always_fits_into_one_snapshot() {
    let mut host =
        host(|config| (config.batch_max_bytes, config.updates_per_snapshot) = (1_000, 3));
    call(&mut host, &request(Initialize, [0], []));
    let results: Vec<_> =
        (0..50).flat_map(|it| call(&mut host, &request(Write, [0], [2 * it]))).collect();
    assert_eq!(results, [[0; 42].as_slice(), &[-1; 8]].concat());
    // It joins two batches.
    assert_eq!(call(&mut host, &request(Write, [0], [1])), [0]);
    assert!((900..=1_000).contains(host.batch_sizes.iter().max().unwrap()));
}

#[test]
fn cold_snapshots_and_tombstones_take_as_many_batches_as_they_need() {
    let mut host = host(|config| config.batch_max_bytes = 1_000);
    call(&mut host, &request(Initialize, 0..100, []));
    (0..3).for_each(|_| host.time_out());
    assert_eq!((host.records.len(), &host.deletions[..]), (200, &[100][..]));
    host.change_image(true, |delta| _ = delta.delete_topic(TOPIC));
    assert_eq!((host.records.len(), host.shard.stats().share_partitions), (300, 0));
    assert!(host.batch_sizes.iter().all(|size| *size <= 1_000));
}

#[test]
fn a_share_partition_is_loaded_across_the_wrap_of_its_snapshot_epoch() {
    // The snapshot epoch follows the version of the value.
    const EPOCH: core::ops::Range<usize> = 2..6;
    let mut host = host(|config| config.updates_per_snapshot = 1);
    call(&mut host, &request(Initialize, [0], []));
    host.records[0].1.as_mut().unwrap()[EPOCH].copy_from_slice(&(i32::MAX - 1).to_be_bytes());
    for count in 0..8 {
        host.load(0);
        host.handle(RequestId(0), &request(Read, [0], []));
        let state = host.responses.pop().unwrap().1.partitions.remove(0).1.unwrap();
        assert!(state.batches.iter().map(|it| it.first_offset).eq((0..count).map(|it| 2 * it)));
        assert_eq!(call(&mut host, &request(Write, [0], [2 * count])), [0]);
    }
    let values = host.records.iter().map(|it| it.1.as_ref().unwrap());
    let mut epochs: Vec<_> =
        values.map(|it| i32::from_be_bytes(it[EPOCH].try_into().unwrap())).collect();
    epochs.dedup();
    assert_eq!(epochs[..4], [i32::MAX - 1, i32::MAX, i32::MIN, i32::MIN + 1]);
}

#[test]
fn bad_share_state_records_are_skipped() {
    let mut host = host(|_| {});
    call(&mut host, &request(Initialize, [0], []));
    call(&mut host, &request(Write, [0], [7]));
    let (key, Some(value)) = host.records.pop().unwrap() else { panic!() };
    let mut inverted = value.clone();
    inverted[value.len() - 6] = 6;
    let version_1 = [&[0, 1], &value[2..]].concat();
    let truncated = (0..value.len()).map(|length| Some(value[..length].to_vec()));
    let bad: Vec<_> = truncated.chain([None, Some(inverted), Some(version_1)]).collect();
    host.records.extend(bad.iter().map(|value| (key.clone(), value.clone())));
    host.records.push((vec![0, 2], None));
    host.load(0);
    assert_eq!(host.shard.stats().skipped_records, bad.len() as u64);
    host.handle(RequestId(0), &request(Read, [0], []));
    assert_eq!(host.responses[0].1.partitions[0].1, Ok(ShareState::default()));
}

#[test]
fn a_load_keeps_share_state_that_a_write_would_refuse() {
    let mut host = host(|_| {});
    call(&mut host, &request(Initialize, [0], []));
    call(&mut host, &request(Write, [0], [7]));
    let Some((_, Some(value))) = host.records.last_mut() else { panic!() };
    let delivery_state = value.len() - 5;
    value[delivery_state] = 9;
    host.load(0);
    assert_eq!(host.shard.stats().skipped_records, 0);
    host.handle(RequestId(0), &request(Read, [0], []));
    assert_eq!(host.responses[0].1.partitions[0].1.as_ref().unwrap().batches[0].delivery_state, 9);
}

#[test]
fn compaction_or_retention_of_share_state_is_logged() {
    let mut host = host(|_| {});
    for (operation, state_epoch) in [(Initialize, 0), (Initialize, 1), (Write, 1), (Write, 1)] {
        let mut request = request(operation, [0], [1]);
        request.partitions[0].1.state_epoch = state_epoch;
        call(&mut host, &request);
    }
    let mut raise_start = |offset| {
        errors(|| {
            host.log.advance_start_offset(offset);
            host.poll();
            host.poll();
        })
    };
    assert_eq!([raise_start(1), raise_start(2)], [0, 1]);
    assert_eq!(errors(|| host.load(1)), 0);
    assert_eq!(errors(|| host.load_offsets(0, |offset| offset != 2)), 1);
    assert_eq!(errors(|| host.load(4)), 1);
}

#[test]
fn a_share_shard_closes_when_its_log_is_replaced() {
    let mut host = host(|_| {});
    host.log = PartitionLog::new(host.log.partition().clone(), <_>::default());
    host.log.set_leader_epoch(Some(0));
    assert_eq!(errors(|| host.poll()), 1);
    host.handle(RequestId(0), &request(Read, [0], []));
    assert_eq!(host.responses[0].1.partitions[0].1, Err(ErrorCode::NotCoordinator));
}

#[test]
fn a_checkpoint_has_the_share_state_without_its_redundant_records() {
    let take_over = |host: &mut ShareHost, checkpoint: Option<&[u8]>| {
        let partition = host.log.partition().clone();
        host.log = PartitionLog::from_checkpoint(partition, <_>::default(), checkpoint).unwrap();
        host.log.advance_start_offset(host.log.end_offset());
        host.log.set_leader_epoch(Some(0));
        host.shard = ShareShard::new(host.config, 0);
        host.shard.load_from(&host.log).unwrap();
        assert_eq!(errors(|| host.poll()), 0);
    };
    let sizes = [10, 100].map(|rounds| {
        let mut host = host(|_| {});
        take_over(&mut host, None);
        for _ in 0..rounds {
            call(&mut host, &request(Initialize, [0], []));
        }
        host.now_ms += 300_000;
        while host.shard.next_deadline().is_some_and(|it| it.as_millis() <= host.now_ms) {
            host.with_env(|shard, _, env| shard.handle_timeout(env));
            host.poll();
        }
        call(&mut host, &request(Write, [0], [7]));
        let read = |host: &mut ShareHost| {
            host.handle(RequestId(0), &request(Read, [0], []));
            host.responses.pop().unwrap().1.partitions.remove(0).1.unwrap()
        };
        let before = read(&mut host);
        let bytes = host.log.begin_checkpoint().unwrap().poll(&host.log).unwrap().unwrap();
        take_over(&mut host, Some(&bytes));
        assert_ne!(before, ShareState::default());
        assert_eq!(read(&mut host), before);
        bytes.len()
    });
    assert_eq!(sizes[0], sizes[1]);
}

#[cfg(feature = "wire")]
#[test]
fn a_share_state_request_is_authorized_and_split_by_shard() {
    use kafka_coordination::broker::ShareStateResponse;
    use kafka_coordination::partition_of;
    use kafka_coordination::wire::dispatch::{
        Call, Context, Exchange, Operation, RequestOrder, Resource, SHARE_APIS,
    };
    use kafka_protocol::messages::RequestHeader;

    let (header, image) = (RequestHeader::default(), host(|_| {}).image);
    let without_shards = Context::new(&header, [10, 0, 0, 1].into(), &image, 1, 1);
    let context = without_shards.with_share_partitions(3);
    let exchange = |context| {
        let mut order = RequestOrder::new(0);
        order.accept().begin((&request(Delete, 0..6, [])).into(), &context, || &mut order)
    };
    let results = |exchange: Exchange| {
        let response = ShareStateResponse::try_from(exchange.into_response(&context)).unwrap();
        response.partitions.into_iter().map(|it| it.1.unwrap_err().code()).collect::<Vec<_>>()
    };
    assert!(exchange(without_shards).is_err());

    let denies = |operation, resource: Resource<'_>| {
        (operation, resource) != (Operation::ClusterAction, Resource::Cluster)
    };
    assert_eq!(results(exchange(context.with_authorizer(&denies)).unwrap()), [31; 6]);

    // Each shard fails with a code of its own.
    let mut split = exchange(context).unwrap();
    while let Some((id, Call::Share(call))) = split.next_call() {
        split.complete(id, ErrorCode::from_code(14 + call.partition() as i16).unwrap().into());
    }
    let shard = |index| partition_of(&format!("g:{TOPIC}:{index}"), 3) as i16;
    assert_eq!(results(split), (0..6).map(|index| 14 + shard(index)).collect::<Vec<_>>());

    for (key, versions) in SHARE_APIS.into_iter().filter(|it| (83..=87).contains(&(it.0 as i16))) {
        assert_eq!(kafka_coordination::wire::request_versions(key as i16), Some(versions));
    }
}

#[test]
fn a_late_copy_of_the_first_initialization_changes_nothing_and_a_reset_does() {
    let mut host = host(|_| {});
    let mut start_offset_after = |operation, state_epoch, start_offset| {
        let mut change = request(operation, [0], []);
        let state = &mut change.partitions[0].1;
        (state.state_epoch, state.start_offset) = (state_epoch, start_offset);
        assert_eq!(call(&mut host, &change), [0]);
        host.handle(RequestId(0), &request(ShareStateOperation::ReadSummary, [0], []));
        host.responses.remove(0).1.partitions.remove(0).1.unwrap().start_offset
    };
    assert_eq!(start_offset_after(Initialize, 1, -1), -1);
    assert_eq!(start_offset_after(Write, 1, 500), 500);
    assert_eq!(start_offset_after(Initialize, 1, -1), 500);
    // The group coordinator of Kafka 4.4 resets offsets without a new epoch.
    assert_eq!(start_offset_after(Initialize, 1, 50), 50);
    assert_eq!(start_offset_after(Initialize, 2, -1), -1);
}

#[test]
fn a_state_batch_needs_offsets_and_a_count_from_zero_on_and_a_known_state() {
    let mut host = host(|_| {});
    call(&mut host, &request(Initialize, [0], []));
    let invalid = ErrorCode::InvalidRequest.code();
    for (first_offset, delivery_count, delivery_state, expected) in [
        (0, 0, 0, 0),
        (0, 1, 4, 0),
        (-1, 1, 2, invalid),
        (0, -1, 2, invalid),
        (0, 1, -1, invalid),
        (0, 1, 5, invalid),
    ] {
        let batch = StateBatch { first_offset, last_offset: 3, delivery_state, delivery_count };
        let mut write = request(Write, [0], []);
        write.partitions[0].1.batches.push(batch);
        assert_eq!(call(&mut host, &write), [expected], "{batch:?}");
    }
}

#[test]
fn an_update_after_the_last_cold_snapshot_gets_another_one() {
    let mut host = host(|_| {});
    call(&mut host, &request(Initialize, [0], []));
    let idle = |host: &mut ShareHost| {
        (0..10).for_each(|_| host.time_out());
        (host.records.len(), host.redundant_offset())
    };
    assert_eq!([idle(&mut host), idle(&mut host)], [(2, 1); 2]);
    assert_eq!(call(&mut host, &request(Write, [0], [5])), [0]);
    assert_eq!([idle(&mut host), idle(&mut host)], [(4, 3); 2]);
}
