//! Replicating the metadata log of Kafka's controllers, as a Raft observer that persists nothing.
//!
//! At each startup the broker fetches the latest snapshot and the log after it. Committed records
//! go to the `MetadataLoader`. The [`member`](super::member) module applies the loader's updates
//! independently, so a slow update never delays the discovery of the active controller.

use super::membership_error::MembershipError;
use super::{ClusterArgs, Quorum};
use crate::console::RateLimitedWarning;
use crate::peers::{QuorumConnection, QuorumState};
use crate::random::SystemRandom;
use crate::sync::lock;
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::log::{ControlLog, LogIndex, SnapshotReader, encode_log_batch};
use kafka_coordination::kraft::message::{LogBatch, Node, Request, Response};
use kafka_coordination::kraft::voters::{
    DirectoryId, Endpoints, ListenerName, ReplicaKey, VoterSet,
};
use kafka_coordination::kraft::{QuorumConfig, Replica, ReplicaConfig, ReplicaEffect, Storage};
use kafka_coordination::lifecycle::BrokerState;
use std::convert::Infallible;
use std::mem;
use std::time::Duration;
use tokio::time::sleep;
use tracing::info;

static UNREACHABLE_WARNING: RateLimitedWarning = RateLimitedWarning::new();

struct Observer<'a> {
    quorum: &'a Quorum,
    replica: Replica,
    connection: QuorumConnection,
    random: SystemRandom,
    state: QuorumState,
    /// A leader epoch, and the ids of the voters as its leader has described them.
    described_voters: Option<(i32, Vec<i32>)>,
    /// The batches that are not committed yet.
    log: Vec<LogBatch>,
    /// The snapshot that is being fetched, and the complete snapshot that waits to be loaded.
    partial_snapshot: Vec<u8>,
    snapshot: Vec<u8>,
}

/// Follows the metadata log until a fatal error.
pub(super) async fn run(quorum: &Quorum) -> Result<Infallible, MembershipError> {
    let mut observer = Observer::new(quorum)?;
    loop {
        if let Some(effect) = observer.replica.poll_effect() {
            observer.execute(effect).await?;
        } else {
            observer.wait().await?;
        }
    }
}

fn config(args: &ClusterArgs, cluster_id: &str, random: &mut SystemRandom) -> ReplicaConfig {
    // Without a replica id, the replica never takes itself for a voter with the same id. Fetches
    // get the id from `observer_key`.
    let quorum = QuorumConfig::new(None, DirectoryId::random(random), Endpoints::empty());
    let listener = ListenerName::new(args.controller_listener.as_str());
    let mut config = ReplicaConfig::new(quorum, cluster_id, listener);
    config.can_become_voter = false;
    for (endpoint, number) in args.controllers.iter().zip(2..) {
        let (host, port) = (endpoint.host.as_str().into(), endpoint.port);
        config.bootstrap.push(Node { id: -number, host, port });
    }
    config
}

/// Before Kafka 3.9 a response lacks the leader's address. Only the leader serves a fetch without an
/// error, so it is the address of the responder.
fn add_leader_address(response: &mut Response, responder: &Node) {
    if let Response::Fetch(fetched) = response
        && fetched.nodes.is_empty()
        && let Some(partition) = fetched.partition.as_ref().filter(|it| it.error.is_none())
    {
        fetched.nodes.extend(partition.leader_id.map(|id| Node { id, ..responder.clone() }));
    }
}

impl<'a> Observer<'a> {
    fn new(quorum: &'a Quorum) -> Result<Self, MembershipError> {
        let mut random = SystemRandom::new();
        let config = config(&quorum.args, &quorum.node().cluster_id, &mut random);
        let control = ControlLog::new(VoterSet::empty());
        let storage = Storage { election: None, log: LogIndex::new(), control };
        let replica = Replica::start(config, storage, &mut random, quorum.now())
            .map_err(MembershipError::metadata_log)?;
        Ok(Self {
            quorum,
            replica,
            connection: QuorumConnection::new(quorum.node()),
            random,
            state: QuorumState::default(),
            described_voters: None,
            log: Vec::new(),
            partial_snapshot: Vec::new(),
            snapshot: Vec::new(),
        })
    }

    async fn wait(&mut self) -> Result<(), MembershipError> {
        self.publish_state();
        let Some(deadline) = self.replica.next_deadline() else {
            return Err(MembershipError::metadata_log(format_args!("{:?}", self.replica.fatal())));
        };
        let delay_ms = deadline.millis_since(self.quorum.now()).max(0);
        sleep(Duration::from_millis(delay_ms.unsigned_abs())).await;
        self.replica.handle_timeout(&mut self.random, self.quorum.now());
        Ok(())
    }

