//! The host of a `Replica`. It executes the replica's effects on a [`Disk`] and the state machine,
//! and leaves the messages in its outputs. `docs/modules/kraft-host.md` explains each step.

use super::error::{BoxError, Error, ErrorKind};
use super::machine::{self, SnapshotWriter, StateMachine};
use bytes::Bytes;
use kafka_coordination::kraft::format::{Address, DynamicVoter};
use kafka_coordination::kraft::log::{
    ControlRecord, OffsetAndEpoch, SnapshotHeader, SnapshotReader, decode_log_batches,
    encode_log_batch,
};
use kafka_coordination::kraft::message::{Answer, LogBatch, Node, Request, Response};
use kafka_coordination::kraft::voters::{
    DirectoryId, KRaftVersion, ListenerName, VoterNode, VoterSet,
};
use kafka_coordination::kraft::{
    Correlation, Discard, ElectionState, Fatal, Persist, QuorumConfig, Recovery, Replica,
    ReplicaConfig, ReplicaEffect, Reply, Storage,
};
use kafka_coordination::{Clock, ErrorCode, Monotonic, Random, RequestId, Timestamp};
use std::collections::BTreeMap;
use std::str::FromStr;
use std::{fmt, io};

pub(crate) type Result<T, E = BoxError> = std::result::Result<T, E>;

pub(crate) const LISTENER: &str = "CONTROLLER";
pub(crate) const DEFAULT_FETCH_TIMEOUT_MS: u32 = 2_000;
/// The longest time that a fetch waits at the leader, in all releases.
pub(crate) const MAX_FETCH_WAIT_MS: u32 = 500;
/// A download is kept in memory.
const MAX_DOWNLOAD_BYTES: usize = 1 << 30;
const DIVERGED: &str = "the node does not start while its directory has the file `diverged`. Its log \
    has committed records that the leader lacks, so keep this disk. If the leader is right, move the \
    directory aside, and join with a new one. If this log is right, stop the nodes that have the other \
    log, and only then delete that file. A node cannot rebuild a quorum from one disk";

#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    /// The least number of records between two snapshots.
    pub(crate) records_per_snapshot: u32,
    /// How long a snapshot and the log after it stay once there is a newer one. A download that takes
    /// longer can start again for ever.
    pub(crate) snapshot_retention_ms: u32,
    /// The other timeouts follow from it, in the proportions of Kafka's defaults.
    pub(crate) fetch_timeout_ms: u32,
    /// How long a command waits for later ones. Those that have arrived share its batch anyway.
    pub(crate) append_linger_ms: u32,
}

/// Whose disk this is.
#[derive(Clone, Debug)]
pub(crate) struct Identity {
    pub(crate) cluster_id: String,
    pub(crate) node: DynamicVoter,
}

/// The text of the file `identity`.
impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}\n{}", self.node, self.cluster_id)
    }
}

impl FromStr for Identity {
    type Err = BoxError;

    fn from_str(text: &str) -> Result<Self> {
        let lines = text.strip_suffix('\n').and_then(|text| text.split_once('\n'));
        let (node, cluster_id) = lines.ok_or("it is cut short")?;
        Ok(Self { cluster_id: cluster_id.into(), node: node.parse()? })
    }
}

/// The storage of one node. Apart from `append`, each change is durable when its call returns.
pub(crate) trait Disk {
    fn identity(&self) -> io::Result<Option<Identity>>;
    fn store_identity(&mut self, identity: &Identity) -> io::Result<()>;

    fn election(&self) -> io::Result<Option<ElectionState>>;
    /// Replaces the election state atomically. `ElectionState::to_file` gives its bytes.
    fn store_election(&mut self, persist: &Persist) -> io::Result<()>;

    /// Whether the disk has the marker of `Fatal::Diverged`. Only an operator deletes it.
    fn is_diverged(&self) -> io::Result<bool>;
    /// Tries until the marker is stored: a supervisor would restart a node that exits without it.
    fn mark_diverged(&mut self);

    /// The node may have acknowledged all records below this offset.
    fn synced_end_offset(&self) -> io::Result<i64>;
    /// Replaces that offset atomically.
    fn store_synced_end_offset(&mut self, offset: i64) -> io::Result<()>;

