//! One client, or one broker, does not stop the others.

use crate::client::{FETCH, batch, error, fetch, fetched, text};
use crate::coordinator_client::consumer_join;
use crate::host::{Host, config};
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, FetchRequest, MetadataRequest, fetch_request::ForgottenTopic,
};
use kafka_coordination::wire::standalone::{CallError, StorageRequest};

const HEARTBEAT: i16 = 1;
const ELEMENTS_MAX: usize = 500_000;
const READS_MAX: usize = 256;

/// Joins a group, and returns the member's next heartbeat.
fn join(host: &mut Host) -> ConsumerGroupHeartbeatRequest {
    let joined = host.request(HEARTBEAT, consumer_join("group", &["orders"]));
    assert_eq!(error(joined.error_code), ErrorCode::None);
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(text("group"))
        .with_member_id(text("member"))
        .with_member_epoch(joined.member_epoch)
}

/// A fetch that waits for a minute at this offset.
fn long_poll(offset: i64) -> FetchRequest {
    fetch("orders", &[(0, offset)]).with_max_wait_ms(60_000)
}

/// The same with this many array elements, most of which are of the kind that is quickest to decode.
fn large_poll(offset: i64, elements: usize) -> FetchRequest {
    // The two topics and the fetched partition count too.
    let partitions = vec![1; elements - 3];
    let topic = ForgottenTopic::default().with_topic(text("orders")).with_partitions(partitions);
    long_poll(offset).with_forgotten_topics_data(vec![topic])
}

/// A broker whose reads are held. Partition 0 takes all the reads that the storage may have, and partition
/// 1 takes one, of the newest object.
fn with_many_objects() -> Host {
    let mut host = Host::with_orders(config());
    for _ in 0..READS_MAX {
        host.produce("orders", 0, batch(&["a"])).unwrap();
    }
    host.produce("orders", 1, batch(&["b"])).unwrap();
    host.holds = |request| matches!(request, StorageRequest::ReadRange { .. });
    host
}

#[test]
fn large_listings_wait_for_memory_and_a_heartbeat_does_not() {
    const RESPONSE_BYTES_MAX: usize = 20_000;
    let mut config = config();
    config.response_bytes_max = RESPONSE_BYTES_MAX;
    let mut host = Host::with_orders(config);
    host.add_topic("large", 200, &[]);
    let heartbeat = join(&mut host);
    let clients = [(); 30].map(|()| host.connect());
    let all_topics = MetadataRequest::default().with_topics(None);
    let pending = clients.map(|it| host.receive(it, 12, all_topics.clone()));
    host.poll();
    assert!(!host.has_response(clients[29]));
    assert_eq!(error(host.request(HEARTBEAT, heartbeat).error_code), ErrorCode::None);
    for pending in pending {
        assert!(host.broker.stats().response_bytes < 2 * RESPONSE_BYTES_MAX);
        let topics = host.response(pending).topics;
        assert_eq!(topics.iter().map(|it| it.partitions.len()).sum::<usize>(), 202);
    }
    assert!(!clients.iter().any(|it| host.is_closed(*it)));
    assert_eq!(host.broker.stats().response_bytes, 0);
}

#[test]
fn a_request_with_too_many_elements_closes_its_connection() {
    let mut host = Host::with_orders(config());
    host.produce("orders", 0, batch(&["a"])).unwrap();
    let client = host.connect();
    assert_eq!(fetched(&host.call(client, FETCH, large_poll(0, ELEMENTS_MAX))).unwrap(), ["a"]);
    host.send(client, FETCH, large_poll(0, ELEMENTS_MAX + 1));
    assert!(host.is_closed(client));
}

