//! Fetches by sizes: what they read, and storage that lacks batches.

use super::NO_BATCHES;
use super::host::{
    Host, LEADER_EPOCH, LED, Log, ORDERS, TIME, batch, errors, from, hosts, of_follower, offsets,
    request, waiting,
};
use super::storage::logged_errors;
use bytes::Bytes;
use kafka_coordination::ErrorCode;
use kafka_coordination::broker::PartitionLog;
use kafka_coordination::fetch::FetchParams;
use kafka_coordination::wire::dispatch::{AvailableBytes, BatchRead, FetchCall, FetchExchange};
use kafka_protocol::messages::{FetchRequest, FetchResponse};
use proptest::prelude::*;

type Read = (FetchCall, BatchRead);

fn log_of<'a>(host: &'a mut Host, call: &FetchCall) -> &'a Log {
    let topic = if call.topic_id() == LED.0 { LED } else { ORDERS };
    host.log(topic, call.partition().partition)
}

/// Answers all calls of a pass with sizes.
fn take_sizes(host: &mut Host, fetch: &mut FetchExchange) {
    while let Some(call) = fetch.next_call() {
        assert!(fetch.next_read(fetch.deadline()).is_none(), "a call has no answer");
        let Some(read) = host.start(fetch, &call) else { continue };
        let log = log_of(host, &call);
        let mut sizes = log.batches.range(read.offsets).map(|it| it.1.len());
        let first_batch = sizes.next().unwrap_or(0);
        let total = first_batch + sizes.sum::<usize>();
        fetch.available(&call, &log.state, AvailableBytes { first_batch, total });
    }
}

/// Reads within the limits, as from a file. Returns the number of bytes.
fn complete(host: &mut Host, fetch: &mut FetchExchange, (call, read): Read) -> usize {
    let log = log_of(host, &call);
    let batches: Vec<_> = log.batches.range(read.offsets).map(|it| it.1.clone()).collect();
    let first = batches.first().filter(|_| read.min_one_batch).map_or(0, Bytes::len);
    let mut bytes = batches.concat();
    bytes.truncate(read.max_bytes.max(first));
    let len = bytes.len();
    fetch.complete(&call, &log.state, [bytes.into()]);
    len
}

/// Runs a pass that starts all reads at once, and completes the last first. Returns the bytes read.
fn pass(host: &mut Host, fetch: &mut FetchExchange) -> usize {
    take_sizes(host, fetch);
    let reads: Vec<_> = core::iter::from_fn(|| fetch.next_read(host.now)).collect();
    reads.into_iter().rev().map(|read| complete(host, fetch, read)).sum()
}

fn serve(host: &mut Host, request: FetchRequest) -> (FetchResponse, usize) {
    let mut fetch = host.begin(18, request);
    let bytes = pass(host, &mut fetch);
    assert!(fetch.is_ready(host.now));
    (host.finish(fetch), bytes)
}

#[test]
fn a_fetch_that_waits_through_1000_appends_reads_each_byte_once() {
    for (mut host, topic) in hosts().into_iter().zip([ORDERS, LED]) {
        let wanted = waiting(request(18, &[from(topic, 0, 0)]), 200_000);
        let mut fetch = host.begin(18, if topic == LED { of_follower(18, wanted) } else { wanted });
        let mut bytes_read = pass(&mut host, &mut fetch);
        for _ in 0..1_000 {
            assert!(!fetch.is_ready(host.now));
            host.fill(topic, 0, 1, 200);
            host.read_again(&mut fetch);
            bytes_read += pass(&mut host, &mut fetch);
        }
        assert!(fetch.is_ready(host.now));
        assert_eq!((offsets(&host.finish(fetch))[0].len(), bytes_read), (1_000, 200_000));
    }
}

#[test]
fn at_its_deadline_a_fetch_is_ready_only_after_its_reads() {
    for mut host in hosts() {
        host.fill(ORDERS, 0, 2, 200);
        let mut fetch = host.begin(18, waiting(request(18, &[from(ORDERS, 0, 0)]), 401));
        assert_eq!(pass(&mut host, &mut fetch), 0);
        assert!(!fetch.is_ready(fetch.deadline()));
        let read = fetch.next_read(fetch.deadline()).unwrap();
        assert!(fetch.next_read(fetch.deadline()).is_none() && !fetch.is_ready(fetch.deadline()));
        complete(&mut host, &mut fetch, read);
        assert!(fetch.is_ready(host.now));
        assert_eq!(offsets(&host.finish(fetch)), [[0, 1]]);
    }
}

