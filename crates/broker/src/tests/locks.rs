//! The use of the locks that all partitions share.

use super::TestBroker;
use super::client::{Client, batch, produce};
use super::configs::create_with;
use crate::args::Args;
use crate::self_test::member::Member;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

/// Locks the log of partition 0, as a write that hangs does, until the result is dropped.
pub(super) async fn lock_log(test_broker: &TestBroker, topic: &'static str) -> mpsc::Sender<()> {
    let (broker, (release, released)) = (Arc::clone(&test_broker.broker), mpsc::channel());
    let (locked, is_locked) = tokio::sync::oneshot::channel();
    thread::spawn(move || {
        let topics = broker.topics();
        let _log = topics.partition(topic, 0).unwrap().log();
        locked.send(()).unwrap();
        released.recv()
    });
    is_locked.await.unwrap();
    release
}

#[tokio::test]
async fn a_heartbeat_that_changes_nothing_locks_the_replicas_once() {
    let args = Args { rebalance_delay_ms: 0, ..Args::default() };
    let (test_broker, _server) = TestBroker::start(args).await.unwrap();
    let mut member = Member::connect(test_broker.address, "group").await.unwrap();
    assert_eq!(member.join().await.unwrap().error_code, 0);

    // Timers take the lock too, but not during each heartbeat.
    let mut fewest = usize::MAX;
    for _ in 0..20 {
        let before = test_broker.broker.replicas.lock_count();
        assert_eq!(member.heartbeat().await.unwrap(), 0);
        fewest = fewest.min(test_broker.broker.replicas.lock_count() - before);
    }
    assert!(fewest <= 1, "{fewest} times");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_replicas_are_not_locked_while_an_append_waits_for_the_fetch_sessions() {
    let (test_broker, _server) = TestBroker::start(Args::default()).await.unwrap();
    let mut client = Client::connect(test_broker.address).await.unwrap();
    let topic = client.create("topic", 1).await.unwrap();
    let request = produce(&topic, 0, batch(&[1], 1).unwrap());

    let replicas = Arc::clone(&test_broker.broker.replicas);
    let is_appended = move || {
        replicas.inspect(|it| it.manager().partitions().any(|it| it.log().end_offset() == 1))
    };
    let (sender, appended) = mpsc::channel();
    let (response, seen) = test_broker.broker.replicas.sessions.update(|_| {
        let response = tokio::spawn(async move { client.call(9, &request).await });
        thread::spawn(move || {
            while !is_appended() {
                thread::sleep(Duration::from_millis(1));
            }
            sender.send(())
        });
        (response, appended.recv_timeout(Duration::from_secs(20)))
    });
    seen.unwrap();
    assert_eq!(response.await.unwrap().unwrap().responses[0].partition_responses[0].error_code, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_that_wait_for_their_log_delay_no_compressed_batch_of_another_log() {
    let (test_broker, _server) = TestBroker::start(Args::default()).await.unwrap();
    let mut client = Client::connect(test_broker.address).await.unwrap();
    let configs = [("compression.type", "gzip")];
    let stalled = create_with(&mut client, "stalled", &configs).await.unwrap();
    let other = create_with(&mut client, "other", &configs).await.unwrap();
    let release = lock_log(&test_broker, "stalled").await;

    let mut waiting = Vec::new();
    for _ in 0..2 * test_broker.broker.limits.decompression_permits() {
        let mut writer = Client::connect(test_broker.address).await.unwrap();
        let request = produce(&stalled, 0, batch(&[1], 1).unwrap());
        waiting.push(tokio::spawn(async move { writer.call(9, &request).await.map(drop) }));
        let response = client.produce(&other, 0, batch(&[1], 1).unwrap());
        let response = tokio::time::timeout(Duration::from_secs(30), response).await;
        assert_eq!(response.unwrap().unwrap().0, 0);
    }
    drop(release);
    for response in waiting {
        response.await.unwrap().unwrap();
    }
}
