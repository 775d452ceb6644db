//! A replicated state machine, with files and TCP. `docs/modules/kraft.md` starts three nodes.
//!
//! **Copy this folder to the `src` of a new package, and replace `state_machine.rs`.** The package
//! needs the edition 2024, `kafka-coordination` with the feature `wire`, `bytes`, `tracing` and
//! `tracing-subscriber`.
//!
//! The files of a node and the frames of a command are no promised format. Whoever reaches the port
//! of a node can change its state and its voters, so keep it in a private network.

#![allow(
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    reason = "a program, which has the standard library"
)]

mod bind;
mod client;
mod connection;
mod describe;
mod files;
mod host;
mod lookup;
mod route;
mod server;
mod state_machine;

use files::FileDisk;
use host::{Host, LISTENER, Result, Settings, voter_node};
use kafka_coordination::kraft::format::{Address, DynamicVoters};
use kafka_coordination::kraft::voters::ListenerName;
use kafka_coordination::{Clock, SeededRandom, SystemClock};
use std::fmt::Display;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Write};
use std::process::ExitCode;
use std::str::FromStr;

const USAGE: &str = "the arguments are one of:
  format DIRECTORY CLUSTER_ID NODE_ID HOST:PORT   prints the new VOTER
  bootstrap DIRECTORY VOTER,VOTER...              only for the first voters of a quorum
  run DIRECTORY NODES [SETTING=NUMBER...]         NODES is HOST:PORT,HOST:PORT...
  send NODES WORD...                              prints the response to this command
  describe NODES                                  prints the leader's id, and each VOTER
  add-voter NODES VOTER
  remove-voter NODES VOTER
A SETTING is records_per_snapshot, snapshot_retention_ms or append_linger_ms.";

fn main() -> ExitCode {
    // The crate names each mistake of its host in this log, with the field `host_must`.
    let log = tracing_subscriber::fmt().with_ansi(false).with_writer(io::stderr);
    // By default, a line that cannot be written causes a panic. So would `eprintln!`.
    log.log_internal_errors(false).init();
    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    let words: Option<Vec<_>> = arguments.iter().map(|argument| argument.to_str()).collect();
    let Err(error) = execute(&words.unwrap_or_default()) else { return ExitCode::SUCCESS };
    let _is_lost = writeln!(io::stderr(), "error: {error}");
    ExitCode::FAILURE
}

fn execute(arguments: &[&str]) -> Result<()> {
    let clock = SystemClock::new();
    // Directory ids and election timeouts must differ between nodes, but need not be secret.
    let mut random = SeededRandom::new(RandomState::new().hash_one(0));
    match *arguments {
        ["format" | "bootstrap" | "run", ..] if !cfg!(unix) => {
            Err("a node needs Unix or WSL, since it has to sync its directory".into())
        }
        ["format", directory, cluster_id, node_id, address] => {
            let (ids, address) = ((cluster_id, parse(node_id)?), parse(address)?);
            std::fs::create_dir_all(directory)?;
            let voter = host::format(&mut open(directory)?, ids, address, &mut random)?;
            Ok(writeln!(io::stdout(), "{voter}")?)
        }
        ["bootstrap", directory, voters] => {
            let voters = parse::<DynamicVoters>(voters)?.to_voter_set(&ListenerName::new(LISTENER));
            host::bootstrap(&mut open(directory)?, voters, clock.timestamp())
        }
        ["run", directory, nodes, ref settings @ ..] => {
            let (settings, nodes) = (parse_settings(settings)?, parse_nodes(nodes)?);
            server::run(|| Host::start(settings, &nodes, open(directory)?, random, &clock), clock)
        }
        ["send", nodes, ref words @ ..] => {
            let response = client::send(&parse_nodes(nodes)?, words.join(" ").as_bytes())?;
            Ok(io::stdout().write_all(&[&*response, b"\n"].concat())?)
        }
        ["describe", nodes] => {
            Ok(io::stdout().write_all(&client::describe(&parse_nodes(nodes)?)?)?)
        }
        ["add-voter", nodes, voter] => {
            client::add_voter(&parse_nodes(nodes)?, voter_node(&parse(voter)?))
        }
        ["remove-voter", nodes, voter] => {
            client::remove_voter(&parse_nodes(nodes)?, voter_node(&parse(voter)?).key)
        }
        _ => Err(USAGE.into()),
    }
}

fn open(directory: &str) -> Result<FileDisk> {
    Ok(FileDisk::open(directory.as_ref()).map_err(|error| format!("{directory}: {error}"))?)
}

fn parse<T: FromStr<Err: Display>>(text: &str) -> Result<T> {
    Ok(text.parse().map_err(|error| format!("{text}: {error}"))?)
}

fn parse_nodes(nodes: &str) -> Result<Vec<Address>> {
    nodes.split(',').map(parse).collect()
}

fn parse_settings(words: &[&str]) -> Result<Settings> {
    let mut settings = Settings {
        records_per_snapshot: 10_000,
        snapshot_retention_ms: 300_000,
        append_linger_ms: 0,
    };
    for word in words {
        match word.split_once('=') {
            Some(("records_per_snapshot", count)) => settings.records_per_snapshot = parse(count)?,
            Some(("snapshot_retention_ms", ms)) => settings.snapshot_retention_ms = parse(ms)?,
            Some(("append_linger_ms", ms)) => settings.append_linger_ms = parse(ms)?,
            _ => return Err(USAGE.into()),
        }
    }
    Ok(settings)
}
