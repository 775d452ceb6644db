//! The lifecycle of a broker in a cluster, from its registration to its shutdown. Kafka:
//! `BrokerLifecycleManager`.
//!
//! 1. The broker catches up with the metadata log, and [checks](super::membership_error) that it is
//!    compatible with the cluster.
//! 2. It registers, and sends heartbeats from then on.
//! 3. With the first image that has its registration, it opens its logs and reports which directory
//!    holds them. An older image would make it lead and delete replicas based on stale assignments.
//! 4. It asks to be unfenced, and serves requests once its own image shows it as unfenced.
//! 5. In a controlled shutdown it keeps serving until its partitions have other leaders. Then it
//!    flushes its logs, and only after that records a clean shutdown.
//!
//! A broker that is busy must not be fenced. So the heartbeats have a thread of their own, and take
//! no lock that is held during slow work. The observer, which finds the active controller for them,
//! has another thread.

use super::membership_error::{
    MembershipError, check_acls, check_cluster, check_disk, check_missing_listeners, check_replicas,
};
use super::{Quorum, observer, requests};
use crate::config::access::UnenforcedConfig;
use crate::config::file::ConfigError;
use crate::console::RateLimitedWarning;
use crate::random::SystemRandom;
use crate::storage::disk;
use crate::sync::lock;
use crate::tasks::{block, spawn_thread};
use kafka_coordination::lifecycle::{
    AdvertisedListener, BrokerLifecycle, BrokerState, LifecycleConfig, LifecycleEffect,
    Registration, directory_assignments,
};
use kafka_coordination::metadata::{
    BrokerRegistration, ClusterImage, ConfigResourceType, ImageUpdate,
};
use kafka_coordination::{ErrorCode, LogDirectoryId, Monotonic};
use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tracing::{error, info, warn};

/// How long a controlled shutdown may take, as in Kafka.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(300);

static LISTENER_WARNING: RateLimitedWarning = RateLimitedWarning::new();

/// Which kind of shutdown was requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Shutdown {
    NotRequested,
    /// After the partitions have other leaders.
    Controlled,
    Immediate,
}

struct LifecycleManager {
    quorum: Arc<Quorum>,
    registration: Registration,
    lifecycle: Mutex<BrokerLifecycle>,
    /// Notified after each `update_lifecycle`.
    changed: Notify,
    /// The broker epoch. Set once the logs are open.
    epoch: watch::Sender<Option<i64>>,
    stop: watch::Sender<Shutdown>,
    /// The fatal error that shuts the broker down.
    fatal: Mutex<Option<MembershipError>>,
}

/// Runs the broker's lifecycle. `serve` is called when the broker is unfenced.
pub(crate) async fn run(
    quorum: &Arc<Quorum>,
    advertised: &[AdvertisedListener],
    stop: &watch::Sender<Shutdown>,
    serve: impl FnOnce() -> Result<(), String>,
) -> Result<(), MembershipError> {
    let result = run_lifecycle(quorum, advertised, stop, serve).await;
    quorum.store.delete_unused_lock_files();
    result
}

async fn run_lifecycle(
    quorum: &Arc<Quorum>,
    advertised: &[AdvertisedListener],
    stop: &watch::Sender<Shutdown>,
    serve: impl FnOnce() -> Result<(), String>,
) -> Result<(), MembershipError> {
    let shared = Arc::clone(quorum);
    let observer = spawn_thread("metadata-observer", async move || observer::run(&shared).await)?;
    let observer = async { observer.await? };
    tokio::pin!(observer);
    let config = lifecycle_config(quorum, advertised);
    tokio::select! {
        Err(fatal) = &mut observer => return Err(fatal),
        checked = catch_up(quorum, &config) => checked?,
        () = wait_until(stop, |stop| *stop > Shutdown::NotRequested) => return Ok(()),
    }
    let (manager, heartbeats) = LifecycleManager::start(Arc::clone(quorum), config, stop.clone())?;
    let background = async {
        tokio::join!(
            async {
                let Err(fatal) = observer.await;
                manager.fail(fatal, Shutdown::Controlled);
            },
            async {
                wait_until(&disk::FIRST_DISK_FAILURE, Option::is_some).await;
                if let Err(fatal) = check_disk() {
                    manager.fail(fatal, Shutdown::Controlled);
                }
            },
            async {
                if let Err(error) = heartbeats.await {
                    manager.fail(error.into(), Shutdown::Immediate);
                }
            },
            manager.serve(serve),
            manager.stop_on_request(),
        );
        pending::<Infallible>().await
    };
    // `apply_updates` is never cancelled, so that no update runs while the logs are being closed.
    tokio::select! {
        applied = manager.apply_updates() => applied?,
        never = background => match never {},
    }
    let closed = manager.close().await;
    lock(&manager.fatal).take().map_or(closed, Err)
}

