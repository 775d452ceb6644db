//! Each part of a member whose size a client chooses is counted, limited and released.

use super::classic_client::{Client, join_request};
use super::host::{GROUP, Host, REQUEST, join_heartbeat, subscription};
use super::requests::{as_strs, error_code, names};
use kafka_coordination::ErrorCode;
use kafka_coordination::group::{ConsumerHeartbeat, GroupConfig, GroupProtocol, JoinGroup};

const LONG: usize = 30_000;

/// Sends requests in which one part grows with the text.
type Requests = fn(&mut Host, &str);

const JOIN: ConsumerHeartbeat<'_> = join_heartbeat("m", &["a"]);

const PARTS: &[(&str, Requests)] = &[
    ("member id", |host, member_id| join(host, &ConsumerHeartbeat { member_id, ..JOIN })),
    ("client id", |host, client_id| join(host, &ConsumerHeartbeat { client_id, ..JOIN })),
    ("host", |host, client_host| join(host, &ConsumerHeartbeat { client_host, ..JOIN })),
    ("rack", |host, it| join(host, &ConsumerHeartbeat { rack_id: Some(it), ..JOIN })),
    ("instance", |host, it| join(host, &ConsumerHeartbeat { instance_id: Some(it), ..JOIN })),
    ("topic", |host, it| join(host, &join_heartbeat("m", &[it]))),
    ("regex", |host, it| _ = host.join_with_regex(GROUP, "m", it)),
    ("matches", |host, it| {
        host.join_with_regex(GROUP, "m", "x*");
        host.resolve_regexes(GROUP, &[("x*", &[it])]);
    }),
    ("partitions", |host, it| {
        host.create_topic("a", it.len() as i32 / 20);
        join(host, &JOIN);
    }),
    ("classic instance", |host, it| join_classic(host, it, "consumer", &["p"])),
    ("protocol type", |host, it| join_classic(host, "i", it, &["p"])),
    ("protocol", |host, it| join_classic(host, "i", "consumer", &["p", it])),
    ("protocol in a consumer group", |host, it| {
        join(host, &JOIN);
        join_classic(host, "i", "consumer", &["p", it]);
        join_classic(host, "i", "consumer", &[it, "p"]);
    }),
    ("protocols in a consumer group", |host, it| {
        join(host, &JOIN);
        join_classic(host, "i", "consumer", &as_strs(&names("p", it.len().div_ceil(30))));
    }),
];

fn join(host: &mut Host, heartbeat: &ConsumerHeartbeat<'_>) {
    host.consumer_heartbeat(heartbeat);
}

fn join_classic(host: &mut Host, instance_id: &str, protocol_type: &str, protocols: &[&str]) {
    let metadata = &subscription(&["a"], &[]);
    let protocols: Vec<_> = protocols.iter().map(|name| GroupProtocol { name, metadata }).collect();
    let join = JoinGroup { protocol_type, ..join_request(instance_id, &protocols) };
    host.call(|it, env| it.join(REQUEST, &join, env));
}

fn estimate(host: &Host) -> usize {
    host.coordinator.stats().bytes as usize
}

/// Asserts that a long text adds at least as much to the estimate as to the heap, and not far more.
fn assert_counted(part: &str, send: impl Fn(&mut Host, &str)) {
    let [short, long] = [1, LONG].map(|length| {
        let mut host = Host::new(GroupConfig::default());
        // The topic hasher's buffer is bounded and not counted, so it is filled in both cases.
        host.create_topic("wide", 2_000);
        host.join_consumer("other", "m", &["wide"]);
        send(&mut host, &"x".repeat(length));
        let bytes = estimate(&host);
        let freed = allocation_counter::measure(|| drop(host.coordinator));
        (bytes, freed.bytes_current.unsigned_abs() as usize)
    });
    let (counted, heap) = (long.0.saturating_sub(short.0), long.1.saturating_sub(short.1));
    // A short text is counted even where it is stored inline. Shared memory counts for each owner.
    assert!(heap <= counted + 100 && counted <= 8 * heap, "{part}: {counted} bytes for {heap}");
}

#[test]
fn each_part_is_counted() {
    for (part, send) in PARTS {
        assert_counted(part, send);
    }
    assert_counted("id of a fenced consumer", |host, member_id| {
        join(host, &ConsumerHeartbeat { member_id, ..JOIN });
        host.advance(44_000);
        host.join("i", &["a"], &[]);
        host.advance(1_000);
    });
    assert_counted("tables of members that have expired", |host, text| {
        for instance_id in names("i", text.len().div_ceil(100)) {
            join_classic(host, &instance_id, "consumer", &["p"]);
        }
        host.advance(50_000);
    });
}

