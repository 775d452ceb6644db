//! Fencing, and the starts that are refused.

use super::client::{BY_NAME, Client, TOPIC, name, produce_request};
use super::world::{World, run};
use crate::format::{self, Entry};
use crate::store::{Error, Kind, Name, Store};
use kafka_coordination::wire::kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use kafka_coordination::wire::kafka_protocol::messages::{MetadataRequest, WriteTxnMarkersRequest};
use object_store::ObjectStoreExt;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::sleep;

/// Starts a broker, and writes `count` entries with one record each.
async fn with_records(world: &Rc<World>, count: usize) -> Client {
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
        let objects = world.store.contents().await;
        assert!(exit.try_recv().is_err(), "the first broker has not looked for a successor yet");

        let request = produce_request(((-1, -1), -1), None, [0], "stale").with_acks(1);
        let response = stale.try_call(BY_NAME, &request).await.unwrap();
        assert_ne!(response.responses[0].partition_responses[0].error_code, 0);
        assert!(matches!(exit.await, Ok(Some(Error::Fenced))));
        assert_eq!(world.store.contents().await, objects);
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
fn old_checkpoints_are_deleted_but_no_name_that_fences() {
    run(0, async |world| {
        with_records(&world, 35).await;
        let (checkpoints, others): (Vec<_>, Vec<_>) = world
            .store
            .contents()
            .await
            .into_iter()
            .map(|it| it.0)
            .partition(|it| it.starts_with("checkpoints"));
        assert_eq!(checkpoints.len(), 1);
        let names = (1..=37).map(|it| Name(Kind::Entry, it)).chain([Name(Kind::Owner, 1)]);
        assert_eq!(others, names.map(|it| it.to_string()).collect::<Vec<_>>());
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
        world.store.behaviour().is_down = true;
        assert!(matches!(world.spawn(usize::MAX).await, Ok(Some(Error::Store(_)))));
        assert_eq!(world.store.contents().await, []);
        world.store.behaviour().is_down = false;
        world.store.behaviour().ignores_conditions = true;
        assert!(matches!(world.spawn(usize::MAX).await, Ok(Some(Error::NoConditionalPuts))));
    });
}

#[test]
fn a_damaged_or_missing_object_is_named_and_nothing_changes() {
    run(0, async |world| {
        // The checkpoint replaces the entries 1 and 2: the takeover and the topic.
        let mut client = with_records(&world, 3).await;
        let objects = &world.store.objects;
        for name in [Name(Kind::Checkpoint, 3), Name(Kind::Entry, 4)] {
            let intact = objects.get(&name.path()).await.unwrap().bytes().await.unwrap();
            let flipped = (0..intact.len())
                .map(|at| [&intact[..at], &[intact[at] ^ 4], &intact[at + 1..]].concat());
            let cut = (0..intact.len()).map(|len| intact[..len].to_vec());
            let missing = (name.0 == Kind::Entry).then_some(None);
            for damaged in flipped.chain(cut).map(Some).chain(missing) {
                match damaged {
                    Some(bytes) => drop(objects.put(&name.path(), bytes.into()).await.unwrap()),
                    None => objects.delete(&name.path()).await.unwrap(),
                }
                let before = world.store.contents().await;
                let error = world.spawn(usize::MAX).await.unwrap();
                assert!(matches!(error, Some(Error::Damaged(it, _)) if it == name), "{error:?}");
                assert_eq!(world.store.contents().await, before);
            }
            objects.put(&name.path(), intact.into()).await.unwrap();
        }
        let owner = Name(Kind::Owner, 1);
        objects.delete(&owner.path()).await.unwrap();
        let error = world.spawn(usize::MAX).await.unwrap();
        assert!(matches!(error, Some(Error::Damaged(it, _)) if it == owner), "{error:?}");
        client.produce([0], "the first broker still runs").await;
    });
}

#[test]
fn a_fetch_gets_an_error_for_a_damaged_or_missing_batch() {
    run(0, async |world| {
        let mut client = with_records(&world, 3).await;
        let (objects, path) = (&world.store.objects, Name(Kind::Entry, 4).path());
        let mut bytes = objects.get(&path).await.unwrap().bytes().await.unwrap().to_vec();
        // The last byte of the batch, and that of its base offset.
        let (_, batch) = format::decode::<Entry>(&bytes).unwrap();
        for at in [bytes.len() - 1, bytes.len() - batch.len() + 7] {
            bytes[at] ^= 1;
            objects.put(&path, bytes.clone().into()).await.unwrap();
            assert_eq!(client.fetch(0, &mut 1, 0, 0).await, None);
            bytes[at] ^= 1;
        }
        objects.delete(&path).await.unwrap();
        assert_eq!(client.fetch(0, &mut 1, 0, 0).await, None);
        assert_eq!(client.fetch(0, &mut 2, 0, 0).await.unwrap().0.len(), 1);
    });
}

#[test]
fn a_location_that_is_no_store_is_refused() {
    for (location, expected) in
        [("gs://bucket", "takes a directory"), ("/dev/null/store", "cannot create")]
    {
        let error = Store::open(location).err().unwrap().to_string();
        assert!(error.contains(expected), "{error}");
    }
}
