//! A test host (the broker code around a Raft replica). It records the replica's effects (the
//! actions that the replica requests), and executes the effects that the replica waits for.

use crate::random::ZeroRandom;
use kafka_coordination::Monotonic;
use kafka_coordination::RequestId;
use kafka_coordination::kraft::log::{ControlLog, ControlRecord, LogIndex, OffsetAndEpoch};
use kafka_coordination::kraft::message::{
    Acknowledge, AddVoter, FetchedRecords, LogBatch, Node, Request, RequestHeader, VoteRequest,
};
use kafka_coordination::kraft::voters::{
    DirectoryId, Endpoint, Endpoints, KRaftVersion, ListenerName, ReplicaKey, SupportedVersions,
    VoterNode, VoterSet,
};
use kafka_coordination::kraft::{
    Correlation, ElectionState, QuorumConfig, Replica, ReplicaConfig, ReplicaEffect, Reply, Storage,
};

pub(crate) const LISTENER: &str = "CONTROLLER";

pub(crate) fn key(id: i32) -> ReplicaKey {
    let bits = 0xd0 + u128::try_from(id).expect("an id");
    ReplicaKey::new(id, DirectoryId::from_u128(bits).expect("not zero"))
}

pub(crate) fn endpoints(id: i32) -> Endpoints {
    Endpoints::new([Endpoint::new(LISTENER, format!("h{id}"), 9_000)])
}

pub(crate) fn node(id: i32) -> Node {
    Node { id, host: format!("h{id}").as_str().into(), port: 9_000 }
}

pub(crate) fn voter(id: i32) -> VoterNode {
    let (key, endpoints) = (key(id), endpoints(id));
    VoterNode { key, endpoints, supported_versions: SupportedVersions::ALL }
}

pub(crate) fn header() -> RequestHeader<'static> {
    RequestHeader {
        cluster_id: Some("cluster"),
        is_metadata_partition: true,
        version: 18,
        listener: ListenerName::new(LISTENER),
    }
}

/// A leader's fetch response without records.
pub(crate) const fn empty_fetch_response(
    high_watermark: Option<i64>,
) -> FetchedRecords<Vec<LogBatch>> {
    FetchedRecords {
        high_watermark,
        log_start_offset: 0,
        diverging: None,
        snapshot: None,
        records: Vec::new(),
    }
}

pub(crate) struct Host {
    pub(crate) replica: Replica,
    pub(crate) now: Monotonic,
    /// The effects that the test has not inspected yet.
    pub(crate) effects: Vec<ReplicaEffect>,
    /// Whether the state machine is slow: a delivery of committed records or of a snapshot
    /// completes only with `acknowledge_delivery`.
    pub(crate) is_slow: bool,
    next_request: u64,
}

/// The config of replica 1, with replicas 1, 2 and 3 as bootstrap servers.
pub(crate) fn config() -> ReplicaConfig {
    let quorum = QuorumConfig::new(
        Some(1),
        key(1).directory_id.expect("the key has a directory id"),
        endpoints(1),
    );
    let mut config = ReplicaConfig::new(quorum, "cluster", ListenerName::new(LISTENER));
    config.bootstrap = (1..=3).map(|id| Node { id: -1 - id, ..node(id) }).collect();
    config.append_linger_ms = 0;
    config
}

pub(crate) fn storage(voters: &[i32], batches: &[(i64, i32)], election: ElectionState) -> Storage {
    let set = VoterSet::new(voters.iter().map(|id| voter(*id)));
    let mut control = ControlLog::new(VoterSet::empty());
    let records = [ControlRecord::KRaftVersion(KRaftVersion::V1), ControlRecord::Voters(set)];
    control.load_snapshot(0, records).expect("the control records are valid");
    let mut log = LogIndex::new();
    log.add_snapshot(OffsetAndEpoch::BOOTSTRAP);
    for (last_offset, epoch) in batches {
        control.on_data(log.end_offset(), *last_offset).expect("the batches are in order");
        log.append(*last_offset, *epoch);
    }
    Storage { election: Some(election), log, control }
}

/// Like `storage`, but at `kraft.version` 0, with static voters.
pub(crate) fn static_storage(
    voters: &[i32],
    batches: &[(i64, i32)],
    election: ElectionState,
) -> Storage {
    let listener = ListenerName::new(LISTENER);
    let addresses = voters.iter().map(|id| (*id, format!("h{id}"), 9_000));
    let mut control = ControlLog::new(VoterSet::from_addresses(&listener, addresses));
    let mut log = LogIndex::new();
    let _nothing_to_read = control.next_read(None, 0, 0);
    for (last_offset, epoch) in batches {
        control.on_data(log.end_offset(), *last_offset).expect("the batches are in order");
        log.append(*last_offset, *epoch);
    }
    Storage { election: Some(election), log, control }
}