#[test]
fn a_replaced_part_is_counted_until_the_write_is_committed() {
    for (part, send) in PARTS {
        assert_counted(part, |host, text| {
            send(host, text);
            host.advances_high_watermark = false;
            send(host, "y");
        });
    }
    let mut host = Host::new(GroupConfig::default());
    host.create_topic("a", 2_000);
    join(&mut host, &JOIN);
    host.advances_high_watermark = false;
    join(&mut host, &join_heartbeat("m", &[]));
    let pending = host.coordinator.stats().pending_bytes;
    let freed =
        allocation_counter::measure(|| _ = host.call(|it, env| it.committed(i64::MAX, env)));
    assert!(freed.bytes_current.unsigned_abs() <= pending, "{pending} bytes for {freed:?}");
}

#[test]
fn a_replaced_expired_or_rolled_back_part_is_no_longer_counted() {
    for (part, send) in PARTS {
        let mut host = Host::new(GroupConfig::default());
        let [_, before, after] = [(); 3].map(|()| {
            for length in [LONG, 1, LONG] {
                send(&mut host, &"x".repeat(length));
            }
            host.advance(100_000);
            host.writes_until_failure = 0;
            send(&mut host, &"x".repeat(LONG));
            host.writes_until_failure = usize::MAX;
            estimate(&host)
        });
        assert!(after < before + LONG / 2, "{part}: {before} bytes, then {after}");
    }
}

#[test]
fn a_part_is_stored_only_if_it_fits_the_memory_limit() {
    for (part, send) in PARTS {
        let with_limit = |max| {
            let mut host = Host::new(GroupConfig::default().with_bytes_max(max));
            send(&mut host, &"x".repeat(LONG));
            estimate(&host)
        };
        let needed = with_limit(usize::MAX);
        assert_eq!(with_limit(2 * needed), needed, "{part}");
        assert!(with_limit(LONG / 2) < LONG, "{part}");
    }
}

#[test]
fn classic_assignments_and_their_upgrade_have_to_fit_the_memory_limit() {
    let full = ErrorCode::GroupMaxSizeReached;
    for (max, upgrade) in [(50_000, full), (500_000, ErrorCode::None)] {
        let mut host = Host::new(GroupConfig::default().with_bytes_max(max));
        host.create_topic("a", 2_000);
        let mut leader = Client::new("i", &["a"]);
        leader.join(&mut host);
        leader.handle_join_responses(&host.call(|it, env| it.inspect().end_phase(GROUP, env)));
        let results = [150_000, 2_000, 150_000].map(|count| {
            let partitions: Vec<_> = (0..count).collect();
            leader.sync(&mut host, &[(&leader, &[("a", &partitions)])]).err().map(|it| it.code())
        });
        assert_eq!(results, [Some(full), None, None], "a stable group ignores assignments");
        host.reload();
        assert!(estimate(&host) < 2 * 8_000, "an assignment counts once: {}", estimate(&host));
        let restart = ConsumerHeartbeat { instance_id: Some("i"), ..JOIN };
        assert_eq!(error_code(&host.consumer_heartbeat(&restart)), upgrade);
    }
}

#[test]
fn the_index_of_subscribed_topics_is_counted_and_limited() {
    let topics = names("t", 1_000);
    let topics = as_strs(&topics);
    let mut host = Host::new(GroupConfig::default());
    host.join_consumer(GROUP, "m", &topics);
    let needed = estimate(&host);
    host.join_consumer(GROUP, "m", &topics[1..]);
    assert!(estimate(&host) > needed * 9 / 10);
    let mut host = Host::new(GroupConfig::default().with_bytes_max(needed / 3));
    assert_eq!(host.join_consumer(GROUP, "m", &topics), ErrorCode::GroupMaxSizeReached);
}

#[test]
fn a_load_does_not_accumulate_former_subscriptions() {
    let mut host = Host::new(GroupConfig::default());
    for prefix in names("t", 100) {
        host.join_consumer(GROUP, "m", &as_strs(&names(&prefix, 100)));
    }
    let used = allocation_counter::measure(|| host.replay(GroupConfig::default()));
    assert!(used.bytes_max < 150_000, "{used:?}");
}
