//! What a single node fsyncs before its response, and the configs that change that.

use super::client::batch;
use super::configs::{SET, TOPIC_RESOURCE, alter, create_with};
use super::crash::Directory;
use super::disk::offsets_after;
use super::error_codes::KAFKA_STORAGE_ERROR;
use super::groups::persistence::fetch_offset;
use super::producers::{new_producer, nth_batch};
use super::share_state::{self, start};
use super::transactional::TransactionalProducer;
use super::transactions::{fetch_committed, read_committed_summary};
use crate::broker::Broker;
use crate::scheduler;
use crate::storage::Store;
use crate::storage::disk::injection::{self, AFTER_FSYNC, Fault, Loss};
use kafka_coordination::ErrorCode;
use kafka_coordination::broker::ShareStateOperation::Read;
use std::cell::RefCell;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The option with which a single node flushes as Kafka does by default.
pub(crate) const NO_FLUSHES: &str = "--config log.flush.interval.messages=9223372036854775807";

/// Like [`NO_FLUSHES`], as the value of `Args::config`.
pub(super) fn no_flushes() -> Vec<(String, String)> {
    vec![("log.flush.interval.messages".to_owned(), i64::MAX.to_string())]
}

/// The paths that this thread fsyncs from now on.
fn record_fsyncs() -> Rc<RefCell<Vec<PathBuf>>> {
    let paths = Rc::<RefCell<Vec<_>>>::default();
    let recorded = Rc::clone(&paths);
    AFTER_FSYNC.set(Some(Box::new(move |path| recorded.borrow_mut().push(path.to_owned()))));
    paths
}

#[tokio::test]
async fn by_default_a_power_failure_loses_no_acknowledged_record() {
    for records in 1..8 {
        let directory = Directory::new("power-records").unwrap();
        injection::track_flushes(directory.path());
        let (_test_broker, mut client) = start(&directory, "--segment-bytes 250").await;
        let topic = client.create("t", 1).await.unwrap();
        for offset in 0..records {
            let produced = client.produce(&topic, 0, batch(&[1], 10).unwrap()).await.unwrap();
            assert_eq!(produced, (0, offset));
        }
        assert_eq!(offsets_after(Loss::DataAndNames, &directory), (0, records));
    }
}

#[tokio::test]
async fn by_default_a_power_failure_loses_nothing_that_a_coordinator_has_acknowledged() {
    let directory = Directory::new("power-coordinators").unwrap();
    injection::track_flushes(directory.path());
    let (test_broker, mut client) = start(&directory, "").await;
    let jobs = share_state::write_state(&mut client).await;
    let topic = client.create("t", 1).await.unwrap();
    let mut producer = TransactionalProducer::init(test_broker.address, "t", 60_000).await.unwrap();
    producer.write(&topic, 0).await.unwrap();
    assert_eq!(producer.commit_offset("group", &topic, 7).await.unwrap(), 0);
    let last_id = new_producer(&mut client).await.unwrap();

    injection::power_failure(Loss::DataAndNames);
    let copy = directory.copy_as_if_crashed("power-coordinators-copy").unwrap();
    let (restarted, mut client) = start(&copy, "").await;
    producer.reconnect(restarted.address).await.unwrap();
    assert_eq!(producer.end(true).await.unwrap(), 0);
    assert_eq!(fetch_offset(&mut client, "group", &topic, true).await.unwrap(), (7, 0));
    let fetched = read_committed_summary(&fetch_committed(&restarted, &topic).await.unwrap());
    assert_eq!(fetched, Some((3, true, Some(Vec::new()))));
    assert_eq!(share_state::call(&mut client, Read, &jobs, &[]).await, Ok(vec![1, 3]));
    assert!(new_producer(&mut client).await.unwrap() > last_id);
}

#[tokio::test]
async fn an_append_to_a_known_segment_costs_one_fsync() {
    let directory = Directory::new("one-fsync").unwrap();
    let (_test_broker, mut client) = start(&directory, "").await;
    let topic = client.create("t", 1).await.unwrap();
    client.produce(&topic, 0, batch(&[1], 10).unwrap()).await.unwrap();
    let synced = record_fsyncs();
    client.produce(&topic, 0, batch(&[1, 2], 10).unwrap()).await.unwrap();
    assert_eq!(*synced.borrow(), directory.files("log").unwrap());
}

