//! A broker that has only consumer groups, of both protocols, and keeps them through restarts.
//!
//! `cargo run -p kafka-coordination --features wire --example stored_groups -- DIRECTORY PORT`
//!
//! | file | in your broker |
//! | --- | --- |
//! | `groups.rs` | It has all calls of `StoredGroups`. Adapt it to your threads or tasks. |
//! | `store.rs`, `file.rs` | Copy them, or implement `Store` for a table of your database. |
//! | `topics.rs`, `topic_requests.rs` | They stand in for your metadata. |
//! | `server.rs` | It stands in for your sockets and your other APIs. |
//! | `main.rs` | It has the threads, and chooses the store and the image. |
//!
//! A copy needs this crate with the feature `wire`, and `crc32c`, `rand`, `tracing` and
//! `tracing-subscriber`. The files in the directory are no promised format.
//!
//! It never calls `configure`, so each group has the broker's config.

#![allow(clippy::std_instead_of_alloc, clippy::std_instead_of_core, reason = "a program")]

mod file;
mod groups;
mod server;
mod store;
mod topic_requests;
mod topics;

use file::{FileStore, SystemDisk};
use groups::{Completion, Host, Job};
use kafka_coordination::SystemClock;
use kafka_coordination::group::GroupConfig;
use kafka_coordination::metadata::MetadataImage;
use kafka_coordination::wire::bytes::Bytes;
use kafka_coordination::wire::dispatch::ConnectionOrder;
use kafka_coordination::wire::kafka_protocol::messages::ResponseKind;
use rand::rngs::StdRng;
use server::{Request, Server};
use std::error::Error;
use std::io::{self, Write};
use std::net::{IpAddr, TcpListener};
use std::path::Path;
use std::process::{self, ExitCode};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::Duration;
use std::{env, panic, thread};
use store::Store;
use topics::Topics;

/// By how many bytes a file may exceed twice its size after the last compaction.
const SLACK: u64 = 1 << 20;
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// An input of the thread that owns the host.
enum Event {
    GroupRequest(Bytes, IpAddr, Arc<ConnectionOrder>, Sender<Bytes>),
    Request(Box<Request>, Sender<ResponseKind>),
    Completed(Completion),
}

/// Starts the thread that owns the store, so that timers and requests are handled during a write.
fn start_writer(mut store: impl Store + Send + 'static, events: Sender<Event>) -> Sender<Job> {
    let (writer, jobs) = mpsc::channel::<Job>();
    thread::spawn(move || {
        for job in jobs {
            _ = events.send(Event::Completed(job.execute(&mut store)));
        }
    });
    writer
}

/// A write of the topics that hangs stops the thread of the host, so another thread has to report
/// it. `StoredGroups` itself warns of a write of the groups that hangs.
fn warn_without_turns(turns: &Receiver<()>) {
    loop {
        thread::sleep(WARNING_INTERVAL);
        if turns.try_recv().is_err() {
            tracing::warn!("the broker is stuck: its start, or a write of the topics, may hang");
        }
    }
}

fn run(directory: &Path, port: u16) -> Result<(), Box<dyn Error>> {
    let (turn, turns) = mpsc::sync_channel(1);
    thread::spawn(move || warn_without_turns(&turns));
    let in_file = |name| move |error| format!("{}: {error}", directory.join(name).display());
    let open = |name| SystemDisk::open(directory, name).map_err(in_file(name));
    let (groups_disk, topics_disk) = (open("groups")?, open("topics")?);
    // Only the first start may create a file. It creates `topics` and then `groups`, before it takes
    // any request. So with `groups`, or with any change of the topics, a missing file is a lost one.
    let has_groups = directory.join("groups").try_exists()?;
    let topics = Topics::load(FileStore::new(topics_disk, SLACK, !has_groups));
    let mut topics = topics.map_err(in_file("topics"))?;
    let is_first_start = !has_groups && topics.image().offset() == 0;
    let mut store = FileStore::new(groups_disk, SLACK, is_first_start);
    if !has_groups {
        store.load().map_err(in_file("groups"))?;
    }

    // With Kafka's heartbeat interval of five seconds, each step of a rebalance takes that long.
    let config = GroupConfig::default().with_consumer_heartbeat_interval_ms(1000, (1000, 15_000));
    let (sender, events) = mpsc::channel();
    let (random, writer) = (rand::make_rng::<StdRng>(), start_writer(store, sender.clone()));
    let mut host = Host::new(config, topics.image(), random, SystemClock::new(), writer)?;

    let listener = TcpListener::bind((server::ADDRESS, port));
    let listener = listener.map_err(|error| format!("port {port}: {error}"))?;
    let address = listener.local_addr()?;
    let server = Server { events: sender, group_apis: host.apis() };
    thread::spawn(move || server::accept(&listener, server));
    _ = writeln!(io::stdout(), "listening on {address}");

    loop {
        _ = turn.try_send(());
        let timeout = host.poll()?.unwrap_or(Duration::MAX);
        match events.recv_timeout(timeout.min(WARNING_INTERVAL / 2)) {
            Ok(Event::GroupRequest(frame, client, connection, reply)) => {
                host.request(frame, client, &connection, reply);
            }
            Ok(Event::Completed(result)) => host.completed(result).map_err(in_file("groups"))?,
            Ok(Event::Request(request, reply)) => {
                let changed = topic_requests::respond(&request.body, &mut topics, &mut host);
                let response = changed.map_err(in_file("topics"))?;
                let discover = || server::discover(&request, &topics.image(), address.port());
                if let Some(response) = response.or_else(discover) {
                    _ = reply.send(response);
                }
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(error @ RecvTimeoutError::Disconnected) => return Err(error.into()),
        }
    }
}

fn main() -> ExitCode {
    // The crate reports the mistakes of a host only in this log.
    let log = tracing_subscriber::fmt().with_ansi(false).with_writer(io::stderr);
    // By default, a line that cannot be written causes a panic. So would `println!`.
    log.log_internal_errors(false).init();
    // If only the writer's thread ended, all groups would wait for its result for ever.
    let print = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        print(panic);
        process::abort();
    }));
    let arguments: Vec<_> = env::args_os().skip(1).collect();
    let port = arguments.last().and_then(|port| port.to_str()?.parse().ok());
    let result = match (arguments.as_slice(), port) {
        ([directory, _], Some(port)) => run(Path::new(directory), port),
        _ => Err("usage: stored_groups DIRECTORY PORT".into()),
    };
    result.map_or_else(
        |error| {
            _ = writeln!(io::stderr(), "{error}");
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}