    /// Whole batches, from the first one that has an offset at or above `from`: at least one, and
    /// more while they fit into 1 MiB. The result is empty at the end of the log, which is before
    /// its first torn or damaged batch.
    fn read_log(&self, from: i64) -> io::Result<Bytes>;
    fn append(&mut self, batch: &LogBatch, bytes: &[u8]) -> io::Result<()>;
    fn sync_log(&mut self) -> io::Result<()>;
    /// Deletes all that is after the end of the log, and then the batches that have an offset at or
    /// above `end_offset`, the last one first.
    fn truncate_log(&mut self, end_offset: i64) -> io::Result<()>;
    /// Deletes the batches that end below `offset`, in any order. Those in a file with later
    /// batches may stay.
    fn delete_log_before(&mut self, offset: i64) -> io::Result<()>;

    /// The id and the size of each snapshot.
    fn snapshots(&self) -> BTreeMap<OffsetAndEpoch, u64>;
    /// At most `length` bytes of a snapshot, from `position` on.
    fn read_snapshot(&self, id: OffsetAndEpoch, position: u64, length: usize) -> io::Result<Bytes>;
    /// Stores a snapshot atomically, as by a rename.
    fn store_snapshot(&mut self, id: OffsetAndEpoch, bytes: &[u8]) -> io::Result<()>;
    fn delete_snapshots_before(&mut self, id: OffsetAndEpoch) -> io::Result<()>;
}

/// What a node sends.
#[derive(Debug)]
pub(crate) enum Output {
    /// A request for the node at this address.
    Send(Correlation, Node, Request),
    /// The reply to a request of the quorum, and the bytes that were read for it.
    Reply(RequestId, Reply, Bytes),
    Outcome(RequestId, Outcome),
}

/// What has become of a client's command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The command is committed, and this is the response of the state machine.
    Applied(Bytes),
    /// Nothing was written. The client retries, at the leader.
    Rejected,
    /// The command may still be applied, so a retry can apply it twice.
    Unknown,
}

/// One node. Pass an input to it or to its replica, and then call `execute_effects`. After an error,
/// drop the node, and start a new one on the same disk.
pub(crate) struct Host<D, R, S> {
    pub(crate) replica: Replica,
    pub(crate) identity: Identity,
    /// It can lag behind the quorum, also on a leader that is cut off. It is dropped before `disk`,
    /// so that no other node starts there while it lives.
    pub(crate) state: S,
    /// The messages to send, in order.
    pub(crate) outputs: Vec<Output>,
    pub(crate) disk: D,
    pub(crate) random: R,
    /// The end offset and the epoch of the last batch in `state`.
    pub(crate) applied: OffsetAndEpoch,
    /// The epoch that this node leads, once `state` has all records of earlier epochs.
    pub(crate) leader_epoch: Option<i32>,
    /// Whether the replica has completed its shutdown.
    pub(crate) is_shut_down: bool,
    settings: Settings,
    /// The first high watermark that a leader has named since the start.
    catch_up_offset: Option<i64>,
    /// The highest one.
    leader_high_watermark: i64,
    /// The open commands, by the offset and the epoch of their record.
    commands: BTreeMap<OffsetAndEpoch, RequestId>,
    /// The snapshot that is being downloaded.
    download: Vec<u8>,
    /// When to delete what is older than this snapshot.
    next_deletion: Option<(Monotonic, OffsetAndEpoch)>,
}

/// Gives a new disk its identity. A node that has lost its disk gets a new one, and is then no voter.
pub(crate) fn format(
    disk: &mut impl Disk,
    (cluster_id, node_id): (&str, i32),
    address: Address,
    random: &mut impl Random,
) -> Result<DynamicVoter> {
    let node = DynamicVoter::new(node_id, address.host, address.port, DirectoryId::random(random))
        .map_err(|error| Error::new(ErrorKind::InvalidInput, error.to_string()))?;
    store_new_identity(disk, &Identity { cluster_id: cluster_id.into(), node: node.clone() })?;
    Ok(node)
}

pub(crate) fn store_new_identity(disk: &mut impl Disk, identity: &Identity) -> Result<()> {
    check_not_diverged(disk)?;
    if disk.identity()?.is_some() || disk.election()?.is_some() {
        return Err(Error::new(ErrorKind::AlreadyFormatted, "the disk is formatted already").into());
    }
    let host = identity.node.host();
    if host.parse().is_ok_and(|ip: std::net::IpAddr| ip.is_unspecified()) {
        tracing::warn!("{host} is a wildcard, at which no other machine reaches a node");
    }
    disk.store_synced_end_offset(0)?;
    Ok(disk.store_identity(identity)?)
}

