//! A quorum leader under many requests: the cost of a request does not depend on the number of
//! other requests.

use crate::host::{Host, config, header, key, storage};
use crate::random::ZeroRandom;
use allocation_counter::measure;
use kafka_coordination::kraft::message::{
    FetchRecordsRequest, KnownHighWatermark, Request, Response,
};
use kafka_coordination::kraft::{ElectionState, ReplicaEffect};
use kafka_coordination::{ErrorCode, RequestId};

/// The memory allowed for a response, including its slot in the effect queue.
const BYTES_PER_RESPONSE: u64 = 2_000;

/// Sends a fetch of replica `id` from the log end offset, which the leader delays.
fn send_delayed_fetch(host: &mut Host, id: i32, max_wait_ms: i32) {
    let log_end = host.replica.log().end();
    let request = FetchRecordsRequest {
        replica: key(id),
        leader_epoch: log_end.epoch,
        log_end,
        max_wait_ms,
        max_bytes: 1_000,
        high_watermark: KnownHighWatermark::Unsupported,
    };
    let (request_id, now) = (host.request_id(), host.now);
    host.replica.handle_fetch(
        request_id,
        &header(),
        &request,
        log_end.offset,
        &mut ZeroRandom,
        now,
    );
    host.execute_effects();
}

#[test]
fn expiring_a_delayed_fetch_allocates_the_same_however_many_are_delayed() {
    const EXPIRED_FETCHES: u64 = 50;
    for delayed_fetches in [100, 10_000] {
        let mut host = Host::single_voter_leader();
        for id in 0..delayed_fetches {
            send_delayed_fetch(&mut host, 10 + id, 1_000 + id);
        }
        host.effects = Vec::with_capacity(100);
        host.advance(999);
        assert!(host.effects.is_empty(), "{:?}", host.effects);
        let memory = measure(|| (0..EXPIRED_FETCHES).for_each(|_| host.advance(1)));
        assert_eq!(host.replies().len(), 50);
        assert!(
            memory.bytes_total < EXPIRED_FETCHES * BYTES_PER_RESPONSE,
            "{delayed_fetches} delayed: {memory:?}"
        );
    }
}

/// A resigned leader builds its requests in each poll.
#[test]
fn handle_timeout_allocates_nothing_before_the_deadline() {
    let election = ElectionState::with_elected_leader(5, 1, None, []).unwrap();
    let mut host = Host::start(config(), storage(&[1, 2, 3], &[(9, 5)], election));
    host.tick();
    assert_eq!(measure(|| host.advance(1)).count_total, 0);
}

#[test]
fn adding_an_unreachable_voter_leaks_no_memory() {
    let mut host = Host::single_voter_leader();
    let mut add_voters = |ids: core::ops::Range<i32>| {
        for id in ids {
            host.request_add_voter(id);
            let (correlation, ..) = host.take_only_request();
            host.respond(correlation, Response::Failed(ErrorCode::BrokerNotAvailable));
            host.advance(100);
            assert!(
                matches!(host.effects[..], [ReplicaEffect::Reply { .. }]),
                "{:?}",
                host.effects
            );
        }
    };
    add_voters(10..100);
    let memory = measure(|| add_voters(100..1_100));
    assert!(memory.bytes_current < 1_000, "{memory:?}");
}

#[test]
fn a_burst_of_effects_leaves_little_memory() {
    let mut host = Host::unattached();
    let held = measure(|| {
        for id in 0..100_000 {
            let (request, random) = (Request::ApiVersions, &mut ZeroRandom);
            host.replica.handle_request(RequestId(id), "", &request, |_| None, random, host.now);
        }
        while host.replica.poll_effect().is_some() {}
    });
    let limit = 1_024 * size_of::<ReplicaEffect>();
    assert!(held.bytes_current <= limit.try_into().unwrap(), "{held:?}");
}

#[test]
fn fetches_that_expire_behind_a_waiting_one_leave_no_memory() {
    let mut host = Host::single_voter_leader();
    send_delayed_fetch(&mut host, 10, i32::MAX);
    let mut expire = |count| {
        for _ in 0..count {
            send_delayed_fetch(&mut host, 11, 1);
            send_delayed_fetch(&mut host, 12, 1);
            host.advance(1);
            assert_eq!(host.replies().len(), 2);
        }
    };
    expire(10);
    let memory = measure(|| expire(2_500));
    assert!(memory.bytes_current < 1_000, "{memory:?}");
}