#[test]
fn concurrent_reads_share_the_room_of_the_response() {
    for mut host in hosts() {
        (0..3).for_each(|partition| host.fill(ORDERS, partition, 2, 200));
        let wanted = request(18, &[0, 1, 2].map(|it| from(ORDERS, it, 0)));
        for (max_bytes, expected, expected_bytes) in [
            (600, [vec![0, 1], vec![0], vec![]], 600),
            (599, [vec![0, 1], vec![], vec![]], 400),
            (1, [vec![0], vec![], vec![]], 200),
        ] {
            let (response, bytes) = serve(&mut host, wanted.clone().with_max_bytes(max_bytes));
            assert_eq!((offsets(&response), bytes), (expected.to_vec(), expected_bytes));
        }
    }
}

#[test]
fn a_first_batch_of_unknown_size_takes_the_room_of_concurrent_reads() {
    for (mut host, is_reversed) in
        [false, true].into_iter().flat_map(|it| hosts().map(|host| (host, it)))
    {
        host.fill(ORDERS, 0, 1, 900);
        host.fill(ORDERS, 1, 1, 200);
        let mut wanted = request(18, &[0, 1].map(|it| from(ORDERS, it, 0)));
        wanted.topics[0].partitions[0].partition_max_bytes = 400;
        for (max_bytes, expected) in [(1_100, [vec![0], vec![0]]), (1_099, [vec![0], vec![]])] {
            let mut fetch = host.begin(18, wanted.clone().with_max_bytes(max_bytes));
            while let Some(call) = fetch.next_call() {
                assert!(host.start(&mut fetch, &call).is_some());
                fetch.available(&call, &log_of(&mut host, &call).state, AvailableBytes::UNKNOWN);
            }
            let mut reads = [(); 2].map(|()| fetch.next_read(host.now).unwrap());
            if is_reversed {
                reads.reverse();
            }
            for read in reads {
                complete(&mut host, &mut fetch, read);
            }
            assert!(fetch.is_ready(host.now));
            assert_eq!(offsets(&host.finish(fetch)), expected, "reversed: {is_reversed}");
        }
    }
}

#[test]
fn a_read_that_fails_leaves_its_room_to_the_next_partition() {
    for mut host in hosts() {
        (0..3).for_each(|partition| host.fill(ORDERS, partition, 1, 200));
        let wanted = request(18, &[0, 1, 2].map(|it| from(ORDERS, it, 0))).with_max_bytes(200);
        let mut fetch = host.begin(18, wanted);
        take_sizes(&mut host, &mut fetch);
        let (failed, _) = fetch.next_read(host.now).unwrap();
        assert!(fetch.next_read(host.now).is_none());
        fetch.fail(&failed, ErrorCode::KafkaStorageError);
        while let Some(read) = fetch.next_read(host.now) {
            complete(&mut host, &mut fetch, read);
        }
        assert!(fetch.is_ready(host.now));
        let response = host.finish(fetch);
        assert_eq!(errors(&response), [56, 0, 0]);
        assert_eq!(offsets(&response), [vec![], vec![0], vec![]]);
    }
}

#[test]
fn repeated_late_and_missing_answers_lose_nothing() {
    for mut host in hosts() {
        (0..2).for_each(|partition| host.fill(ORDERS, partition, 1, 200));
        let mut fetch = host.begin(18, request(18, &[0, 1].map(|it| from(ORDERS, it, 0))));
        take_sizes(&mut host, &mut fetch);
        let late = fetch.next_read(host.now).unwrap();
        host.read_again(&mut fetch);
        take_sizes(&mut host, &mut fetch);
        complete(&mut host, &mut fetch, late);
        let [read, _unanswered] = [(); 2].map(|()| fetch.next_read(host.now).unwrap());
        fetch.available(&read.0, &host.log(ORDERS, 0).state, AvailableBytes::UNKNOWN);
        complete(&mut host, &mut fetch, read.clone());
        complete(&mut host, &mut fetch, read);
        assert!(!fetch.is_ready(fetch.deadline()));
        let response = host.finish(fetch);
        assert_eq!((errors(&response), offsets(&response)), (vec![0, 56], vec![vec![0], vec![]]));
    }
}

/// Serves a fetch from `offset`. Returns its error, its batches, and the number of logged errors.
fn fetch_from(host: &mut Host, offset: i64) -> (i16, Vec<i64>, usize) {
    let mut response = FetchResponse::default();
    let logged =
        logged_errors(|| response = serve(host, request(18, &[from(ORDERS, 0, offset)])).0);
    (errors(&response)[0], offsets(&response).remove(0), logged)
}

#[test]
fn a_batch_that_the_storage_has_lost_is_not_skipped() {
    for mut host in hosts() {
        host.fill(ORDERS, 0, 4, 200);
        host.log(ORDERS, 0).batches.retain(|offset, _| offset % 2 == 0);
        assert_eq!(fetch_from(&mut host, 0), (0, vec![0], 0));
        assert_eq!(fetch_from(&mut host, 1), (56, NO_BATCHES, 1));
        assert_eq!(fetch_from(&mut host, 3), (56, NO_BATCHES, 1));
    }
}

