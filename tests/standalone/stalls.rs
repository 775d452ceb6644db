//! The events for what stalls clients or deletes records without an error.

use crate::client::{FETCH, PRODUCE, batch, fetch, metadata, produce};
use crate::events::events;
use crate::host::{Host, START_MS, Store, config, frame};
use crate::logins::{handshake, with_handshake};
use kafka_coordination::{Clock, Monotonic, Timestamp};

fn warnings(run: impl FnOnce()) -> Vec<String> {
    events(run).into_iter().filter(|it| it.starts_with("WARN")).collect()
}

#[track_caller]
fn assert_one(warnings: &[String], parts: &[&str]) {
    assert!(warnings.len() == 1 && parts.iter().all(|it| warnings[0].contains(it)), "{warnings:?}");
}

/// Both clocks, in milliseconds since the host's start.
struct Readings(i64, i64);

impl Clock for Readings {
    fn monotonic(&self) -> Monotonic {
        Monotonic::from_millis(self.0)
    }

    fn timestamp(&self) -> Timestamp {
        Timestamp::from_millis(START_MS + self.1)
    }
}

#[test]
fn a_request_that_the_storage_never_completes_is_reported_with_its_name() {
    let mut loading = Host::unloaded(config(), Store::new());
    loading.clock.advance(1_000_000);
    loading.holds = |_| true;
    loading.poll();
    let mut writing = Host::with_orders(config());
    writing.hold_writes();
    let client = writing.connect();
    writing.send(client, PRODUCE, produce("orders", 0, batch(&["a"])).with_acks(1));

    for (host, name) in [(&mut loading, "checkpoints/"), (&mut writing, "journal/")] {
        assert_eq!(warnings(|| host.advance(29_999)), [""; 0]);
        assert_one(&warnings(|| host.advance(1)), &[name, "Broker::complete", "age_ms=30000"]);
        assert_eq!(warnings(|| host.advance(60_000)).len(), 6);
        let stats = host.broker.stats();
        assert_eq!((stats.storage_requests, stats.oldest_storage_request_age_ms), (1, 90_000));
        host.release();
        let stats = host.broker.stats();
        assert_eq!((stats.storage_requests, stats.oldest_storage_request_age_ms), (0, 0));
        assert_eq!(warnings(|| host.advance(60_000)), [""; 0]);
    }
}

#[test]
fn a_slow_storage_under_load_gets_one_warning_in_ten_seconds() {
    let mut config = config();
    config.queued_bytes_max = 1;
    let mut host = Host::with_orders(config);
    host.hold_writes();
    let mut times = Vec::new();
    let mut names_the_object = false;
    for second in 0..200 {
        let logged = warnings(|| {
            let client = host.connect();
            host.send(client, PRODUCE, produce("orders", 0, batch(&["a"])));
            if second % 50 == 49 {
                host.release_one(0);
            }
            host.advance(1_000);
        });
        names_the_object |= logged.iter().any(|it| it.contains("journal/"));
        times.extend(logged.iter().map(|_| second));
    }
    // A warning at the end of a second counts for that second.
    assert!(names_the_object && times.windows(2).all(|it| it[1] - it[0] >= 9), "{times:?}");
    assert!(times.len() <= 21, "{times:?}");
}

#[test]
fn a_host_that_blocks_on_a_slow_storage_gets_one_warning_in_ten_seconds() {
    let mut config = config();
    config.queued_bytes_max = 1;
    let mut host = Host::with_orders(config);
    host.hold_writes();
    let [consumer, producer] = [host.connect(), host.connect()];
    let logged = warnings(|| {
        host.send(consumer, FETCH, fetch("orders", &[(1, 0)]).with_max_wait_ms(500));
        for _ in 0..3 {
            host.send(producer, PRODUCE, produce("orders", 0, batch(&["a"])));
        }
        host.clock.advance(6_000);
        host.release_one(0);
    });
    assert_one(&logged, &["queued_bytes_max"]);
}

#[test]
fn a_forgotten_call_of_sent_is_reported_once_a_request_waits_for_it() {
    let mut host = Host::with_orders(config());
    let [idle, client] = [host.connect(), host.connect()];
    host.send(idle, 12, metadata("orders"));
    assert_eq!(warnings(|| host.advance(60_000)), [""; 0]);
    host.send(client, 12, metadata("orders"));
    host.send(client, 12, metadata("orders"));
    assert_eq!(warnings(|| host.advance(29_999)), [""; 0]);
    assert_one(&warnings(|| host.advance(1)), &["Broker::sent"]);
}

#[test]
fn a_forgotten_response_of_the_host_is_reported() {
    let mut host = Host::new(with_handshake());
    let client = host.connect();
    host.send(client, 1, handshake());
    assert_eq!(warnings(|| host.advance(29_999)), [""; 0]);
    assert_one(&warnings(|| host.advance(1)), &["Broker::respond"]);
}

#[test]
fn a_frame_with_its_length_prefix_is_reported_as_such() {
    let mut host = Host::new(config());
    let client = host.connect();
    let request = frame(12, 1, metadata("orders"));
    let prefix = u32::try_from(request.len()).unwrap().to_be_bytes();
    host.broker.receive(client, [&prefix, &request[..]].concat().into()).unwrap();
    assert_one(&warnings(|| host.poll()), &["without its length prefix"]);
}

#[test]
fn a_poll_is_late_only_if_it_has_missed_a_deadline() {
    let mut host = Host::with_orders(config());
    let client = host.connect();
    host.clock.advance(60_000);
    assert_eq!(warnings(|| host.poll()), [""; 0]);
    host.send(client, FETCH, fetch("orders", &[(0, 0)]).with_max_wait_ms(500));
    host.clock.advance(30_000);
    assert_one(&warnings(|| host.poll()), &["Broker::next_deadline", "late_ms=29500"]);
}

#[test]
fn a_clock_that_goes_back_jumps_or_stands_still_is_reported() {
    const MONTH_MS: i64 = 30 * 86_400_000;
    let cases = [
        (Readings(0, 60_000), "has gone back"),
        (Readings(60_000, MONTH_MS), "drifted apart"),
        (Readings(60_000, -MONTH_MS), "drifted apart"),
        (Readings(60_000, 70_000), "drifted apart"),
    ];
    for (readings, message) in cases {
        let mut host = Host::new(config());
        host.advance(60_000);
        let mut poll = |clock: &Readings| while host.broker.poll(clock).unwrap().is_some() {};
        assert_eq!(warnings(|| poll(&Readings(60_000, 61_000))), [""; 0]);
        assert_one(&warnings(|| poll(&readings)), &[message, "Broker::poll"]);
        assert_eq!(warnings(|| poll(&readings)), [""; 0]);
    }
}

#[test]
fn retention_logs_each_deletion() {
    let mut host = Host::new(config());
    host.add_topic("short", 1, &[("retention.ms", "1000")]);
    host.produce("short", 0, batch(&["a", "b"])).unwrap();
    let mut logged = events(|| host.advance(3_600_000));
    logged.retain(|it| it.starts_with("INFO retention"));
    assert_one(&logged, &["topic=short partition=0 start_offset=0 new_start_offset=2"]);
}

#[test]
fn only_an_empty_storage_is_logged_as_a_new_cluster() {
    let is_creation = |it: &String| it.contains("creates a new cluster");
    let mut host = Host::unloaded(config(), Store::new());
    let mut logged = events(|| host.poll());
    logged.retain(is_creation);
    assert_one(&logged, &[&host.request(12, metadata("orders")).cluster_id.unwrap()]);
    assert!(!events(|| host.reload()).iter().any(is_creation));
}