fn lifecycle_config(quorum: &Quorum, advertised: &[AdvertisedListener]) -> LifecycleConfig {
    let node = quorum.node();
    let mut registration = Registration::new(node.id, &node.cluster_id, &mut SystemRandom::new());
    registration.listeners.extend_from_slice(advertised);
    registration.features.clone_from(&node.features);
    registration.rack.clone_from(&quorum.args.rack);
    registration.directories.extend(quorum.store.directories().filter_map(|it| it.id));
    registration.previous_epoch = quorum.store.previous_epoch();
    let (mut config, static_config) = (LifecycleConfig::new(registration), &quorum.static_config);
    static_config.read_into("broker.heartbeat.interval.ms", &mut config.heartbeat_interval_ms);
    static_config
        .read_into("initial.broker.registration.timeout.ms", &mut config.registration_timeout_ms);
    config
}

/// Waits until the image has reached the quorum leader's high watermark, and checks that the
/// cluster is compatible. Fails if no metadata arrives within the registration timeout.
async fn catch_up(quorum: &Quorum, config: &LifecycleConfig) -> Result<(), MembershipError> {
    let (state, timeout_ms) = (&quorum.controller.quorum, config.registration_timeout_ms);
    let registration_timeout = Duration::from_millis(timeout_ms.into());
    let unreachable = |_| {
        let state = state.borrow();
        let failure = match (&state.failure, &state.leader) {
            (Some(failure), _) => failure.clone(),
            (None, Some(_)) => "the leader has sent no complete cluster metadata".to_owned(),
            (None, None) => "no controller is the leader".to_owned(),
        };
        MembershipError::Unreachable { timeout_ms, failure }
    };
    let reached = wait_until(state, |state| state.high_watermark.is_some());
    timeout(registration_timeout, reached).await.map_err(unreachable)?;
    let high_watermark = state.borrow().high_watermark;
    loop {
        // Cloning is cheap, and leaves the first update unpublished for `apply_updates`.
        let mut loader_copy = lock(&quorum.loader).clone();
        let is_caught_up = Some(loader_copy.next_offset()) >= high_watermark;
        let update = loader_copy.publish().filter(|it| it.image().metadata_version().is_some());
        let leader = state.borrow().leader.clone();
        if let (true, Some(update), Some(leader)) = (is_caught_up, update, leader) {
            let leader = (leader.id, format!("{}:{}", leader.host, leader.port));
            check_cluster(&quorum.args, &config.registration, update.image(), leader)?;
            // A registration would make the next start pass this check.
            let topic_ids = block(|| quorum.store.topic_ids())?;
            check_replicas(quorum.node().id, &topic_ids, update.image())?;
            // With the stores of the file, it could serve clients that the operator has shut out.
            reconfigure_listeners(quorum, update.image())
                .map_err(MembershipError::ListenerConfig)?;
            let unenforced = unenforced_configs(quorum, update.image()).into_iter().next();
            return unenforced.map_or(Ok(()), |config| Err(config.into()));
        }
        timeout(registration_timeout, quorum.metadata_loaded.notified())
            .await
            .map_err(unreachable)?;
    }
}

