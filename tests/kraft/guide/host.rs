use kafka_coordination::kraft::log::{ControlLog, ControlRecord, LogVoters};
use kafka_coordination::kraft::message::{AddVoter, RemoveVoter, UpdateVoter};
use kafka_coordination::kraft::voter_changes::*;
use kafka_coordination::kraft::voters::{Endpoint, ReplicaKey, VoterNode};
use kafka_coordination::kraft::{CurrentLeader, DescribeVersion, QuorumDescription};
use kafka_coordination::{Monotonic, RequestId, Timestamp};

/// Your Raft. It counts majorities over `log().voters()`, which change at the append.
trait Raft {
    /// Each node reports all its batches, truncations and snapshots to this, also as a follower.
    fn log(&self) -> &ControlLog;
    /// Appends one control batch at the end of the log, and reports it to `log`.
    fn append(&mut self, records: &[ControlRecord]);
    /// Sends `ApiVersions`, and passes the outcome in as `Event::Probed`.
    fn probe(&mut self, id: ProbeId, endpoint: Endpoint);
    fn respond(&mut self, to: RequestId, result: ChangeResult, leader: Option<CurrentLeader>);
    /// Steps down, and passes in `Event::Deposed`.
    fn resign(&mut self);

    /// Ask this before each election. `committed` is the end of what this node knows to be committed.
    fn may_stand(&self, local: &ReplicaKey, committed: i64) -> bool {
        self.log().may_start_election(local, committed)
    }
}

type ChangeResult = Result<(), ChangeError>;

/// What happens to a leader. Offsets are exclusive, and count only durable records.
enum Event<'a> {
    Add(RequestId, AddVoter<'a>),
    Remove(RequestId, RemoveVoter<'a>),
    Update(RequestId, UpdateVoter<'a>),
    Probed(ProbeId, ProbeOutcome),
    Flushed(i64),
    /// A voter or an observer has your log up to here. Report it for each heartbeat too.
    Matched(ReplicaKey, i64),
    /// The time has reached `changes.next_deadline()`.
    Timeout,
    /// The last event of an epoch. Pass it in before you truncate the log.
    Deposed,
}

/// Keep one while you lead. Any other node rejects a change with `ChangeError::NotLeader`.
struct Leading {
    leader: Leader,
    changes: VoterChanges,
}

impl Leading {
    /// Appends the first batch of the epoch. After an error, step down.
    fn new(
        raft: &mut impl Raft,
        config: ChangeConfig,
        local: VoterNode,
        epoch: i32,
        granting_voters: Vec<i32>,
        now: Monotonic,
    ) -> Result<Self, Box<dyn std::error::Error>> {
        let log = raft.log();
        let first_batch = log.epoch_start(&local, granting_voters.clone())?;
        let election = Election {
            local,
            epoch,
            epoch_start_offset: log.next_offset(),
            voters: log.voters().clone(),
            kraft_version: log.kraft_version(),
            granting_voters,
            // A voter counts as alive for one and a half times this after its last `Matched`.
            fetch_timeout_ms: 2_000,
        };
        let leader = Leader::new(election, now)?;
        raft.append(&first_batch);
        Ok(Self { leader, changes: VoterChanges::new(config) })
    }

    /// An error means that an offset contradicts the log. The event then does not count.
    fn handle(
        &mut self,
        raft: &mut impl Raft,
        event: Event<'_>,
        now: Monotonic,
    ) -> Result<(), LeaderError> {
        let (Self { leader, changes }, log) = (self, LogVoters::from(raft.log()));
        leader.appended(raft.log().next_offset(), log.voters)?;
        match event {
            Event::Add(id, request) => changes.add_voter(id, &request, leader, log, now),
            Event::Remove(id, request) => changes.remove_voter(id, &request, leader, log, now),
            Event::Update(id, request) => changes.update_voter(id, &request, leader, log, now),
            Event::Probed(id, outcome) => _ = changes.probed(id, outcome, leader, log, now),
            Event::Flushed(end) => _ = leader.flushed(end)?,
            Event::Matched(replica, end) => _ = leader.fetched(replica, end, now)?,
            Event::Timeout => changes.handle_timeout(leader, now),
            Event::Deposed => changes.close(leader),
        }
        loop {
            leader.appended(raft.log().next_offset(), raft.log().voters())?;
            changes.high_watermark_moved(leader, raft.log().into());
            let Some(effect) = changes.poll_effect() else { return Ok(()) };
            match effect {
                ChangeEffect::Append { records, .. } => raft.append(&records),
                ChangeEffect::Probe { id, endpoint, .. } => raft.probe(id, endpoint),
                ChangeEffect::Answer { request, result, leader } => raft.respond(request, result, leader),
                ChangeEffect::Resign => raft.resign(),
            }
        }
    }

    /// The response to `DescribeQuorum`. `time` is the wall time at `now`.
    fn describe(&self, version: DescribeVersion, now: Monotonic, time: Timestamp) -> QuorumDescription {
        self.leader.describe_quorum(version, now, time)
    }
}
