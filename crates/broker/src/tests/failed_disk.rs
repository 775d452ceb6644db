//! A single node after a file operation has failed.

use super::client::batch;
use super::configs::create_with;
use super::crash::Directory;
use super::disk::{offsets_after, start};
use super::error_codes::{KAFKA_STORAGE_ERROR, OFFSET_OUT_OF_RANGE};
use super::producers::new_producer;
use super::retention::delete;
use crate::scheduler;
use crate::storage::disk;
use crate::storage::disk::injection::{self, Fault, Loss};
use std::fs;

#[tokio::test]
async fn any_error_of_an_fsync_stops_the_recovery_point_and_makes_the_shutdown_unclean() {
    let directory = Directory::new("failed-fsync").unwrap();
    let (test_broker, mut client) = start(&directory).await;
    let topic = create_with(&mut client, "t", &[("segment.ms", "1")]).await.unwrap();
    for timestamp in [1, 10] {
        client.produce(&topic, 0, batch(&[timestamp], 10).unwrap()).await.unwrap();
    }
    injection::fail_next_fsync();
    (0..2).for_each(|_| scheduler::flush_logs(&test_broker.broker.topics()));
    let closed = test_broker.broker.metadata_source.local().unwrap().close();
    injection::clear();
    let stored = fs::read_to_string(directory.path().join("recovery-point-offset-checkpoint"));
    assert!(!stored.unwrap().contains("t 0 1") && closed.is_err());
}

/// A write that finds no space is repeated with the reserve, but an fsync that finds none has failed.
#[tokio::test]
async fn no_shutdown_is_clean_if_one_of_its_fsyncs_fails() {
    for fsyncs in 0.. {
        let directory = Directory::new("failed-shutdown").unwrap();
        let (test_broker, mut client) = start(&directory).await;
        let topic = client.create("t", 1).await.unwrap();
        client.produce(&topic, 0, batch(&[1], 10).unwrap()).await.unwrap();
        injection::schedule(Fault::FsyncNoSpace, fsyncs, 1);
        let closed = test_broker.broker.metadata_source.local().unwrap().close();
        let has_failed = !injection::has_pending_failures();
        injection::clear();
        assert_eq!(closed.is_err(), has_failed, "after {fsyncs} fsyncs");
        if !has_failed {
            break;
        }
    }
}

#[tokio::test]
async fn no_log_start_offset_depends_on_records_that_a_failed_fsync_may_have_lost() {
    for is_retention in [false, true] {
        let directory = Directory::new("failed-deletion").unwrap();
        let (test_broker, mut client) = start(&directory).await;
        let topic = create_with(&mut client, "t", &[("retention.bytes", "0")]).await.unwrap();
        client.produce(&topic, 0, batch(&[1], 10).unwrap()).await.unwrap();
        let copy = directory.copy_as_if_crashed("failed-deletion-copy").unwrap();
        client.produce(&topic, 0, batch(&[2, 3], 10).unwrap()).await.unwrap();
        let broker = &test_broker.broker;
        if is_retention {
            scheduler::enforce_retention(&broker.topics());
        }
        injection::fail_next_fsync();
        for is_retry in [false, true] {
            if is_retention {
                assert_eq!(broker.logs.checkpoint(&broker.replicas).is_ok(), is_retry);
            } else {
                assert_eq!(delete(&mut client, 2, &topic, 2).await.unwrap().0, KAFKA_STORAGE_ERROR);
            }
        }
        injection::clear();
        // The checkpoint is durable, and all later changes of the log are lost.
        let name = "log-start-offset-checkpoint";
        let checkpoint = disk::read(&directory.path().join(name)).unwrap();
        fs::write(copy.path().join(name), checkpoint.unwrap_or_default()).unwrap();
        injection::track_flushes(copy.path());
        assert_eq!(offsets_after(Loss::Data, &copy), (0, 1));
    }
}

/// An append to the same file would depend on pages that the failed fsync may have dropped.
#[tokio::test]
async fn the_journal_is_written_anew_after_a_failed_fsync() {
    use std::os::unix::fs::MetadataExt;

    let directory = Directory::new("failed-journal").unwrap();
    let (_test_broker, mut client) = start(&directory).await;
    let path = directory.path().join("metadata.journal");
    let failed = fs::File::open(&path).unwrap();
    injection::fail_next_fsync();
    assert!(disk::sync(&path).is_err());
    new_producer(&mut client).await.unwrap();
    injection::clear();
    assert_ne!(fs::metadata(&path).unwrap().ino(), failed.metadata().unwrap().ino());
}

#[tokio::test]
async fn a_shutdown_removes_a_refused_change_whose_rollback_has_failed() {
    let directory = Directory::new("refused-change").unwrap();
    let (test_broker, mut client) = start(&directory).await;
    let topic = client.create("t", 1).await.unwrap();
    // The journal is opened and appended to. Then its fsync fails, and so does the rollback.
    injection::crash_after(2);
    super::topics::delete(&mut client, &topic).await.unwrap_err();
    injection::clear();
    assert_eq!(client.produce(&topic, 0, batch(&[1], 10).unwrap()).await.unwrap(), (0, 0));
    test_broker.broker.metadata_source.local().unwrap().close().unwrap();
    let copy = directory.copy_as_if_crashed("refused-change-copy").unwrap();
    injection::track_flushes(copy.path());
    assert_eq!(offsets_after(Loss::Data, &copy), (0, 1));
}

#[tokio::test]
async fn a_refused_or_repeated_delete_records_does_no_file_operation() {
    let directory = Directory::new("refused-deletion").unwrap();
    let (_test_broker, mut client) = start(&directory).await;
    let topic = client.create("t", 1).await.unwrap();
    client.produce(&topic, 0, batch(&[1, 2, 3], 10).unwrap()).await.unwrap();
    assert_eq!(delete(&mut client, 2, &topic, 2).await.unwrap(), (0, 2));
    injection::crash_after(0);
    assert_eq!(delete(&mut client, 2, &topic, 4).await.unwrap().0, OFFSET_OUT_OF_RANGE);
    assert_eq!(delete(&mut client, 2, &topic, 2).await.unwrap(), (0, 2));
    injection::clear();
}

#[tokio::test]
async fn the_removal_of_a_log_is_repeated_until_it_succeeds() {
    for is_recreated in [true, false] {
        let directory = Directory::new("failed-rename").unwrap();
        let (test_broker, mut client) = start(&directory).await;
        let topic = client.create("t", 1).await.unwrap();
        client.produce(&topic, 0, batch(&[1, 2, 3], 10).unwrap()).await.unwrap();
        assert_eq!(delete(&mut client, 2, &topic, 2).await.unwrap(), (0, 2));
        // The journal is opened, appended to and fsynced, and then the folder is renamed.
        injection::crash_after(3);
        super::topics::delete(&mut client, &topic).await.unwrap();
        injection::clear();
        assert!(directory.path().join("t-0").exists());
        if is_recreated {
            let topic = client.create("t", 1).await.unwrap();
            assert_eq!(client.produce(&topic, 0, batch(&[1], 10).unwrap()).await.unwrap(), (0, 0));
            let copy = directory.copy_as_if_crashed("failed-rename-copy").unwrap();
            injection::track_flushes(copy.path());
            assert_eq!(offsets_after(Loss::Data, &copy), (0, 1));
        }
        let store = test_broker.broker.logs.store.as_ref().unwrap();
        injection::crash_after(0);
        store.delete_removed_logs().unwrap_err();
        injection::clear();
        store.delete_removed_logs().unwrap();
        assert_eq!(directory.files("log").unwrap().len(), usize::from(is_recreated));
    }
}
