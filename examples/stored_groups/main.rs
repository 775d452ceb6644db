//! A broker that has only consumer groups, of both protocols, and keeps them through restarts.
//!
//! `cargo run --example stored_groups --features wire -- DIRECTORY PORT`
//!
//! | file | in your broker |
//! | --- | --- |
//! | `host.rs`, `requests.rs`, `store.rs` | Copy them as they are. |
//! | `file.rs` | Copy it, or implement `Store` for a table of your database. |
//! | `topics.rs`, `topic_requests.rs` | Copy them, or implement `Image` for your metadata. |
//! | `server.rs` | It stands in for your sockets and your other APIs. |
//! | `main.rs` | It has the two threads, and chooses the store and the image. |
//!
//! A copy needs this crate with the feature `wire`, and `crc32c`, `rand`, `regex`, `tracing` and
//! `tracing-subscriber`. The files in the directory are no promised format.

#![allow(clippy::std_instead_of_alloc, clippy::std_instead_of_core, reason = "a program")]

mod file;
mod host;
mod requests;
mod server;
mod store;
mod topic_requests;
mod topics;

use file::{FileStore, SystemDisk};
use host::{Host, Inputs};
use kafka_coordination::SystemClock;
use kafka_coordination::group::GroupConfig;
use kafka_coordination::metadata::MetadataImage;
use kafka_coordination::wire::kafka_protocol::messages::ResponseKind;
use rand::rngs::StdRng;
use requests::Request;
use std::error::Error;
use std::net::TcpListener;
use std::path::Path;
use std::process::{self, ExitCode};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::Duration;
use std::{env, io, panic, thread};
use store::{Completion, Job, Store};
use topics::Topics;

/// By how many bytes a file may exceed twice its size after the last compaction.
const SLACK: u64 = 1 << 20;

/// An input of the thread that owns the host.
enum Event {
    Request(Box<Request>, Sender<ResponseKind>),
    Completed(Completion),
}

/// Starts the thread that owns the store, so that heartbeats do not wait for the disk.
fn start_writer(mut store: impl Store + Send + 'static, events: Sender<Event>) -> Sender<Job> {
    let (writer, jobs) = mpsc::channel::<Job>();
    thread::spawn(move || {
        for job in jobs {
            _ = events.send(Event::Completed(job.execute(&mut store)));
        }
    });
    writer
}

fn run(directory: &Path, port: u16) -> Result<(), Box<dyn Error>> {
    let in_file = |name| move |error| format!("{}: {error}", directory.join(name).display());
    let open = |name| SystemDisk::open(directory, name).map(|disk| FileStore::new(disk, SLACK));
    let mut store = open("groups").map_err(in_file("groups"))?;
    // A load creates a missing file, and all consumers would lose their offsets. That is right only
    // at the first start, which creates `topics` and then `groups`, before it takes any request.
    let lost = |name| Err(in_file(name)(io::Error::other("the file is missing")).into());
    let has_groups = directory.join("groups").try_exists()?;
    if has_groups && !directory.join("topics").try_exists()? {
        return lost("topics");
    }
    let mut topics = open("topics").and_then(Topics::load).map_err(in_file("topics"))?;
    if !has_groups {
        if topics.image().offset() > 0 {
            return lost("groups");
        }
        store.load().map_err(in_file("groups"))?;
    }

    // With Kafka's heartbeat interval of five seconds, each step of a rebalance takes that long.
    let config = GroupConfig::default()
        .with_consumer_heartbeat_interval_ms(1000, (1000, 15_000))
        .with_hash_seed(rand::random());
    config.validate()?;
    let inputs = Inputs {
        clock: Box::new(SystemClock::new()),
        random: Box::new(rand::make_rng::<StdRng>()),
        image: topics.image(),
    };
    let (sender, events) = mpsc::channel();
    let mut host = Host::new(config, inputs, start_writer(store, sender.clone()));

    let listener = TcpListener::bind((server::ADDRESS, port));
    let listener = listener.map_err(|error| format!("port {port}: {error}"))?;
    let address = listener.local_addr()?;
    thread::spawn(move || server::accept(&listener, sender));
    println!("listening on {address}");

    loop {
        match events.recv_timeout(host.handle_timeouts().unwrap_or(Duration::MAX)) {
            Ok(Event::Completed(result)) => host.completed(result).map_err(in_file("groups"))?,
            Ok(Event::Request(request, reply)) => {
                let changed = topic_requests::respond(&request.body, &mut topics, &mut host);
                let response = changed.map_err(in_file("topics"))?;
                match response.or_else(|| server::discover(&request, host.image(), address.port()))
                {
                    Some(response) => _ = reply.send(response),
                    None => host.request(*request, reply),
                }
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(error @ RecvTimeoutError::Disconnected) => return Err(error.into()),
        }
    }
}

fn main() -> ExitCode {
    // The crate reports the mistakes of a host only in this log.
    tracing_subscriber::fmt().with_ansi(false).with_writer(io::stderr).init();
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
            eprintln!("{error}");
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}
