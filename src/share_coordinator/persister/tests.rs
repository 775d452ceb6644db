//! Unit tests, since only the crate can make a call.

use super::*;
use crate::share_state::ShareStateOperation::{Delete, Initialize, Read, ReadSummary, Write};
use crate::share_state::StateBatch;
use crate::topic::TopicId;
use alloc::vec;

type Results = Vec<Result<ShareState, ErrorCode>>;

/// A persister whose partition `i` has its coordinator on broker `brokers[i]`.
struct Host {
    persister: Persister<&'static str>,
    now: Monotonic,
    brokers: Vec<Option<i32>>,
    completed: Vec<(&'static str, Results)>,
}

fn partition(index: i32) -> TopicIdPartition {
    TopicIdPartition::new(TopicId::from_u128(7), index)
}

fn at(start_offset: i64) -> ShareState {
    ShareState { start_offset, ..ShareState::default() }
}

impl Host {
    fn new(brokers: &[Option<i32>]) -> Self {
        let (persister, now) = (Persister::new(), Monotonic::from_millis(0));
        Self { persister, now, brokers: brokers.into(), completed: Vec::new() }
    }

    fn call(
        &mut self,
        name: &'static str,
        operation: ShareStateOperation,
        of: &[(i32, ShareState)],
    ) {
        let partitions = of.iter().map(|(index, it)| (partition(*index), it.clone())).collect();
        let request = ShareStateRequest { operation, group_id: "g".into(), partitions };
        self.persister.call(ShareStateCall { id: 0, request }, name, self.now);
    }

    fn poll(&mut self) -> Vec<(RequestId, i32, ShareStateRequest)> {
        let mut sent = Vec::new();
        let route = |key: &str| {
            let index = key.strip_prefix("g:AAAAAAAAAAAAAAAAAAAABw:").unwrap();
            self.brokers[index.parse::<usize>().unwrap()]
        };
        while let Some(output) = self.persister.poll(self.now, route) {
            match output {
                PersisterOutput::Send { id, broker, request } => sent.push((id, broker, request)),
                PersisterOutput::Completed { caller, result } => {
                    let results = result.partitions.into_iter().map(|(_, it)| it);
                    self.completed.push((caller, results.collect()));
                }
            }
        }
        sent
    }

    fn poll_one(&mut self) -> (RequestId, i32, ShareStateRequest) {
        let [sent] = self.poll().try_into().unwrap();
        sent
    }

    fn respond(&mut self, id: RequestId, of: &[(i32, Result<ShareState, ErrorCode>)]) {
        let partitions = of.iter().map(|(index, it)| (partition(*index), it.clone())).collect();
        self.persister.response(id, Ok(ShareStateResponse { partitions }), self.now);
    }

