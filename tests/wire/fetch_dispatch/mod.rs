//! `wire::dispatch` serves `Fetch`. The tests check decoded responses, of a single node and of a
//! member of a cluster.

mod access;
mod cluster;
mod empty_batches;
mod host;
mod sizes;
mod storage;
mod waiting;

use core::ops::RangeInclusive;
use host::{
    LEADER_EPOCH, MISSING, ORDERS, REMOTE, SECRET, abort, aborted, errors, from, hosts, offsets,
    only, partitions, request, transactional,
};
use kafka_coordination::TopicId;
use kafka_coordination::fetch::{Change, FetchParams};
use kafka_coordination::metadata::record::RemoveTopicRecord;
use kafka_coordination::wire::dispatch::{
    BatchRead, FetchCall, FetchExchange, FetchOutcome, FetchSessions,
};
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::protocol::Encodable as _;

const VERSIONS: RangeInclusive<i16> = 4..=18;
const SESSION_VERSIONS: RangeInclusive<i16> = 7..=18;
const NO_BATCHES: Vec<i64> = Vec::new();

const _: () = {
    const fn is_owned_and_sendable<T: Send + Sync + 'static>() {}
    is_owned_and_sendable::<(FetchExchange, FetchCall, BatchRead, FetchOutcome, FetchSessions)>();
};

#[test]
fn a_consumer_gets_the_batches_from_its_offset_on() {
    for mut host in hosts() {
        host.fill(ORDERS, 1, 3, 200);
        for version in VERSIONS {
            let response = host.serve(version, request(version, &[from(ORDERS, 1, 1)]));
            assert_eq!((response.error_code, response.session_id), (0, 0));
            assert_eq!(offsets(&response), [[1, 2]]);
            let topic = &response.responses[0];
            let expected = if version < 13 { (TopicId::ZERO, "orders") } else { (ORDERS.0, "") };
            assert_eq!((topic.topic_id.into(), topic.topic.as_str()), expected);
            let it = only(&response);
            assert_eq!((it.partition_index, it.high_watermark, it.last_stable_offset), (1, 3, 3));
            assert_eq!(it.log_start_offset, if version < 5 { -1 } else { 0 });
            assert_eq!((aborted(&it), *it.preferred_read_replica), (None, -1));
        }
    }
}

#[test]
fn read_committed_ends_at_the_last_stable_offset_and_lists_aborted_transactions() {
    for mut host in hosts() {
        for batch in [transactional(0, 7), abort(1, 7), transactional(2, 8), abort(3, 8)] {
            host.append(ORDERS, 0, batch);
        }
        host.append(ORDERS, 0, transactional(4, 9));
        for version in VERSIONS {
            let from = |offset| request(version, &[from(ORDERS, 0, offset)]);
            let response = host.serve(version, from(0).with_isolation_level(1));
            assert_eq!(offsets(&response), [[0, 1, 2, 3]]);
            let it = only(&response);
            assert_eq!((it.high_watermark, it.last_stable_offset), (5, 4));
            assert_eq!(aborted(&it), Some(vec![(7, 0), (8, 2)]));

            // The aborted record is the last of the response.
            let response = host.serve(version, from(2).with_isolation_level(1).with_max_bytes(1));
            assert_eq!(offsets(&response), [[2]]);
            assert_eq!(aborted(&only(&response)), Some(vec![(8, 2)]));

            let response = host.serve(version, from(4).with_isolation_level(1));
            assert_eq!(offsets(&response), [NO_BATCHES]);
            assert_eq!(aborted(&only(&response)), Some(vec![]));

            let response = host.serve(version, from(2));
            assert_eq!(
                (offsets(&response), aborted(&only(&response))),
                (vec![vec![2, 3, 4]], None)
            );
        }
    }
}