fn reconfigure_listeners(quorum: &Quorum, image: &ClusterImage) -> Result<(), ConfigError> {
    let node = quorum.node();
    node.listeners.reconfiguration(image, node.id).map_or(Ok(()), |it| block(|| it.run()))
}

fn unenforced_configs(quorum: &Quorum, image: &ClusterImage) -> Vec<UnenforcedConfig> {
    let node = quorum.node();
    node.listeners.file_values.unenforced(image, node.id, &node.listeners)
}

/// Closes the listeners whose dynamic configs are not enforced, and opens the others again. Leaving
/// the cluster instead would let one cluster-wide config stop all of its brokers of this kind.
fn close_listeners(quorum: &Quorum, image: &ClusterImage) {
    let configs = unenforced_configs(quorum, image);
    let concerned: Vec<_> = configs.iter().flat_map(|it| &it.listeners).collect();
    let closed_listeners = quorum.node().listeners.close_to_clients(&concerned);
    for config in &configs {
        error!(?closed_listeners, "the next start will fail: {config}");
    }
}

/// Waits until the watched value satisfies a predicate.
pub(super) async fn wait_until<T>(value: &watch::Sender<T>, predicate: impl FnMut(&T) -> bool) {
    let _sender_is_borrowed = value.subscribe().wait_for(predicate).await.map(drop);
}

impl LifecycleManager {
    /// Starts to register and to send heartbeats, until the returned future is dropped.
    fn start(
        quorum: Arc<Quorum>,
        config: LifecycleConfig,
        stop: watch::Sender<Shutdown>,
    ) -> io::Result<(Arc<Self>, impl Future<Output = io::Result<()>>)> {
        let interval = Duration::from_millis(config.heartbeat_interval_ms.into());
        let manager = Arc::new(Self {
            registration: config.registration.clone(),
            lifecycle: Mutex::new(
                BrokerLifecycle::start(config, quorum.now()).map_err(io::Error::other)?,
            ),
            quorum,
            changed: Notify::new(),
            epoch: watch::Sender::new(None),
            stop,
            fatal: Mutex::default(),
        });
        let sender = Arc::clone(&manager);
        let heartbeats = async move || sender.send_heartbeats(interval).await;
        Ok((manager, spawn_thread("heartbeats", heartbeats)?))
    }

    fn update_lifecycle(&self, update: impl FnOnce(&mut BrokerLifecycle, Monotonic)) {
        let mut lifecycle = lock(&self.lifecycle);
        update(&mut lifecycle, self.quorum.now());
        let state = lifecycle.state();
        self.quorum.state.send_if_modified(|current| std::mem::replace(current, state) != state);
        self.changed.notify_one();
    }

    /// Stops the broker with an error. Only the first error is kept.
    fn fail(&self, fatal: MembershipError, shutdown: Shutdown) {
        lock(&self.fatal).get_or_insert_with(|| {
            error!("shutting down: {fatal}");
            fatal
        });
        self.stop.send_modify(|stop| *stop = shutdown.max(*stop));
    }

    /// Sends the registration and heartbeat requests that the lifecycle emits. Each request times
    /// out after one heartbeat interval.
    async fn send_heartbeats(&self, interval: Duration) {
        let (controller, id) = (&self.quorum.controller, self.quorum.node().id);
        let mut failure = None;
        loop {
            let effect = lock(&self.lifecycle).poll_effect();
            match effect {
                Some(LifecycleEffect::Register { request }) => {
                    let result = controller.register(&self.registration, interval).await;
                    let is_duplicate = result == Err(ErrorCode::DuplicateBrokerRegistration);
                    if is_duplicate && failure != result.err() {
                        info!("waiting until the session of the last broker with id {id} expires");
                    }
                    // An error from the controller is more informative than a timeout, so keep it.
                    let controller_error =
                        result.err().filter(|it| *it != ErrorCode::RequestTimedOut);
                    failure = controller_error.or(failure);
                    self.update_lifecycle(|it, now| {
                        it.handle_registration_response(request, result, now);
                    });
                }
                Some(LifecycleEffect::Heartbeat { request, heartbeat }) => {
                    let result = controller.heartbeat(&heartbeat, interval).await;
                    self.update_lifecycle(|it, now| {
                        it.handle_heartbeat_response(request, result, now);
                    });
                }
                // `update_lifecycle` acts on the state that these report.
                Some(
                    LifecycleEffect::Entered(_)
                    | LifecycleEffect::Failed(_)
                    | LifecycleEffect::Halt { .. },
                ) => {}
                None => {
                    let Some(deadline) = lock(&self.lifecycle).next_deadline() else { return };
                    let delay_ms = deadline.millis_since(self.quorum.now()).max(0).unsigned_abs();
                    let changed = timeout(Duration::from_millis(delay_ms), self.changed.notified());
                    if changed.await.is_err() {
                        self.handle_timeout(failure);
                    }
                }
            }
        }
    }

