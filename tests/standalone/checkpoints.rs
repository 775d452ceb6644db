//! When checkpoints are taken, and changes between their steps.

use crate::client::{PRODUCE, batch, produce, text};
use crate::coordinator_client::{OFFSET_COMMIT, init_producer_id, offset_commit};
use crate::events::events;
use crate::host::{Host, config, execute};
use crate::topic_client::{
    CREATE_PARTITIONS, CREATE_TOPICS, DELETE_RECORDS, DELETE_TOPICS, create_partitions,
    create_topics, delete_records, delete_topics,
};
use allocation_counter::measure;
use kafka_coordination::wire::standalone::{Output, StorageRequest};
use kafka_coordination::{Clock as _, ErrorCode};

fn with_checkpoint_writes(writes: u64) -> Host {
    let mut config = config();
    config.checkpoint_writes = writes;
    Host::with_orders(config)
}

fn written_bytes(host: &Host, folder: &str) -> usize {
    let sizes = host.requests.iter().map(|request| match request {
        StorageRequest::Create { name, buffers, .. } if name.starts_with(folder) => {
            buffers.concat().len()
        }
        _ => 0,
    });
    sizes.sum()
}

#[test]
fn a_checkpoint_follows_its_count_of_writes_and_spares_a_load_their_replay() {
    let mut host = with_checkpoint_writes(10);
    // The topic was the first write.
    for write in 2..=10 {
        assert!(host.created("checkpoints/").is_empty(), "{write}");
        host.produce("orders", 0, batch(&["a"])).unwrap();
    }
    assert_eq!(host.created("checkpoints/").len(), 1);
    host.requests.clear();
    host.reload();
    let is_replay =
        |it: &_| matches!(it, StorageRequest::Read { name, .. } if name.starts_with("journal/"));
    assert!(!host.requests.iter().any(is_replay));
    assert_eq!(host.fetch("orders", 0, 0).unwrap().len(), 9);
}

#[test]
fn checkpoints_add_a_third_and_the_store_does_not_grow_with_the_history() {
    let mut host = with_checkpoint_writes(1);
    let mut largest_count = 0;
    for offset in 0..600 {
        host.store_offset(&format!("group-{}", offset % 10), "orders", offset);
        largest_count = largest_count.max(host.store.len());
    }
    let (_, newest) = host.store.iter().rfind(|it| it.0.starts_with("checkpoints/")).unwrap();
    let earlier_bytes = written_bytes(&host, "checkpoints/") - newest.len();
    assert!(3 * earlier_bytes <= written_bytes(&host, "journal/"));
    assert!(largest_count < 100, "{largest_count}");
    host.reload();
    assert_eq!(host.stored_offset("group-3", "orders", 0), 593);
}

#[test]
fn no_checkpoint_has_a_batch_that_is_not_stored() {
    let mut host = with_checkpoint_writes(2);
    let producer = host.start_producer(None);
    host.hold_writes();
    let client = host.connect();
    host.send(client, PRODUCE, producer.produce("orders", 0, 0, "a"));
    host.send(client, PRODUCE, producer.produce("orders", 0, 1, "b"));
    // A checkpoint is due after this write.
    host.release_one(0);
    assert!(host.created("checkpoints/").is_empty());
    host.release();
    assert_eq!(host.created("checkpoints/").len(), 1);
    host.reload();
    assert_eq!(host.produce_as(producer, 1, "b"), Ok(1));
    assert_eq!(host.fetch("orders", 0, 0).unwrap(), ["a", "b"]);
}