#[test]
fn the_largest_waiting_request_gives_way_and_ended_ones_leave_their_room() {
    let mut host = Host::with_orders(config());
    let clients = [(); 4].map(|()| host.connect());
    let [small, largest, answered, leaving] = clients;
    let small_poll = host.send(small, FETCH, long_poll(0));
    host.send(largest, FETCH, large_poll(0, 300_000));
    let answered_poll = host.send(answered, FETCH, large_poll(0, 150_000));
    assert!(!host.is_closed(largest));
    host.send(leaving, FETCH, large_poll(0, 60_000));
    assert_eq!(clients.map(|it| host.is_closed(it)), [false, true, false, false]);

    host.disconnect(leaving);
    host.produce("orders", 0, batch(&["a"])).unwrap();
    for pending in [small_poll, answered_poll] {
        assert_eq!(fetched(&host.response(pending)).unwrap(), ["a"]);
    }
    let pending = host.send(small, FETCH, large_poll(1, ELEMENTS_MAX));
    host.produce("orders", 0, batch(&["b"])).unwrap();
    assert_eq!(fetched(&host.response(pending)).unwrap(), ["b"]);
}

#[test]
fn requests_take_turns_at_the_storage() {
    let mut host = with_many_objects();
    let [first, second, small] = [(); 3].map(|()| host.connect());
    let large_fetches = [first, second].map(|it| host.send(it, FETCH, fetch("orders", &[(0, 0)])));
    let small_fetch = host.send(small, FETCH, fetch("orders", &[(1, 0)]));
    // The storage ends its newest read: one of each client.
    for _ in 0..3 {
        assert_eq!(host.held.len(), READS_MAX);
        host.release_one(READS_MAX - 1);
    }
    assert_eq!(fetched(&host.response(small_fetch)).unwrap(), ["b"]);
    host.release();
    for pending in large_fetches {
        assert_eq!(fetched(&host.response(pending)).unwrap(), ["a"; READS_MAX]);
    }
}

#[test]
fn the_reads_of_a_closed_connection_are_dropped() {
    let mut host = with_many_objects();
    host.requests.clear();
    let [staying, leaving] = [host.connect(), host.connect()];
    let pending = host.send(staying, FETCH, fetch("orders", &[(0, 0)]));
    let fetch_bytes = host.broker.stats().response_bytes;
    host.send(leaving, FETCH, fetch("orders", &[(0, 0)]));
    assert_eq!(host.broker.stats().response_bytes, 2 * fetch_bytes);
    // The storage gets one of its reads, whose memory is in use until that ends.
    host.release_one(0);
    host.disconnect(leaving);
    assert_eq!(host.broker.stats().response_bytes, fetch_bytes + batch(&["a"]).len());
    host.release();
    assert_eq!(host.requests.len(), READS_MAX + 1);
    assert_eq!(fetched(&host.response(pending)).unwrap(), ["a"; READS_MAX]);
    assert_eq!(host.broker.stats().response_bytes, 0);
}

#[test]
fn at_the_limit_a_fetch_gives_way_after_five_seconds_unless_it_reads() {
    let mut config = config();
    config.connections_max = 2;
    let mut host = Host::with_orders(config);
    host.produce("orders", 0, batch(&["a"])).unwrap();
    host.holds = |request| matches!(request, StorageRequest::ReadRange { .. });
    let [reading, waiting] = [host.connect(), host.connect()];
    let pending = host.send(reading, FETCH, long_poll(0));
    host.send(waiting, FETCH, long_poll(1));
    host.advance(4_999);
    assert_eq!(host.broker.connect([127, 0, 0, 1].into()), Err(CallError::TooManyConnections));
    host.advance(1);
    host.connect();
    assert!(host.is_closed(waiting));
    host.release();
    assert_eq!(fetched(&host.response(pending)).unwrap(), ["a"]);
}

#[test]
fn a_load_reports_each_time_that_a_running_broker_outruns_it() {
    let mut config = config();
    config.checkpoint_writes = 1;
    let mut old = Host::with_orders(config.clone());
    let mut new = Host::unloaded(config, old.store.clone());
    new.hold_writes();
    new.poll();
    for round in 0..2 {
        assert_eq!(new.broker.stats().load_restarts, round);
        for offset in 0..50 {
            old.store_offset("group", "orders", i64::from(round) * 50 + offset);
        }
        new.store.clone_from(&old.store);
        new.release_one(0);
        old.store.clone_from(&new.store);
    }
    assert_eq!((new.is_ready, new.broker.stats().load_restarts), (false, 2));
    new.release();
    assert_eq!(new.stored_offset("group", "orders", 0), 99);
    assert_eq!(new.broker.stats().load_restarts, 0);
}

