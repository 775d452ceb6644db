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
mod pattern;
mod producer_ids;
mod random;
mod self_test;
mod server;
mod settings;
mod signals;
mod stats;
mod storage;
#[cfg(test)]
mod tests;
mod topics;
mod traffic;
mod transactions;
mod upkeep;
mod varint;

use args::Args;
use broker::Broker;
use kafka_coordination::ErrorCode;
use signals::{Asked, Signals};
use std::error::Error;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::time::{MissedTickBehavior, interval};

fn main() -> ExitCode {
    let args = match Args::parse() {
        Ok(args) if args.help => {
            console::print(args::USAGE);
            return ExitCode::SUCCESS;
        }
        Ok(args) => args,
        Err(error) => {
            console::complain(format_args!("{error}\n\n{}", args::USAGE));
            console::finish();
            return ExitCode::from(2);
        }
    };
    let ended = run(args);
    if let Err(error) = &ended {
        console::complain(error);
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
    let broker = Arc::new(Broker::new(args)?);
    for (name, partitions) in &broker.args.topics {
        match broker.create_topic(name, *partitions) {
            // From the data directory.
            Err(ErrorCode::TopicAlreadyExists) if broker.args.data_dir.is_some() => {}
            created => drop(created.map_err(|error| format!("topic {name}: {error}"))?),
        }
    }
    let listen = &broker.args.listen;
    let listener = TcpListener::bind(listen).await.map_err(|error| format!("{listen}: {error}"))?;
    // Signals are heard from before anybody is told that the broker is there.
    let signals = Signals::new()?;
    console::say(format_args!("listening on {}", listener.local_addr()?));
    tokio::spawn(upkeep::run(Arc::clone(&broker)));
    tokio::spawn(server::run(Arc::clone(&broker), listener));
    report(&broker, signals).await;
    Ok(ExitCode::SUCCESS)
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
    console::say(broker.stats.json(broker.cached()));
}
