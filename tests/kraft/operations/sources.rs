//! Checks that each address, limit and timeout comes from the right place: the config, the voter
//! set or the peer's message. The generators draw the three independently.

use super::Host;
use kafka_coordination::kraft::inside::{EpochState, end_quorum_backoff_ms};
use kafka_coordination::kraft::message::{Answer, Node, Request};
use kafka_coordination::kraft::voters::{Endpoint, ListenerName, VoterNode};
use kafka_coordination::kraft::{ChangeError, ReplicaRole, Reply};
use kafka_coordination::{ErrorCode, Monotonic};

/// A request of a peer that has no response yet.
#[derive(Debug)]
pub(super) struct Received {
    /// `None` for a voter change.
    pub(super) request: Option<Request>,
    pub(super) version: i16,
    pub(super) listener: ListenerName,
    /// When the response is due at the latest.
    pub(super) deadline: Monotonic,
}

impl Host<'_> {
    fn leader_endpoint(&self, listener: &ListenerName) -> Option<&Endpoint> {
        if matches!(self.replica.role(), ReplicaRole::Leader | ReplicaRole::Resigned) {
            return self.config.quorum.local_endpoints.get(listener);
        }
        self.replica.inspect().state().leader_endpoints()?.get(listener)
    }

    pub(super) fn check_request_sources(&self, to: &Node, request: &Request) {
        let (config, quorum) = (&self.config, &self.config.quorum);
        let is_local = |key| Some(key) == quorum.local_key() || quorum.local_id.is_none();
        let follows_config = match request.clone() {
            Request::Vote(it) => is_local(it.candidate),
            Request::BeginQuorumEpoch(it) => it.leader_endpoints == quorum.local_endpoints,
            Request::EndQuorumEpoch(it) => it.leader_endpoints == quorum.local_endpoints,
            Request::Fetch(it) => {
                is_local(it.replica)
                    && it.max_bytes == config.fetch_max_bytes
                    && it.max_wait_ms.try_into() == Ok(config.fetch_max_wait_ms)
            }
            Request::FetchSnapshot(it) => {
                is_local(it.replica) && it.max_bytes == config.fetch_snapshot_max_bytes
            }
            Request::AddVoter(it) => {
                is_local(it.voter)
                    && it.endpoints == quorum.local_endpoints
                    && it.timeout_ms.try_into() == Ok(config.request_timeout_ms)
            }
            Request::UpdateVoter(it) => {
                let (key, supported_versions) = (it.voter, it.supported_versions);
                let node = VoterNode { key, endpoints: it.endpoints, supported_versions };
                Some(node) == quorum.local_node()
            }
            _ => true,
        };
        assert!(follows_config, "{request:?} with {config:?}");
        let endpoint = match request {
            Request::Vote(_) | Request::BeginQuorumEpoch(_) | Request::EndQuorumEpoch(_) => {
                self.replica.control_log().voters().endpoint(to.id, &config.listener)
            }
            Request::ApiVersions => self.offered_endpoints.get(&config.listener),
            Request::Fetch(_) if config.bootstrap.contains(to) => return,
            _ => self.leader_endpoint(&config.listener),
        };
        assert_eq!(Some(to), endpoint.map(|it| Node::at(to.id, it)).as_ref(), "{request:?}");
    }

    pub(super) fn check_reply_sources(&mut self, received: &Received, reply: &Reply) {
        match (reply, &received.request) {
            (Reply::Vote(it), _) => self.check_nodes(received, 1, it),
            (Reply::BeginQuorumEpoch(it), _) => self.check_nodes(received, 1, it),
            (Reply::EndQuorumEpoch(it), Some(Request::EndQuorumEpoch(end))) => {
                self.check_nodes(received, 1, it);
                if it.partition.as_ref().is_some_and(|it| it.error.is_none())
                    && let EpochState::Follower(follower) = self.replica.inspect().state()
                    && let Some(local) = self.config.quorum.local_key()
                    && !self.has_clock_jumped
                {
                    let candidates = end.preferred_candidates.iter().copied();
                    let max_ms = self.config.election_backoff_max_ms;
                    let backoff_ms = end_quorum_backoff_ms(local, candidates, max_ms);
                    assert_eq!(follower.remaining_fetch_ms(self.now), backoff_ms);
                }
            }
            (Reply::Fetch(it), Some(Request::Fetch(fetch))) => {
                self.check_nodes(received, 17, it);
                if let Some(read) = reply.records_to_read() {
                    assert_eq!(
                        (read.from, read.max_bytes),
                        (fetch.log_end.offset, fetch.max_bytes)
                    );
                }
                let partition = it.partition.as_ref();
                if let Some(it) = partition.filter(|it| it.error == ErrorCode::UnknownLeaderEpoch) {
                    self.check_rejected_fetch(it.epoch);
                }
            }
            (Reply::FetchSnapshot(it), Some(Request::FetchSnapshot(fetch))) => {
                self.check_nodes(received, 1, it);
                if let Some((read, it)) = reply.snapshot_to_read().zip(it.partition.as_ref()) {
                    let length = (it.body.size - fetch.position).min(fetch.max_bytes.max(0).into());
                    assert_eq!(
                        (read.position, read.length.try_into()),
                        (fetch.position, Ok(length))
                    );
                }
            }
            (Reply::VoterChange { result, leader }, _) => {
                let is_early = self.now < received.deadline && !self.has_clock_jumped;
                assert!(!is_early || *result != Err(ChangeError::TimedOut), "{received:?}");
                if let Some(leader) = leader.as_ref().filter(|it| it.epoch == self.replica.epoch())
                {
                    assert_eq!(leader.endpoint.as_ref(), self.leader_endpoint(&received.listener));
                }
            }
            _ => {}
        }
    }

    /// From `min_version` on, a response has the leader's address at the listener of its request.
    fn check_nodes<T>(&self, received: &Received, min_version: i16, response: &Answer<T>) {
        let partition = response.partition.as_ref();
        // The same call may have gone on to another epoch.
        let Some(partition) = partition.filter(|it| it.epoch == self.replica.epoch()) else {
            return;
        };
        let leader_id = partition.leader_id.filter(|_| received.version >= min_version);
        let leader = leader_id.zip(self.leader_endpoint(&received.listener));
        assert_eq!(response.nodes, leader.map(|(id, it)| Node::at(id, it)).as_slice());
    }

    /// A leader moves on to a fetcher's epoch only after a fetch timeout of rejections.
    fn check_rejected_fetch(&mut self, epoch: i32) {
        let since = *self.first_rejections.entry(epoch).or_insert(self.now);
        let is_due = self.now.millis_since(since) >= self.config.quorum.fetch_timeout_ms.into();
        assert!(
            is_due || self.has_clock_jumped || self.replica.epoch() == epoch,
            "it is too early"
        );
    }
}