#[cfg(feature = "codecs")]
mod decompression {
    use super::{HEARTBEAT, join};
    use crate::client::{
        FETCH, LIST_OFFSETS, PRODUCE, batch, error, fetch, list_offsets, produce, produced,
    };
    use crate::host::{Host, START_MS, config};
    use kafka_coordination::wire::bytes::Bytes;
    use kafka_coordination::wire::kafka_protocol::messages::{ProduceRequest, RequestKind};
    use kafka_coordination::wire::kafka_protocol::protocol::Request;
    use kafka_coordination::{Clock as _, ErrorCode};

    /// With these, a request takes five polls, of which another client may have to wait for three.
    const PARTITIONS: i32 = 34;
    const VALUE_BYTES: usize = 4 << 20;

    /// A broker with the topic `packed`, and a small request with a large record for each partition.
    fn with_packed_request() -> (Host, ProduceRequest) {
        let mut host = Host::with_orders(config());
        host.add_topic("packed", PARTITIONS, &[]);
        let configs = [("compression.type", "zstd"), ("max.message.bytes", "10000000")];
        host.add_topic("packer", 1, &configs);
        host.produce("packer", 0, batch(&[&"v".repeat(VALUE_BYTES)])).unwrap();
        let mut response = host.request(FETCH, fetch("packer", &[(0, 0)]));
        let packed = response.responses[0].partitions[0].records.take().unwrap();
        let mut request = produce("packed", 0, packed);
        let partitions = &mut request.topic_data[0].partition_data;
        *partitions = (0..PARTITIONS).map(|it| partitions[0].clone().with_index(it)).collect();
        (host, request)
    }

    /// Polls until `None`, where a host reads its sockets. Work must be left.
    #[track_caller]
    fn take_turn(host: &mut Host) {
        while host.poll_once().unwrap() {}
        assert!(host.broker.next_deadline().is_some_and(|it| it <= host.clock.monotonic()));
    }

    /// Sends a request that takes several polls. A heartbeat and a record that arrive after the first are
    /// answered before it.
    fn call_overtaken<R: Request + Into<RequestKind>>(
        host: &mut Host,
        version: i16,
        request: R,
    ) -> R::Response {
        let heartbeat = join(host);
        let [busy, member, producer] = [(); 3].map(|()| host.connect());
        let pending = host.receive(busy, version, request);
        take_turn(host);
        let heartbeat = host.receive(member, HEARTBEAT, heartbeat);
        let record = host.receive(producer, PRODUCE, produce("orders", 0, batch(&["a"])));
        take_turn(host);
        assert!(host.has_response(member));
        while !host.has_response(producer) {
            take_turn(host);
        }
        assert!(!host.has_response(busy));
        assert_eq!(error(host.response(heartbeat).error_code), ErrorCode::None);
        assert_eq!(produced(&host.response(record)), Ok(0));
        host.response(pending)
    }

    /// A batch of one record with this size, in a zstd frame that declares this window.
    fn packed_batch(value_bytes: usize, window_log: u8) -> Bytes {
        const BLOCK_BYTES: usize = 128 << 10;
        let plain = batch(&[&"v".repeat(value_bytes)]);
        let (header, records) = plain.split_at(61);
        let mut packed = [header, b"\x28\xb5\x2f\xfd\0", &[(window_log - 10) << 3]].concat();
        let blocks = records.chunks(BLOCK_BYTES);
        let last = blocks.len() - 1;
        for (index, block) in blocks.enumerate() {
            // A block of one repeated byte has the type 1, and that byte as its content.
            let is_run = (1..last - 1).contains(&index);
            let fields = block.len() << 3 | usize::from(is_run) << 1 | usize::from(index == last);
            packed.extend(&fields.to_le_bytes()[..3]);
            packed.extend(if is_run { &block[..1] } else { block });
        }
        let length = u32::try_from(packed.len() - 12).unwrap();
        packed[8..12].copy_from_slice(&length.to_be_bytes());
        packed[22] |= 4;
        let checksum = crc32c::crc32c(&packed[21..]);
        packed[17..21].copy_from_slice(&checksum.to_be_bytes());
        packed.into()
    }

