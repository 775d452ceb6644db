//! Helpers that build the requests and responses of a replica's peers, and pass them to the
//! replica.

use crate::host::{Host, config, empty_fetch_response, endpoints, header, key, node, storage};
use crate::random::ZeroRandom;
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::log::OffsetAndEpoch;
use kafka_coordination::kraft::message::{
    Answer, BeginQuorumEpochRequest, EndQuorumEpochRequest, FetchRecordsRequest, FetchedRecords,
    KnownHighWatermark, LogBatch, PartitionAnswer, Request, Response, VoteRequest,
};
use kafka_coordination::kraft::{ElectionState, ReplicaEffect, ReplicaRole, Reply};

/// A peer's response for the metadata partition, with `leader_id` as the current leader.
pub(crate) fn peer_response<T>(
    error: ErrorCode,
    leader_id: Option<i32>,
    epoch: i32,
    body: T,
) -> Answer<T> {
    let partition = PartitionAnswer { error, leader_id, epoch, body };
    let nodes = leader_id.map(node).into_iter().collect();
    Answer { error: ErrorCode::None, partition: Some(partition), nodes }
}

/// The response of a voter that knows of no leader.
pub(crate) fn vote_response(granted: bool, epoch: i32) -> Response {
    Response::Vote(peer_response(ErrorCode::None, None, epoch, granted))
}

/// The response of a leader to a fetch.
pub(crate) fn fetch_response(
    leader_id: i32,
    epoch: i32,
    body: FetchedRecords<Vec<LogBatch>>,
) -> Response {
    Response::Fetch(peer_response(ErrorCode::None, Some(leader_id), epoch, body))
}

/// A `NOT_LEADER_OR_FOLLOWER` fetch response.
pub(crate) fn not_leader_response(leader_id: Option<i32>, epoch: i32) -> Response {
    fetch_error_response(ErrorCode::NotLeaderOrFollower, leader_id, epoch)
}

/// A fetch response with a partition-level error.
pub(crate) fn fetch_error_response(
    error: ErrorCode,
    leader_id: Option<i32>,
    epoch: i32,
) -> Response {
    Response::Fetch(peer_response(error, leader_id, epoch, empty_fetch_response(None)))
}

/// The fetch request of replica `id`. `log_end` is the fetch offset and the last fetched epoch.
pub(crate) fn fetch_request(
    id: i32,
    log_end: (i64, i32),
    leader_epoch: i32,
) -> FetchRecordsRequest {
    FetchRecordsRequest {
        replica: key(id),
        leader_epoch,
        log_end: OffsetAndEpoch::new(log_end.0, log_end.1),
        max_wait_ms: 500,
        max_bytes: 1_000,
        high_watermark: KnownHighWatermark::Unknown,
    }
}

/// An input that causes a state transition.
pub(crate) type Transition = fn(&mut Host);

impl Host {
    /// The replica's role and epoch.
    pub(crate) fn role_and_epoch(&self) -> (ReplicaRole, i32) {
        (self.replica.role(), self.replica.epoch())
    }

    pub(crate) fn leader_id(&self) -> Option<i32> {
        self.replica.leader_id()
    }

    /// The persisted election states in `self.effects`.
    pub(crate) fn persisted(&self) -> Vec<&ElectionState> {
        let persisted = self.effects.iter().filter_map(|effect| match effect {
            ReplicaEffect::Persist(persist) => Some(&persist.election),
            _ => None,
        });
        persisted.collect()
    }

    /// The leader change notifications in `self.effects`, as leader id and epoch.
    pub(crate) fn leader_changes(&self) -> Vec<(Option<i32>, i32)> {
        let reported = self.effects.iter().filter_map(|effect| match effect {
            ReplicaEffect::LeaderChanged { leader_id, epoch } => Some((*leader_id, *epoch)),
            _ => None,
        });
        reported.collect()
    }

    /// The offset ranges that `self.effects` delivers to the state machine.
    pub(crate) fn delivered(&self) -> Vec<(i64, i64)> {
        let delivered = self.effects.iter().filter_map(|effect| match effect {
            ReplicaEffect::Deliver { from, to } => Some((*from, *to)),
            _ => None,
        });
        delivered.collect()
    }

    /// The requests in `self.effects`, with their destinations.
    pub(crate) fn requests(&self) -> Vec<(i32, &Request)> {
        let sent = self.effects.iter().filter_map(|effect| match effect {
            ReplicaEffect::Send { to, request, .. } => Some((to.id, request)),
            _ => None,
        });
        sent.collect()
    }

    /// The only response in `self.effects`.
    pub(crate) fn reply(&self) -> &Reply {
        let replies = self.effects.iter().filter_map(|effect| match effect {
            ReplicaEffect::Reply { reply, .. } => Some(reply),
            _ => None,
        });
        let replies: Vec<_> = replies.collect();
        let [reply] = replies[..] else { panic!("{replies:?}") };
        reply
    }

    pub(crate) fn vote(&mut self, request: &VoteRequest) -> PartitionAnswer<bool> {
        self.effects.clear();
        self.handle_vote_request(request);
        match self.reply() {
            Reply::Vote(response) => response.partition.clone().expect("has a partition"),
            reply => panic!("{reply:?}"),
        }
    }

