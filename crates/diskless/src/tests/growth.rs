//! What a broker writes, stores and holds does not grow with its age, nor with what is idle.

use super::client::{BY_NAME, Client, batch, request_with_batches};
use super::objects::Objects;
use super::world::{World, run};
use futures_util::future::join_all;
use std::time::Duration;
use tokio::time::{interval, sleep};

#[derive(Clone, Copy, Debug)]
enum Idle {
    Batches(i32),
    /// Each has a record.
    Partitions(i32),
    Groups(i32),
    Producers(i32),
}

impl Idle {
    const PARTITIONS: i32 = 20;

    async fn create(self, client: &mut Client) {
        let partitions = if let Self::Partitions(count) = self { count } else { Self::PARTITIONS };
        client.create_topic(partitions).await;
        match self {
            Self::Batches(count) => {
                for _ in 0..count / partitions {
                    client.produce(0..partitions, "old").await;
                }
            }
            Self::Partitions(_) => client.produce(0..partitions, "old").await,
            Self::Groups(count) => {
                let commit = async |group| {
                    Client::new(&client.world)
                        .commit_offset(&format!("group-{group}"), 0, "")
                        .await;
                };
                join_all((0..count).map(commit)).await;
            }
            Self::Producers(count) => {
                for first in (0..count).step_by(partitions.try_into().unwrap()) {
                    let batch = |it: i32| batch((((first + it).into(), 0), 0), false, &["old"]);
                    let request =
                        request_with_batches(None, (0..partitions).map(|it| (it, batch(it))));
                    let response = client.try_call(BY_NAME, &request).await.unwrap();
                    let results = &response.responses[0].partition_responses;
                    assert!(results.iter().all(|it| it.error_code == 0));
                }
            }
        }
    }
}

/// Produces until a further checkpoint is stored. Returns the size of the values.
async fn produce_until_checkpoint(client: &mut Client) -> usize {
    let value = "x".repeat(500);
    let before = client.world.store.behaviour().checkpoints;
    let mut bytes = 0;
    while client.world.store.behaviour().checkpoints == before {
        client.produce([0], &value).await;
        bytes += value.len();
    }
    bytes
}

/// The bytes written for 100 produced ones, from one checkpoint to the third after it.
fn written_percent(idle: Idle) -> usize {
    run(0, async |world| {
        world.start().await;
        let mut client = Client::new(&world);
        idle.create(&mut client).await;
        sleep(Duration::from_secs(1)).await;
        produce_until_checkpoint(&mut client).await;
        let before = world.store.behaviour().written_bytes;
        let mut produced = 0;
        for _ in 0..3 {
            produced += produce_until_checkpoint(&mut client).await;
        }
        100 * (world.store.behaviour().written_bytes - before) / produced
    })
}

#[test]
fn ten_times_as_much_that_is_idle_costs_at_most_half_as_much_again_for_a_produced_byte() {
    for (few, many) in [
        (Idle::Batches(200), Idle::Batches(2_000)),
        (Idle::Partitions(20), Idle::Partitions(200)),
        (Idle::Groups(20), Idle::Groups(200)),
        (Idle::Producers(40), Idle::Producers(400)),
    ] {
        let percent = [few, many].map(written_percent);
        println!("bytes written for 100 produced ones, with {few:?} and {many:?}: {percent:?}");
        assert!(2 * percent[1] <= 3 * percent[0]);
    }
}

const RETENTION_MS: i64 = 4_000;
const WRITE_INTERVAL: Duration = Duration::from_millis(100);

/// All but the memory are sums over the same number of samples.
#[derive(Debug)]
struct Footprint {
    objects: usize,
    bytes: usize,
    lists_and_gets: usize,
    memory: usize,
}

/// The lists and gets of a start on a copy of these objects.
fn start_requests(objects: &Objects) -> usize {
    run(0, async |world| {
        world.store.fill(objects);
        world.start().await;
        let behaviour = world.store.behaviour();
        behaviour.lists + behaviour.gets
    })
}

/// The index is in objects that are written once, so that checkpoints do not grow with it. A start reads each.
#[test]
fn ten_times_the_history_costs_a_start_no_more_requests_than_its_index() {
    const PARTITIONS: i32 = 4;
    let [few, many] = [30, 300].map(|entries| {
        // The length of a replay depends on the time since the last checkpoint.
        let samples = run(0, async |world| {
            world.start().await;
            let mut client = Client::new(&world);
            client.create_topic(PARTITIONS).await;
            let mut samples = Vec::new();
            for entry in 0..entries + 30 {
                client.produce(0..PARTITIONS, "record").await;
                if entry >= entries && entry % 3 == 0 {
                    samples.push((world.store.contents(), world.store.names("index").len()));
                }
            }
            world.start().await;
            assert_eq!(Client::new(&world).read_all(0).await.len(), entries + 30);
            assert!(world.store.names("index").len() <= (entries + 30) / 20);
            samples
        });
        samples.iter().map(|(objects, index)| start_requests(objects) - index).sum::<usize>()
    });
    println!("the lists and gets of ten starts, without those of the index: {few} and {many}");
    assert!(2 * many <= 3 * few);
}

/// Kills the owner, and returns what its end has freed.
async fn memory_of_owner(world: &World) -> usize {
    let broker = world.owner().await.broker();
    world.kill_all().await;
    (-allocation_counter::measure(|| drop(broker)).bytes_current).try_into().unwrap()
}

/// Writes records and offsets at a steady rate for this many retentions. Then it samples the store for two
/// more, which are several cycles of checkpoints and of objects of the index.
fn footprint_after(retentions: i64) -> Footprint {
    let (samples, memory) = run(0, async |world| {
        world.config.borrow_mut().retention_check_interval_ms = RETENTION_MS / 8;
        world.start().await;
        let mut client = Client::new(&world);
        client.create_topic_with(4, &[("retention.ms", RETENTION_MS)]).await;
        let mut samples = Vec::new();
        let mut ticks = interval(WRITE_INTERVAL);
        for step in 0.. {
            ticks.tick().await;
            client.produce(0..4, &"x".repeat(100)).await;
            if step % 8 == 0 {
                client.commit_offset("group", step, "").await;
            }
            if step % 3 == 0 && world.now_ms() > retentions * RETENTION_MS {
                samples.push(world.store.contents());
                if samples.len() == 27 {
                    break;
                }
            }
        }
        (samples, memory_of_owner(&world).await)
    });
    let sum = |measure: fn(&Objects) -> usize| samples.iter().map(measure).sum();
    let footprint = Footprint {
        objects: sum(Objects::len),
        bytes: sum(|objects| objects.values().map(bytes::Bytes::len).sum()),
        lists_and_gets: sum(start_requests),
        memory,
    };
    println!("after {retentions} retentions, with {} samples: {footprint:?}", samples.len());
    footprint
}

#[test]
fn under_a_steady_load_nothing_grows_between_three_retentions_and_thirty() {
    let [early, late] = [3, 30].map(footprint_after);
    let is_level = |early: usize, late: usize| 5 * early.abs_diff(late) <= early;
    assert!(is_level(early.objects, late.objects));
    assert!(is_level(early.bytes, late.bytes));
    assert!(is_level(early.lists_and_gets, late.lists_and_gets));
    assert!(is_level(early.memory, late.memory));
}
