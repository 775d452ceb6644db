//! What happens to the brokers while the clients run.

use super::beside;
use crate::tests::client::{BY_NAME, Client, plain_batch, produce_request};
use crate::tests::process::Process;
use crate::tests::world::{START, World};
use futures_util::future::{maybe_done, select};
use rand::seq::SliceRandom;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::timeout;

/// The value of the records that are sent to a fenced broker.
pub(super) const FENCED: &str = "fenced";
/// After this time the store has few faults, so that a run ends long before a transaction times out.
const STORM_MS: i64 = 120_000;
/// About how often a start waits.
const START_AWAITS: usize = 20;

#[derive(Clone, Copy)]
enum Step {
    Takeover,
    Outage,
    PausedOwner,
    PausedStarter,
}

/// Starts a broker whenever there is none.
pub(super) async fn keep_one_running(world: &Rc<World>) -> Infallible {
    loop {
        let is_needed = || !world.processes.borrow().iter().any(|it| it.is_candidate());
        world.until(|| is_needed().then_some(())).await;
        world.spawn(usize::MAX);
    }
}

pub(super) struct Faults {
    world: Rc<World>,
    /// Notified shortly before each step.
    is_near: Notify,
    steps: RefCell<BTreeSet<&'static str>>,
}

impl Faults {
    pub(super) fn new(world: &Rc<World>) -> Self {
        Self { world: Rc::clone(world), is_near: Notify::new(), steps: RefCell::default() }
    }

    pub(super) fn steps(&self) -> BTreeSet<&'static str> {
        self.steps.borrow().clone()
    }

    /// Lets a client save its work for the next fault, unless that takes long.
    pub(super) async fn await_next(&self) {
        select(pin!(self.is_near.notified()), pin!(self.world.pause(10_000))).await;
    }

    /// These starts create the store.
    pub(super) async fn kill_first_starts(&self) {
        for _ in 0..self.world.below(3) {
            self.world.spawn(self.world.below(2 * START_AWAITS)).await.unwrap();
        }
    }

    /// Takes some steps of each kind, and then lets brokers take over until the clients have ended.
    pub(super) async fn run<T>(&self, clients: impl Future<Output = T>) {
        let world = &self.world;
        let mut steps = vec![Step::Outage, Step::PausedOwner, Step::PausedStarter];
        steps.retain(|_| world.chance(0.5));
        steps.extend([Step::Takeover; 2]);
        steps.shuffle(&mut *world.random.borrow_mut());
        let mut clients = pin!(maybe_done(clients));
        let script = async {
            for step in steps {
                self.take(step).await;
            }
        };
        beside(keep_one_running(world), async {
            let background = async {
                clients.as_mut().await;
                std::future::pending().await
            };
            beside(background, script).await;
            let takeovers = async {
                loop {
                    self.take(Step::Takeover).await;
                }
            };
            beside(takeovers, clients).await;
        })
        .await;
    }

    async fn take(&self, step: Step) {
        let world = &self.world;
        if world.now_ms() > STORM_MS {
            world.store.behaviour().fault_rate = 0.02;
        }
        // Most faults hit a broker that has clients, and some a takeover.
        if world.chance(0.8) {
            world.owner().await;
        }
        self.is_near.notify_waiters();
        world.pause(world.choose(&[100, 500, 4_000])).await;
        match step {
            Step::Takeover => self.take_over().await,
            Step::Outage => {
                self.steps.borrow_mut().insert("outage");
                world.store.behaviour().is_down = true;
                world.pause(8_000).await;
                world.store.behaviour().is_down = false;
            }
            Step::PausedOwner => self.pause_owner().await,
            Step::PausedStarter => self.pause_starter().await,
        }
    }

    /// The successor starts while the owner still runs, or after its kill. It may be killed too.
    async fn take_over(&self) {
        let world = &self.world;
        if world.chance(0.3) {
            for process in world.processes.borrow().iter() {
                process.kill();
            }
        }
        let lifetime = world.choose(&[world.below(400), usize::MAX]);
        let patience = Duration::from_millis(world.below(6_000) as u64);
        let _ = timeout(patience, world.spawn(lifetime)).await;
    }

    /// Returns whether the process is paused, and has not ended before.
    async fn pause(&self, process: &Process, awaits: usize) -> bool {
        process.pause_after(awaits, self.world.chance(0.5));
        self.world.until(|| (process.is_paused() || process.has_ended()).then_some(())).await;
        !process.has_ended()
    }

    async fn pause_owner(&self) {
        let world = &self.world;
        let owner = world.owner().await;
        if !self.pause(&owner, 1 + world.below(4)).await {
            return;
        }
        self.steps.borrow_mut().insert("paused owner");
        self.outdate_journal().await;
        if world.chance(0.6) {
            owner.disable_lease();
        }
        owner.resume(world);
        let mut client = Client::new(world).with_stream(owner.connect());
        let request = produce_request(((-1, -1), -1), None, [0], FENCED);
        let response = client.try_call(BY_NAME, &request).await;
        let code = response.map(|it| it.responses[0].partition_responses[0].error_code);
        assert_ne!(code, Some(0), "a fenced broker has acknowledged a record");
        // Without its lease, a broker that has nothing to write runs for good.
        owner.kill();
    }

    /// Until it has claimed its epoch, the owner goes on. Afterwards another starter takes its place.
    async fn pause_starter(&self) {
        let world = &self.world;
        let (starter, _) = Process::spawn(world, usize::MAX);
        if !self.pause(&starter, 1 + world.below(START_AWAITS)).await {
            return;
        }
        self.steps.borrow_mut().insert("paused starter");
        self.outdate_journal().await;
        starter.resume(world);
        world.until(|| (starter.is_serving() || starter.has_ended()).then_some(())).await;
    }

    /// Writes records that expire at once, until checkpoints have replaced the present end of the journal,
    /// and the brokers have had time to delete it.
    async fn outdate_journal(&self) {
        let world = &self.world;
        let mut client = Client::of_topic(world, "ballast");
        client.create_topic_with(1, &[("retention.bytes", 0)]).await;
        let topic = client.describe_topic().await;
        let batch = plain_batch(START, &"x".repeat(12_000));
        // The first may have begun before.
        let goal = world.store.behaviour().checkpoints + 3;
        let mut is_acknowledged = false;
        while !is_acknowledged || world.store.behaviour().checkpoints < goal {
            is_acknowledged = client.try_produce(&topic, batch.clone()).await.is_some();
            world.pause(500).await;
        }
        world.pause(3_000).await;
    }
}
