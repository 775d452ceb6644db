//! The commands of the program, and its state machine.

use kafka_coordination_quorum::{
    BoxError, Client, Config, Node, SnapshotReader, SnapshotWriter, StateMachine, prepare,
};
use std::collections::BTreeSet;
use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, Write};
use std::process::ExitCode;
use std::str::FromStr;
use std::time::Duration;

type Result<T> = std::result::Result<T, BoxError>;

/// The least `Config::max_connections`.
const MIN_CONNECTIONS: usize = 6;
/// Inbound connections leave this many descriptors to new files and to outbound requests.
const RESERVED_DESCRIPTORS: usize = 64;

const USAGE: &str = "the arguments are one of:
  join NAME NODE_ID HOST:PORT DIRECTORY NODES [SETTING=NUMBER...]
                                                  runs a voter, on an empty or a formatted directory
  run DIRECTORY NODES [SETTING=NUMBER...]         runs a formatted node, and changes no voter
  send NODES WORD...                              prints the response to this command
  describe NODES                                  prints the leader's id, and each VOTER
  add-voter NODES VOTER
  remove-voter NODES VOTER
NODES is HOST:PORT,HOST:PORT...
A SETTING is records_per_snapshot, snapshot_retention_ms or admits_every_peer.
Only with admits_every_peer=1 does a node listen outside loopback. Whoever reaches it then controls it.";

/// A set of topic names.
#[derive(Default)]
struct Topics(BTreeSet<Vec<u8>>);

impl StateMachine for Topics {
    fn apply(&mut self, _: i64, command: &[u8]) -> Result<Vec<u8>> {
        Ok(if let Some(name) = command.strip_prefix(b"create ") {
            if self.0.insert(name.into()) { "created" } else { "exists" }.into()
        } else if command == b"list" {
            self.0.iter().map(Vec::as_slice).collect::<Vec<_>>().join(&b'\n')
        } else {
            "the commands are `create NAME` and `list`".into()
        })
    }

    fn snapshot(&mut self, _: i64, out: &mut SnapshotWriter) -> Result<()> {
        Ok(self.0.iter().try_for_each(|name| out.write(name))?)
    }

    fn restore(&mut self, _: i64, records: &mut SnapshotReader) -> Result<()> {
        self.0 = records.collect::<io::Result<_>>()?;
        Ok(())
    }
}

pub(crate) fn main() -> ExitCode {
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
        ["join", name, id, address, directory, nodes, ref settings @ ..] => {
            let config = config(directory, nodes, settings)?;
            prepare(&config, name, parse(id)?, address, Duration::MAX)?;
            let node = start(config)?;
            node.become_voter(Duration::MAX).wait()?;
            Ok(node.stopped().wait()?)
        }
        ["run", directory, nodes, ref settings @ ..] => {
            let node = start(config(directory, nodes, settings)?)?;
            Ok(node.stopped().wait()?)
        }
        ["send", nodes, ref words @ ..] => {
            let response = Client::new(nodes.split(','))?.send(words.join(" ").as_bytes())?;
            Ok(io::stdout().write_all(&[&*response, b"\n"].concat())?)
        }
        ["describe", nodes] => {
            let (leader_id, voters) = Client::new(nodes.split(','))?.describe()?;
            writeln!(io::stdout(), "leader {leader_id}")?;
            Ok(voters.iter().try_for_each(|voter| writeln!(io::stdout(), "{voter}"))?)
        }
        ["add-voter", nodes, voter] => {
            Ok(Client::new(nodes.split(','))?.add_voter(&parse(voter)?)?)
        }
        ["remove-voter", nodes, voter] => {
            Ok(Client::new(nodes.split(','))?.remove_voter(&parse(voter)?)?)
        }
        _ => Err(USAGE.into()),
    }
}

fn parse<T: FromStr<Err: Display>>(text: &str) -> Result<T> {
    Ok(text.parse().map_err(|error| format!("{text}: {error}"))?)
}

fn config(directory: &str, nodes: &str, settings: &[&str]) -> Result<Config> {
    let mut config = Config::new(directory, nodes.split(','));
    settings.iter().try_for_each(|setting| set(&mut config, setting))?;
    Ok(config)
}

fn start(mut config: Config) -> Result<Node> {
    fit_connections(&mut config);
    Ok(Node::start(config, Topics::default())?)
}

fn set(config: &mut Config, setting: &str) -> Result<()> {
    match setting.split_once('=') {
        Some(("records_per_snapshot", count)) => config.records_per_snapshot = parse(count)?,
        Some(("snapshot_retention_ms", ms)) => {
            config.snapshot_retention = Duration::from_millis(parse::<u32>(ms)?.into());
        }
        Some(("admits_every_peer", flag)) => config.admits_every_peer = parse::<u8>(flag)? != 0,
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
    config.max_connections = allowed.clamp(MIN_CONNECTIONS, config.max_connections);
}
