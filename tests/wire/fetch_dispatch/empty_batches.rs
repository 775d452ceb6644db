//! The batches without records that compaction has left. kafka-go's reader panics at two in a row.

use super::VERSIONS;
use super::host::{
    Host, LED, ORDERS, abort, batch, from, hosts, of_follower, offsets, request, transactional,
};
use crate::emptied::emptied;
use bytes::Bytes;
use kafka_coordination::broker::IsolationLevel;

/// The offsets 0 and 3 have records, 6 is a marker, 7 was one, and the others are empty.
fn batches() -> [Bytes; 10] {
    let empty = |offset| emptied(&batch(offset, 200));
    [
        batch(0, 200),
        empty(1),
        empty(2),
        batch(3, 200),
        emptied(&transactional(4, 7)),
        empty(5),
        abort(6, 7),
        emptied(&abort(7, 7)),
        empty(8),
        empty(9),
    ]
}

fn filled(mut host: Host) -> Host {
    for batch in batches() {
        host.append(ORDERS, 0, batch);
    }
    host
}

#[test]
fn a_consumer_gets_an_empty_batch_only_as_the_last_of_a_response() {
    for mut host in hosts().map(filled) {
        for per_buffer in [1, 2, 3, 10] {
            let buffers: Vec<Bytes> =
                batches().chunks(per_buffer).map(|it| it.concat().into()).collect();
            for (offset, max_bytes, expected) in [
                (0, 9_999, &[0, 3, 6, 9][..]),
                (1, 9_999, &[3, 6, 9]),
                (7, 9_999, &[9]),
                (8, 9_999, &[9]),
                (0, 400, &[0, 3]),
                (0, 399, &[0, 2]),
                (0, 260, &[0]),
                (1, 1, &[3]),
                (8, 1, &[9]),
            ] {
                let request = request(12, &[from(ORDERS, 0, offset)]).with_max_bytes(max_bytes);
                let mut fetch = host.begin(12, request);
                host.pass_with(&mut fetch, |_, _| buffers.clone());
                assert_eq!(offsets(&host.finish(fetch)), [expected], "{offset} {max_bytes}");
            }
        }
    }
}

/// With `read_committed`, aiokafka and kafka-python fail at one of them.
#[test]
fn empty_markers_are_left_out_unless_one_ends_the_response() {
    let marker = |offset| emptied(&abort(offset, 7));
    for mut host in hosts() {
        for batch in [marker(0), marker(1), batch(2, 200), marker(3), marker(4), batch(5, 200)] {
            host.append(ORDERS, 0, batch);
        }
        for isolation_level in [0, 1] {
            let request = request(12, &[from(ORDERS, 0, 0)]).with_isolation_level(isolation_level);
            assert_eq!(offsets(&host.serve(12, request)), [[2, 5]]);
        }
        for offset in [6, 7] {
            host.append(ORDERS, 0, marker(offset));
        }
        for (offset, expected) in [(0, &[2, 5, 7][..]), (6, &[7])] {
            assert_eq!(
                offsets(&host.serve(12, request(12, &[from(ORDERS, 0, offset)]))),
                [expected]
            );
        }
    }
}

#[test]
fn a_replica_gets_each_empty_batch() {
    let mut host = Host::cluster();
    for batch in batches() {
        host.append(LED, 0, batch);
    }
    for version in VERSIONS {
        let request = of_follower(version, request(version, &[from(LED, 0, 0)]));
        assert_eq!(offsets(&host.serve(version, request)), [(0..10).collect::<Vec<_>>()]);
    }
    // It refetches its log as a consumer.
    let mut host = filled(Host::cluster());
    for version in 13..=*VERSIONS.end() {
        let request = request(version, &[from(ORDERS, 0, 0)]);
        assert_eq!(offsets(&host.serve(version, request)), [(0..10).collect::<Vec<_>>()]);
    }
}

#[test]
fn a_host_without_dispatch_leaves_out_the_same_batches_unless_it_has_replicas() {
    let expected = [vec![0, 3, 6, 9], (0..10).collect()];
    for (mut host, expected) in hosts().map(filled).into_iter().zip(expected) {
        let all = batches();
        let log = &host.log(ORDERS, 0).state;
        let fetched = log.fetch_batches(0, IsolationLevel::ReadCommitted, |_| all.concat().into());
        let expected: Vec<&[u8]> = expected.into_iter().map(|it| &all[it][..]).collect();
        assert_eq!(fetched.unwrap().records, expected.concat());
    }
}
