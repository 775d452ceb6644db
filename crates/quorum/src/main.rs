//! A replicated state machine, with files and TCP. `docs/modules/kraft.md` starts three nodes.
//!
//! **To run a node in your own program, link the package `kafka-coordination-quorum`.** It is the
//! files of this folder, apart from this one, `adapter.rs` and `state_machine.rs`.
//!
//! You can also copy the folder without `lib.rs` to the `src` of a new package, and replace
//! `state_machine.rs`. That package needs the edition 2024, `kafka-coordination` with the feature
//! `wire`, `bytes`, `tracing` and `tracing-subscriber`.
//!
//! Whoever reaches the port of a node can change its state and its voters, so keep it in a private
//! network.

#![allow(
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    reason = "a program, which has the standard library"
)]
#![allow(dead_code, unreachable_pub, reason = "the package exports more than this program calls")]

mod adapter;
mod files;
mod host;
mod net;
mod node;
mod prepare;
mod server;
mod setup;
mod state_machine;

use host::Result;
use kafka_coordination::kraft::format::{Address, DynamicVoters};
use net::client::{Change, Client};
use node::Node;
use setup::Config;
use state_machine::StateMachine;
use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, Write};
use std::process::ExitCode;
use std::str::FromStr;
use std::time::Duration;

/// Inbound connections leave this many descriptors to new files and to outbound requests.
const RESERVED_DESCRIPTORS: usize = 64;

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
    match *arguments {
        ["format" | "bootstrap" | "run", ..] if !cfg!(unix) => {
            Err("a node needs Unix or WSL, since it has to sync its directory".into())
        }
        ["format", directory, cluster_id, node_id, address] => {
            let voter = setup::format(directory, cluster_id, parse(node_id)?, address)?;
            Ok(writeln!(io::stdout(), "{voter}")?)
        }
        ["bootstrap", directory, voters] => {
            let voters: Vec<_> = parse::<DynamicVoters>(voters)?.iter().cloned().collect();
            Ok(setup::bootstrap(directory, &voters)?)
        }
        ["run", directory, nodes, ref settings @ ..] => {
            let mut config = Config::new(directory, nodes.split(','));
            settings.iter().try_for_each(|setting| set(&mut config, setting))?;
            fit_connections(&mut config);
            let node = Node::start_with(config, StateMachine::default)?;
            Ok(node.stopped().wait()?)
        }
        ["send", nodes, ref words @ ..] => {
            let response = Client::new(&parse_nodes(nodes)?).send(words.join(" ").as_bytes())?;
            Ok(io::stdout().write_all(&[&*response, b"\n"].concat())?)
        }
        ["describe", nodes] => {
            Ok(io::stdout().write_all(&Client::new(&parse_nodes(nodes)?).describe()?)?)
        }
        ["add-voter", nodes, voter] => {
            Client::new(&parse_nodes(nodes)?).change(&Change::Add(parse(voter)?))
        }
        ["remove-voter", nodes, voter] => {
            Client::new(&parse_nodes(nodes)?).change(&Change::Remove(parse(voter)?))
        }
        _ => Err(USAGE.into()),
    }
}

fn parse<T: FromStr<Err: Display>>(text: &str) -> Result<T> {
    Ok(text.parse().map_err(|error| format!("{text}: {error}"))?)
}

fn parse_nodes(nodes: &str) -> Result<Vec<Address>> {
    nodes.split(',').map(parse).collect()
}

fn set(config: &mut Config, setting: &str) -> Result<()> {
    match setting.split_once('=') {
        Some(("records_per_snapshot", count)) => config.records_per_snapshot = parse(count)?,
        Some(("snapshot_retention_ms", ms)) => {
            config.snapshot_retention = Duration::from_millis(parse::<u32>(ms)?.into());
        }
        Some(("append_linger_ms", ms)) => config.append_linger_ms = parse(ms)?,
        _ => return Err(USAGE.into()),
    }
    Ok(())
}

/// Lowers the connections to what the limit on open files allows, since a node stops if it cannot
/// open a file. The standard library cannot read that limit, so this opens as many descriptors and
/// closes them again. Only a program that owns its process may do that.
fn fit_connections(config: &mut Config) {
    // The node keeps the files of its directory open. If it cannot list them, its start says why.
    let Ok(files) = fs::read_dir(&config.directory).map(Iterator::count) else { return };
    let wanted = config.max_connections + RESERVED_DESCRIPTORS + files;
    let opened = (0..wanted).map_while(|_| File::open(&config.directory).ok());
    let free = opened.collect::<Vec<_>>().len().saturating_sub(files);
    // Even a very low limit has to leave connections for the other nodes.
    let allowed = free - RESERVED_DESCRIPTORS.min(free / 2);
    config.max_connections = allowed.clamp(Config::MIN_CONNECTIONS, config.max_connections);
}
