//! Recovery of the data directory after a crash.

mod corruption;
mod power_failure;
#[path = "../../../../tests/support/seed.rs"]
mod seed;
mod simulation;

use super::disk::injection::Machine;
use super::{Disk, Identity, InitialVoters, METADATA_LOG_DIR, Recovered};
use crate::random::SystemRandom;
use kafka_coordination::kraft::format::InitialQuorum;
use kafka_coordination::kraft::log::{
    ControlRecord, OffsetAndEpoch, SnapshotHeader, encode_control_batch, encode_data_batch,
    encode_snapshot_footer, encode_snapshot_header,
};
use kafka_coordination::kraft::voters::{Endpoint, KRaftVersion, VoterSet};
use kafka_coordination::kraft::{ElectionState, Persist};
use kafka_coordination::{Random, Timestamp};
use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

const NOW: Timestamp = Timestamp::from_millis(1_000);

/// A temporary directory, which is deleted on drop.
struct TempDir(PathBuf);

impl TempDir {
    fn new(name: &str) -> Self {
        Self::within(&std::env::temp_dir(), name)
    }

    fn within(parent: &Path, name: &str) -> Self {
        let unique = format!("kafka-coordination-{}-{name}", std::process::id());
        Self(parent.join(unique))
    }

    /// The root of a simulated disk, in memory if possible, and a data directory that it lacks yet.
    fn on_faulty_disk(name: &str, seed: u64) -> (Self, Self) {
        let parents = ["/dev/shm".into(), std::env::temp_dir()];
        let mut roots = parents.iter().map(|it| Self::within(it, name));
        let root = roots.find(|it| fs::create_dir(&it.0).is_ok()).unwrap();
        Machine::new(&root.0, seed).swap();
        let dir = Self(root.0.join("new/data"));
        (root, dir)
    }

    /// Opens the directory. A new one is formatted for a standalone node.
    fn open(&self) -> io::Result<Recovered> {
        self.open_with(&mut SystemRandom::new())
    }

    fn open_with(&self, random: &mut impl Random) -> io::Result<Recovered> {
        self.open_as(Some("cluster"), random)
    }

    fn open_as(&self, cluster_id: Option<&str>, random: &mut impl Random) -> io::Result<Recovered> {
        let identity = Identity {
            node_id: 1,
            cluster_id: cluster_id.map(str::to_owned),
            advertised: Endpoint::new("CONTROLLER", "localhost", 9093),
        };
        let bootstrap = "localhost:9093".parse().unwrap();
        let initial_voters = InitialVoters {
            quorum: InitialQuorum::Standalone,
            bootstrap,
            ..InitialVoters::default()
        };
        Disk::open(&self.0, &identity, &initial_voters, VoterSet::empty(), NOW, random)
    }

    /// Writes `meta.properties` as Kafka 3.3 to 3.6 do, with `value` as the escaped cluster id.
    fn write_meta_without_directory_id(&self, value: &str) {
        let content =
            format!("#\n#Mon Jan 02 10:00:00 UTC 2023\nnode.id=1\nversion=1\ncluster.id={value}\n");
        super::replace(&self.0.join("meta.properties"), content.as_bytes()).unwrap();
    }

    /// Asserts that a start finds corruption, and changes no file.
    #[track_caller]
    fn assert_refused(&self) {
        let read = |path: PathBuf| (path.clone(), fs::read(path).ok());
        let contents = || -> BTreeMap<_, _> {
            let entries = [&self.0, &self.file("")].map(|it| fs::read_dir(it).unwrap());
            entries.into_iter().flatten().map(|it| read(it.unwrap().path())).collect()
        };
        let before = contents();
        assert_eq!(self.open().unwrap_err().kind(), io::ErrorKind::InvalidData);
        assert!(contents() == before, "a refused start has changed a file");
    }

    fn file(&self, name: &str) -> PathBuf {
        self.0.join(METADATA_LOG_DIR).join(name)
    }

