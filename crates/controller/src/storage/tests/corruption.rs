//! Corruption that a crash cannot cause, and data directories that must be rejected.

use super::{NOW, TempDir, append, batch, snapshot};
use crate::random::SystemRandom;
use crate::storage::{Disk, Identity, InitialVoters, METADATA_LOG_DIR, Recovered};
use kafka_coordination::kraft::format::InitialQuorum;
use kafka_coordination::kraft::log::{OffsetAndEpoch, encode_snapshot_footer};
use kafka_coordination::kraft::voters::{Endpoint, KRaftVersion, VoterSet};
use kafka_coordination::kraft::{ElectionState, Persist};
use std::fs;

#[test]
fn a_corrupt_batch_fails_recovery_and_the_log_is_unchanged() {
    let dir = TempDir::new("middle");
    let mut disk = dir.open().unwrap().disk;
    append(&mut disk, 1, 3);
    let election = ElectionState::with_elected_leader(1, 1, None, []).unwrap();
    disk.persist(&Persist { election, version: KRaftVersion::V1 }).unwrap();
    drop(disk);
    let log = dir.file("00000000000000000000.log");
    let intact = fs::read(&log).unwrap();
    for position in 0..intact.len() {
        let mut bytes = intact.clone();
        bytes[position] ^= 0x40;
        fs::write(&log, &bytes).unwrap();
        assert!(dir.open().is_err(), "byte {position}");
        assert!(fs::read(&log).unwrap() == bytes, "byte {position}");
    }
}

#[test]
fn a_directory_that_lacks_a_file_is_rejected() {
    let dir = TempDir::new("missing-file");
    let Recovered { mut disk, meta, .. } = dir.open().unwrap();
    append(&mut disk, 1, 1);
    let election = ElectionState::with_elected_leader(1, 1, None, []).unwrap();
    disk.persist(&Persist { election, version: KRaftVersion::V1 }).unwrap();
    drop(disk);
    let required = [dir.file("00000000000000000000.log"), dir.0.join("meta.properties")];
    for file in required.iter().chain([&dir.0.join(METADATA_LOG_DIR)]) {
        let moved_path = dir.0.join("away");
        fs::rename(file, &moved_path).unwrap();
        assert!(dir.open().is_err(), "without {}", file.display());
        fs::rename(&moved_path, file).unwrap();
    }
    fs::copy(&required[0], dir.file("00000000000000000002.log")).unwrap();
    assert!(dir.open().is_err(), "two segments, of which only one would be read");
    fs::remove_file(dir.file("00000000000000000002.log")).unwrap();
    let Recovered { meta: recovered_meta, storage, .. } = dir.open().unwrap();
    assert_eq!((recovered_meta, storage.log.end_offset()), (meta, 3));
}

#[test]
fn a_directory_that_an_older_kafka_formatted_is_accepted() {
    let dir = TempDir::new("older");
    drop(dir.open().unwrap());
    fs::remove_dir_all(dir.0.join(METADATA_LOG_DIR)).unwrap();
    fs::write(dir.0.join("bootstrap.checkpoint"), "").unwrap();
    assert_eq!(dir.open().unwrap().storage.log.end_offset(), 0);
}

#[test]
fn a_corrupt_snapshot_does_not_replace_the_log() {
    let dir = TempDir::new("corrupt-snapshot");
    let Recovered { mut disk, storage, .. } = dir.open().unwrap();
    append(&mut disk, 1, 1);
    let log = fs::read(dir.file("00000000000000000000.log")).unwrap();
    let id = OffsetAndEpoch::new(100, 2);
    let intact = snapshot(id, storage.control.voters());
    let mut flipped = intact.clone();
    flipped[intact.len() / 2] ^= 1;
    // The footer is a batch of its own.
    let footer_start = intact.len() - footer_length();
    for bytes in [&flipped[..], &intact[..intact.len() - 1], &intact[..footer_start], &[]] {
        disk.snapshots.begin_receiving(id).unwrap();
        disk.snapshots.write_chunk(bytes).unwrap();
        assert!(disk.snapshots.finish_receiving().is_err(), "{} bytes", bytes.len());
        assert!(!disk.snapshots.ids().contains(&id));
    }
    drop(disk);
    let path = dir.file("00000000000000000100-0000000002.checkpoint");
    for bytes in [&flipped[..], &intact[..footer_start], &[]] {
        fs::write(&path, bytes).unwrap();
        assert!(dir.open().is_err(), "{} bytes", bytes.len());
        assert_eq!(fs::read(dir.file("00000000000000000000.log")).unwrap(), log);
    }
    fs::write(&path, &intact).unwrap();
    assert_eq!(dir.open().unwrap().storage.log.start_offset(), 100);
}

fn footer_length() -> usize {
    let mut bytes = Vec::new();
    encode_snapshot_footer(0, 0, NOW, &mut bytes).unwrap();
    bytes.len()
}

#[test]
fn formatting_requires_a_quorum_and_a_valid_cluster_id() {
    let dir = TempDir::new("invalid-format");
    let try_format = |cluster_id: Option<&str>, quorum| {
        let identity = Identity {
            node_id: 1,
            cluster_id: cluster_id.map(str::to_owned),
            advertised: Endpoint::new("CONTROLLER", "localhost", 9093),
        };
        let initial_voters = InitialVoters { quorum, ..InitialVoters::default() };
        let random = &mut SystemRandom::new();
        Disk::open(&dir.0, &identity, &initial_voters, VoterSet::empty(), NOW, random).is_ok()
    };
    assert!(!try_format(Some("cluster"), InitialQuorum::Unspecified), "no bootstrap servers");
    assert!(!try_format(None, InitialQuorum::Standalone), "no cluster id");
    assert!(!try_format(Some(""), InitialQuorum::Standalone), "the empty cluster id");
    assert!(
        !try_format(Some("a\nnode.id=2"), InitialQuorum::Standalone),
        "a newline in the cluster id"
    );
    assert!(!dir.0.join("meta.properties").exists());
    assert!(try_format(Some("cluster"), InitialQuorum::Standalone));
}

#[test]
fn a_refused_start_repairs_nothing() {
    let dir = TempDir::new("refused");
    drop(dir.open().unwrap());
    for suffix in [".log", ".log.new", "-0000000001.checkpoint.part", "-0000000000.checkpoint"] {
        fs::write(dir.file(&format!("00000000000000000000{suffix}")), "torn").unwrap();
    }
    dir.assert_refused();
}

/// Kafka and earlier releases flush records, and leave the recovery point as it is.
#[test]
fn a_flipped_bit_above_an_outdated_recovery_point_is_no_lost_sector() {
    let dir = TempDir::new("outdated-recovery-point");
    let mut disk = dir.open().unwrap().disk;
    let (log, mut ends) = (dir.file("00000000000000000000.log"), Vec::new());
    for count in (1..4).cycle().take(64) {
        disk.log.append(&batch(disk.log.end_offset(), 1, count)).unwrap();
        ends.push(fs::read(&log).unwrap().len());
    }
    drop(disk);
    let intact = fs::read(&log).unwrap();
    // Neither the zeros with which each batch starts explain it, nor those after the log.
    for zeros in [0, 1024] {
        for end in &ends[..ends.len() - 1] {
            let mut bytes = [&intact[..], &vec![0; zeros]].concat();
            bytes[end - 5] ^= 1;
            fs::write(&log, bytes).unwrap();
            assert!(dir.open().is_err(), "the batch before byte {end}, with {zeros} zeros");
        }
    }
}
