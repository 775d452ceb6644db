//! Power failures, also after a process has ended between two file operations.

use super::{TempDir, append, batch};
use crate::storage::disk::injection::{self, Fault, Loss};
use kafka_coordination::kraft::voters::KRaftVersion;
use kafka_coordination::kraft::{ElectionState, Persist};
use std::fs;
use std::path::Path;

#[test]
fn the_identity_and_the_vote_that_a_start_has_found_after_a_kill_are_durable() {
    let election = ElectionState::with_elected_leader(1, 1, None, []).unwrap();
    let persist = Persist { election, version: KRaftVersion::V1 };
    for operations in 0.. {
        let (_root, dir) = TempDir::on_faulty_disk("found", 0);
        injection::schedule(Fault::Kill, operations, 1);
        if dir.open().and_then(|it| it.disk.persist(&persist)).is_ok() {
            break;
        }
        injection::clear();
        let start = || dir.open().map(|it| (it.meta, it.storage.election)).unwrap();
        let found = start();
        injection::power_failure(Loss::DataAndNames);
        assert_eq!(start(), found, "killed after {operations} operations");
    }
}

#[test]
fn a_generated_directory_id_is_durable_wherever_a_start_was_killed() {
    for operations in 0.. {
        let (_root, dir) = TempDir::on_faulty_disk("generated-id", 0);
        drop(dir.open().unwrap());
        dir.write_meta_without_directory_id("cluster");
        injection::schedule(Fault::Kill, operations, 1);
        let first = dir.open().map(|it| it.meta);
        injection::clear();
        let was_killed = first.is_err();
        let found = first.unwrap_or_else(|_| dir.open().unwrap().meta);
        injection::power_failure(Loss::DataAndNames);
        assert_eq!(dir.open().unwrap().meta, found, "killed after {operations} operations");
        if !was_killed {
            break;
        }
    }
}

#[test]
fn formatting_is_repeated_or_complete_whichever_names_are_lost() {
    for seed in 0..8 {
        for operations in 0.. {
            let (_root, dir) = TempDir::on_faulty_disk("formatting", seed);
            injection::schedule(Fault::Kill, operations, 1);
            if dir.open().is_ok() {
                break;
            }
            injection::clear();
            injection::power_failure(Loss::Reordered);
            assert_eq!(dir.open().unwrap().storage.control.voters().keys().count(), 1);
        }
    }
}

#[test]
fn no_log_outlives_the_identity_that_a_killed_start_has_written() {
    for (seed, operations) in (0..96).zip((0..6).cycle()) {
        let (_root, dir) = TempDir::on_faulty_disk("killed-twice", seed);
        let kill_start = |operations| {
            injection::schedule(Fault::Kill, operations, 1);
            assert!(dir.open().is_err());
            injection::clear();
        };
        (0..99).take_while(|_| !dir.0.join("meta.properties").exists()).for_each(kill_start);
        kill_start(operations);
        injection::power_failure(Loss::Random);
        dir.open().unwrap();
    }
}

#[test]
fn the_records_that_a_start_has_found_after_a_failed_fsync_are_durable() {
    let (_root, dir) = TempDir::on_faulty_disk("failed-fsync", 0);
    let mut disk = dir.open().unwrap().disk;
    disk.log.append(&batch(0, 1, 3)).unwrap();
    injection::fail_next_fsync();
    assert!(disk.log.flush().is_err());
    drop(disk);
    injection::exhaust_disk(&dir.0);
    assert_eq!(dir.open().unwrap().storage.log.end_offset(), 3);
    injection::power_failure(Loss::Data);
    assert_eq!(dir.open().unwrap().storage.log.end_offset(), 3);
}

#[test]
fn a_lost_sector_ends_the_log_only_above_the_recovery_point() {
    let dir = TempDir::new("lost-sector");
    let mut disk = dir.open().unwrap().disk;
    append(&mut disk, 1, 20);
    disk.log.append(&batch(60, 1, 300)).unwrap();
    drop(disk);
    let log = dir.file("00000000000000000000.log");
    let intact = fs::read(&log).unwrap();
    let fill_sector = |index: usize, byte| {
        let mut bytes = intact.clone();
        bytes[512 * index..][..512].fill(byte);
        fs::write(&log, bytes).unwrap();
    };
    let (flushed, unflushed) = (1, intact.len() / 512 - 2);
    for (index, byte) in [(flushed, 0), (unflushed, 1)] {
        fill_sector(index, byte);
        dir.assert_refused();
    }
    fill_sector(unflushed, 0);
    assert_eq!(dir.open().unwrap().storage.log.end_offset(), 60);

    fill_sector(unflushed, 0);
    fs::remove_file(dir.0.join("metadata-recovery-point")).unwrap();
    dir.assert_refused();
}

#[test]
fn the_marker_of_a_divergence_is_durable_also_on_a_disk_that_is_full_or_fails() {
    let faults: [fn(&Path); 4] = [
        |_| {},
        injection::exhaust_disk,
        |_| injection::fail_after(0, 1),
        // The second fsync is that of the directory.
        |_| injection::schedule(Fault::FsyncIo, 1, 1),
    ];
    for inject in faults {
        let (_root, dir) = TempDir::on_faulty_disk("diverged", 0);
        let mut disk = dir.open().unwrap().disk;
        append(&mut disk, 1, 1);
        inject(&dir.0);
        let refusal = disk.mark_diverged().to_string();
        assert!(!injection::has_pending_failures());
        drop(disk);
        injection::clear();
        injection::power_failure(Loss::DataAndNames);
        dir.assert_refused();
        assert_eq!(dir.open().unwrap_err().to_string(), refusal);
        fs::remove_file(dir.0.join("diverged")).unwrap();
        assert_eq!(dir.open().unwrap().storage.log.end_offset(), 3);
    }
}