    async fn execute(&mut self, effect: ReplicaEffect) -> Result<(), MembershipError> {
        let (replica, random, now) = (&mut self.replica, &mut self.random, self.quorum.now());
        let loader = &self.quorum.loader;
        match effect {
            ReplicaEffect::Send { correlation, to, mut request } => {
                self.publish_state();
                if let Request::Fetch(fetch) = &mut request
                    && let Some(key) = self.observer_key(&to, fetch.leader_epoch).await
                {
                    fetch.replica = key;
                }
                let mut response = self.send(&to, &request).await?;
                add_leader_address(&mut response, &to);
                let now = self.quorum.now();
                self.replica.handle_response(correlation, response, &mut self.random, now);
            }
            ReplicaEffect::Append(batch) => self.log.push(batch),
            ReplicaEffect::Flush { end_offset } => replica.flushed(end_offset, random, now),
            ReplicaEffect::Truncate { end_offset } => {
                self.log.retain(|batch| batch.last_offset < end_offset);
                let end = self.log.last().map(|batch| batch.last_offset + 1);
                replica.truncated(end.unwrap_or_else(|| lock(loader).next_offset()), random, now);
            }
            ReplicaEffect::Deliver { to, .. } => {
                let mut bytes = Vec::new();
                for batch in self.log.drain(..self.log.partition_point(|it| it.base_offset < to)) {
                    encode_log_batch(
                        &batch,
                        self.quorum.publisher.replicas.timestamp(),
                        &mut bytes,
                    )
                    .map_err(MembershipError::metadata_log)?;
                }
                let _faults_are_logged =
                    lock(loader).load_batches(&bytes).map_err(MembershipError::metadata_log)?;
                replica.applied(to, random, now);
                self.quorum.metadata_loaded.notify_one();
            }
            ReplicaEffect::OpenSnapshot(_) | ReplicaEffect::DropSnapshot => {
                self.partial_snapshot.clear();
            }
            ReplicaEffect::WriteSnapshot(bytes) => {
                self.partial_snapshot.extend_from_slice(&bytes);
                self.quorum.metadata_loaded.notify_one();
            }
            ReplicaEffect::InstallSnapshot(id) => {
                self.snapshot = mem::take(&mut self.partial_snapshot);
                let reader =
                    SnapshotReader::open(&self.snapshot).map_err(MembershipError::metadata_log)?;
                let records = reader.control_records().map_err(MembershipError::metadata_log)?;
                self.log.clear();
                replica.snapshot_installed(id, records, random, now);
            }
            ReplicaEffect::LoadSnapshot(id) => {
                let snapshot = mem::take(&mut self.snapshot);
                let faults = lock(loader).load_snapshot(id.offset, id.epoch, &snapshot);
                let _faults_are_logged = faults.map_err(MembershipError::metadata_log)?;
                replica.applied(id.offset, random, now);
                self.quorum.metadata_loaded.notify_one();
            }
            ReplicaEffect::LeaderChanged { leader_id: Some(controller), epoch } => {
                info!(controller, epoch, "found the active controller");
            }
            // An observer casts no vote that it would have to persist, and serves no request.
            ReplicaEffect::Persist(_)
            | ReplicaEffect::Reply { .. }
            | ReplicaEffect::StartEpoch { .. }
            | ReplicaEffect::HighWatermark(_)
            | ReplicaEffect::LeaderChanged { leader_id: None, .. }
            | ReplicaEffect::ShutdownCompleted { .. } => {}
        }
        Ok(())
    }

    /// The key with which to fetch, so that `DescribeQuorum` lists the broker as an observer.
    ///
    /// The leader would count the fetches of a broker that has the id of a voter towards the high
    /// watermark, though the broker stores nothing. So there is no key until the leader of the epoch
    /// has confirmed that the id is no voter's: static voters are not in the log, and need not be
    /// registered. A broker that has not joined has no key either.
    async fn observer_key(&mut self, to: &Node, leader_epoch: i32) -> Option<ReplicaKey> {
        let (id, is_bootstrap_server) = (self.quorum.node().id, to.id < 0);
        if is_bootstrap_server
            || *self.quorum.state.borrow() == BrokerState::Starting
            || self.replica.latest_voters().voters.get(id).is_some()
        {
            return None;
        }
        if self.described_voters.as_ref().is_none_or(|(epoch, _)| *epoch != leader_epoch) {
            self.described_voters = self.connection.voters(to, self.replica.config()).await;
        }
        let (epoch, voters) = self.described_voters.as_ref()?;
        let directory_id = DirectoryId::try_from(self.quorum.store.first_directory_id()).ok()?;
        (*epoch == leader_epoch && !voters.contains(&id)).then(|| ReplicaKey::new(id, directory_id))
    }

