//! Requests that the host refuses.

use crate::client::{
    FETCH, LATEST, LIST_OFFSETS, PRODUCE, batch, error, fetch, fetched, list_offsets, metadata,
    produce, produced, text,
};
use crate::coordinator_client::{OFFSET_COMMIT, TRANSACTIONS, offset_commit};
use crate::host::{Host, config, frame};
use crate::topic_client::{
    CREATE_PARTITIONS, CREATE_TOPICS, DELETE_TOPICS, create_partitions, create_topics,
    delete_topics,
};
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::kafka_protocol::messages::{ApiKey, FindCoordinatorRequest};
use kafka_coordination::wire::standalone::CallError;

const QUOTA: ErrorCode = ErrorCode::ThrottlingQuotaExceeded;

#[test]
fn no_batch_overtakes_a_refused_one_whatever_the_error() {
    let is_error =
        |it: &ErrorCode| !matches!(it, ErrorCode::None | ErrorCode::DuplicateSequenceNumber);
    let mut host = Host::with_orders(config());
    let mut expected = Vec::new();
    for code in (-1..200).filter_map(ErrorCode::from_code).filter(is_error) {
        // The log knows the producer only in the second round.
        let producer = host.start_producer(None);
        let client = host.connect();
        for first in [0, 3] {
            let values = [first, first + 1, first + 2].map(|it| (it, format!("{code} {it}")));
            let requests =
                values.clone().map(|(it, value)| producer.produce("orders", 0, it, &value));
            let refused = host.refuse(client, PRODUCE, requests[0].clone(), code);
            let later = [1, 2].map(|it| host.send(client, PRODUCE, requests[it].clone()));
            assert_eq!(produced(&host.response(refused)), Err(code));
            for pending in later {
                assert!(produced(&host.response(pending)).is_err(), "{code}");
            }
            for request in requests {
                assert!(produced(&host.call(client, PRODUCE, request)).is_ok(), "{code}");
            }
            expected.extend(values.map(|(_, value)| value));
        }
    }
    assert_eq!(host.read_committed("orders", 0), expected);
}

#[test]
fn a_refusal_keeps_its_place_behind_a_request_that_waits_for_room() {
    let mut config = config();
    config.queued_bytes_max = 1;
    let mut host = Host::with_orders(config);
    let producer = host.start_producer(None);
    let request = |sequence| producer.produce("orders", 0, sequence, &sequence.to_string());
    host.hold_writes();
    let [client, other] = [host.connect(), host.connect()];
    let earlier = [0, 1].map(|it| host.send(client, PRODUCE, request(it)));
    let refused = host.refuse(client, PRODUCE, request(2), QUOTA);
    let later = host.send(client, PRODUCE, request(3));
    assert!(!host.has_response(client));
    // A refusal needs no room, so a host can shed load while the queue is full.
    let shed = host.refuse(other, PRODUCE, produce("orders", 1, batch(&["a"])), QUOTA);
    assert_eq!(produced(&host.response(shed)), Err(QUOTA));

    host.release();
    assert_eq!(earlier.map(|it| produced(&host.response(it))), [Ok(0), Ok(1)]);
    let errors = [refused, later].map(|it| produced(&host.response(it)));
    assert_eq!(errors, [Err(QUOTA), Err(ErrorCode::NotEnoughReplicas)]);
    assert_eq!([2, 3].map(|it| produced(&host.call(client, PRODUCE, request(it)))), [Ok(2), Ok(3)]);
}

#[test]
fn a_refused_request_without_acknowledgements_closes_its_connection() {
    let mut host = Host::with_orders(config());
    let client = host.connect();
    host.refuse(client, PRODUCE, produce("orders", 0, batch(&["a"])).with_acks(0), QUOTA);
    assert!(host.is_closed(client));
    assert_eq!(host.log_range("orders", 0), 0..0);
}