impl Host {
    pub(crate) fn start(config: ReplicaConfig, storage: Storage) -> Self {
        let now = Monotonic::from_millis(1_000);
        let replica =
            Replica::start(config, storage, &mut ZeroRandom, now).expect("the replica starts");
        let mut host = Self { replica, now, effects: Vec::new(), is_slow: false, next_request: 0 };
        host.execute_effects();
        host
    }

    /// Reports that the slow state machine has applied all delivered records before `next_offset`.
    pub(crate) fn acknowledge_delivery(&mut self, next_offset: i64) {
        self.applied(next_offset);
        self.execute_effects();
    }

    /// An unattached voter in epoch 5, with ten records of epoch 4.
    pub(crate) fn unattached() -> Self {
        let election = ElectionState::with_unknown_leader(5, []);
        Self::start(config(), storage(&[1, 2, 3], &[(9, 4)], election))
    }

    /// Like `unattached`, but a follower of replica 2.
    pub(crate) fn follower() -> Self {
        let election = ElectionState::with_elected_leader(5, 2, None, []).expect("an id");
        Self::start(config(), storage(&[1, 2, 3], &[(9, 4)], election))
    }

    /// The only voter, which leads epoch 6.
    pub(crate) fn single_voter_leader() -> Self {
        let election = ElectionState::with_unknown_leader(5, []);
        let mut host = Self::start(config(), storage(&[1], &[(9, 4)], election));
        host.tick();
        host
    }

    /// Runs the timers that are due.
    pub(crate) fn tick(&mut self) {
        self.replica.handle_timeout(&mut ZeroRandom, self.now);
        self.execute_effects();
    }

    /// Advances the clock, and runs the timers that are due.
    pub(crate) fn advance(&mut self, ms: i64) {
        self.now = self.now.saturating_add(ms);
        self.tick();
    }

    /// Collects effects. Log flushes and deliveries to the state machine succeed immediately.
    pub(crate) fn execute_effects(&mut self) {
        while let Some(effect) = self.replica.poll_effect() {
            match &effect {
                ReplicaEffect::Flush { end_offset } => {
                    self.replica.flushed(*end_offset, &mut ZeroRandom, self.now);
                }
                ReplicaEffect::Deliver { to, .. } if !self.is_slow => self.applied(*to),
                ReplicaEffect::LoadSnapshot(id) if !self.is_slow => self.applied(id.offset),
                _ => {}
            }
            self.effects.push(effect);
        }
    }

    fn applied(&mut self, next_offset: i64) {
        self.replica.applied(next_offset, &mut ZeroRandom, self.now);
    }

    pub(crate) fn request_id(&mut self) -> RequestId {
        self.next_request += 1;
        RequestId(self.next_request)
    }

    /// Handles a `Vote` request.
    pub(crate) fn handle_vote_request(&mut self, request: &VoteRequest) {
        let id = self.request_id();
        self.replica.handle_vote(id, &header(), request, &mut ZeroRandom, self.now);
        self.execute_effects();
    }

    /// Handles an `AddRaftVoter` request.
    pub(crate) fn request_add_voter(&mut self, id: i32) -> RequestId {
        let request = AddVoter {
            cluster_id: None,
            voter: key(id),
            endpoints: endpoints(id),
            acknowledge: Acknowledge::Committed,
        };
        let request_id = self.request_id();
        self.replica.handle_add_voter(request_id, &request, &mut ZeroRandom, self.now);
        self.execute_effects();
        request_id
    }

    /// Drains the recorded effects, and returns the requests that were sent.
    pub(crate) fn take_requests(&mut self) -> Vec<(Correlation, Node, Request)> {
        let effects = std::mem::take(&mut self.effects);
        let sent = effects.into_iter().filter_map(|effect| match effect {
            ReplicaEffect::Send { correlation, to, request } => Some((correlation, to, request)),
            _ => None,
        });
        sent.collect()
    }

    /// Drains the recorded effects, and returns the responses.
    pub(crate) fn replies(&mut self) -> Vec<Reply> {
        let effects = std::mem::take(&mut self.effects);
        let replies = effects.into_iter().filter_map(|effect| match effect {
            ReplicaEffect::Reply { reply, .. } => Some(reply),
            _ => None,
        });
        replies.collect()
    }

    /// Like `take_requests`, but asserts that there is exactly one request.
    pub(crate) fn take_only_request(&mut self) -> (Correlation, Node, Request) {
        let mut sent = self.take_requests();
        assert_eq!(sent.len(), 1, "{sent:?}");
        sent.remove(0)
    }

    pub(crate) fn respond(
        &mut self,
        correlation: Correlation,
        response: kafka_coordination::kraft::message::Response,
    ) {
        self.replica.handle_response(correlation, response, &mut ZeroRandom, self.now);
        self.execute_effects();
    }
}