/// Stores the bootstrap checkpoint. Each first voter gets the same one, and no later node gets any.
pub(crate) fn bootstrap(disk: &mut impl Disk, voters: VoterSet, now: Timestamp) -> Result<()> {
    check_not_diverged(disk)?;
    let node = identity(disk)?.node;
    if !voters.is_voter(&voter_node(&node).key) {
        let message = format!("this node, {node}, is not among the first voters");
        return Err(Error::new(ErrorKind::InvalidInput, message).into());
    }
    if disk.election()?.is_some() {
        let message = "the node has run before. Keep this disk: a new quorum needs new ones";
        return Err(Error::new(ErrorKind::AlreadyFormatted, message).into());
    }
    let header = SnapshotHeader {
        last_contained_log_timestamp: now,
        kraft_version: KRaftVersion::V1,
        voters: Some(voters),
    };
    let id = OffsetAndEpoch::BOOTSTRAP;
    Ok(disk.store_snapshot(id, &SnapshotWriter::new(&header, id.epoch, now)?.finish()?)?)
}

pub(crate) fn identity(disk: &impl Disk) -> Result<Identity> {
    let not_formatted = || Error::new(ErrorKind::NotFormatted, "the disk is not formatted");
    Ok(disk.identity()?.ok_or_else(not_formatted)?)
}

pub(crate) fn voter_node(node: &DynamicVoter) -> VoterNode {
    node.to_voter_node(&ListenerName::new(LISTENER))
}

/// A voter as `format` has returned it.
pub(crate) fn dynamic_voter(voter: &VoterNode) -> Result<DynamicVoter> {
    let at = voter.endpoints.get(&ListenerName::new(LISTENER)).ok_or("a voter has no address")?;
    let directory_id = voter.key.directory_id.ok_or("a voter has no directory id")?;
    Ok(DynamicVoter::new(voter.key.id, &*at.host, at.port, directory_id)?)
}

impl<D: Disk, R: Random, S: StateMachine> Host<D, R, S> {
    /// Starts a node, for the first time or after a crash. `nodes` has the address of each node.
    pub(crate) fn start(
        settings: Settings,
        nodes: &[Address],
        state: S,
        mut disk: D,
        mut random: R,
        clock: &impl Clock,
    ) -> Result<Self> {
        check_not_diverged(&disk)?;
        let identity = identity(&disk)?;
        let config = replica_config(settings, &identity, nodes)?;
        let (storage, obsolete) = recover(&disk).map_err(|error| {
            format!("{error}. If the disk is damaged, keep it, and add a new one as a new voter")
        })?;
        let end_offset = storage.log.end_offset();
        // If the last sync of this offset has failed, the disk can still have a higher one.
        lower_synced_end_offset(&mut disk, end_offset)?;
        discard(&mut disk, obsolete)?;
        disk.truncate_log(end_offset)?;
        sync(&mut disk, end_offset)?;
        let replica = Replica::start(config, storage, &mut random, clock.monotonic())?;

        let mut host = Self {
            replica,
            identity,
            state,
            outputs: Vec::new(),
            disk,
            random,
            applied: OffsetAndEpoch::BOOTSTRAP,
            leader_epoch: None,
            is_shut_down: false,
            settings,
            catch_up_offset: None,
            leader_high_watermark: 0,
            commands: BTreeMap::new(),
            download: Vec::new(),
            next_deletion: None,
        };
        // A persistent store can be ahead, and the replica loads nothing if there is no snapshot.
        host.restore(host.replica.log().latest_snapshot().unwrap_or(OffsetAndEpoch::BOOTSTRAP))?;
        host.replica.handle_timeout(&mut host.random, clock.monotonic());
        host.execute_effects(clock)?;
        Ok(host)
    }

    /// Whether `state` has had all that was committed when this node first reached a leader.
    pub(crate) fn is_caught_up(&self) -> bool {
        self.catch_up_offset.is_some_and(|offset| self.applied.offset >= offset)
    }