    fn files(&self) -> Vec<String> {
        let entries = fs::read_dir(self.0.join(METADATA_LOG_DIR)).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let mut names: Vec<_> = names.collect();
        names.sort();
        names
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn batch(base_offset: i64, epoch: i32, count: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_data_batch(base_offset, epoch, NOW, vec!["value"; count], &mut bytes).unwrap();
    bytes
}

/// Appends batches of three records at the log end offset.
fn append(disk: &mut Disk, epoch: i32, batches: usize) {
    for _ in 0..batches {
        let bytes = batch(disk.log.end_offset(), epoch, 3);
        disk.log.append(&bytes).unwrap();
    }
    disk.log.flush().unwrap();
}

fn snapshot(id: OffsetAndEpoch, voters: &VoterSet) -> Vec<u8> {
    let header = SnapshotHeader {
        last_contained_log_timestamp: NOW,
        kraft_version: KRaftVersion::V1,
        voters: Some(voters.clone()),
    };
    let mut bytes = Vec::new();
    let next = encode_snapshot_header(&header, id.epoch, NOW, &mut bytes).unwrap();
    encode_snapshot_footer(next, id.epoch, NOW, &mut bytes).unwrap();
    bytes
}

#[test]
fn a_new_directory_is_formatted_once() {
    let dir = TempDir::new("formatted");
    let Recovered { meta, disk, storage, truncated_bytes } = dir.open().unwrap();
    assert_eq!((meta.node_id, meta.cluster_id.as_str(), truncated_bytes), (1, "cluster", 0));
    let voters = storage.control.voters();
    assert_eq!(
        voters.keys().map(|key| (key.id, key.directory_id)).collect::<Vec<_>>(),
        [(1, Some(meta.directory_id))]
    );
    assert_eq!((storage.log.end_offset(), storage.election), (0, None));
    assert!(dir.open().is_err(), "another process has the lock");
    drop(disk);
    assert_eq!(dir.open().unwrap().meta, meta);
    assert_eq!(
        dir.files(),
        ["00000000000000000000-0000000000.checkpoint", "00000000000000000000.log"]
    );
}

#[test]
fn a_log_truncated_at_any_byte_keeps_its_complete_batches() {
    let dir = TempDir::new("truncated-anywhere");
    let mut disk = dir.open().unwrap().disk;
    let log = dir.file("00000000000000000000.log");
    let mut batch_ends = Vec::new();
    for _ in 0..3 {
        append(&mut disk, 1, 1);
        batch_ends.push(fs::metadata(&log).unwrap().len());
    }
    drop(disk);
    let intact = fs::read(&log).unwrap();
    for length in 0..=intact.len() {
        fs::write(&log, &intact[..length]).unwrap();
        let Recovered { disk, storage, truncated_bytes, .. } = dir.open().unwrap();
        let kept = batch_ends.iter().filter(|end| **end <= length as u64).count();
        assert_eq!(storage.log.end_offset(), 3 * i64::try_from(kept).unwrap(), "{length} bytes");
        assert_eq!(storage.control.next_offset(), storage.log.end_offset());
        let torn_bytes = length as u64 - kept.checked_sub(1).map_or(0, |last| batch_ends[last]);
        assert_eq!(truncated_bytes, torn_bytes);
        assert_eq!(fs::metadata(&log).unwrap().len(), length as u64 - torn_bytes);
        drop(disk);
    }
}

#[test]
fn meta_properties_is_read_as_java_reads_it() {
    let dir = TempDir::new("properties");
    let meta = dir.open().unwrap().meta;
    let path = dir.0.join("meta.properties");
    let properties = fs::read_to_string(&path).unwrap();
    for content in [
        format!("node.id=2\n{properties}").into_bytes(),
        properties.replace('=', ": ").into_bytes(),
        properties.replace('=', " ").into_bytes(),
        properties.replace('\n', "\r").into_bytes(),
        properties.replace("#\n", "\u{feff}").into_bytes(),
        properties.replace("=cluster", "=cl\\\r\n   \\u0075ster").into_bytes(),
        [b"# caf\xe9\\\n", properties.replace("#\n", "").as_bytes()].concat(),
    ] {
        fs::write(&path, &content).unwrap();
        assert_eq!(dir.open().unwrap().meta, meta, "{}", content.escape_ascii());
    }
    fs::write(&path, format!("{properties}node.id=2\n")).unwrap();
    assert!(dir.open().is_err(), "the last value of a key wins");
}

#[test]
fn a_missing_directory_id_is_generated_once_and_the_cluster_id_stays() {
    let dir = TempDir::new("no-directory-id");
    append(&mut dir.open().unwrap().disk, 1, 1);
    let start = |cluster_id| dir.open_as(cluster_id, &mut SystemRandom::new());
    for (value, id) in [
        ("cluster", "cluster"),
        ("", ""),
        (r"north\r", "north\r"),
        (r"\ a\\b ", r" a\b "),
        (r"\u00E9\uD83D\uDE00", "\u{e9}\u{1f600}"),
        // Kafka writes UTF-8, and reads it as Latin-1.
        ("\u{e9}", "\u{c3}\u{a9}"),
    ] {
        dir.write_meta_without_directory_id(value);
        let first = start(None).unwrap().meta;
        assert_eq!(first.cluster_id, id);
        let Recovered { meta, storage, .. } = start(Some(id)).unwrap();
        assert_eq!((meta, storage.log.end_offset()), (first, 3));
    }
}

#[test]
fn a_refused_start_stores_no_directory_id() {
    let dir = TempDir::new("refused-directory-id");
    drop(dir.open().unwrap());
    for value in ["another", "", "cluster\ndirectory.id=", "cluster\ndirectory.id=x"] {
        dir.write_meta_without_directory_id(value);
        dir.assert_refused();
    }
    dir.write_meta_without_directory_id("cluster");
    fs::write(dir.file("quorum-state"), "torn").unwrap();
    dir.assert_refused();
}

/// `--initial-controllers` takes such an id, though Kafka reserves it.
#[test]
fn a_low_directory_id_and_blanks_after_numbers_are_accepted() {
    let dir = TempDir::new("low-directory-id");
    drop(dir.open().unwrap());
    let content =
        "cluster.id=cluster\ndirectory.id=AAAAAAAAAAAAAAAAAAAAAQ \nnode.id=1 \nversion=1\t\n";
    fs::write(dir.0.join("meta.properties"), content).unwrap();
    assert_eq!(dir.open().unwrap().meta.directory_id.as_u128(), 1);
}

#[test]
fn the_voter_set_is_recovered_from_the_log() {
    let dir = TempDir::new("voters");
    let Recovered { mut disk, storage, .. } = dir.open().unwrap();
    let voters = storage.control.voters().clone();
    let other = "2@localhost:9094:AAAAAAAAAAcAAAAAAAAAyQ"
        .parse::<kafka_coordination::kraft::format::DynamicVoter>();
    let two_voters = voters.add_voter(other.unwrap().to_voter_node(&"CONTROLLER".into())).unwrap();
    append(&mut disk, 1, 1);
    let mut bytes = Vec::new();
    let records = [ControlRecord::Voters(two_voters.clone())];
    encode_control_batch(3, 1, NOW, &records, &mut bytes).unwrap();
    disk.log.append(&bytes).unwrap();
    drop(disk);
    let Recovered { mut disk, storage, .. } = dir.open().unwrap();
    assert_eq!((storage.control.voters(), storage.control.voters_offset()), (&two_voters, Some(3)));
    assert_eq!(disk.log.truncate(3).unwrap(), 3);
    drop(disk);
    assert_eq!(dir.open().unwrap().storage.control.voters(), &voters);
}

#[test]
fn the_election_state_survives_a_restart() {
    let dir = TempDir::new("election-state");
    let Recovered { disk, meta, .. } = dir.open().unwrap();
    let key = kafka_coordination::kraft::voters::ReplicaKey::new(2, meta.directory_id);
    let election = ElectionState::with_voted_candidate(7, key, []).unwrap();
    disk.persist(&Persist { election: election.clone(), version: KRaftVersion::V1 }).unwrap();
    drop(disk);
    // A crash while the next election state was being written.
    fs::write(dir.file("quorum-state.tmp"), "{").unwrap();
    assert_eq!(dir.open().unwrap().storage.election, Some(election));
    fs::write(dir.file("quorum-state"), "{").unwrap();
    assert!(dir.open().is_err(), "an unreadable election state is an error");
}

#[test]
fn a_log_is_truncated_at_a_batch_boundary() {
    let dir = TempDir::new("truncated");
    let mut disk = dir.open().unwrap().disk;
    append(&mut disk, 1, 3);
    assert_eq!(disk.log.truncate(7).unwrap(), 6);
    append(&mut disk, 2, 1);
    drop(disk);
    let storage = dir.open().unwrap().storage;
    assert_eq!((storage.log.end_offset(), storage.log.last_fetched_epoch()), (9, 2));
    assert_eq!(storage.log.end_offset_for_epoch(1), OffsetAndEpoch::new(6, 1));
}

#[test]
fn the_log_before_a_snapshot_is_deleted() {
    let dir = TempDir::new("dropped");
    let Recovered { mut disk, storage, .. } = dir.open().unwrap();
    append(&mut disk, 1, 3);
    let id = OffsetAndEpoch::new(6, 1);
    disk.snapshots.write(id, &snapshot(id, storage.control.voters())).unwrap();
    disk.delete_before(id).unwrap();
    append(&mut disk, 1, 1);
    assert_eq!(disk.log.read(6, 1).unwrap(), batch(6, 1, 3));
    drop(disk);
    let storage = dir.open().unwrap().storage;
    assert_eq!((storage.log.start_offset(), storage.log.end_offset()), (6, 12));
    assert_eq!(storage.log.snapshots(), [id]);
    assert_eq!(
        dir.files(),
        ["00000000000000000006-0000000001.checkpoint", "00000000000000000006.log"]
    );
}

#[test]
fn a_crash_while_deleting_the_log_prefix_loses_no_records() {
    let dir = TempDir::new("prefix-deletion");
    let Recovered { mut disk, storage, .. } = dir.open().unwrap();
    append(&mut disk, 1, 3);
    let id = OffsetAndEpoch::new(6, 1);
    disk.snapshots.write(id, &snapshot(id, storage.control.voters())).unwrap();
    let old_segment = fs::read(dir.file("00000000000000000000.log")).unwrap();
    let bootstrap_checkpoint =
        fs::read(dir.file("00000000000000000000-0000000000.checkpoint")).unwrap();
    disk.delete_before(id).unwrap();
    drop(disk);
    fs::write(dir.file("00000000000000000000.log"), &old_segment).unwrap();
    fs::write(dir.file("00000000000000000000-0000000000.checkpoint"), bootstrap_checkpoint)
        .unwrap();
    let Recovered { disk, storage, .. } = dir.open().unwrap();
    assert_eq!((storage.log.start_offset(), storage.log.end_offset()), (6, 9));
    assert_eq!(
        dir.files(),
        ["00000000000000000006-0000000001.checkpoint", "00000000000000000006.log"]
    );
    drop(disk);
    // A crash before the new segment was renamed.
    fs::rename(dir.file("00000000000000000006.log"), dir.file("00000000000000000006.log.new"))
        .unwrap();
    fs::write(dir.file("00000000000000000000.log"), old_segment).unwrap();
    let storage = dir.open().unwrap().storage;
    assert_eq!((storage.log.start_offset(), storage.log.end_offset()), (0, 9));
}

#[test]
fn a_snapshot_ahead_of_the_log_replaces_it() {
    let dir = TempDir::new("ahead");
    let Recovered { mut disk, storage, .. } = dir.open().unwrap();
    append(&mut disk, 1, 1);
    let id = OffsetAndEpoch::new(50, 4);
    let bytes = snapshot(id, storage.control.voters());
    disk.snapshots.begin_receiving(id).unwrap();
    disk.snapshots.write_chunk(&bytes[..70]).unwrap();
    drop(disk);
    // The partial snapshot is discarded.
    let mut disk = dir.open().unwrap().disk;
    assert_eq!(
        (disk.log.end_offset(), disk.snapshots.ids()),
        (3, &[OffsetAndEpoch::BOOTSTRAP][..])
    );
    disk.snapshots.begin_receiving(id).unwrap();
    disk.snapshots.write_chunk(&bytes[..70]).unwrap();
    disk.snapshots.write_chunk(&bytes[70..]).unwrap();
    disk.snapshots.finish_receiving().unwrap();
    drop(disk);
    // The process ended before the log was replaced.
    let Recovered { mut disk, storage, .. } = dir.open().unwrap();
    assert_eq!((storage.log.start_offset(), storage.log.end()), (50, id));
    append(&mut disk, 4, 1);
    drop(disk);
    assert_eq!(dir.open().unwrap().storage.log.end_offset(), 53);
}

#[test]
fn a_log_with_a_missing_prefix_is_rejected() {
    let dir = TempDir::new("start");
    drop(dir.open().unwrap());
    fs::write(dir.file("00000000000000000006.log"), batch(6, 1, 3)).unwrap();
    assert!(dir.open().is_err());
    assert!(dir.files().contains(&"00000000000000000000.log".to_owned()), "nothing is deleted");
}

#[test]
fn a_log_of_several_segments_is_rejected_with_what_to_do() {
    let dir = TempDir::new("segments");
    append(&mut dir.open().unwrap().disk, 1, 2);
    fs::write(dir.file("00000000000000000006.log"), batch(6, 1, 3)).unwrap();
    dir.assert_refused();
    let error = dir.open().unwrap_err().to_string();
    assert!(error.contains("join the quorum with an empty directory"), "{error}");
}

/// Kafka trusts that file, although this node may have truncated an epoch that it lists.
#[test]
fn kafkas_file_of_epochs_is_deleted_at_the_start() {
    let dir = TempDir::new("epochs");
    append(&mut dir.open().unwrap().disk, 1, 2);
    let epochs = dir.file("leader-epoch-checkpoint");
    fs::write(&epochs, "0\n2\n1 0\n2 6\n").unwrap();
    assert_eq!(dir.open().unwrap().storage.log.end_offset(), 6);
    assert!(!epochs.exists());
}

#[test]
fn another_nodes_directory_is_rejected() {
    let dir = TempDir::new("other");
    drop(dir.open().unwrap());
    let meta = dir.0.join("meta.properties");
    let content = fs::read_to_string(&meta).unwrap();
    fs::write(&meta, content.replace("node.id=1", "node.id=2")).unwrap();
    assert!(dir.open().is_err());
    fs::write(&meta, content.replace("cluster.id=cluster", "cluster.id=another")).unwrap();
    assert!(dir.open().is_err());
    fs::write(&meta, content).unwrap();
    OpenOptions::new().append(true).open(&meta).unwrap().write_all(b"more=1\n").unwrap();
    assert!(dir.open().is_ok(), "unknown properties are ignored");
}

#[test]
fn whole_batches_are_read_up_to_a_limit() {
    let dir = TempDir::new("read");
    let mut disk = dir.open().unwrap().disk;
    append(&mut disk, 1, 3);
    let size = batch(0, 1, 3).len();
    for (from, limit, batches) in [
        (0, 0, 1),
        (0, size, 1),
        (0, 2 * size - 1, 1),
        (0, 2 * size, 2),
        (4, 1 << 20, 2),
        (9, 1, 0),
    ] {
        let bytes = disk.log.read(from, limit).unwrap();
        assert_eq!(bytes.len(), batches * size, "from {from} up to {limit} bytes");
    }
}

#[test]
fn a_lock_is_released_though_a_child_process_has_a_copy_of_its_file() {
    let dir = TempDir::new("copied-lock");
    let lock = super::lock(&dir.0).unwrap();
    let _copy = lock.0.try_clone().unwrap();
    drop(lock);
    super::lock(&dir.0).unwrap();
}