#[tokio::test]
async fn the_configs_of_the_broker_and_of_a_topic_decide_what_survives() {
    let (every_third, at_once) = ([("flush.messages", "3")], [("flush.ms", "0")]);
    for (options, configs, kept) in [
        (NO_FLUSHES, &[][..], 0),
        ("--config log.flush.interval.messages=2", &[], 4),
        (NO_FLUSHES, &every_third, 3),
        ("", &every_third, 3),
        (NO_FLUSHES, &at_once, 5),
        (&format!("{NO_FLUSHES} --config log.flush.interval.ms=-1"), &[], 5),
        (&format!("{NO_FLUSHES} --config log.flush.scheduler.interval.ms=0"), &[], 5),
    ] {
        let directory = Directory::new("flush-configs").unwrap();
        injection::track_flushes(directory.path());
        let (_test_broker, mut client) = start(&directory, options).await;
        let topic = create_with(&mut client, "t", configs).await.unwrap();
        for _ in 0..5 {
            client.produce(&topic, 0, batch(&[1], 10).unwrap()).await.unwrap();
        }
        let offsets = offsets_after(Loss::DataAndNames, &directory);
        assert_eq!(offsets, (0, kept), "{options} {configs:?}");
    }
}

#[tokio::test]
async fn a_log_is_flushed_once_flush_ms_has_passed() {
    for (flush_ms, kept) in [("1", 1), ("3600000", 0)] {
        let directory = Directory::new("flush-ms").unwrap();
        injection::track_flushes(directory.path());
        let (test_broker, mut client) = start(&directory, NO_FLUSHES).await;
        let topic = create_with(&mut client, "t", &[("flush.ms", flush_ms)]).await.unwrap();
        client.produce(&topic, 0, batch(&[1], 10).unwrap()).await.unwrap();
        sleep(Duration::from_millis(2)).await;
        scheduler::flush_logs(&test_broker.broker.topics());
        assert_eq!(offsets_after(Loss::DataAndNames, &directory), (0, kept));
    }
}