    /// How many records are known to be committed, and are not in `state` yet.
    pub(crate) fn lag(&self) -> i64 {
        let committed = self.leader_high_watermark.max(self.replica.log().high_watermark());
        (committed - self.applied.offset).max(0)
    }

    pub(crate) fn handle_response(
        &mut self,
        sent: Correlation,
        response: Response,
        now: Monotonic,
    ) {
        // The replica's own high watermark is never above the end of its log, however short that is.
        if let Response::Fetch(Answer { partition: Some(fetched), .. }) = &response
            && fetched.error == ErrorCode::None
        {
            let high_watermark = fetched.body.high_watermark.filter(|&offset| offset > 0);
            self.catch_up_offset = self.catch_up_offset.or(high_watermark);
            self.leader_high_watermark =
                self.leader_high_watermark.max(high_watermark.unwrap_or(0));
        }
        self.replica.handle_response(sent, response, &mut self.random, now);
    }

    /// Appends a command, and returns its offset unless it is rejected. An [`Output::Outcome`] with
    /// this id follows. The command must fit into a batch, or each retry is rejected too.
    pub(crate) fn submit(&mut self, id: RequestId, command: Bytes, now: Monotonic) -> Option<i64> {
        let Some(record) = self.append(command, now) else {
            self.outputs.push(Output::Outcome(id, Outcome::Rejected));
            return None;
        };
        self.commands.insert(record, id);
        Some(record.offset)
    }

    fn append(&mut self, command: Bytes, now: Monotonic) -> Option<OffsetAndEpoch> {
        let epoch = self.leader_epoch?;
        let offset = self.replica.prepare_append(epoch, vec![command], now).ok()?;
        self.replica.schedule_append(now).ok()?;
        Some(OffsetAndEpoch::new(offset, epoch))
    }

    /// Afterwards, send the outputs, and set a timer to the replica's `next_deadline`.
    pub(crate) fn execute_effects(&mut self, clock: &impl Clock) -> Result<()> {
        // After a fatal error, an effect that fails must not keep the node from storing its marker.
        while self.replica.fatal().is_none()
            && let Some(effect) = self.replica.poll_effect()
        {
            self.execute(effect, clock)?;
        }
        match self.replica.fatal() {
            Some(fatal @ Fatal::Diverged { .. }) => {
                self.disk.mark_diverged();
                return Err(Error::new(ErrorKind::Diverged, format!("{fatal}: {DIVERGED}")).into());
            }
            Some(fatal) => return Err((*fatal).into()),
            None => {}
        }
        self.delete_old_records_if_due(clock.monotonic())?;
        self.make_snapshot_if_due(clock)
    }