#[test]
fn only_the_first_batch_of_a_response_exceeds_a_limit() {
    for mut host in hosts() {
        host.fill(ORDERS, 1, 3, 200);
        host.fill(ORDERS, 2, 3, 200);
        // `max_bytes`, `partition_max_bytes`, the broker's limit, and the batches of each partition.
        let cases: [(i32, i32, usize, [&[i64]; 3]); 8] = [
            (9_999, 400, 9_999, [&[], &[0, 1], &[0, 1]]),
            (9_999, 399, 9_999, [&[], &[0], &[0]]),
            (9_999, 199, 9_999, [&[], &[0], &[]]),
            (800, 9_999, 9_999, [&[], &[0, 1, 2], &[0]]),
            (799, 9_999, 9_999, [&[], &[0, 1, 2], &[]]),
            (9_999, 9_999, 400, [&[], &[0, 1], &[]]),
            (0, 0, 0, [&[], &[0], &[]]),
            (-1, -1, 9_999, [&[], &[0], &[]]),
        ];
        for (version, (max_bytes, partition_max_bytes, limit, expected)) in
            VERSIONS.flat_map(|version| cases.map(|case| (version, case)))
        {
            let wanted = [0, 1, 2].map(|it| (ORDERS, it, FetchParams::new(0, partition_max_bytes)));
            let mut fetch =
                host.begin(version, request(version, &wanted).with_max_bytes(max_bytes));
            fetch.set_max_bytes(limit);
            host.pass(&mut fetch);
            assert_eq!(offsets(&host.finish(fetch)), expected, "{max_bytes} {partition_max_bytes}");
        }
    }
}

#[test]
fn errors_are_kafkas_and_partitions_that_are_not_read_come_last() {
    let in_epoch = |partition, epoch| {
        (ORDERS, partition, FetchParams { leader_epoch: Some(epoch), ..FetchParams::new(0, 1) })
    };
    let wanted = [
        from(ORDERS, 3, 0),
        from(ORDERS, -1, 0),
        from(MISSING, 0, 0),
        from(SECRET, 0, 1),
        from(REMOTE, 1, 0),
        in_epoch(0, LEADER_EPOCH - 1),
        in_epoch(1, LEADER_EPOCH + 1),
        in_epoch(2, LEADER_EPOCH),
    ];
    for mut host in hosts() {
        for version in VERSIONS {
            let response = host.serve(version, request(version, &wanted));
            let expected = match version {
                // The leader epoch is in the request from version 9 on.
                ..9 => [1, 6, 0, 0, 0, 3, 3, 3],
                9..13 => [1, 6, 74, 75, 0, 3, 3, 3],
                13.. => [1, 6, 74, 75, 0, 100, 3, 3],
            };
            assert_eq!(errors(&response), expected, "version {version}");
            for it in partitions(&response).iter().filter(|it| it.error_code != 0) {
                assert_eq!(
                    (it.high_watermark, it.last_stable_offset, it.log_start_offset),
                    (-1, -1, -1)
                );
                assert_eq!(it.records.as_deref(), Some(&[][..]));
            }
        }
    }
}

#[test]
fn a_session_reads_and_reports_only_what_has_changed() {
    for version in SESSION_VERSIONS {
        for mut host in hosts() {
            let mut session = host.open_session(version, &[0, 1, 2].map(|it| from(ORDERS, it, 0)));
            let mut idle = host.begin(version, session.next());
            assert_eq!(host.pass(&mut idle), 0);
            assert_eq!(host.finish(idle).responses, []);

            host.fill(ORDERS, 2, 1, 200);
            let mut fetch = host.begin(version, session.next());
            assert_eq!(host.pass(&mut fetch), 1);
            let response = host.finish(fetch);
            assert_eq!((response.session_id, only(&response).partition_index), (session.id, 2));
            assert_eq!(offsets(&response), [[0]]);

            let skipped = session.next().with_session_epoch(99);
            assert_eq!(host.serve(version, host::waiting(skipped, 1)).error_code, 71);
            let unknown = session.next().with_session_id(session.id ^ 1);
            assert_eq!(host.serve(version, host::waiting(unknown, 1)).error_code, 70);
        }
    }
}