    /// Handles a lifecycle deadline, which is fatal only if the registration has not succeeded.
    fn handle_timeout(&self, failure: Option<ErrorCode>) {
        self.update_lifecycle(|lifecycle, now| {
            let before = lifecycle.state();
            lifecycle.handle_timeout(now);
            if lifecycle.state() != before {
                *lock(&self.fatal) = Some(match failure.unwrap_or(ErrorCode::RequestTimedOut) {
                    ErrorCode::DuplicateBrokerRegistration => {
                        MembershipError::DuplicateId { id: self.quorum.node().id }
                    }
                    error => MembershipError::Registration(error),
                });
            }
        });
    }

    /// Applies metadata updates until the broker shuts down.
    async fn apply_updates(&self) -> Result<(), MembershipError> {
        while *self.quorum.state.borrow() != BrokerState::ShuttingDown {
            let update = lock(&self.quorum.loader).publish();
            if let Some(update) = update {
                self.apply(update).await?;
            }
            tokio::select! {
                () = self.quorum.metadata_loaded.notified() => {}
                () = wait_until(&self.quorum.state, |state| *state == BrokerState::ShuttingDown) => {}
            }
        }
        Ok(())
    }

    async fn apply(&self, update: ImageUpdate) -> Result<(), MembershipError> {
        let (id, are_logs_open) = (self.quorum.node().id, self.epoch.borrow().is_some());
        let registration = update.image().broker(id);
        let registration =
            registration.filter(|it| it.incarnation_id() == self.registration.incarnation_id);
        let (epoch, is_unfenced) = (
            registration.map(BrokerRegistration::epoch),
            registration.is_some_and(|it| !it.is_fenced()),
        );
        if let Err(fatal) = check_acls(&self.quorum.args, update.image()) {
            self.fail(fatal, Shutdown::Controlled);
        }
        if update.configs().any(|(kind, _)| kind == ConfigResourceType::BROKER) {
            close_listeners(&self.quorum, update.image());
        }
        if let Err(error) = reconfigure_listeners(&self.quorum, update.image()) {
            for problem in error.lines() {
                error!("a change of the listeners is refused, and the old config stays: {problem}");
            }
        }
        // Unlike an ACL, a new listener is no reason to leave: that would also hurt the clients of
        // the listeners that this broker has.
        if update.brokers().next().is_some()
            && let Err(error) =
                check_missing_listeners(&self.quorum.args, &self.registration, update.image())
        {
            LISTENER_WARNING.warn(format_args!("the next start will fail: {error}"));
        }
        let Some(epoch) = epoch else {
            if are_logs_open {
                self.fail(MembershipError::Unregistered { id }, Shutdown::Immediate);
            }
            self.handle_update(&update);
            return Ok(());
        };
        let publisher = Arc::clone(&self.quorum.publisher);
        let update = if are_logs_open {
            run_blocking(move || {
                publisher.apply(&update);
                Ok(update)
            })
            .await?
        } else {
            let update = update.from_empty();
            run_blocking(move || {
                publisher.replicas.update(|replication, _| replication.set_broker_epoch(epoch));
                publisher.open(&update).map(|()| update)
            })
            .await?
        };
        let assignments = directory_assignments(&update, id, |partition| {
            let directory = self.quorum.store.directory_of(partition);
            directory.and_then(|it| it.id).unwrap_or(LogDirectoryId::UNASSIGNED)
        });
        if !assignments.is_empty() {
            self.quorum.dir_assignments.send_modify(|pending| pending.extend(assignments));
        }
        self.epoch.send_if_modified(|current| current.replace(epoch).is_none());
        self.quorum
            .is_unfenced
            .send_if_modified(|current| is_unfenced && !std::mem::replace(current, true));
        self.handle_update(&update);
        Ok(())
    }

