//! A Kafka-compatible broker in one process, and the reference for how to embed `kafka-coordination`.
//!
//! ```text
//! cargo run --release --example broker --features wire -- --listen 127.0.0.1:9092 --topic demo:12
//! ```
//!
//! Ordinary clients produce to it, also idempotently and in transactions, and consume from it, by themselves or in groups;
//! see `--help` for what else it can do. Where to start reading, by the machine of the crate that is embedded:
//!
//! - fetch sessions: `fetch/mod.rs`, which hands every fetch to the crate;
//! - producers: `log/append.rs`, which asks about every batch, and `log/recovery.rs`, which builds again what was known;
//! - transactions: `transactions/coordinator.rs`, which carries out what the crate asks for, and `transactions/verify.rs`,
//!   which lets no transaction start that nobody ends;
//! - groups: `groups/mod.rs`, which does what their coordinator asks for.

#![allow(
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    reason = "a program, which has the standard library"
)]

mod admission;
mod api;
mod args;
mod batch;
mod broker;
mod budget;
mod compression;
mod connections;
mod console;
mod faults;
mod fetch;
mod fields;
mod frame;
mod groups;
mod intake;
mod internal;
mod log;
mod machine;
mod memory;
mod pattern;
mod pool;
mod producer_ids;
mod random;
mod records;
mod self_test;
mod server;
mod settings;
mod signals;
mod stats;
mod storage;
#[cfg(test)]
mod tests;
mod topics;
mod torn;
mod traffic;
mod transactions;
mod upkeep;
mod varint;

use args::Args;
use broker::Broker;
use clap::Parser;
use kafka_coordination::ErrorCode;
use signals::{Asked, Signals};
use std::error::Error;
use std::io::{self, IsTerminal};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::time::{MissedTickBehavior, interval};
use tracing::{info, warn};

fn main() -> ExitCode {
    let args = Args::parse();
    memory::configure_allocator(&args);
    let ended = run(args);
    if let Err(error) = &ended {
        console::fatal(error);
    }
    console::finish();
    ended.unwrap_or(ExitCode::FAILURE)
}

#[tokio::main]
async fn run(args: Args) -> Result<ExitCode, Box<dyn Error + Send + Sync>> {
    if args.self_test {
        let held = self_test::run().await?;
        return Ok(if held { ExitCode::SUCCESS } else { ExitCode::FAILURE });
    }
    console::init_logging(args.verbose);
    if let Some(path) = args.data_dir.as_ref().filter(|path| path.exists() && !path.is_dir()) {
        return Err(format!("--data-dir {} is not a directory", path.display()).into());
    }
    let broker = Arc::new(Broker::new(args).map_err(|error| format!("cannot start: {error}"))?);
    for (name, partitions) in &broker.args.topics {
        create_topic(&broker, name, *partitions)
            .map_err(|error| format!("cannot create --topic {name}: {error}"))?;
    }
    let listen = &broker.args.listen;
    let listener = TcpListener::bind(listen).await.map_err(|error| {
        format!("cannot listen on {listen}: {error}; --listen takes a free PORT or HOST:PORT")
    })?;
    // Before the broker is announced: a script may send a signal as soon as it has read the line.
    let signals = Signals::new()?;
    log_start(&broker);
    console::say(format_args!("listening on {}", listener.local_addr()?));
    tokio::spawn(upkeep::run(Arc::clone(&broker)));
    tokio::spawn(server::run(Arc::clone(&broker), listener));
    report(&broker, signals).await;
    info!("stopped");
    Ok(ExitCode::SUCCESS)
}

/// Creates a topic of the command line, unless it exists.
fn create_topic(broker: &Broker, name: &str, partitions: Option<i32>) -> Result<(), String> {
    topics::check_name(name)?;
    if let Some(topic) = broker.topics().by_name(name) {
        let count = topic.logs.len();
        if let Some(wanted) = partitions.filter(|wanted| usize::try_from(*wanted) != Ok(count)) {
            warn!("--topic {name}:{wanted} is ignored: the topic exists with {count} partitions");
        }
        return Ok(());
    }
    if let Some(other) = broker.topics().find_similar(name) {
        return Err(format!("it differs from {other} only in dots and underscores"));
    }
    let created = broker.create_topic(name, partitions.unwrap_or(broker.args.partitions));
    created.map(drop).map_err(|error| match error {
        ErrorCode::PolicyViolation => "too many partitions".to_owned(),
        error => error.to_string(),
    })
}

fn log_start(broker: &Broker) {
    let (args, topics) = (&broker.args, broker.topics());
    let data = args.data_dir.as_ref().map(|path| path.display().to_string());
    info!(
        version = %env!("CARGO_PKG_VERSION"),
        data = %data.as_deref().unwrap_or("memory"),
        topics = topics.all().count(),
        partitions = topics.all().map(|topic| topic.logs.len()).sum::<usize>(),
        advertised = args.advertised.as_ref().map(|it| format!("{}:{}", it.host, it.port)),
        "started"
    );
}

/// Prints counters when asked to, until the process is told to end.
async fn report(broker: &Broker, mut signals: Signals) {
    let mut second = interval(Duration::from_secs(1));
    second.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        tokio::select! {
            _ = second.tick() => {
                if broker.args.stats {
                    console::say(broker.stats.line(broker.cached()));
                }
                if broker.args.stats_json {
                    console::say(broker.stats.json(broker.cached()));
                }
            }
            asked = signals.next() => match asked {
                Asked::Report => console::say(broker.stats.json(broker.cached())),
                Asked::End => break,
            },
        }
    }
    // Scripts read the last counters. A person sees them only on request.
    if broker.args.stats_json || !io::stdout().is_terminal() {
        console::say(broker.stats.json(broker.cached()));
    } else if broker.args.stats {
        console::say(broker.stats.line(broker.cached()));
    }
}
