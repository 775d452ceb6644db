//! Fencing, the lease, and the stores that are refused.

use super::client::{BY_NAME, Client, TOPIC, name, produce_request};
use super::objects::{is_fence, number};
use super::world::{World, run};
use crate::store::{Error, Store};
use kafka_coordination::wire::kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_coordination::wire::kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use kafka_coordination::wire::kafka_protocol::messages::{
    MetadataRequest, OffsetFetchRequest, WriteTxnMarkersRequest,
};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Starts a broker, and writes `count` entries with one record each.
pub(super) async fn with_records(world: &Rc<World>, count: usize) -> Client {
    world.start().await;
    let mut client = Client::new(world);
    client.create_topic(1).await;
    for _ in 0..count {
        client.produce([0], "record").await;
    }
    sleep(Duration::from_millis(200)).await;
    client
}

#[test]
fn a_fenced_broker_acknowledges_nothing() {
    run(0, async |world| {
        let (mut exit, mut stale) = (world.start().await, Client::new(&world));
        stale.create_topic(1).await;
        world.spawn(usize::MAX);
        sleep(Duration::from_millis(300)).await;
        let objects = world.store.contents();
        assert!(exit.try_recv().is_err(), "the first broker has not looked for a successor yet");

        let request = produce_request(((-1, -1), -1), None, [0], "stale").with_acks(1);
        // It stops at once, which closes the connection. A client retries that like an error.
        assert_eq!(stale.try_call(BY_NAME, &request).await, None);
        assert!(matches!(exit.await, Ok(Some(Error::Fenced))));
        assert_eq!(world.store.contents(), objects);
        assert_eq!(Client::new(&world).read_all(0).await, []);
    });
}

#[test]
fn a_marker_is_confirmed_only_if_its_put_succeeds() {
    for is_lost in [false, true] {
        run(0, async |world| {
            let mut client = with_records(&world, 1).await;
            world.store.behaviour().is_down = is_lost;
            let topic = WritableTxnMarkerTopic::default().with_name(name(TOPIC));
            let marker = WritableTxnMarker::default()
                .with_topics(vec![topic.with_partition_indexes(vec![0])]);
            let request = WriteTxnMarkersRequest::default().with_markers(vec![marker]);
            let response = client.try_call(1, &request).await;
            let code = response.map(|it| it.markers[0].topics[0].partitions[0].error_code);
            assert_eq!(code == Some(0), !is_lost, "{code:?}");
        });
    }
}

#[test]
fn old_checkpoints_are_deleted_but_no_name_that_fences_or_has_records() {
    run(0, async |world| {
        with_records(&world, 35).await;
        let mut client = with_records(&world, 35).await;
        // With writes deleted, a replay of the whole journal cannot stand in for a damaged checkpoint. So
        // two stay.
        assert_eq!(world.store.names("checkpoints").len(), 2);
        let owners: Vec<_> = world.store.names("owners").iter().map(|it| number(it)).collect();
        assert_eq!(owners, [1, 2]);
        let journal = world.store.names("journal");
        let fences = journal.iter().filter(|it| is_fence(&world.store.read(it))).count();
        // The write that created the topic is deleted.
        assert_eq!((fences, journal.len()), (2, 2 + 70));
        assert_eq!(client.read_all(0).await.len(), 70);
    });
}

#[test]
fn each_store_has_a_cluster_id_of_its_own_and_keeps_it() {
    let ids = [0, 1].map(|seed| {
        run(seed, async |world| {
            // The second start replays the fence, and the third reads a checkpoint.
            let id = with_records(&world, 0).await.describe_cluster().await.0;
            for _ in 0..2 {
                assert_eq!(with_records(&world, 30).await.describe_cluster().await.0, id);
            }
            id
        })
    });
    assert_ne!(ids[0], ids[1]);
}

#[test]
fn a_lease_does_not_outlast_a_suspended_machine() {
    run(0, async |world| {
        let mut stale = with_records(&world, 1).await;
        stale.commit_offset("group", 1, "").await;
        let owner = world.owner().await;
        owner.pause_after(1, false);
        world.until(|| owner.is_paused().then_some(())).await;
        let paused_ms = world.now_ms();
        world.start().await;
        Client::new(&world).commit_offset("group", 6, "").await;

        owner.clock.set_suspended_ms(world.now_ms() - paused_ms);
        owner.resume(&world);
        let topic = OffsetFetchRequestTopic::default().with_name(name(TOPIC));
        let request = OffsetFetchRequest::default()
            .with_group_id(name("group"))
            .with_topics(Some(vec![topic.with_partition_indexes(vec![0])]));
        assert_eq!(stale.try_call(7, &request).await, None);
        assert!(owner.has_ended());
    });
}

#[test]
fn an_idle_broker_stops_before_its_successor_serves() {
    run(0, async |world| {
        let mut exit = world.start().await;
        world.start().await;
        assert!(matches!(exit.try_recv(), Ok(Some(Error::Fenced))));
    });
}