    fn execute(&mut self, effect: ReplicaEffect, clock: &impl Clock) -> Result<()> {
        match effect {
            ReplicaEffect::Persist(persist) => self.disk.store_election(&persist)?,
            ReplicaEffect::Send { correlation, to, request } => {
                self.outputs.push(Output::Send(correlation, to, request));
            }
            ReplicaEffect::Reply { request, reply } => self.reply(request, reply)?,
            ReplicaEffect::Append(batch) => {
                let mut bytes = Vec::new();
                encode_log_batch(&batch, clock.timestamp(), &mut bytes)?;
                self.disk.append(&batch, &bytes)?;
            }
            ReplicaEffect::Flush { end_offset } => {
                sync(&mut self.disk, end_offset)?;
                self.replica.flushed(end_offset, &mut self.random, clock.monotonic());
            }
            ReplicaEffect::Truncate { end_offset } => {
                // Only whole batches are deleted, so the log can end earlier.
                let deleted = read_batches(&self.disk, end_offset)?;
                let end_offset = deleted.first().map_or(end_offset, |first| first.base_offset);
                lower_synced_end_offset(&mut self.disk, end_offset)?;
                self.disk.truncate_log(end_offset)?;
                self.replica.truncated(end_offset, &mut self.random, clock.monotonic());
            }
            ReplicaEffect::OpenSnapshot(_) | ReplicaEffect::DropSnapshot => self.download.clear(),
            ReplicaEffect::WriteSnapshot(bytes) => {
                if self.download.len() + bytes.len() > MAX_DOWNLOAD_BYTES {
                    return Err("the leader's snapshot is larger than `MAX_DOWNLOAD_BYTES`".into());
                }
                self.download.extend_from_slice(&bytes);
            }
            ReplicaEffect::InstallSnapshot(id) => {
                let bytes = std::mem::take(&mut self.download).into();
                // This also checks the whole snapshot: a corrupt one must not replace the log.
                let records = control_records(&bytes)?;
                // Once it is stored, the snapshot replaces the log, which may be longer.
                lower_synced_end_offset(&mut self.disk, id.offset)?;
                self.disk.store_snapshot(id, &bytes)?;
                discard(&mut self.disk, Discard::WholeLog(id))?;
                sync(&mut self.disk, id.offset)?;
                self.replica.snapshot_installed(id, records, &mut self.random, clock.monotonic());
            }
            ReplicaEffect::LoadSnapshot(id) => {
                // The start has restored the latest snapshot already.
                if id != self.applied {
                    self.restore(id)?;
                }
                self.replica.applied(id.offset, &mut self.random, clock.monotonic());
            }
            ReplicaEffect::Deliver { from, to } => {
                self.deliver(from, to)?;
                self.replica.applied(to, &mut self.random, clock.monotonic());
            }
            ReplicaEffect::LeaderChanged { leader_id, epoch } => {
                let is_local = leader_id == self.replica.config().quorum.local_id;
                self.leader_epoch = is_local.then_some(epoch);
                for id in std::mem::take(&mut self.commands).into_values() {
                    self.outputs.push(Output::Outcome(id, Outcome::Unknown));
                }
                if is_local {
                    self.catch_up_offset = Some(self.applied.offset);
                }
            }
            ReplicaEffect::ShutdownCompleted { .. } => self.is_shut_down = true,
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
        self.outputs.push(Output::Reply(id, reply, bytes));
        Ok(())
    }

    fn restore(&mut self, id: OffsetAndEpoch) -> Result<()> {
        let mut records = Vec::new();
        // `kafka-storage format` writes records into this checkpoint, which were never committed.
        if id != OffsetAndEpoch::BOOTSTRAP {
            records = data_records(&self.disk.read_snapshot(id, 0, usize::MAX)?)?;
        }
        machine::restore(&mut self.state, id.offset, records)?;
        self.applied = id;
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
            }
        }
        Ok(())
    }

    fn apply(&mut self, batch: &LogBatch) -> Result<()> {
        for (offset, command) in (batch.base_offset..).zip(batch.values()?) {
            let response = machine::call("apply", offset, || self.state.apply(offset, &command))?;
            // The epoch tells an own record from one of another leader at the same offset.
            if let Some(id) = self.commands.remove(&OffsetAndEpoch::new(offset, batch.epoch)) {
                self.outputs.push(Output::Outcome(id, Outcome::Applied(response.into())));
            }
        }
        Ok(())
    }

    fn make_snapshot_if_due(&mut self, clock: &impl Clock) -> Result<()> {
        let previous = self.replica.log().latest_snapshot().unwrap_or(OffsetAndEpoch::BOOTSTRAP);
        let (id, now) = (self.applied, clock.timestamp());
        let is_due = id.offset - previous.offset >= self.settings.records_per_snapshot.into();
        // Each snapshot is the whole state, so none is added while an older one awaits its deletion.
        if !is_due || self.next_deletion.is_some() || !self.replica.may_make_snapshot(id) {
            return Ok(());
        }
        let header = self.replica.control_log().snapshot_header(id.offset, now)?;
        let mut snapshot = SnapshotWriter::new(&header, id.epoch, now)?;
        machine::call("snapshot", id.offset, || self.state.snapshot(id.offset, &mut snapshot))?;
        let bytes = snapshot.finish()?;
        self.disk.store_snapshot(id, &bytes)?;
        self.replica.snapshot_made(id);
        let retention_ms = self.settings.snapshot_retention_ms.into();
        self.next_deletion = Some((clock.monotonic().saturating_add(retention_ms), id));
        if bytes.len() > MAX_DOWNLOAD_BYTES {
            tracing::warn!(
                bytes = bytes.len(),
                "the snapshot is larger than `MAX_DOWNLOAD_BYTES`: a node that needs it will stop"
            );
        }
        Ok(())
    }

    fn delete_old_records_if_due(&mut self, now: Monotonic) -> io::Result<()> {
        if let Some((_, id)) = self.next_deletion.take_if(|(time, _)| *time <= now)
            && self.replica.delete_before(id)
        {
            discard(&mut self.disk, Discard::Before(id))?;
        }
        Ok(())
    }
}