    /// Reports an update to the lifecycle, together with the cordoned directories: a heartbeat
    /// between the two would uncordon them.
    fn handle_update(&self, update: &ImageUpdate) {
        let Quorum { publisher, store, .. } = &*self.quorum;
        let may_have_changed = update.has_feature_changes()
            || update.configs().any(|(kind, _)| kind == ConfigResourceType::BROKER);
        let cordoned = may_have_changed.then(|| {
            let paths = publisher.broker_configs(update.image()).cordoned_log_dirs();
            let directories = store.directories().filter(|it| paths.contains(&it.path));
            directories.filter_map(|it| it.id).collect::<Vec<_>>()
        });
        self.update_lifecycle(|lifecycle, now| {
            // `handle_update` can send a registration, but no heartbeat.
            lifecycle.handle_update(update, now);
            if let Some(directories) = cordoned {
                lifecycle.cordon(&directories, now);
            }
        });
    }

    /// Asks to be unfenced once the logs are open and their directories are assigned, and then
    /// calls `serve`. Also sends the background requests to the controller.
    async fn serve(&self, serve: impl FnOnce() -> Result<(), String>) {
        wait_until(&self.epoch, Option::is_some).await;
        let Some(epoch) = *self.epoch.borrow() else { return };
        let ready = async {
            // Unfencing triggers leader elections and a directory assignment does not, so assign
            // the directories first.
            wait_until(&self.quorum.dir_assignments, |pending| pending.first().is_none()).await;
            self.update_lifecycle(BrokerLifecycle::ready);
            wait_until(&self.quorum.state, |state| *state == BrokerState::Running).await;
            wait_until(&self.quorum.is_unfenced, |is_unfenced| *is_unfenced).await;
            if let Err(message) = serve() {
                self.fail(MembershipError::Listen(message), Shutdown::Controlled);
            }
        };
        tokio::join!(requests::run(&self.quorum, epoch), ready);
    }

    async fn stop_on_request(&self) {
        wait_until(&self.stop, |stop| *stop > Shutdown::NotRequested).await;
        if *self.stop.borrow() == Shutdown::Controlled
            && *self.quorum.state.borrow() == BrokerState::Running
        {
            info!("moving leadership to other brokers; another signal stops the broker at once");
            self.quorum
                .publisher
                .replicas
                .update(|replication, _| replication.begin_controlled_shutdown());
            self.update_lifecycle(BrokerLifecycle::shut_down);
            tokio::select! {
                () = wait_until(&self.stop, |stop| *stop == Shutdown::Immediate) => {}
                () = sleep(SHUTDOWN_TIMEOUT) => warn!("the controlled shutdown has timed out"),
            }
        }
        self.update_lifecycle(|lifecycle, _| lifecycle.close());
    }

    /// Flushes the logs, if they are open, and then records a clean shutdown.
    async fn close(&self) -> Result<(), MembershipError> {
        let Some(epoch) = *self.epoch.borrow() else { return Ok(()) };
        let publisher = Arc::clone(&self.quorum.publisher);
        let store = Arc::clone(&self.quorum.store);
        run_blocking(move || publisher.close()).await?;
        // After a failed write, a successful flush does not prove that the data is durable.
        check_disk()?;
        run_blocking(move || store.mark_clean_shutdown(epoch)).await
    }
}

/// Runs file I/O on a blocking thread.
async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, MembershipError> {
    Ok(spawn_blocking(work).await.map_err(io::Error::other)??)
}

#[cfg(test)]
mod tests;
