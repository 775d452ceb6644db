//! A host of a `Replica` that is safe to copy. It replicates a set of topic names.
//!
//! It keeps its log as bytes, acknowledges a write once it is committed, makes and installs
//! snapshots, recovers from a crash, and changes the voters. `docs/modules/kraft.md` explains each
//! step. You provide the [`Disk`], and a network that carries each [`Output`] to its receiver.
//! `kraft/simulation.rs` simulates both, and runs three nodes.
//!
//! `cargo run -p kafka-coordination-tour --bin kraft`

#![allow(
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    reason = "a program, which has the standard library"
)]

#[path = "kraft/simulation.rs"]
pub(crate) mod simulation;

use bytes::Bytes;
use kafka_coordination::kraft::log::{
    ControlRecord, OffsetAndEpoch, SnapshotHeader, SnapshotReader, decode_log_batches,
    encode_data_batch, encode_log_batch, encode_snapshot_footer, encode_snapshot_header,
};
use kafka_coordination::kraft::message::{
    Acknowledge, AddVoter, LogBatch, Node, RemoveVoter, Request, Response,
};
use kafka_coordination::kraft::voters::{
    DirectoryId, Endpoint, Endpoints, KRaftVersion, ReplicaKey, SupportedVersions, VoterNode,
    VoterSet,
};
use kafka_coordination::kraft::{
    ChangeError, Correlation, Discard, ElectionState, Persist, QuorumConfig, Recovery, Replica,
    ReplicaConfig, ReplicaEffect, Reply,
};
use kafka_coordination::{Clock, Monotonic, Random, RequestId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::io;

pub(crate) type Result<T, E = Box<dyn std::error::Error>> = std::result::Result<T, E>;

/// The number of records between two snapshots. A real host takes many thousands.
const RECORDS_PER_SNAPSHOT: i64 = 10;

fn main() -> Result<()> {
    simulation::run()
}

/// The storage of one node. Apart from `append`, each change is durable when its call returns.
pub(crate) trait Disk {
    fn directory_id(&self) -> io::Result<Option<DirectoryId>>;
    fn store_directory_id(&mut self, id: DirectoryId) -> io::Result<()>;

    fn election(&self) -> io::Result<Option<ElectionState>>;
    /// Replaces the election state atomically. `ElectionState::to_file` gives its bytes.
    fn store_election(&mut self, persist: &Persist) -> io::Result<()>;

    /// Whole batches, from the first one that has an offset at or above `from`: at least one, and
    /// more while they fit into 1 MiB. The result is empty at the end of the log.
    fn read_log(&self, from: i64) -> io::Result<Bytes>;
    fn append(&mut self, last_offset: i64, batch: &[u8]) -> io::Result<()>;
    fn sync_log(&mut self) -> io::Result<()>;
    /// Deletes the batches that have an offset at or above `end_offset`, the last one first.
    /// Returns the last offset that is left.
    fn truncate_log(&mut self, end_offset: i64) -> io::Result<Option<i64>>;
    /// Deletes the batches that end below `offset`, in any order.
    fn delete_log_before(&mut self, offset: i64) -> io::Result<()>;

    /// The id and the size of each snapshot.
    fn snapshots(&self) -> BTreeMap<OffsetAndEpoch, u64>;
    /// At most `length` bytes of a snapshot, from `position` on.
    fn read_snapshot(&self, id: OffsetAndEpoch, position: u64, length: usize) -> io::Result<Bytes>;
    /// Stores a snapshot atomically, as by a rename.
    fn store_snapshot(&mut self, id: OffsetAndEpoch, bytes: &[u8]) -> io::Result<()>;
    fn delete_snapshots_before(&mut self, id: OffsetAndEpoch) -> io::Result<()>;
}

/// What a node receives. The network gives each request an id that is unique on this node.
#[derive(Debug)]
pub(crate) enum Input {
    /// A request of another node, with the cluster id of that node.
    Request(RequestId, Box<str>, Request),
    /// The response to an [`Output::Send`], or `Response::Failed` if its connection has failed.
    Response(Correlation, Response),
    /// The replica's `next_deadline` has come.
    Timeout,
    CreateTopic(RequestId, Bytes),
    AddVoter(RequestId, VoterNode),
    RemoveVoter(RequestId, ReplicaKey),
}

/// What a node sends.
#[derive(Debug)]
pub(crate) enum Output {
    /// A request for the node at this address. Send the own cluster id with it.
    Send(Correlation, Node, Request),
    Response(RequestId, Response),
    TopicCreation(RequestId, Outcome),
    VoterChange(RequestId, Result<(), ChangeError>),
}

/// The response to [`Input::CreateTopic`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Created,
    AlreadyExists,
    /// Nothing was written. The client retries, at the leader.
    Rejected,
    /// The topic may still be created. A retry finds out.
    Unknown,
}