#[test]
fn topics_change_between_the_steps_of_a_checkpoint() {
    const LAST: i32 = 1_199;
    let mut topics = ["a", "b", "c", "d"];
    let mut first = Host::new(config());
    for topic in topics {
        first.add_topic(topic, LAST + 1, &[]);
        for partition in [0, LAST] {
            first.produce(topic, partition, batch(&["old"])).unwrap();
        }
    }
    // Each change hits a topic that is encoded already, and one that is not.
    for _ in 0..topics.len() {
        topics.rotate_left(1);
        let [deleted, replaced, grown, trimmed] = topics;
        let mut config = config();
        config.checkpoint_writes = 1;
        let mut host = Host::unloaded(config, first.store.clone());
        while !host.is_ready {
            host.poll_once().unwrap();
        }
        let clients = [(); 7].map(|()| host.broker.connect([127, 0, 0, 1].into()).unwrap());
        host.receive(clients[0], PRODUCE, produce(replaced, LAST, batch(&["lost"])));
        host.receive(clients[1], DELETE_TOPICS, delete_topics(deleted));
        host.receive(clients[2], DELETE_TOPICS, delete_topics(replaced));
        host.receive(clients[3], CREATE_TOPICS, create_topics(replaced, 1, &[]));
        host.receive(clients[3], PRODUCE, produce(replaced, 0, batch(&["new"])));
        host.receive(clients[4], CREATE_PARTITIONS, create_partitions(grown, LAST + 2));
        host.receive(clients[4], PRODUCE, produce(grown, LAST + 1, batch(&["new"])));
        host.receive(clients[5], DELETE_RECORDS, delete_records(trimmed, LAST, 1));
        host.receive(clients[6], PRODUCE, produce(trimmed, LAST, batch(&["new"])));
        host.requests.clear();
        host.poll();
        let folders: Vec<_> = host.created("").iter().map(|name| &name[..1]).collect();
        assert_eq!(folders, ["i", "j", "j", "c"], "the index, two writes, then the checkpoint");

        host.config.checkpoint_writes = 1_000;
        let events = events(|| host.reload());
        assert!(!events.iter().any(|it| it.starts_with("WARN")), "{events:?}");
        let unknown = Err(ErrorCode::UnknownTopicOrPartition);
        assert_eq!(host.fetch(deleted, 0, 0), unknown);
        assert_eq!(host.fetch(replaced, LAST, 0), unknown);
        assert_eq!(host.fetch(replaced, 0, 0).unwrap(), ["new"]);
        assert_eq!(host.fetch(grown, LAST, 0).unwrap(), ["old"]);
        assert_eq!(host.fetch(grown, LAST + 1, 0).unwrap(), ["new"]);
        assert_eq!(host.log_range(trimmed, LAST), 1..2);
        assert_eq!(host.fetch(trimmed, LAST, 1).unwrap(), ["new"]);
        assert_eq!(host.broker.stats().indexed_batches, 6);
    }
}

#[test]
fn no_poll_copies_more_than_a_part_of_a_coordinator() {
    const GROUPS: u64 = 16;
    const PARTITIONS: i32 = 100;
    let mut config = config();
    // The checkpoint begins after the topic, the large commits, and the first small one.
    config.checkpoint_writes = GROUPS + 2;
    let mut host = Host::new(config);
    host.add_topic("orders", PARTITIONS, &[]);
    for group in 0..GROUPS {
        let mut request = offset_commit(&group.to_string(), "orders", 0, 7);
        let metadata = Some(text(&"m".repeat(4_000)));
        let partition = request.topics[0].partitions.remove(0).with_committed_metadata(metadata);
        let partitions = (0..PARTITIONS).map(|it| partition.clone().with_partition_index(it));
        request.topics[0].partitions.extend(partitions);
        host.request(OFFSET_COMMIT, request);
    }
    assert!(host.created("checkpoints/").is_empty());
    // These change records that are encoded already, and records that are not.
    let client = host.broker.connect([127, 0, 0, 1].into()).unwrap();
    let mut commits = (0..GROUPS).map(|group| offset_commit(&group.to_string(), "orders", 0, 8));
    host.receive(client, OFFSET_COMMIT, commits.next_back().unwrap());
    let mut largest_bytes = 0;
    let mut checkpoint_bytes = None;
    loop {
        let mut output = None;
        let counts = measure(|| output = host.broker.poll(&host.clock).unwrap());
        largest_bytes = largest_bytes.max(counts.bytes_max);
        match output {
            Some(Output::Storage { id, request, .. }) => {
                if let StorageRequest::Create { name, buffers, .. } = &request
                    && name.starts_with("checkpoints/")
                {
                    checkpoint_bytes = Some(buffers.concat().len() as u64);
                }
                host.broker.complete(id, execute(&mut host.store, &request)).unwrap();
            }
            Some(_) => {
                host.broker.sent(client).unwrap();
                if let Some(commit) = commits.next_back() {
                    host.receive(client, OFFSET_COMMIT, commit);
                }
            }
            None if host.broker.next_deadline() > Some(host.clock.monotonic()) => break,
            None => {}
        }
    }
    assert!(checkpoint_bytes.unwrap() > 5 * largest_bytes, "{checkpoint_bytes:?} {largest_bytes}");

    let events = events(|| host.reload());
    assert!(!events.iter().any(|it| it.starts_with("WARN")), "{events:?}");
    for group in 0..GROUPS {
        let offsets = [0, 1].map(|it| host.stored_offset(&group.to_string(), "orders", it));
        assert_eq!(offsets, [8, 7]);
    }
}

#[test]
fn a_checkpoint_has_both_coordinators_if_the_transactions_take_several_steps() {
    const PRODUCERS: u64 = 30;
    let mut host = with_checkpoint_writes(PRODUCERS + 2);
    host.store_offset("g", "orders", 7);
    let start_all = |host: &mut Host| -> Vec<_> {
        let ids = (0..PRODUCERS).map(|id| format!("{id:020000}"));
        let responses = ids.map(|id| host.request(4, init_producer_id(Some(&id))));
        responses.map(|it| (it.producer_id, it.producer_epoch)).collect()
    };
    let bumped: Vec<_> = start_all(&mut host).iter().map(|&(id, epoch)| (id, epoch + 1)).collect();
    assert!(written_bytes(&host, "checkpoints/") > 512 << 10);
    let events = events(|| host.reload());
    assert!(!events.iter().any(|it| it.starts_with("WARN")), "{events:?}");
    assert_eq!(host.stored_offset("g", "orders", 0), 7);
    assert_eq!(start_all(&mut host), bumped);
}