/// Without the deadline, the scheduler would come after five seconds.
#[tokio::test]
async fn the_scheduler_wakes_for_flush_ms() {
    let directory = Directory::new("flush-wakeup").unwrap();
    let (test_broker, mut client) = start(&directory, NO_FLUSHES).await;
    let topic = create_with(&mut client, "t", &[("flush.ms", "300")]).await.unwrap();
    let partition = test_broker.broker.topics().partition("t", 0).cloned().unwrap();
    client.produce(&topic, 0, batch(&[1], 10).unwrap()).await.unwrap();
    assert!(partition.log().flush_deadline().is_some());
    let scheduler = test_broker.broker.scheduler();
    tokio::spawn(async move { scheduler.flush().await });
    let flushed = async {
        while partition.log().flush_deadline().is_some() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(Duration::from_millis(4_900), flushed).await.unwrap();
}

/// The retry of an earlier batch is acknowledged without an append, which would flush it.
#[tokio::test]
async fn a_stricter_config_flushes_the_earlier_batches_at_once() {
    for key in ["flush.messages", "flush.ms"] {
        let directory = Directory::new("flush-stricter").unwrap();
        injection::track_flushes(directory.path());
        let (test_broker, mut client) = start(&directory, NO_FLUSHES).await;
        let topic = client.create("t", 1).await.unwrap();
        client.produce(&topic, 0, batch(&[1], 10).unwrap()).await.unwrap();
        let mut wakeup =
            pin!(test_broker.broker.logs.user_topic_resources.wakeups.flush.notified());
        assert!(!wakeup.as_mut().enable());

        let changes = [(key, SET, Some("1"))];
        assert_eq!(alter(&mut client, 1, (TOPIC_RESOURCE, "t"), &changes, false).await.unwrap(), 0);
        assert!(wakeup.as_mut().enable(), "{key}");
        sleep(Duration::from_millis(2)).await;
        scheduler::flush_logs(&test_broker.broker.topics());
        assert_eq!(offsets_after(Loss::DataAndNames, &directory), (0, 1), "{key}");
    }
}

#[tokio::test]
async fn after_a_failed_fsync_appends_are_refused_and_reads_are_served() {
    for options in ["", NO_FLUSHES] {
        let directory = Directory::new("failed-append").unwrap();
        let (test_broker, mut client) = start(&directory, options).await;
        let (topic, other) = (
            create_with(&mut client, "t", &[("flush.messages", "1")]).await.unwrap(),
            client.create("other", 1).await.unwrap(),
        );
        client.produce(&topic, 0, batch(&[1], 10).unwrap()).await.unwrap();
        injection::schedule(Fault::FsyncIo, 0, 1);
        // Only the first batch was written.
        let doubtful = ErrorCode::RequestTimedOut.code();
        for (topic, expected) in
            [(&topic, doubtful), (&topic, KAFKA_STORAGE_ERROR), (&other, KAFKA_STORAGE_ERROR)]
        {
            let (error, _) = client.produce(topic, 0, batch(&[1], 10).unwrap()).await.unwrap();
            assert_eq!(error, expected);
        }
        let fetched = read_committed_summary(&fetch_committed(&test_broker, &topic).await.unwrap());
        assert!(matches!(fetched, Some((1, true, _))), "{fetched:?}");
        injection::clear();
        // A kill leaves the page cache, which must not have the refused batch.
        let copy = directory.copy_as_if_crashed("failed-append-copy").unwrap();
        injection::track_flushes(copy.path());
        assert_eq!(offsets_after(Loss::Data, &copy), (0, 1));
    }
}

#[tokio::test]
async fn a_producer_keeps_the_sequences_of_a_batch_that_a_crash_may_keep() {
    // The write succeeds. If only the next operation fails, the fsync is tried again.
    for (fault, successes, expected) in
        [(Fault::FsyncIo, 0, [ErrorCode::RequestTimedOut.code(); 2]), (Fault::NoSpace, 1, [0, 0])]
    {
        let directory = Directory::new("doubtful-append").unwrap();
        let (_test_broker, mut client) = start(&directory, "").await;
        let topic = client.create("t", 1).await.unwrap();
        let id = new_producer(&mut client).await.unwrap();
        client.produce(&topic, 0, batch(&[1], 10).unwrap()).await.unwrap();
        injection::schedule(fault, successes, 1);
        for expected in expected {
            let produced = client.produce(&topic, 0, nth_batch(id, 0, 0).unwrap()).await.unwrap();
            assert_eq!(produced.0, expected, "{fault:?}");
        }
        injection::clear();
    }
}

/// A kill may have left batches that awaited an fsync, and the start commits them.
#[tokio::test]
async fn no_start_after_a_kill_succeeds_without_the_fsync_of_the_active_segment() {
    let directory = Directory::new("killed").unwrap();
    let (test_broker, mut client) = start(&directory, "").await;
    let topic = client.create("t", 1).await.unwrap();
    client.produce(&topic, 0, batch(&[1], 10).unwrap()).await.unwrap();
    for fsyncs in 0.. {
        let copy = directory.copy_as_if_crashed("killed-copy").unwrap();
        let mut args = test_broker.broker.args.clone();
        args.data_dir = Some(copy.path().to_owned());
        let synced = record_fsyncs();
        injection::schedule(Fault::FsyncNoSpace, fsyncs, 1);
        let has_started = Broker::new(args).is_ok();
        let has_failed = !injection::has_pending_failures();
        injection::clear();
        let is_synced = synced.borrow().contains(&copy.files("log").unwrap()[0]);
        assert!(is_synced || !has_started, "after {fsyncs} fsyncs");
        if !has_failed {
            return assert!(has_started);
        }
    }
}

#[test]
fn a_new_directory_is_durable_and_on_a_single_node_private() {
    let root = Directory::new("new-directory").unwrap();
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    let [single, member, existing] = ["a/b", "member", "existing"].map(|it| root.path().join(it));
    let synced = record_fsyncs();
    Store::open(&single).unwrap();
    assert_eq!(*synced.borrow(), [&root.path().join("a"), root.path()]);
    Store::open_member(std::slice::from_ref(&member), 7, Some("c")).unwrap();
    let usual = mode(root.path());
    assert_eq!(
        [&single, &root.path().join("a"), &member].map(|it| mode(it)),
        [0o700, usual, usual]
    );

    fs::create_dir(&existing).unwrap();
    fs::set_permissions(&existing, fs::Permissions::from_mode(0o770)).unwrap();
    Store::open(&existing).unwrap();
    assert_eq!(mode(&existing), 0o770);
}
