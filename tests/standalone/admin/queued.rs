//! Requests that come while earlier changes are not stored.

use super::{
    add, create, delete, delete_each, delete_records, grow, listing, low_watermark, topic, try_add,
};
use crate::client::{PRODUCE, batch, error, metadata, produce, produced};
use crate::host::{Host, config};
use kafka_coordination::wire::standalone::Broker;
use kafka_coordination::{ErrorCode, SeededRandom, TopicId};

#[test]
fn one_name_is_created_deleted_and_created_again_before_any_write_is_stored() {
    for writes_in_flight_max in [1, 16] {
        let mut config = config();
        config.writes_in_flight_max = writes_in_flight_max;
        let host = &mut Host::new(config);
        let clients = [(); 5].map(|()| host.connect());
        host.hold_writes();
        let first = host.send(clients[0], 7, create([topic("orders", 1)]));
        let grown = host.send(clients[1], 3, grow("orders", 5));
        let deleted = host.send(clients[2], 6, delete("orders"));
        // This response need not wait: the stored topics lack the name too.
        let gone = host.request(6, delete("orders")).responses[0].error_code;
        assert_eq!(error(gone), ErrorCode::UnknownTopicOrPartition);
        let second = host.send(clients[3], 7, create([topic("orders", 2)]));
        let exists = host.send(clients[4], 7, create([topic("orders", 3)]));
        assert!(!clients.iter().any(|it| host.has_response(*it)));
        assert!(listing(host).is_empty());

        // The newest write is stored first.
        while !host.held.is_empty() {
            host.release_one(host.held.len() - 1);
        }
        host.release();
        let first = host.response(first).topics[0].topic_id;
        assert_eq!(host.response(grown).results[0].error_code, 0);
        let deleted = host.response(deleted).responses.remove(0);
        assert_eq!((deleted.error_code, deleted.topic_id), (0, first));
        let second = host.response(second).topics[0].topic_id;
        assert_ne!(second, first);
        let exists = host.response(exists).topics[0].error_code;
        assert_eq!(error(exists), ErrorCode::TopicAlreadyExists);

        assert_eq!(host.produce("orders", 1, batch(&["a"])), Ok(0));
        host.reload();
        assert_eq!(listing(host), ["orders:2"]);
        assert_eq!(host.request(12, metadata("orders")).topics[0].topic_id, second);
    }
}

#[test]
fn the_records_of_a_topic_whose_deletion_is_queued_cannot_be_deleted() {
    let host = &mut Host::new(config());
    let id = add(host, topic("orders", 1));
    host.produce("orders", 0, batch(&["a", "b"])).unwrap();
    let clients = [(); 5].map(|()| host.connect());
    host.hold_writes();
    let before = host.send(clients[0], 2, delete_records("orders", 0, 1));
    assert_eq!(host.fetch("orders", 0, 0).unwrap(), ["a", "b"]);
    host.send(clients[1], 6, delete_each(&[(None, id)]));
    let between = host.send(clients[2], 2, delete_records("orders", 0, 2));
    host.send(clients[3], 7, create([topic("orders", 1)]));
    let after = host.send(clients[4], 2, delete_records("orders", 0, 2));
    assert!(!clients.iter().any(|it| host.has_response(*it)));

    host.release();
    assert_eq!(low_watermark(&host.response(before)), Ok(1));
    for pending in [between, after] {
        assert_eq!(low_watermark(&host.response(pending)), Err(ErrorCode::UnknownTopicOrPartition));
    }
    host.reload();
    assert_eq!(host.produce("orders", 0, batch(&["c"])), Ok(0));
}

#[test]
fn the_low_watermark_includes_a_deletion_that_is_queued() {
    let host = &mut Host::new(config());
    add(host, topic("orders", 1));
    host.produce("orders", 0, batch(&["a"; 10])).unwrap();
    assert_eq!(low_watermark(&host.request(2, delete_records("orders", 0, 2))), Ok(2));
    let clients = [(); 4].map(|()| host.connect());
    host.hold_writes();
    let pending = [(0, 8), (1, 3), (2, 9), (3, 2)]
        .map(|(client, offset)| host.send(clients[client], 2, delete_records("orders", 0, offset)));
    assert!(!clients.iter().any(|it| host.has_response(*it)));

    host.release();
    assert_eq!(pending.map(|it| low_watermark(&host.response(it))), [Ok(8), Ok(8), Ok(9), Ok(9)]);
    assert_eq!(low_watermark(&host.request(2, delete_records("orders", 0, 10))), Ok(10));
}

#[test]
fn the_low_watermark_includes_a_retention_that_is_queued() {
    let mut config = config();
    config.retention_check_interval_ms = 1_000;
    let host = &mut Host::new(config);
    host.add_topic("orders", 1, &[("retention.ms", "500")]);
    host.produce("orders", 0, batch(&["a"; 10])).unwrap();
    let client = host.connect();
    host.hold_writes();
    host.advance(1_000);
    let pending = host.send(client, 2, delete_records("orders", 0, 3));
    assert!(!host.has_response(client));

    host.release();
    assert_eq!(low_watermark(&host.response(pending)), Ok(10));
}

#[test]
fn records_that_are_not_stored_cannot_be_deleted() {
    let host = &mut Host::new(config());
    add(host, topic("orders", 1));
    let producer = host.connect();
    host.hold_writes();
    let pending = host.send(producer, PRODUCE, produce("orders", 0, batch(&["a"])));
    for (offset, expected) in [(1, Err(ErrorCode::OffsetOutOfRange)), (-1, Ok(0))] {
        assert_eq!(low_watermark(&host.request(2, delete_records("orders", 0, offset))), expected);
    }
    host.release();
    assert_eq!(produced(&host.response(pending)), Ok(0));
    assert_eq!(host.fetch("orders", 0, 0).unwrap(), ["a"]);
}

#[test]
fn only_a_response_that_depends_on_a_queued_change_waits_and_beyond_its_timeout() {
    let host = &mut Host::new(config());
    add(host, topic("stored", 1));
    let clients = [(); 3].map(|()| host.connect());
    host.hold_writes();
    let created = host.send(clients[0], 7, create([topic("a.b", 1)]).with_timeout_ms(1_000));
    let collides = host.send(clients[1], 7, create([topic("a_b", 1)]));
    let described = host.send(clients[2], 12, metadata("a.b"));
    assert_eq!(try_add(host, topic("stored", 1)).0, ErrorCode::TopicAlreadyExists);
    assert_eq!(try_add(host, topic("new", 0)).0, ErrorCode::InvalidPartitions);
    host.advance(2_000);
    assert!(!clients.iter().any(|it| host.has_response(*it)));

    host.release();
    let id = host.response(created).topics[0].topic_id;
    let collides = host.response(collides).topics[0].error_code;
    assert_eq!(error(collides), ErrorCode::InvalidTopicException);
    assert_eq!(host.response(described).topics[0].topic_id, id);
}

#[test]
fn a_generator_that_repeats_itself_gives_no_topic_id_twice() {
    let host = &mut Host::new(config());
    let mut ids: Vec<TopicId> = Vec::new();
    for _ in 0..3 {
        host.broker = Broker::new(config(), SeededRandom::new(7)).unwrap();
        host.is_ready = false;
        host.poll();
        let client = host.connect();
        let id = host.call(client, 7, create([topic("orders", 1)])).topics[0].topic_id.into();
        assert!(!ids.contains(&id));
        ids.push(id);
        assert_eq!(host.call(client, 6, delete("orders")).responses[0].error_code, 0);
    }
}