#[test]
fn an_idle_broker_notices_its_successor_when_the_epoch_is_ahead_of_the_claims() {
    run(0, async |world| {
        let mut exit = world.start().await;
        // This leaves a fence without a claim of its own, as a load does that fences twice.
        world.spawn(usize::MAX);
        sleep(Duration::from_millis(300)).await;
        world.processes.borrow().last().unwrap().kill();
        world.store.remove(&world.store.names("owners")[1]);
        assert_eq!(world.store.names("journal").len(), 2, "both fences are stored");
        sleep(Duration::from_secs(3)).await;
        assert!(exit.try_recv().is_err(), "the first broker has seen the claim");

        world.start().await;
        assert!(matches!(exit.try_recv(), Ok(Some(Error::Fenced))));
    });
}

#[test]
fn a_slow_load_takes_over_from_a_broker_that_keeps_deleting_what_it_needs() {
    run(0, async |world| {
        world.config.borrow_mut().checkpoint_writes = 1;
        let (mut exit, mut client) = (world.start().await, Client::new(&world));
        client.create_topic(1).await;
        client.produce([0], "record").await;
        // To read one object takes as long as the owner needs for many checkpoints.
        world.store.behaviour().bytes_per_second = Some(200);
        let has_started = Cell::new(false);
        let takeover = async {
            timeout(Duration::from_secs(60), world.start()).await.unwrap();
            has_started.set(true);
        };
        let mut offset = 0;
        let commits = async {
            while !has_started.get() {
                offset += 1;
                client.commit_offset("group", offset, "").await;
            }
        };
        tokio::join!(takeover, commits);
        assert!(world.store.behaviour().checkpoints > 10, "the owner was not busy");
        assert!(matches!(exit.try_recv(), Ok(Some(Error::Fenced))));
        assert_eq!(client.committed_offset("group").await, offset);
        assert_eq!(client.read_all(0).await, [(0, "record".into())]);
    });
}

#[test]
fn a_broker_that_cannot_look_for_a_successor_answers_no_request() {
    run(0, async |world| {
        let mut client = with_records(&world, 1).await;
        world.store.behaviour().is_down = true;
        sleep(Duration::from_secs(2)).await;
        assert!(client.try_call(12, &MetadataRequest::default()).await.is_none());
    });
}

#[test]
fn a_store_that_is_down_or_ignores_conditions_is_refused() {
    run(0, async |world| {
        world.expects_refusals.set(true);
        world.store.behaviour().is_down = true;
        assert!(matches!(world.spawn(usize::MAX).await, Ok(Some(Error::Store(_)))));
        assert!(world.store.contents().is_empty());
        world.store.behaviour().is_down = false;
        world.store.behaviour().ignores_conditions = true;
        assert!(matches!(world.spawn(usize::MAX).await, Ok(Some(Error::NoConditionalPuts))));
    });
}

#[test]
fn a_location_that_is_no_store_is_refused() {
    let below_file = concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml/store");
    for (location, expected) in
        [("gs://bucket", "takes a directory"), (below_file, "cannot create")]
    {
        let error = Store::open(location).err().unwrap().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

/// Writes records that each make a checkpoint due, until one is stored. Returns its name.
async fn next_checkpoint(client: &mut Client) -> String {
    let before = client.world.store.behaviour().checkpoints;
    while client.world.store.behaviour().checkpoints == before {
        client.produce([0], &"x".repeat(5_000)).await;
        sleep(Duration::from_millis(200)).await;
    }
    client.world.store.names("checkpoints").pop().unwrap()
}

/// The second broker does not see the first one's last checkpoint, and the third sees only that.
#[test]
fn a_fenced_broker_deletes_no_index_that_its_successor_lists() {
    run(0, async |world| {
        world.config.borrow_mut().checkpoint_writes = 1;
        // The put of this checkpoint is still on its way during a takeover.
        let start_without = async |name: &str| {
            let checkpoint = world.store.read(name);
            world.store.remove(name);
            world.start().await;
            world.store.overwrite(name, checkpoint);
            Client::new(&world)
        };
        let mut client = with_records(&world, 0).await;
        let mut name = String::new();
        while world.store.names("index").is_empty() {
            name = next_checkpoint(&mut client).await;
        }
        let mut client = start_without(&name).await;
        let second = world.owner().await;
        sleep(Duration::from_secs(1)).await;
        let name = world.store.names("checkpoints").pop().unwrap();
        client.produce([0], &"x".repeat(5_000)).await;
        second.disable_lease();
        second.store.hold_requests(true);

        let mut client = start_without(&name).await;
        let before = world.store.behaviour().checkpoints;
        second.store.hold_requests(false);
        sleep(Duration::from_secs(1)).await;
        assert!(world.store.behaviour().checkpoints > before, "its second checkpoint is missing");
        next_checkpoint(&mut client).await;
        next_checkpoint(&mut client).await;
        let records = client.read_all(0).await;
        world.start().await;
        assert_eq!(Client::new(&world).read_all(0).await, records);
    });
}