/// One node. After an error of any method, drop it, and start a new one on the same disk.
pub(crate) struct Host<D, R> {
    pub(crate) replica: Replica,
    /// The state machine. It can lag behind the quorum, also on a leader that is cut off.
    pub(crate) topics: BTreeSet<Bytes>,
    /// The messages to send, in order.
    pub(crate) outputs: Vec<Output>,
    disk: D,
    random: R,
    /// The end offset and the epoch of the last batch in `topics`.
    applied: OffsetAndEpoch,
    /// The epoch that this node leads, once `topics` has all records of earlier epochs.
    leader_epoch: Option<i32>,
    /// The open writes, by the offset and the epoch of their record.
    writes: BTreeMap<OffsetAndEpoch, (RequestId, Bytes)>,
    /// The operator's requests that await their reply. All others are from other nodes.
    voter_changes: BTreeSet<RequestId>,
    /// The snapshot that is being downloaded.
    download: Vec<u8>,
}

/// Gives a new disk its identity. A node that has lost its disk gets a new one, and is then no voter.
pub(crate) fn format(disk: &mut impl Disk, random: &mut impl Random) -> Result<DirectoryId> {
    if disk.directory_id()?.is_some() {
        return Err("the disk is formatted already".into());
    }
    let directory_id = DirectoryId::random(random);
    disk.store_directory_id(directory_id)?;
    Ok(directory_id)
}

/// Stores the bootstrap checkpoint. Each first voter gets the same one, and no later node gets any.
pub(crate) fn bootstrap(disk: &mut impl Disk, voters: VoterSet, now: Timestamp) -> Result<()> {
    if disk.election()?.is_some() {
        return Err("the node has run before".into());
    }
    let header = SnapshotHeader {
        last_contained_log_timestamp: now,
        kraft_version: KRaftVersion::V1,
        voters: Some(voters),
    };
    let id = OffsetAndEpoch::BOOTSTRAP;
    Ok(disk.store_snapshot(id, &encode_snapshot(id, &header, &BTreeSet::new(), now)?)?)
}

impl<D: Disk, R: Random> Host<D, R> {
    /// Starts a node, for the first time or after a crash. `nodes` has the address of each node.
    pub(crate) fn start(
        (cluster_id, node_id): (&str, i32),
        endpoint: Endpoint,
        nodes: &[Endpoint],
        mut disk: D,
        mut random: R,
        clock: &impl Clock,
    ) -> Result<Self> {
        let quorum = QuorumConfig {
            local_id: Some(node_id),
            local_directory_id: disk.directory_id()?.ok_or("the disk is not formatted")?,
            local_endpoints: Endpoints::new([endpoint.clone()]),
            supported_versions: SupportedVersions::ALL,
            election_timeout_ms: 1_000,
            fetch_timeout_ms: 2_000,
        };
        let mut config = ReplicaConfig::new(quorum, cluster_id, endpoint.listener);
        config.bootstrap = (2..).zip(nodes).map(|(id, node)| Node::at(-id, node)).collect();
        config.validate()?;

        let mut recovery = Recovery::new(VoterSet::empty());
        for id in disk.snapshots().into_keys() {
            recovery.add_snapshot(id, control_records(&disk.read_snapshot(id, 0, usize::MAX)?)?)?;
        }
        let mut offset = 0;
        while let batches @ [.., last] = &read_batches(&disk, offset)?[..] {
            batches.iter().try_for_each(|batch| recovery.add_batch(batch))?;
            offset = last.last_offset + 1;
        }
        let (storage, obsolete) = recovery.finish(disk.election()?);
        discard(&mut disk, obsolete)?;
        disk.sync_log()?;
        let replica = Replica::start(config, storage, &mut random, clock.monotonic())?;

        let mut host = Self {
            replica,
            topics: BTreeSet::new(),
            outputs: Vec::new(),
            disk,
            random,
            applied: OffsetAndEpoch::BOOTSTRAP,
            leader_epoch: None,
            writes: BTreeMap::new(),
            voter_changes: BTreeSet::new(),
            download: Vec::new(),
        };
        host.handle(Input::Timeout, clock)?;
        Ok(host)
    }

