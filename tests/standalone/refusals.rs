//! Batches that are refused, and what the deletion of a topic ends.

use crate::client::{PRODUCE, batch, produce, produced};
use crate::coordinator_client::{Producer, TRANSACTIONS};
use crate::host::{Host, config};
use crate::topic_client::{CREATE_TOPICS, DELETE_TOPICS, create_topics, delete_topics};
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::standalone::ConnectionId;

/// After a refusal of the sequence 0: the next batch is not stored, and the retries of both are.
fn assert_order_is_kept(host: &mut Host, client: ConnectionId, producer: Producer) {
    let mut send = |sequence, value| {
        produced(&host.call(client, PRODUCE, producer.produce("orders", 0, sequence, value)))
    };
    let code = send(1, "b").unwrap_err();
    assert!(code.is_retriable(), "{code}");
    assert_eq!([send(0, "a"), send(1, "b")], [Ok(0), Ok(1)]);
    assert_eq!(host.fetch("orders", 0, 0).unwrap(), ["a", "b"]);
}

#[test]
fn no_batch_overtakes_one_that_came_before_its_topic() {
    let mut host = Host::new(config());
    let producer = host.start_producer(None);
    let client = host.connect();
    let response = host.call(client, PRODUCE, producer.produce("orders", 0, 0, "a"));
    assert_eq!(produced(&response), Err(ErrorCode::UnknownTopicOrPartition));
    host.add_topic("orders", 1, &[]);
    assert_order_is_kept(&mut host, client, producer);
}

#[test]
fn a_topic_that_is_being_deleted_refuses_batches_and_its_successor_has_none_of_them() {
    let mut host = Host::with_orders(config());
    let producer = host.start_producer(None);
    host.hold_writes();
    let [early, first_admin, second_admin, client] = [(); 4].map(|()| host.connect());
    host.send(early, PRODUCE, produce("orders", 0, batch(&["in flight"])));
    host.send(early, PRODUCE, produce("orders", 0, batch(&["queued"])));
    let deleted = host.send(first_admin, DELETE_TOPICS, delete_topics("orders"));
    let created = host.send(second_admin, CREATE_TOPICS, create_topics("orders", 1, &[]));
    let response = host.call(client, PRODUCE, producer.produce("orders", 0, 0, "a"));
    assert!(produced(&response).unwrap_err().is_retriable());
    host.release();
    assert_eq!(host.response(deleted).responses[0].error_code, 0);
    assert_eq!(host.response(created).topics[0].error_code, 0);
    assert_order_is_kept(&mut host, client, producer);
    host.reload();
    assert_eq!(host.fetch("orders", 0, 0).unwrap(), ["a", "b"]);
}

#[test]
fn a_transaction_ends_though_one_of_its_topics_is_deleted() {
    for is_deletion_stored in [true, false] {
        let mut host = Host::with_orders(config());
        host.add_topic("doomed", 1, &[]);
        let mut producer = host.start_producer(Some("t"));
        for topic in ["orders", "doomed"] {
            let response = host.request(PRODUCE, producer.produce(topic, 0, 0, "a"));
            assert_eq!(produced(&response), Ok(0));
        }
        if is_deletion_stored {
            host.remove_topic("doomed");
            host.end_transaction(&mut producer, true);
        } else {
            host.hold_writes();
            let [client, first_admin] = [host.connect(), host.connect()];
            let ended = host.send(client, TRANSACTIONS, producer.end(true));
            host.send(first_admin, DELETE_TOPICS, delete_topics("doomed"));
            host.release();
            producer.epoch = host.response(ended).producer_epoch;
        }
        host.advance(5_000);
        assert_eq!(host.broker.stats().transactions.completing, 0);
        assert_eq!(host.produce_as(producer, 0, "b"), Ok(2));
        assert_eq!(host.read_committed("orders", 0), ["a"]);
    }
}

#[test]
fn a_topic_does_not_inherit_the_committed_offsets_of_a_deleted_one() {
    for crashes in [false, true] {
        let mut host = Host::with_orders(config());
        host.store_offset("g", "orders", 5);
        host.hold_writes();
        let client = host.connect();
        let deleted = host.send(client, DELETE_TOPICS, delete_topics("orders"));
        // The tombstones of the offsets are in a later write.
        host.release_one(0);
        assert_eq!(host.response(deleted).responses[0].error_code, 0);
        if crashes {
            host.reload();
        }
        host.release();
        host.add_topic("orders", 1, &[]);
        assert_eq!(host.stored_offset("g", "orders", 0), -1, "{crashes}");
    }
}