#[test]
fn empty_partitions_add_nothing_to_a_checkpoint() {
    let [few, many] = [1, 50].map(|partitions| {
        let mut host = with_checkpoint_writes(2);
        host.add_topic("empty", partitions, &[]);
        written_bytes(&host, "checkpoints/")
    });
    assert!(few > 0 && few == many, "{few} {many}");
}

#[test]
fn the_objects_of_a_large_index_take_a_step_each() {
    const PARTITIONS: i32 = 1_000;
    const WRITES: usize = 67;
    let mut config = config();
    config.checkpoint_writes = WRITES as u64 + 1;
    let mut host = Host::new(config);
    host.add_topic("orders", PARTITIONS, &[]);
    let mut request = produce("orders", 0, batch(&["a"]));
    let data = request.topic_data[0].partition_data.remove(0);
    let partitions = (0..PARTITIONS).map(|index| data.clone().with_index(index));
    request.topic_data[0].partition_data.extend(partitions);
    for _ in 0..WRITES {
        host.request(PRODUCE, request.clone());
    }
    assert_eq!(["index/", "checkpoints/"].map(|it| host.created(it).len()), [2, 1]);
    host.reload();
    assert_eq!(host.fetch("orders", PARTITIONS - 1, 0).unwrap().len(), WRITES);
}

/// A broker whose checkpoints have this many offsets with 4,000 bytes of metadata. It has just taken one.
fn with_large_state(offsets: usize) -> Host {
    let mut host = with_checkpoint_writes(offsets as u64 + 1);
    for group in 0..offsets {
        let mut request = offset_commit(&group.to_string(), "orders", 0, 7);
        request.topics[0].partitions[0].committed_metadata = Some(text(&"m".repeat(4_000)));
        host.request(OFFSET_COMMIT, request);
    }
    assert_eq!(host.created("checkpoints/").len(), 1);
    host.requests.clear();
    host
}

/// Loads a copy of the store. Returns for how many round trips it has waited, and the most reads in flight.
fn count_round_trips(host: &Host) -> (usize, usize) {
    let mut next = Host::unloaded(config(), host.store.clone());
    next.holds = |_| true;
    next.poll();
    let mut in_flight = Vec::new();
    while !next.is_ready {
        in_flight.push(next.held.len());
        for _ in 0..next.held.len() {
            next.release_one(0);
        }
    }
    (in_flight.len(), in_flight.into_iter().max().unwrap())
}

#[test]
fn a_quiet_broker_with_a_large_state_loads_in_a_few_dozen_round_trips() {
    let mut host = with_large_state(200);
    // By their size alone, 20,000 such writes would be needed for a checkpoint.
    for writes in [4_000, 2_000] {
        for _ in 0..writes {
            host.produce("orders", 0, batch(&["a"])).unwrap();
        }
        let (round_trips, _) = count_round_trips(&host);
        assert!(round_trips <= 48, "{round_trips}");
    }
    assert_eq!(host.created("checkpoints/").len(), 1);
}

#[test]
fn a_load_reads_few_large_writes_at_a_time() {
    let mut host = with_checkpoint_writes(2);
    host.produce("orders", 0, batch(&["a"])).unwrap();
    host.config.checkpoint_writes = 200;
    host.reload();
    host.produce("orders", 0, batch(&["a"])).unwrap();
    let large = batch(&[&"a".repeat(500_000)]);
    for _ in 0..80 {
        host.produce("orders", 0, large.clone()).unwrap();
    }
    assert_eq!(count_round_trips(&host).1, 16);
}

#[test]
fn a_trickle_of_deletions_causes_few_checkpoints_of_a_large_state() {
    let mut host = with_large_state(40);
    host.config.retention_check_interval_ms = 10_000;
    host.config.checkpoint_writes = 200;
    host.reload();
    let has_secret = |host: &Host| host.store.values().any(|it| it.ends_with(b"secret\0"));
    for offset in 1..=120 {
        host.produce("orders", 0, batch(&["secret"])).unwrap();
        host.remove_records("orders", 0, offset);
        assert!(has_secret(&host));
        host.advance(if offset == 1 { 60_000 } else { 30_000 });
        // One deletion does not wait.
        assert!(offset > 1 || !has_secret(&host));
        if offset == 10 {
            assert_eq!(host.created("checkpoints/").len(), 4, "before the first wait has ended");
        }
    }
    let count = host.created("checkpoints/").len();
    assert!(count <= 10, "{count} in an hour");
    host.advance(40 * 60_000);
    assert!(!has_secret(&host));
}