    fn sleep(&mut self) -> i64 {
        let before = self.now;
        self.now = self.persister.next_deadline().unwrap();
        self.now.millis_since(before)
    }
}

#[test]
fn each_partition_is_routed_and_retried_on_its_own() {
    let mut host = Host::new(&[Some(1), Some(2), Some(1), Some(1)]);
    host.call("a", Read, &[(3, at(0)), (2, at(0)), (1, at(0)), (0, at(0))]);
    let [(first, 1, request), (second, 2, _)] = &host.poll()[..] else { panic!() };
    assert_eq!(request.partitions.len(), 3);
    let fenced = Err(ErrorCode::FencedLeaderEpoch);
    host.respond(*first, &[(0, Err(ErrorCode::NotCoordinator)), (2, fenced.clone())]);
    host.respond(*second, &[(1, Ok(at(11))), (0, Ok(at(99)))]);
    assert_eq!((host.poll(), host.sleep()), (vec![], 100));
    host.brokers[0] = Some(3);
    let (id, broker, request) = host.poll_one();
    assert_eq!((broker, request.partitions), (3, vec![(partition(0), at(0))]));
    host.respond(id, &[(0, Ok(at(10)))]);
    host.respond(id, &[(0, Ok(at(99)))]);
    assert_eq!(host.poll(), []);
    let missing = Err(ErrorCode::UnknownServerError);
    assert_eq!(host.completed, [("a", vec![missing, fenced, Ok(at(11)), Ok(at(10))])]);
    assert_eq!((host.persister.pending_calls(), host.persister.next_deadline()), (0, None));
}

#[test]
fn a_call_without_a_coordinator_fails_after_thirty_seconds() {
    let mut host = Host::new(&[None]);
    host.call("none", Read, &[]);
    host.call("a", Read, &[(0, at(0))]);
    let mut pauses = Vec::new();
    while host.poll().is_empty() && host.persister.pending_calls() > 0 {
        pauses.push(host.sleep());
    }
    assert_eq!(pauses[..7], [100, 200, 400, 800, 1_600, 2_000, 2_000]);
    assert_eq!(host.now.as_millis(), 30_000);
    let failed = vec![Err(ErrorCode::CoordinatorNotAvailable)];
    assert_eq!(host.completed, [("none", vec![]), ("a", failed)]);
}

#[test]
fn queued_writes_of_the_same_epochs_are_joined() {
    let write = |offset, leader_epoch| {
        let (first_offset, last_offset) = (offset, offset);
        let batch = StateBatch { first_offset, last_offset, delivery_state: 2, delivery_count: 1 };
        ShareState { leader_epoch, batches: vec![batch], ..at(offset) }
    };
    let mut host = Host::new(&[Some(1)]);
    host.call("a", Write, &[(0, write(1, 0))]);
    let (id, ..) = host.poll_one();
    for (name, state) in [("b", write(3, 0)), ("c", write(4, 1)), ("d", write(2, 0))] {
        host.call(name, Write, &[(0, state)]);
        assert_eq!(host.poll(), []);
    }
    host.respond(id, &[(0, Ok(at(-1)))]);
    let (id, _, request) = host.poll_one();
    let batches = [write(3, 0).batches, write(2, 0).batches].concat();
    assert_eq!(request.partitions, [(partition(0), ShareState { batches, ..at(3) })]);
    host.respond(id, &[(0, Ok(at(-1)))]);
    assert_eq!(host.poll_one().2.partitions, [(partition(0), write(4, 1))]);
    assert_eq!(host.completed.iter().map(|it| it.0).collect::<Vec<_>>(), ["a", "b", "d"]);
}

#[test]
fn other_operations_never_name_a_partition_twice() {
    let mut host = Host::new(&[Some(1)]);
    host.call("a", Initialize, &[(0, at(1))]);
    host.call("b", Initialize, &[(0, at(2))]);
    let (id, _, request) = host.poll_one();
    assert_eq!(request.partitions, [(partition(0), at(1))]);
    host.persister.response(id, Err(ErrorCode::UnsupportedVersion), host.now);
    assert_eq!(host.poll_one().2.partitions, [(partition(0), at(2))]);
    assert_eq!(host.completed, [("a", vec![Err(ErrorCode::UnsupportedVersion)])]);
}

#[test]
fn a_request_times_out_and_the_calls_behind_it_are_routed_again() {
    let mut host = Host::new(&[Some(1)]);
    host.call("a", Initialize, &[(0, at(1))]);
    let (late, ..) = host.poll_one();
    host.now = Monotonic::from_millis(10);
    host.call("b", Initialize, &[(0, at(2))]);
    assert_eq!((host.poll(), host.sleep()), (vec![], 29_990));
    host.brokers[0] = Some(2);
    let (_, broker, request) = host.poll_one();
    assert_eq!((broker, request.partitions), (2, vec![(partition(0), at(2))]));
    host.respond(late, &[(0, Ok(at(-1)))]);
    assert_eq!(host.poll(), []);
    assert_eq!(host.completed, [("a", vec![Err(ErrorCode::RequestTimedOut)])]);
}

#[test]
fn a_read_does_not_overtake_a_write_of_its_share_partition() {
    let mut host = Host::new(&[Some(1), Some(1)]);
    host.call("write", Write, &[(0, at(1))]);
    let (write, ..) = host.poll_one();
    host.call("read", Read, &[(0, at(-1)), (1, at(-1))]);
    let (read, _, request) = host.poll_one();
    assert_eq!(request.partitions, [(partition(1), at(-1))]);
    host.respond(read, &[(1, Ok(at(0)))]);
    assert_eq!((host.sleep(), host.poll()), (100, vec![]));
    host.respond(write, &[(0, Ok(at(-1)))]);
    host.call("later write", Write, &[(0, at(2))]);
    assert_eq!((host.poll_one().2.operation, host.sleep()), (Write, 200));
    assert_eq!(host.poll_one().2.operation, Read);
}

/// Starts a call of a group whose id has `id_len` bytes. Returns its error if it is refused.
fn refusal(
    host: &mut Host,
    operation: ShareStateOperation,
    id_len: usize,
    partitions: i32,
) -> Option<ErrorCode> {
    let partitions = (0..partitions).map(|index| (partition(index), at(0))).collect();
    let request = ShareStateRequest { operation, group_id: "g".repeat(id_len).into(), partitions };
    host.persister.call(ShareStateCall { id: 0, request }, "", host.now);
    let PersisterOutput::Completed { result, .. } = host.persister.outputs.pop_front()? else {
        panic!()
    };
    assert!(result.partitions.iter().all(|it| it.1 == result.partitions[0].1));
    result.partitions[0].1.clone().err()
}

#[test]
fn pending_initializations_and_summaries_are_limited() {
    // Each partition counts as 32 KiB.
    let (host, id_len) = (&mut Host::new(&[]), 32_512);
    let refused = Some(ErrorCode::CoordinatorNotAvailable);
    for _ in 0..2 {
        for operation in [ReadSummary, Initialize] {
            let results = [2_049, 2_047, 2, 1, 1].map(|it| refusal(host, operation, id_len, it));
            assert_eq!(results, [refused, None, refused, None, refused]);
        }
        for operation in [Read, Write, Delete] {
            assert_eq!(refusal(host, operation, id_len, 2_049), None);
        }
        assert_eq!(host.persister.pending_calls(), 7);
        // Calls that complete make room.
        host.now = host.now.saturating_add(RETRY_TIMEOUT_MS);
        while host.persister.poll(host.now, |_| None).is_some() {}
    }
}

#[test]
fn a_group_id_that_no_request_can_hold_is_not_sent() {
    let host = &mut Host::new(&[]);
    assert_eq!(refusal(host, Read, 32_768, 1), Some(ErrorCode::UnknownServerError));
    assert_eq!(host.persister.next_deadline(), None);
    assert_eq!(refusal(host, Read, 32_767, 1), None);
}

#[test]
fn any_error_is_retried_or_reaches_the_caller() {
    use ErrorCode::{
        CoordinatorLoadInProgress, CoordinatorNotAvailable, NetworkException, NotCoordinator,
        RequestTimedOut, UnknownTopicOrPartition,
    };
    let coordinator_errors = [CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator];
    let retried =
        [coordinator_errors, [UnknownTopicOrPartition, NetworkException, RequestTimedOut]];
    for error in ErrorCode::all().filter(|error| !error.is_none()) {
        let of_partition = ShareStateResponse { partitions: vec![(partition(0), Err(error))] };
        for response in [Ok(of_partition), Err(error)] {
            let mut host = Host::new(&[Some(1)]);
            host.call("a", Write, &[(0, at(3))]);
            let (id, _, request) = host.poll_one();
            host.persister.response(id, response, host.now);
            assert_eq!(host.poll(), [], "{error}");
            if retried.as_flattened().contains(&error) {
                host.sleep();
                assert_eq!((host.poll_one().2, host.completed.len()), (request, 0), "{error}");
            } else {
                assert_eq!(host.completed, [("a", vec![Err(error)])]);
            }
        }
    }
}