#[test]
fn a_read_without_a_usable_batch_fails_also_without_sizes() {
    for mut host in hosts() {
        host.fill(ORDERS, 0, 3, 200);
        for buffers in [vec![], vec![Bytes::new()], vec![batch(0, 200)], vec![batch(500, 200)]] {
            let mut fetch = host.begin(18, waiting(request(18, &[from(ORDERS, 0, 1)]), 1));
            let logged = logged_errors(|| _ = host.pass_with(&mut fetch, |_, _| buffers.clone()));
            assert!(fetch.is_ready(host.now));
            assert_eq!((errors(&host.finish(fetch)), logged), (vec![56], 1));
        }
    }
}

#[test]
fn a_host_without_sizes_need_not_report_its_compaction() {
    for mut host in hosts() {
        host.fill(ORDERS, 0, 3, 200);
        host.log(ORDERS, 0).batches.remove(&1);
        assert_eq!(offsets(&host.serve(18, request(18, &[from(ORDERS, 0, 0)]))), [[0, 2]]);
    }
}

#[test]
fn the_gaps_of_compaction_of_a_replay_and_below_a_checkpoint_are_no_fault() {
    let histories: [fn(&mut Host); 3] = [
        |host| {
            host.fill(ORDERS, 0, 5, 200);
            host.log(ORDERS, 0).state.retain_aborted(|_| true);
        },
        |host| [1, 3].into_iter().for_each(|it| _ = host.append(ORDERS, 0, batch(it, 200))),
        |host| {
            host.fill(ORDERS, 0, 5, 200);
            let log = &mut host.log(ORDERS, 0).state;
            let (partition, checkpoint) = (log.partition().clone(), log.try_checkpoint().unwrap());
            *log = PartitionLog::restore(partition, <_>::default(), checkpoint, 5, TIME).unwrap();
            log.set_leader_epoch(Some(LEADER_EPOCH));
        },
    ];
    for history in histories {
        let [mut host, _] = hosts();
        history(&mut host);
        host.log(ORDERS, 0).batches.retain(|offset, _| offset % 2 == 1);
        assert_eq!(fetch_from(&mut host, 0), (0, vec![1, 3], 0));
        assert_eq!(fetch_from(&mut host, 4), (0, NO_BATCHES, 0));
        // Later batches are checked again.
        for offset in [5, 6] {
            host.append(ORDERS, 0, batch(offset, 200));
        }
        assert_eq!(fetch_from(&mut host, 2), (0, vec![3, 5, 6], 0));
        host.log(ORDERS, 0).batches.remove(&5);
        assert_eq!(fetch_from(&mut host, 4), (56, NO_BATCHES, 1));
    }
}

#[test]
fn a_compaction_between_the_size_and_the_read_is_no_fault() {
    for mut host in hosts() {
        host.fill(ORDERS, 0, 2, 200);
        let mut fetch = host.begin(18, request(18, &[from(ORDERS, 0, 0)]));
        take_sizes(&mut host, &mut fetch);
        let read = fetch.next_read(host.now).unwrap();
        let log = host.log(ORDERS, 0);
        log.batches.remove(&0);
        log.state.retain_aborted(|_| true);
        complete(&mut host, &mut fetch, read);
        assert_eq!(offsets(&host.finish(fetch)), [[1]]);
    }
}

proptest! {
    #![proptest_config(crate::seed::cases(256))]

    #[test]
    fn reads_by_sizes_in_turn_give_the_response_of_direct_reads(
        logs in prop::array::uniform3((prop::collection::vec(1_usize..4, 0..4), 0..1_500)),
        max_bytes in 0..3_000,
        min_bytes in 0..3_000,
    ) {
        let [mut host, _] = hosts();
        let mut wanted = Vec::new();
        for (partition, (sizes, partition_max_bytes)) in (0..).zip(logs) {
            for size in sizes {
                host.fill(ORDERS, partition, 1, 200 * size);
            }
            wanted.push((ORDERS, partition, FetchParams::new(0, partition_max_bytes)));
        }
        let wanted = waiting(request(18, &wanted), min_bytes).with_max_bytes(max_bytes);
        let [mut direct, mut in_turn, mut at_once] = [(); 3].map(|()| host.begin(18, wanted.clone()));
        host.pass(&mut direct);
        take_sizes(&mut host, &mut in_turn);
        while let Some(read) = in_turn.next_read(host.now) {
            complete(&mut host, &mut in_turn, read);
        }
        let bytes_read = pass(&mut host, &mut at_once);
        let is_ready = direct.is_ready(host.now);
        prop_assert_eq!([in_turn.is_ready(host.now), at_once.is_ready(host.now)], [is_ready; 2]);
        if is_ready {
            prop_assert_eq!(host.finish(in_turn), host.finish(direct));
            let batches = offsets(&host.finish(at_once)).concat().len();
            prop_assert!(batches == 1 || bytes_read <= usize::try_from(max_bytes).unwrap());
        } else {
            prop_assert_eq!(bytes_read, 0);
        }
    }
}