    /// Handles one input and all its effects. Afterwards, send the outputs, and set a timer to the
    /// replica's `next_deadline`.
    pub(crate) fn handle(&mut self, input: Input, clock: &impl Clock) -> Result<()> {
        let (replica, random, now) = (&mut self.replica, &mut self.random, clock.monotonic());
        match input {
            Input::Request(id, cluster_id, request) => {
                let size = |snapshot| self.disk.snapshots().get(&snapshot).copied();
                replica.handle_request(id, &cluster_id, &request, size, random, now);
            }
            Input::Response(correlation, response) => {
                replica.handle_response(correlation, response, random, now);
            }
            Input::Timeout => replica.handle_timeout(random, now),
            Input::CreateTopic(id, name) => {
                if let Err(outcome) = self.create_topic(id, name, now) {
                    self.outputs.push(Output::TopicCreation(id, outcome));
                }
            }
            Input::AddVoter(id, VoterNode { key: voter, endpoints, .. }) => {
                let acknowledge = Acknowledge::Committed;
                let request = AddVoter { cluster_id: None, voter, endpoints, acknowledge };
                replica.handle_add_voter(id, &request, random, now);
                self.voter_changes.insert(id);
            }
            // A leader that crashes while it removes itself can block all elections. So it resigns,
            // and the operator retries at its successor.
            Input::RemoveVoter(id, voter) if Some(voter) == replica.config().quorum.local_key() => {
                let _was_no_leader = replica.resign(replica.epoch(), now);
                self.outputs.push(Output::VoterChange(id, Err(ChangeError::NotLeader)));
            }
            Input::RemoveVoter(id, voter) => {
                let request = RemoveVoter { cluster_id: None, voter };
                replica.handle_remove_voter(id, &request, random, now);
                self.voter_changes.insert(id);
            }
        }
        while let Some(effect) = self.replica.poll_effect() {
            self.execute(effect, clock)?;
        }
        if let Some(fatal) = self.replica.fatal() {
            return Err((*fatal).into());
        }
        self.make_snapshot_if_due(clock.timestamp())
    }

    /// Starts the write, or returns the response if there is nothing to wait for.
    fn create_topic(&mut self, id: RequestId, name: Bytes, now: Monotonic) -> Result<(), Outcome> {
        let epoch = self.leader_epoch.ok_or(Outcome::Rejected)?;
        // This read may be stale. Its result holds all the same, because no topic is ever deleted.
        if self.topics.contains(&name) {
            return Err(Outcome::AlreadyExists);
        }
        // `topics` has only committed names, so the open writes must be checked too.
        if self.writes.values().any(|(_, open)| *open == name) {
            return Err(Outcome::Rejected);
        }
        let prepared = self.replica.prepare_append(epoch, vec![name.clone()], now);
        let offset = prepared.map_err(|_| Outcome::Rejected)?;
        self.replica.schedule_append(now).map_err(|_| Outcome::Rejected)?;
        self.writes.insert(OffsetAndEpoch::new(offset, epoch), (id, name));
        Ok(())
    }

    fn execute(&mut self, effect: ReplicaEffect, clock: &impl Clock) -> Result<()> {
        match effect {
            ReplicaEffect::Persist(persist) => self.disk.store_election(&persist)?,
            ReplicaEffect::Send { correlation, to, request } => {
                self.outputs.push(Output::Send(correlation, to, request));
            }
            ReplicaEffect::Reply { request, reply: Reply::VoterChange { result, .. } }
                if self.voter_changes.remove(&request) =>
            {
                self.outputs.push(Output::VoterChange(request, result));
            }
            ReplicaEffect::Reply { request, reply } => self.reply(request, reply)?,
            ReplicaEffect::Append(batch) => {
                let mut bytes = Vec::new();
                encode_log_batch(&batch, clock.timestamp(), &mut bytes)?;
                self.disk.append(batch.last_offset, &bytes)?;
            }
            ReplicaEffect::Flush { end_offset } => {
                self.disk.sync_log()?;
                self.replica.flushed(end_offset, &mut self.random, clock.monotonic());
            }
            ReplicaEffect::Truncate { end_offset } => {
                let start = self.replica.log().start_offset();
                let end = self.disk.truncate_log(end_offset)?.map_or(start, |last| last + 1);
                self.replica.truncated(end, &mut self.random, clock.monotonic());
            }
            ReplicaEffect::OpenSnapshot(_) | ReplicaEffect::DropSnapshot => self.download.clear(),
            ReplicaEffect::WriteSnapshot(bytes) => self.download.extend_from_slice(&bytes),
            ReplicaEffect::InstallSnapshot(id) => {
                let bytes = std::mem::take(&mut self.download);
                // This also checks the whole snapshot: a corrupt one must not replace the log.
                let records = control_records(&bytes)?;
                self.disk.store_snapshot(id, &bytes)?;
                discard(&mut self.disk, Discard::WholeLog(id))?;
                self.replica.snapshot_installed(id, records, &mut self.random, clock.monotonic());
            }
            ReplicaEffect::LoadSnapshot(id) => {
                self.topics.clear();
                for batch in decode_log_batches(&self.disk.read_snapshot(id, 0, usize::MAX)?) {
                    self.apply(&batch?)?;
                }
                self.applied = id;
                self.replica.applied(id.offset, &mut self.random, clock.monotonic());
            }
            ReplicaEffect::Deliver { from, to } => {
                self.deliver(from, to)?;
                self.replica.applied(to, &mut self.random, clock.monotonic());
            }
            ReplicaEffect::LeaderChanged { leader_id, epoch } => {
                let is_local = leader_id == self.replica.config().quorum.local_id;
                self.leader_epoch = is_local.then_some(epoch);
                for (id, _) in std::mem::take(&mut self.writes).into_values() {
                    self.outputs.push(Output::TopicCreation(id, Outcome::Unknown));
                }
            }
            ReplicaEffect::StartEpoch { .. } | ReplicaEffect::HighWatermark(_) => {}
            effect => return Err(format!("this host does not execute {effect:?}").into()),
        }
        Ok(())
    }

