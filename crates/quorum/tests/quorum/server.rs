//! A server on Tokio with a persistent store, which `processes.rs` runs as a process.
//!
//! It proposes commands all the time, and prints the result of each. It takes orders as lines on its
//! standard input, and shuts down at the end of that.

use crate::cluster::{Log, Result, WAIT};
use crate::mutual_tls::set_guard;
use kafka_coordination_quorum::{
    Config, Node, ProposeError, SnapshotReader, SnapshotWriter, StateMachine, prepare,
};
use std::fs::File;
use std::io::{self, Seek, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{env, process, thread};

/// This test is the server, if it has the variable [`SERVER`]. Released builds have the same two.
pub(crate) const TEST: &str = "no_acknowledged_command_is_lost_or_applied_twice";
/// Its lines are `ID.START`, which makes the commands of a process unique, the directory, and the nodes.
pub(crate) const SERVER: &str = "QUORUM_SERVER";
pub(crate) const TLS_STEP: &str = "QUORUM_TLS_STEP";
/// With this variable, the server prepares its directory, and makes itself a voter.
pub(crate) const CLUSTER_NAME: &str = "QUORUM_CLUSTER_NAME";

/// The time limit of each client, in milliseconds. The short ones end at each stage of a proposal.
const TIMEOUTS_MS: [u64; 6] = [3, 20, 200, 1_000, 5_000, 20_000];

/// The clients of the other nodes propose far more than one command in this time.
const SLOW_APPLY: Duration = Duration::from_millis(200);

/// A file with a line for each command. After each restart, it is ahead of the latest snapshot.
struct Store {
    log: Log,
    file: File,
    /// Whether each `apply` takes [`SLOW_APPLY`].
    is_slow: Arc<AtomicBool>,
}

impl StateMachine for Store {
    fn apply(&mut self, offset: i64, command: &[u8]) -> Result<Vec<u8>> {
        if self.is_slow.load(Ordering::SeqCst) {
            thread::sleep(SLOW_APPLY);
        }
        self.file.write_all(&[command, b"\n"].concat())?;
        self.log.apply(offset, command)
    }

    fn snapshot(&mut self, end_offset: i64, snapshot: &mut SnapshotWriter) -> Result {
        self.log.snapshot(end_offset, snapshot)
    }

    fn restore(&mut self, end_offset: i64, snapshot: &mut SnapshotReader) -> Result {
        self.log.restore(end_offset, snapshot)?;
        self.file.set_len(0)?;
        self.file.rewind()?;
        let lines: String = self.log.commands().into_iter().map(|it| it + "\n").collect();
        self.file.write_all(lines.as_bytes())?;
        println!("\nrestored {end_offset}");
        Ok(())
    }
}

pub(crate) fn run(server: &str) -> Result {
    tracing_subscriber::fmt().with_ansi(false).with_writer(io::stderr).init();
    let [name, directory, ref nodes @ ..] = server.lines().collect::<Vec<_>>()[..] else {
        return Err("the server lacks its name or its directory".into());
    };
    let mut config = Config::new(directory, nodes.iter().copied());
    config.records_per_snapshot = 50;
    config.snapshot_retention = Duration::from_secs(1);
    set_guard(&mut config, env::var(TLS_STEP)?.parse()?)?;
    let cluster_name = env::var(CLUSTER_NAME).ok();
    if let Some(cluster_name) = &cluster_name {
        let id: u8 = name.split('.').next().unwrap().parse()?;
        let address = nodes[usize::from(id)];
        println!(
            "\nprepared {}",
            prepare(&config, cluster_name, id.into(), address, Duration::MAX)?
        );
    }
    let log = Log::default();
    let path = Path::new(directory).join("store");
    let file = File::options().write(true).create(true).truncate(false).open(path)?;
    let is_slow = Arc::new(AtomicBool::new(false));
    let node =
        Node::start(config, Store { log: log.clone(), file, is_slow: Arc::clone(&is_slow) })?;
    let stopped = node.stopped();
    thread::spawn(move || {
        if let Err(error) = stopped.wait() {
            eprintln!("the node has stopped: {error}");
            process::exit(1);
        }
    });

    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_time().build()?;
    if cluster_name.is_some() {
        runtime.block_on(node.become_voter(Duration::MAX))?;
    }
    let clients = TIMEOUTS_MS.map(|ms| {
        let (name, timeout) = (format!("{name}-{ms}"), Duration::from_millis(ms));
        runtime.spawn(propose(node.clone(), log.clone(), name, timeout))
    });
    for order in io::stdin().lines() {
        match order?.split_once(' ') {
            Some(("add", voter)) => node.add_voter(&voter.parse()?, WAIT).wait()?,
            Some(("remove", voter)) => node.remove_voter(&voter.parse()?, WAIT).wait()?,
            Some(("slow", value)) => is_slow.store(value.parse()?, Ordering::SeqCst),
            _ => return Err("the order is unknown".into()),
        }
        println!("done");
    }
    runtime.block_on(async {
        node.shut_down(Duration::from_secs(30)).await?;
        for client in clients {
            client.await?;
        }
        Ok(())
    })
}

async fn propose(node: Node, log: Log, name: String, timeout: Duration) {
    for number in (0..).take_while(|_| !node.status().is_stopped) {
        let command = format!("{name}-{number}");
        match node.propose(&*command, timeout).await {
            Ok(response) => {
                let is_local = log.command_of(&response).as_ref() == Some(&command);
                let result = if is_local { "applied" } else { "missing" };
                let status = node.status();
                let leads = status.leader_id == Some(status.local.node_id());
                println!("{result} {command} {} {leads}", String::from_utf8_lossy(&response));
            }
            Err(ProposeError::NotApplied(_)) => println!("not-applied {command}"),
            Err(_) => println!("unknown {command}"),
        }
        tokio::time::sleep(Duration::from_millis(30)).await;
    }
}
