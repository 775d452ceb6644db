//! Objects that are damaged, missing, or in the wrong place.

use super::client::{BY_NAME, Client, produce_request};
use super::objects::{VERSION_END, flipped};
use super::takeovers::with_records;
use super::world::{World, run};
use crate::store::Error;
use bytes::Bytes;
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::standalone::BrokerError;
use std::rc::Rc;

/// Each change of a byte, and each cut.
fn damages(intact: &Bytes) -> impl Iterator<Item = Bytes> {
    let flips = (0..intact.len()).map(|at| flipped(intact, at));
    flips.chain((0..intact.len()).map(|len| intact.slice(..len)))
}

/// Returns the object that a start names as the reason to refuse the store, which it leaves as it is.
async fn refusal(world: &Rc<World>) -> String {
    world.expects_refusals.set(true);
    let puts = world.store.behaviour().puts;
    let deleted = world.store.behaviour().deleted.len();
    let error = world.spawn(usize::MAX).await.unwrap();
    let behaviour = world.store.behaviour();
    assert_eq!((behaviour.puts, behaviour.deleted.len()), (puts, deleted), "{error:?}");
    match error {
        Some(Error::Broker(BrokerError::Damaged { name, .. })) => name,
        error => panic!("{error:?}"),
    }
}

fn last_two(world: &World, folder: &str) -> [String; 2] {
    world.store.names(folder).last_chunk().unwrap().clone()
}

#[test]
fn a_damaged_or_missing_write_is_named_and_nothing_changes() {
    run(0, async |world| {
        let mut client = with_records(&world, 3).await;
        let [name, _] = last_two(&world, "journal");
        let intact = world.store.read(&name);
        for damaged in damages(&intact) {
            world.store.overwrite(&name, damaged);
            assert_eq!(refusal(&world).await, name);
        }
        world.store.remove(&name);
        assert_eq!(refusal(&world).await, name);
        client.produce([0], "the first broker still runs").await;
    });
}

#[test]
fn a_copy_of_a_write_in_the_last_place_is_refused() {
    run(0, async |world| {
        with_records(&world, 3).await;
        let [before, last] = last_two(&world, "journal");
        world.store.overwrite(&last, world.store.read(&before));
        assert_eq!(refusal(&world).await, last);
    });
}

#[test]
fn a_damaged_checkpoint_is_passed_over_but_two_are_named_and_nothing_changes() {
    run(0, async |world| {
        let mut client = with_records(&world, 30).await;
        let [older, newest] = last_two(&world, "checkpoints");
        let intact = [&older, &newest].map(|it| world.store.read(it));
        world.store.overwrite(&older, flipped(&intact[0], VERSION_END));
        for damaged in damages(&intact[1]) {
            // A later release may have written it, and then no older one can stand in.
            let is_newer = damaged.starts_with(b"KCDL")
                && damaged.len() == intact[1].len()
                && damaged[..VERSION_END] > intact[1][..VERSION_END];
            world.store.overwrite(&newest, damaged);
            assert_eq!(&refusal(&world).await, if is_newer { &newest } else { &older });
        }
        client.produce([0], "the first broker still runs").await;

        assert_eq!(last_two(&world, "checkpoints")[1], newest);
        world.store.overwrite(&older, intact[0].clone());
        world.start().await;
        assert_eq!(Client::new(&world).read_all(0).await.len(), 31);
    });
}

/// A start cannot notice that the last claim is missing: a load that begins anew raises the epoch without
/// one. The claims only serve the lease, and the fence holds without them.
#[test]
fn a_start_without_the_last_claim_still_fences_the_owner() {
    run(0, async |world| {
        let mut stale = with_records(&world, 1).await;
        let owner = world.owner().await;
        world.store.remove(&world.store.names("owners")[0]);
        world.start().await;
        let request = produce_request(((-1, -1), -1), None, [0], "stale");
        assert_eq!(stale.try_call(BY_NAME, &request).await, None);
        assert!(owner.has_ended());
        assert_eq!(Client::new(&world).read_all(0).await.len(), 1);
    });
}

#[test]
fn a_fetch_gets_the_batches_before_a_damaged_or_missing_one_and_then_an_error() {
    run(0, async |world| {
        with_records(&world, 4).await;
        let name = world.store.names("journal").pop().unwrap();
        // These put it below a checkpoint, so that no start reads it.
        with_records(&world, 30).await;
        let intact = world.store.read(&name);
        let base_offset = intact.windows(8).position(|it| it == 3_i64.to_be_bytes()).unwrap();
        // The last byte of the batch, and that of its base offset.
        let flips = [intact.len() - 1, base_offset + 7].map(|at| Some(flipped(&intact, at)));
        for damaged in flips.into_iter().chain([Some(intact.slice(..intact.len() - 1)), None]) {
            let expected = match damaged {
                Some(_) => ErrorCode::CorruptMessage,
                None => ErrorCode::KafkaStorageError,
            };
            match damaged {
                Some(bytes) => world.store.overwrite(&name, bytes),
                None => world.store.remove(&name),
            }
            world.start().await;
            let mut client = Client::new(&world);
            let mut offset = 0;
            assert_eq!(client.fetch(0, &mut offset, 0, 0).await.unwrap().records.len(), 3);
            let error = client.try_fetch(0, &mut offset, 0, 0).await.unwrap_err();
            assert_eq!(error, expected);
            assert_eq!(client.read_from(0, 4).await.len(), 30);
        }
    });
}