#[test]
fn a_session_reads_a_partition_again_whose_batches_did_not_fit() {
    for mut host in hosts() {
        let mut session = host.open_session(18, &[from(ORDERS, 0, 0), from(ORDERS, 1, 0)]);
        host.fill(ORDERS, 0, 1, 200);
        host.fill(ORDERS, 1, 1, 200);
        for served in [0, 1] {
            let response = partitions(&host.serve(18, session.next().with_max_bytes(200)));
            let with_records =
                response.iter().filter(|it| !it.records.as_ref().unwrap().is_empty());
            assert!(with_records.map(|it| it.partition_index).eq([served]));
        }
    }
}

#[test]
fn a_session_by_id_does_not_read_a_new_topic_of_the_same_name() {
    for (version, error) in [(12, 0), (13, 103)] {
        for mut host in hosts() {
            let mut session = host.open_session(version, &[from(SECRET, 0, 0)]);
            host.apply(vec![RemoveTopicRecord { topic_id: SECRET.0 }.into()]);
            host.sessions.mark(SECRET.0, &SECRET.1.into(), 0, Change::Metadata);
            assert_eq!(errors(&host.serve(version, session.next())), [3]);
            let successor = (TopicId::from_u128(20), SECRET.1);
            host.create(successor, &[&[1]]);
            host.fill(successor, 0, 1, 200);
            let response = host.serve(version, session.next());
            assert_eq!(errors(&response), [error]);
            assert_eq!(offsets(&response)[0].is_empty(), error != 0);
        }
    }
}

#[test]
fn a_throttled_response_is_empty_and_the_next_one_makes_up_for_it() {
    for version in SESSION_VERSIONS {
        for mut host in hosts() {
            let mut session = host.open_session(version, &[from(ORDERS, 0, 0)]);
            host.fill(ORDERS, 0, 1, 200);
            let mut fetch = host.begin(version, session.next());
            host.pass(&mut fetch);
            let it = host.throttle(fetch, 250);
            assert_eq!(
                (it.throttle_time_ms, it.session_id, it.responses),
                (250, session.id, vec![])
            );
            assert_eq!(offsets(&host.serve(version, session.next())), [[0]]);

            // A throttled full fetch creates no session.
            let full = request(version, &[from(ORDERS, 0, 0)]).with_session_epoch(0);
            let mut fetch = host.begin(version, full);
            host.pass(&mut fetch);
            let it = host.throttle(fetch, 250);
            assert_eq!((it.throttle_time_ms, it.session_id, it.responses), (250, 0, vec![]));
        }
    }
}

#[test]
fn the_size_for_the_quota_is_that_of_the_response() {
    for mut host in hosts() {
        host.append(ORDERS, 0, transactional(0, 7));
        host.append(ORDERS, 0, abort(1, 7));
        for version in VERSIONS {
            let wanted = [from(ORDERS, 0, 0), from(REMOTE, 1, 0), from(MISSING, 0, 0)];
            let mut fetch = host.begin(version, request(version, &wanted).with_isolation_level(1));
            host.pass(&mut fetch);
            let size = fetch.response_size(&host.sessions);
            // Kafka counts the length prefix, but neither the header nor the endpoints.
            let response = host.finish(fetch).with_node_endpoints(Vec::new());
            assert_eq!(size, 4 + response.compute_size(version).unwrap() as u64, "{version}");
        }
    }
}

#[test]
fn a_topic_name_that_is_too_long_fails_the_request() {
    let [mut host, _] = hosts();
    for (length, error, sessions) in [(250, 42, 0), (249, 0, 1)] {
        let topic = (TopicId::ZERO, &*"x".repeat(length).leak());
        let full: FetchRequest = request(12, &[from(topic, 0, 0)]).with_session_epoch(0);
        assert_eq!(host.serve(12, host::waiting(full, 1)).error_code, error);
        assert_eq!(host.sessions.cache().stats().sessions, sessions);
    }
}