    #[test]
    fn a_batch_may_expand_as_far_as_in_kafka() {
        let mut host = Host::with_orders(config());
        for (offset, window_log) in [(0, 21), (1, 27)] {
            assert_eq!(host.produce("orders", 0, packed_batch(100 << 20, window_log)), Ok(offset));
        }
        host.reload();
        assert_eq!(host.look_up("orders", 0, 0), (0, START_MS));
    }

    #[test]
    fn turns_reorder_neither_a_backlog_nor_the_requests_of_a_client_that_has_reconnected() {
        const QUEUE_BYTES: usize = 1_000_000;
        // Only such requests wait after their client has left.
        let packed = produce("orders", 0, packed_batch(32 << 20, 21)).with_acks(0);
        for is_queue_full in [true, false] {
            let mut config = config();
            config.queued_bytes_max = QUEUE_BYTES;
            let mut host = Host::with_orders(config);
            let [first, filler] = [host.connect(), host.connect()];
            host.hold_writes();
            if is_queue_full {
                host.send(
                    filler,
                    PRODUCE,
                    produce("orders", 1, batch(&[&"v".repeat(QUEUE_BYTES)])),
                );
            }
            for _ in 0..3 {
                host.receive(first, PRODUCE, packed.clone());
            }
            if !is_queue_full {
                host.broker.disconnect(first);
            }
            let second = host.broker.connect([127, 0, 0, 1].into()).unwrap();
            let last = host.send(second, PRODUCE, produce("orders", 0, batch(&["last"])));
            host.release();
            assert_eq!(produced(&host.response(last)), Ok(3), "{is_queue_full}");
        }
    }

    #[test]
    fn others_are_served_during_a_produce() {
        let (mut host, request) = with_packed_request();
        let response = call_overtaken(&mut host, PRODUCE, request);
        let results = response.responses[0].partition_responses.iter();
        let results = results.map(|it| (it.index, it.error_code, it.base_offset));
        assert!(results.eq((0..PARTITIONS).map(|it| (it, 0, 0))), "{response:?}");
    }

    #[test]
    fn others_are_served_during_a_lookup_by_time() {
        let (mut host, request) = with_packed_request();
        host.request(PRODUCE, request);
        let mut request = list_offsets("packed", 0, 0);
        let partitions = &mut request.topics[0].partitions;
        *partitions =
            (0..PARTITIONS).map(|it| partitions[0].clone().with_partition_index(it)).collect();
        let response = call_overtaken(&mut host, LIST_OFFSETS, request);
        let results = response.topics[0].partitions.iter();
        let results = results.map(|it| (it.partition_index, it.offset, it.timestamp));
        assert!(results.eq((0..PARTITIONS).map(|it| (it, 0, START_MS))), "{response:?}");
        assert_eq!(host.broker.stats().response_bytes, 0);
    }

    #[test]
    fn a_producer_without_acks_need_not_stay_for_its_turns() {
        let (mut host, request) = with_packed_request();
        let client = host.connect();
        host.receive(client, PRODUCE, request.with_acks(0));
        host.receive(client, PRODUCE, produce("packed", 0, batch(&["last"])).with_acks(0));
        host.broker.disconnect(client);
        take_turn(&mut host);
        host.poll();
        assert_eq!(host.broker.stats().connections, 0);
        host.reload();
        assert_eq!(host.fetch("packed", 0, 1).unwrap(), ["last"]);
        for partition in 1..PARTITIONS {
            assert_eq!(host.log_range("packed", partition), 0..1);
        }
    }
}