    /// Sends a vote request from replica `id`. Returns whether the vote is granted.
    pub(crate) fn grants_vote(
        &mut self,
        id: i32,
        epoch: i32,
        log_end: (i64, i32),
        is_pre_vote: bool,
    ) -> bool {
        let response = self.vote(&VoteRequest {
            voter: Some(key(1)),
            candidate: key(id),
            epoch,
            log_end: OffsetAndEpoch::new(log_end.0, log_end.1),
            is_pre_vote,
        });
        assert_eq!(response.error, ErrorCode::None);
        response.body
    }

    /// Replica `leader_id` sends `BeginQuorumEpoch`.
    pub(crate) fn begin_quorum_epoch(&mut self, leader_id: i32, epoch: i32) -> PartitionAnswer<()> {
        self.begin_quorum_epoch_with(&BeginQuorumEpochRequest {
            voter: Some(key(1)),
            leader_id,
            epoch,
            leader_endpoints: endpoints(leader_id),
        })
    }

    pub(crate) fn begin_quorum_epoch_with(
        &mut self,
        request: &BeginQuorumEpochRequest,
    ) -> PartitionAnswer<()> {
        self.effects.clear();
        let id = self.request_id();
        self.replica.handle_begin_quorum_epoch(id, &header(), request, &mut ZeroRandom, self.now);
        self.execute_effects();
        let responses = self.effects.iter().filter_map(|effect| match effect {
            ReplicaEffect::Reply { reply: Reply::BeginQuorumEpoch(response), .. } => Some(response),
            _ => None,
        });
        let responses: Vec<_> = responses.collect();
        let [response] = responses[..] else { panic!("{responses:?}") };
        response.partition.clone().expect("has a partition")
    }

    /// Replica `leader_id` sends `EndQuorumEpoch` with these preferred successors.
    pub(crate) fn end_quorum_epoch(
        &mut self,
        leader_id: i32,
        epoch: i32,
        candidates: &[i32],
    ) -> PartitionAnswer<()> {
        self.effects.clear();
        let request = EndQuorumEpochRequest {
            leader_id,
            epoch,
            preferred_candidates: candidates.iter().map(|id| key(*id)).collect(),
            leader_endpoints: endpoints(leader_id),
        };
        let id = self.request_id();
        self.replica.handle_end_quorum_epoch(id, &header(), &request, &mut ZeroRandom, self.now);
        self.execute_effects();
        match self.reply() {
            Reply::EndQuorumEpoch(response) => response.partition.clone().expect("has a partition"),
            reply => panic!("{reply:?}"),
        }
    }

    /// Handles a fetch whose offset is at a batch boundary. Returns the immediate responses.
    pub(crate) fn serve_fetch(&mut self, request: &FetchRecordsRequest) -> Vec<Reply> {
        self.serve_fetch_in_batch(request, request.log_end.offset)
    }

    /// Like [`serve_fetch`](Self::serve_fetch), but the batch that contains the fetch offset starts
    /// at `base_offset`.
    pub(crate) fn serve_fetch_in_batch(
        &mut self,
        request: &FetchRecordsRequest,
        base_offset: i64,
    ) -> Vec<Reply> {
        self.effects.clear();
        let id = self.request_id();
        let (random, now) = (&mut ZeroRandom, self.now);
        self.replica.handle_fetch(id, &header(), request, base_offset, random, now);
        self.execute_effects();
        let replies = self.effects.iter().filter_map(|effect| match effect {
            ReplicaEffect::Reply { reply, .. } => Some(reply.clone()),
            _ => None,
        });
        replies.collect()
    }

    /// Wins an election with the votes of `voters`, and appends the first batch of the new epoch.
    pub(crate) fn elect(&mut self, voters: &[i32]) {
        self.advance(1_000);
        for role in [ReplicaRole::Prospective, ReplicaRole::Candidate] {
            assert_eq!(self.role_and_epoch().0, role);
            self.tick();
            let epoch = self.role_and_epoch().1;
            for (correlation, to, _) in self.take_requests() {
                if self.role_and_epoch().0 == role && voters.contains(&to.id) {
                    self.respond(correlation, vote_response(true, epoch));
                }
            }
        }
        assert_eq!(self.role_and_epoch().0, ReplicaRole::Leader);
        self.tick();
    }

    /// The leader of voters 1, 2 and 3, in epoch 6 from offset 10 on; its log ends at 13.
    pub(crate) fn leader() -> Self {
        let mut host = Self::unattached();
        host.elect(&[2]);
        host.effects.clear();
        host
    }

    /// Makes the follower fetch from its leader, which responds with `body`.
    pub(crate) fn fetch(&mut self, leader_id: i32, body: FetchedRecords<Vec<LogBatch>>) {
        let epoch = self.replica.epoch();
        self.effects.clear();
        self.tick();
        let (correlation, to, _) = self.take_only_request();
        assert_eq!(to.id, leader_id);
        self.respond(correlation, fetch_response(leader_id, epoch, body));
    }
}

/// Starts replica 1 with ten records of epoch 4, this election state and these voters.
pub(crate) fn start_with(election: ElectionState, voters: &[i32]) -> Host {
    Host::start(config(), storage(voters, &[(9, 4)], election))
}

/// The election state of a replica whose leader in epoch 5 is `leader_id`.
pub(crate) fn led_by(leader_id: i32) -> ElectionState {
    ElectionState::with_elected_leader(5, leader_id, None, []).expect("valid id")
}

/// The election state of a replica that has voted for `id` in epoch 5.
pub(crate) fn voted_for(id: i32) -> ElectionState {
    ElectionState::with_voted_candidate(5, key(id), []).expect("valid id")
}