fn replica_config(
    settings: Settings,
    identity: &Identity,
    nodes: &[Address],
) -> Result<ReplicaConfig> {
    let Identity { cluster_id, node } = identity;
    let VoterNode { endpoints, supported_versions, .. } = voter_node(node);
    let timeout_ms = settings.fetch_timeout_ms;
    let quorum = QuorumConfig {
        local_id: Some(node.node_id()),
        local_directory_id: node.directory_id(),
        local_endpoints: endpoints,
        supported_versions,
        election_timeout_ms: timeout_ms / 2,
        fetch_timeout_ms: timeout_ms,
    };
    let mut config = ReplicaConfig::new(quorum, &**cluster_id, ListenerName::new(LISTENER));
    let nodes = (2..).zip(nodes.iter().cloned());
    config.bootstrap =
        nodes.map(|(id, Address { host, port })| Node { id: -id, host, port }).collect();
    config.request_timeout_ms = timeout_ms;
    config.election_backoff_max_ms = timeout_ms / 2;
    config.retry_backoff_ms = timeout_ms / 100;
    // A leader with a shorter timeout would resign while this node's fetch waits.
    config.fetch_max_wait_ms = MAX_FETCH_WAIT_MS.min(timeout_ms / 4);
    config.append_linger_ms = settings.append_linger_ms;
    // A follower drops a response that takes longer than a request may, so a slow link needs small batches.
    config.max_batch_bytes = 2 << 20;
    config.max_batches = 80;
    config.validate()?;
    Ok(config)
}

/// A replica starts without its high watermark, so it would delete the records that the leader lacks.
pub(crate) fn check_not_diverged(disk: &impl Disk) -> Result<()> {
    if disk.is_diverged()? { Err(Error::new(ErrorKind::Diverged, DIVERGED).into()) } else { Ok(()) }
}

/// Reads all that is stored. It changes nothing, so a damaged disk stays as it is.
fn recover(disk: &impl Disk) -> Result<(Storage, Discard)> {
    let mut recovery = Recovery::new(VoterSet::empty());
    for id in disk.snapshots().into_keys() {
        let records = control_records(&disk.read_snapshot(id, 0, usize::MAX)?);
        recovery.add_snapshot(id, records.map_err(|error| format!("snapshot {id}: {error}"))?)?;
    }
    let synced = disk.synced_end_offset()?;
    let mut offset = 0;
    while let batches @ [.., last] = &read_batches(disk, offset)?[..] {
        // After a failed sync, later batches can be read, but no sync will ever write them.
        for batch in batches.iter().filter(|batch| batch.base_offset < synced) {
            recovery.add_batch(batch)?;
        }
        offset = last.last_offset + 1;
    }
    let (storage, obsolete) = recovery.finish(disk.election()?);
    // The node would vote as if it still had its records, or vote twice in one epoch.
    let end = storage.log.end_offset();
    if end < synced {
        return Err(format!("the log ends at offset {end}, but was synced up to {synced}").into());
    }
    if end > 0 && storage.election.is_none() {
        return Err("the election state is lost".into());
    }
    Ok((storage, obsolete))
}

/// Call it before the replica may acknowledge the records below `end_offset`.
fn sync(disk: &mut impl Disk, end_offset: i64) -> io::Result<()> {
    disk.sync_log()?;
    disk.store_synced_end_offset(end_offset)
}

/// Call it before the log gets shorter. After a crash, that would otherwise look like damage.
fn lower_synced_end_offset(disk: &mut impl Disk, end_offset: i64) -> io::Result<()> {
    disk.store_synced_end_offset(disk.synced_end_offset()?.min(end_offset))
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

fn control_records(snapshot: &Bytes) -> Result<Vec<ControlRecord>> {
    // The reader verifies only the checksums of data batches, which do not cover their offsets.
    data_records(snapshot)?;
    Ok(SnapshotReader::open(snapshot)?.control_records()?)
}

pub(crate) fn data_records(snapshot: &Bytes) -> Result<Vec<Bytes>> {
    let mut records = Vec::new();
    for batch in decode_log_batches(snapshot) {
        records.extend(batch?.values()?);
    }
    Ok(records)
}