#[test]
fn a_refusal_that_no_response_can_report_is_a_misuse_and_closes_the_connection() {
    let write = |value| frame(PRODUCE, 1, produce("orders", 0, batch(&[value])).with_acks(0));
    let cases = [
        (write("refused"), ErrorCode::None),
        (write("refused"), ErrorCode::DuplicateSequenceNumber),
        (frame(12, 1, metadata("new")), QUOTA),
        (frame(3, 1, FindCoordinatorRequest::default()), QUOTA),
    ];
    for (request, code) in cases {
        let mut config = config();
        config.host_apis = vec![(ApiKey::FindCoordinator as i16, 0..=3)];
        let mut host = Host::with_orders(config);
        let client = host.connect();
        host.broker.receive(client, write("earlier")).unwrap();
        let result = host.broker.refuse(client, request.clone(), code);
        assert!(matches!(result, Err(CallError::Misuse { .. })));
        host.broker.receive(client, write("later")).unwrap();
        host.poll();
        host.take_frame(client);
        assert!(host.is_closed(client) && host.own_requests.is_empty());
        assert_eq!(host.fetch("orders", 0, 0).unwrap(), ["earlier"]);
        assert_eq!(host.broker.stats().partitions, 2);
        assert_eq!(host.broker.refuse(client, request, code), Err(CallError::ConnectionClosed));
    }
}

#[test]
fn refused_reads_get_the_error_and_no_records() {
    let mut host = Host::with_orders(config());
    host.produce("orders", 0, batch(&["a"])).unwrap();
    let client = host.connect();
    let request = fetch("orders", &[(0, 0)]).with_max_wait_ms(500);
    let pending = host.refuse(client, FETCH, request.clone(), QUOTA);
    assert_eq!(fetched(&host.response(pending)), Err(QUOTA));
    assert_eq!(fetched(&host.call(client, FETCH, request)).unwrap(), ["a"]);

    let pending = host.refuse(client, LIST_OFFSETS, list_offsets("orders", 0, LATEST), QUOTA);
    assert_eq!(error(host.response(pending).topics[0].partitions[0].error_code), QUOTA);
}

#[test]
fn a_fetch_session_returns_the_records_of_a_refused_fetch_in_the_next_one() {
    let mut host = Host::with_orders(config());
    let client = host.connect();
    let session = host.call(client, FETCH, fetch("orders", &[(0, 0)]).with_session_epoch(0));
    let incremental = |epoch| {
        let request = fetch("orders", &[]).with_topics(Vec::new()).with_max_wait_ms(500);
        request.with_session_id(session.session_id).with_session_epoch(epoch)
    };
    let pending = host.refuse(client, FETCH, incremental(1), QUOTA);
    host.produce("orders", 0, batch(&["a"])).unwrap();
    assert_eq!(fetched(&host.response(pending)), Err(QUOTA));
    assert_eq!(fetched(&host.call(client, FETCH, incremental(2))).unwrap(), ["a"]);
}

#[test]
fn refused_requests_of_the_coordinators_change_nothing() {
    const MOVED: ErrorCode = ErrorCode::NotCoordinator;
    let mut host = Host::with_orders(config());
    let mut producer = host.start_producer(Some("t"));
    host.produce_as(producer, 0, "a").unwrap();
    let client = host.connect();

    let pending = host.refuse(client, OFFSET_COMMIT, offset_commit("g", "orders", 0, 5), MOVED);
    assert_eq!(error(host.response(pending).topics[0].partitions[0].error_code), MOVED);
    assert_eq!(host.stored_offset("g", "orders", 0), -1);

    let pending = host.refuse(client, TRANSACTIONS, producer.end(false), MOVED);
    assert_eq!(error(host.response(pending).error_code), MOVED);
    host.end_transaction(&mut producer, true);
    assert_eq!(host.read_committed("orders", 0), ["a"]);

    let find = FindCoordinatorRequest::default().with_key(text("g"));
    let pending = host.refuse(client, 3, find, ErrorCode::CoordinatorNotAvailable);
    assert_eq!(error(host.response(pending).error_code), ErrorCode::CoordinatorNotAvailable);
}

#[test]
fn refused_changes_of_topics_change_nothing() {
    let mut host = Host::with_orders(config());
    let client = host.connect();
    let pending = host.refuse(client, CREATE_TOPICS, create_topics("new", 1, &[]), QUOTA);
    let topic = &host.response(pending).topics[0];
    assert_eq!((topic.name.as_str(), error(topic.error_code)), ("new", QUOTA));
    let pending = host.refuse(client, CREATE_PARTITIONS, create_partitions("orders", 5), QUOTA);
    assert_eq!(error(host.response(pending).results[0].error_code), QUOTA);
    let pending = host.refuse(client, DELETE_TOPICS, delete_topics("orders"), QUOTA);
    assert_eq!(error(host.response(pending).responses[0].error_code), QUOTA);
    assert_eq!((host.broker.stats().partitions, host.requests.len()), (2, 0));
}