    fn reply(&mut self, id: RequestId, reply: Reply) -> Result<()> {
        let mut bytes = Bytes::new();
        if let Some(read) = reply.records_to_read() {
            bytes = self.disk.read_log(read.from)?;
        }
        if let Some(read) = reply.snapshot_to_read() {
            let length = read.length.min(1 << 20);
            bytes = self.disk.read_snapshot(read.snapshot, read.position.try_into()?, length)?;
        }
        self.outputs.push(Output::Response(id, reply.into_response(bytes)?));
        Ok(())
    }

    fn deliver(&mut self, mut from: i64, to: i64) -> Result<()> {
        while from < to {
            let batches = read_batches(&self.disk, from)?;
            if batches.first().is_none_or(|first| first.base_offset != from) {
                return Err(format!("the log has no batch at offset {from}").into());
            }
            for batch in batches.iter().take_while(|batch| batch.base_offset < to) {
                self.apply(batch)?;
                from = batch.last_offset + 1;
                self.applied = OffsetAndEpoch::new(from, batch.epoch);
                // The epoch tells an own record from one of another leader at the same offset.
                let at = |offset| OffsetAndEpoch::new(offset, batch.epoch);
                for record in (batch.base_offset..from).map(at) {
                    if let Some((id, _)) = self.writes.remove(&record) {
                        self.outputs.push(Output::TopicCreation(id, Outcome::Created));
                    }
                }
            }
        }
        Ok(())
    }

    /// A committed record cannot be refused: each node applies it, again after each restart.
    fn apply(&mut self, batch: &LogBatch) -> Result<()> {
        self.topics.extend(batch.values()?.iter().map(|name| Bytes::copy_from_slice(name)));
        Ok(())
    }

    fn make_snapshot_if_due(&mut self, now: Timestamp) -> Result<()> {
        let previous = self.replica.log().latest_snapshot().unwrap_or(OffsetAndEpoch::BOOTSTRAP);
        let id = self.applied;
        let is_due = id.offset - previous.offset >= RECORDS_PER_SNAPSHOT;
        if !is_due || !self.replica.may_make_snapshot(id) {
            return Ok(());
        }
        let header = self.replica.control_log().snapshot_header(id.offset, now)?;
        self.disk.store_snapshot(id, &encode_snapshot(id, &header, &self.topics, now)?)?;
        self.replica.snapshot_made(id);
        // The log stays from the previous snapshot on, for followers that are slightly behind.
        if self.replica.delete_before(previous) {
            discard(&mut self.disk, Discard::Before(previous))?;
        }
        Ok(())
    }
}

fn discard(disk: &mut impl Disk, obsolete: Discard) -> io::Result<()> {
    let (log_start_offset, snapshot) = match obsolete {
        Discard::Nothing => return Ok(()),
        Discard::Before(snapshot) => (snapshot.offset, snapshot),
        Discard::WholeLog(snapshot) => (i64::MAX, snapshot),
    };
    disk.delete_log_before(log_start_offset)?;
    disk.delete_snapshots_before(snapshot)
}

fn read_batches(disk: &impl Disk, from: i64) -> Result<Vec<LogBatch>> {
    Ok(decode_log_batches(&disk.read_log(from)?).collect::<Result<_, _>>()?)
}

fn control_records(snapshot: &[u8]) -> Result<Vec<ControlRecord>> {
    Ok(SnapshotReader::open(snapshot)?.control_records()?)
}

/// A snapshot is a header with the voters, the state as data batches, and a footer.
fn encode_snapshot(
    id: OffsetAndEpoch,
    header: &SnapshotHeader,
    topics: &BTreeSet<Bytes>,
    now: Timestamp,
) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut offset = encode_snapshot_header(header, id.epoch, now, &mut bytes)?;
    for names in Vec::from_iter(topics).chunks(1_000) {
        encode_data_batch(offset, id.epoch, now, names, &mut bytes)?;
        offset += i64::try_from(names.len())?;
    }
    encode_snapshot_footer(offset, id.epoch, now, &mut bytes)?;
    Ok(bytes)
}