    async fn send(&mut self, to: &Node, request: &Request) -> Result<Response, MembershipError> {
        let address = || format!("{}:{}", to.host, to.port);
        let result = self.connection.call(to, request, self.replica.config()).await;
        let failure = match &result {
            Ok(Response::Fetch(fetched)) if fetched.error == ErrorCode::InconsistentClusterId => {
                // A wrong cluster id is fatal only until the first high watermark is known. After
                // that, the responding controller is the misconfigured node.
                if self.state.high_watermark.is_none() {
                    return Err(MembershipError::ClusterId { address: address() });
                }
                Some("it belongs to another cluster".to_owned())
            }
            Ok(Response::Fetch(it)) if it.error == ErrorCode::ClusterAuthorizationFailed => {
                Some("this broker's principal needs CLUSTER_ACTION on the cluster".to_owned())
            }
            Ok(Response::Fetch(fetched)) if fetched.error != ErrorCode::None => {
                Some(fetched.error.name().to_owned())
            }
            Ok(Response::Fetch(fetched)) => {
                let reported = fetched.partition.as_ref().and_then(|it| it.body.high_watermark);
                self.state.high_watermark = self.state.high_watermark.max(reported);
                None
            }
            Ok(_) => None,
            Err(error) => Some(error.to_string()),
        };
        self.state.failure = failure.map(|failure| format!("{}: {failure}", address()));
        if let Some(failure) = &self.state.failure {
            UNREACHABLE_WARNING.warn(format_args!("cannot fetch the metadata log from {failure}"));
        }
        Ok(result.unwrap_or(Response::Failed(ErrorCode::BrokerNotAvailable)))
    }

    /// Publishes the replica's view of the quorum. Called before each wait.
    fn publish_state(&mut self) {
        self.state.leader = self.replica.leader_node();
        self.state.kraft_version = self.replica.kraft_version().level();
        let replace_state =
            |current: &mut QuorumState| mem::replace(current, self.state.clone()) != self.state;
        self.quorum.controller.quorum.send_if_modified(replace_state);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::fake_controller::{FakeController, member_of};
    use kafka_coordination::kraft::message::{Answer, FetchedRecords, PartitionAnswer};

    #[test]
    fn a_controller_that_serves_a_fetch_and_names_no_address_is_the_leader() {
        let node = |id, host: &str| Node { id, host: host.into(), port: 9093 };
        let response = |error, leader: Option<Node>| {
            let body = FetchedRecords {
                high_watermark: Some(1),
                log_start_offset: 0,
                diverging: None,
                snapshot: None,
                records: Vec::new(),
            };
            let partition = Some(PartitionAnswer { error, leader_id: Some(1), epoch: 5, body });
            let nodes = leader.into_iter().collect();
            Response::Fetch(Answer { error: ErrorCode::None, partition, nodes })
        };
        for error in ErrorCode::all() {
            let named = Some(node(1, "named"));
            let inferred = error.is_none().then(|| node(1, "bootstrap"));
            for (sent, expected) in [(None, inferred), (named.clone(), named)] {
                let mut completed = response(error, sent);
                add_leader_address(&mut completed, &node(-2, "bootstrap"));
                assert_eq!(completed, response(error, expected));
            }
        }
    }

    #[tokio::test]
    async fn fetches_have_the_broker_id_only_if_it_is_known_to_be_no_voter() {
        let epoch = FakeController::LEADER_EPOCH;
        for (voters, expected) in [(&[1, 2, 3], Some(7)), (&[1, 2, 7], None)] {
            let controller = FakeController::start(voters);
            let (quorum, _directory) = member_of(&controller, "observer-key", "");
            let mut observer = Observer::new(&quorum).unwrap();
            let mut id =
                async |epoch| observer.observer_key(&controller.node, epoch).await.map(|it| it.id);
            assert_eq!(id(epoch).await, None, "the broker has not joined");
            quorum.state.send_replace(BrokerState::Recovery);
            assert_eq!(id(epoch).await, expected);
            assert_eq!(id(epoch + 1).await, None, "the next leader may have other voters");
        }
    }
}
