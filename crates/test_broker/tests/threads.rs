//! This test counts the threads and files of its process, so it is the only one in its program.
//! Only Linux lists them. Other systems check that the drop returns and closes each connection.
#![allow(
    clippy::indexing_slicing,
    clippy::panic,
    clippy::std_instead_of_core,
    clippy::unwrap_used,
    reason = "a test has the standard library, and may fail by panicking"
)]

#[expect(dead_code, reason = "this test needs only a part")]
#[path = "broker/client.rs"]
mod client;

use client::{Client, all_topics, wait_until};
use kafka_coordination_test_broker::kafka_protocol::messages::{
    FetchRequest,
    fetch_request::{FetchPartition, FetchTopic},
};
use kafka_coordination_test_broker::{ApiKey, Fault, TestBroker};
use std::io::Write as _;
use std::time::Duration;
use std::{fs, thread};

/// Linux lists a thread for a moment after it is joined, with the flag `PF_EXITING`.
fn threads() -> usize {
    const EXITING: u32 = 4;
    let tasks = fs::read_dir("/proc/self/task").unwrap();
    let stats = tasks.filter_map(|it| fs::read_to_string(it.ok()?.path().join("stat")).ok());
    let flags = |stat: String| stat.rsplit_once(") ")?.1.split(' ').nth(6)?.parse::<u32>().ok();
    stats.map(flags).filter(|it| it.unwrap() & EXITING == 0).count()
}

fn files() -> usize {
    fs::read_dir("/proc/self/fd").unwrap().count()
}

#[test]
fn a_drop_leaves_no_thread_and_no_socket() {
    let before = cfg!(target_os = "linux").then(|| (threads(), files()));
    let mut broker = TestBroker::start();
    let second = broker.add_listener("127.0.0.1:0", ("127.0.0.1", 0));
    broker.create_topic("orders", 1);

    let mut idle = Client::new(second);
    idle.topics().unwrap();
    let mut partial = Client::new(broker.address());
    partial.topics().unwrap();
    partial.socket.write_all(b"\0\0\x10\0part").unwrap();
    let mut delayed = Client::new(broker.address());
    broker.inject(Fault::delay(ApiKey::Metadata, Duration::MAX));
    delayed.send(4, &all_topics());
    let mut fetching = Client::new(broker.address());
    let mut topic = FetchTopic::default().with_partitions(vec![FetchPartition::default()]);
    topic.topic.0 = "orders".into();
    let fetch = FetchRequest::default().with_min_bytes(1).with_max_wait_ms(i32::MAX);
    fetching.send(11, &fetch.with_topics(vec![topic]));
    wait_until(|| [ApiKey::Metadata, ApiKey::Fetch].map(|it| broker.request_count(it)) == [3, 1]);
    if let Some(before) = before {
        // The timer, two listeners and four connections.
        assert_eq!(threads(), before.0 + 7);
    }

    // A drop that hangs has to fail the test, so it gets a thread.
    let dropping = thread::spawn(move || {
        drop(broker);
        if let Some(before) = before {
            // This thread still runs, and the four clients still have their sockets.
            assert_eq!((threads(), files()), (before.0 + 1, before.1 + 4));
        }
    });
    wait_until(|| dropping.is_finished());
    dropping.join().unwrap();
    for mut client in [idle, partial, delayed, fetching] {
        assert_eq!(client.topics(), None);
    }
}
