//! Runs the servers of `server.rs` as processes, injects faults, and checks their history: no
//! acknowledged command is lost or applied twice, none that was not applied appears, and all stores
//! agree. While a majority is healthy, each of its nodes also has to acknowledge commands in time.

use crate::cluster::{Cluster, Result, WAIT};
use crate::server;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::ops::Range;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::{Duration, Instant};

const MAX_NODES: usize = 5;
/// Ten fetch timeouts, which leave room for failed elections on a busy machine.
const MAX_OUTAGE: Duration = Duration::from_secs(20);

/// How a node runs from its next start on.
#[derive(Clone)]
pub(crate) struct Setup {
    /// A build of these tests.
    pub(crate) program: PathBuf,
    /// See [`crate::mutual_tls::set_guard`].
    pub(crate) tls_step: u8,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Fault {
    Kill,
    Shutdown,
    Freeze,
    KillOfAll,
    Removal,
    LostDisk,
    /// The state machine of a follower is slow, while the leader restarts twice.
    SlowFollower,
    /// All state machines are slow, while this node is killed.
    SlowQuorum,
}

/// It is killed when it is dropped.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

pub(crate) struct Run {
    servers: BTreeMap<usize, Process>,
    /// If it is not formatted, each server prepares its directory, and makes itself a voter.
    pub(crate) cluster: Cluster,
    pub(crate) setups: Vec<Setup>,
    /// The node and the number of the start that has printed each line.
    lines: Receiver<(usize, usize, String)>,
    print: Sender<(usize, usize, String)>,
    start_counts: [usize; MAX_NODES],
    pub(crate) history: History,
}

#[derive(Default)]
pub(crate) struct History {
    /// The index that the state machine has given each acknowledged command.
    applied: BTreeMap<String, usize>,
    not_applied: BTreeSet<String>,
    unknown_count: usize,
    /// Of each node since its last start.
    applied_counts: [usize; MAX_NODES],
    restore_counts: [usize; MAX_NODES],
    download_count: usize,
    done_count: usize,
    cluster_ids: BTreeSet<String>,
    pub(crate) leader: usize,
}

impl History {
    fn record(&mut self, id: usize, is_current: bool, line: &str) {
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["applied", command, index, leads] => {
                self.applied.insert(command.into(), index.parse().unwrap());
                self.applied_counts[id] += usize::from(is_current);
                if is_current && leads == "true" {
                    self.leader = id;
                }
            }
            ["missing", ..] => panic!("node {id} has responded before it had the command: {line}"),
            ["not-applied", command] => _ = self.not_applied.insert(command.into()),
            ["unknown", _] => self.unknown_count += 1,
            ["restored", _] if is_current => {
                self.download_count += usize::from(self.restore_counts[id] > 0);
                self.restore_counts[id] += 1;
            }
            ["prepared", cluster_id] => _ = self.cluster_ids.insert(cluster_id.into()),
            ["done"] => self.done_count += 1,
            // The test harness prints too.
            _ => {}
        }
    }

    /// Asserts that the faults have caused all that the check is meant for.
    pub(crate) fn assert_has_each_case(&self) {
        let counts = [
            ("acknowledged", self.applied.len()),
            ("not applied", self.not_applied.len()),
            ("unknown", self.unknown_count),
            ("downloaded snapshots", self.download_count),
        ];
        println!("{counts:?}");
        assert!(counts.iter().all(|&(_, count)| count > 0), "{counts:?}");
    }
}

impl Run {
    /// Starts a server for each address.
    pub(crate) fn new(cluster: Cluster, setup: Setup) -> Result<Self> {
        let (print, lines) = mpsc::channel();
        let mut run = Self {
            servers: BTreeMap::new(),
            cluster,
            setups: vec![setup; MAX_NODES],
            lines,
            print,
            start_counts: [0; MAX_NODES],
            history: History::default(),
        };
        run.ids().try_for_each(|id| run.start(id))?;
        Ok(run)
    }

    fn ids(&self) -> Range<usize> {
        0..self.cluster.addresses.len()
    }

    fn is_unattended(&self) -> bool {
        self.cluster.nodes.is_empty()
    }

    pub(crate) fn start(&mut self, id: usize) -> Result {
        self.start_counts[id] += 1;
        self.history.applied_counts[id] = 0;
        self.history.restore_counts[id] = 0;
        let (start, directory) = (self.start_counts[id], self.cluster.directory(id));
        let nodes = self.cluster.addresses.join("\n");
        let log =
            File::options().append(true).create(true).open(directory.with_extension("log"))?;
        let Setup { program, tls_step } = &self.setups[id];
        let mut child = Command::new(program)
            .args([server::TEST, "--nocapture"])
            .env(server::SERVER, format!("{id}.{start}\n{}\n{nodes}", directory.display()))
            .env(server::TLS_STEP, tls_step.to_string())
            .envs(self.is_unattended().then(|| (server::CLUSTER_NAME, self.cluster.name())))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log)
            .spawn()?;
        let (output, print) = (BufReader::new(child.stdout.take().unwrap()), self.print.clone());
        thread::spawn(move || {
            output.lines().map_while(Result::ok).try_for_each(|line| print.send((id, start, line)))
        });
        self.servers.insert(id, Process(child));
        Ok(())
    }

    pub(crate) fn kill(&mut self, id: usize) {
        self.servers.remove(&id);
    }

    fn shut_down(&mut self, id: usize) -> Result {
        // This closes its input first.
        let status = self.servers.remove(&id).unwrap().0.wait()?;
        assert!(status.success(), "node {id}: {}", self.log(id));
        Ok(())
    }

    fn signal(&self, id: usize, signal: &str) -> Result {
        let kill = format!("kill -{signal} {}", self.servers[&id].0.id());
        assert!(Command::new("sh").args(["-c", &kill]).status()?.success());
        Ok(())
    }

    fn log(&self, id: usize) -> String {
        fs::read_to_string(self.cluster.directory(id).with_extension("log")).unwrap()
    }

    fn wait_until(&mut self, what: &str, condition: impl Fn(&History) -> bool) {
        let deadline = Instant::now() + 2 * WAIT;
        while !condition(&self.history) {
            assert!(Instant::now() < deadline, "it is still not true that {what}");
            if let Ok((id, start, line)) = self.lines.recv_timeout(Duration::from_millis(100)) {
                self.history.record(id, start == self.start_counts[id], &line);
            }
            let has_ended =
                |(&id, it): (&usize, &mut Process)| Some((id, it.0.try_wait().unwrap()?));
            if let Some((id, status)) = self.servers.iter_mut().find_map(has_ended) {
                panic!("node {id} has ended with {status}: {}", self.log(id));
            }
        }
    }

    /// Waits until each running node has acknowledged commands that it has proposed from now on.
    pub(crate) fn await_commands(&mut self) {
        self.await_commands_of(&self.servers.keys().copied().collect::<Vec<_>>(), 20);
    }

    fn await_commands_of(&mut self, ids: &[usize], count: usize) {
        while let Ok((id, start, line)) = self.lines.try_recv() {
            self.history.record(id, start == self.start_counts[id], &line);
        }
        let before = self.history.applied_counts;
        self.wait_until("the nodes acknowledge commands", |now| {
            ids.iter().all(|&id| now.applied_counts[id] >= before[id] + count)
        });
    }

    fn order(&mut self, id: usize, order: &str) -> Result {
        writeln!(self.servers[&id].0.stdin.as_ref().unwrap(), "{order}")?;
        let before = self.history.done_count;
        self.wait_until(order, |now| now.done_count > before);
        Ok(())
    }

    /// Fails unless these nodes acknowledge commands again soon, and then goes on for `count` more.
    fn await_progress_of(&mut self, ids: &[usize], count: usize) {
        let began_at = Instant::now();
        // Each of the six clients can still get the response to an earlier command.
        self.await_commands_of(ids, 7);
        let outage = began_at.elapsed();
        assert!(outage < MAX_OUTAGE, "the nodes {ids:?} have waited for {outage:?}");
        self.await_commands_of(ids, count);
    }

    /// Returns once all nodes acknowledge commands again.
    pub(crate) fn inject(&mut self, fault: Fault, id: usize) -> Result {
        println!("{fault:?} at node {id}");
        let others: Vec<_> = self.ids().cycle().skip(id + 1).take(self.ids().len() - 1).collect();
        match fault {
            Fault::Kill | Fault::Shutdown => {
                if matches!(fault, Fault::Kill) {
                    self.kill(id);
                } else {
                    self.shut_down(id)?;
                }
                self.await_progress_of(&others, 60);
                self.start(id)?;
            }
            Fault::Freeze => {
                self.signal(id, "STOP")?;
                self.await_progress_of(&others, 20);
                self.signal(id, "CONT")?;
            }
            Fault::KillOfAll => {
                self.servers.clear();
                self.ids().try_for_each(|id| self.start(id))?;
            }
            Fault::LostDisk if self.is_unattended() => {
                self.kill(id);
                fs::remove_dir_all(self.cluster.directory(id))?;
                self.start(id)?;
            }
            Fault::LostDisk => {
                self.kill(id);
                let former = self.cluster.replace_disk(id)?;
                self.start(id)?;
                self.order(others[0], &format!("remove {former}"))?;
                self.order(id, &format!("add {}", self.cluster.nodes[id]))?;
            }
            Fault::SlowFollower => {
                // A slow leader would stay.
                let id = if id == self.history.leader { others[0] } else { id };
                let healthy: Vec<_> = self.ids().filter(|&it| it != id).collect();
                self.order(id, "slow true")?;
                for _ in 0..2 {
                    // The slow node needs a minute for these.
                    self.await_progress_of(&healthy, 150);
                    let leader = self.history.leader;
                    // It can have won an election before it had a backlog.
                    if leader == id {
                        break;
                    }
                    self.shut_down(leader)?;
                    self.start(leader)?;
                }
                self.await_progress_of(&healthy, 20);
                self.order(id, "slow false")?;
            }
            Fault::SlowQuorum => {
                self.ids().try_for_each(|id| self.order(id, "slow true"))?;
                self.await_commands_of(&self.ids().collect::<Vec<_>>(), 2);
                self.kill(id);
                self.await_commands_of(&others, 2);
                others.iter().try_for_each(|&id| self.order(id, "slow false"))?;
                self.start(id)?;
            }
            Fault::Removal => {
                self.order(others[0], &format!("remove {}", self.cluster.nodes[id]))?;
                self.await_commands();
                self.order(others[1], &format!("add {}", self.cluster.nodes[id]))?;
            }
        }
        self.await_commands();
        Ok(())
    }

    pub(crate) fn check(mut self) -> Result<History> {
        let acknowledged_count = self.history.applied.values().max().unwrap() + 1;
        self.await_commands();
        for server in self.servers.values_mut() {
            server.0.stdin.take();
        }
        let ids = self.ids();
        ids.clone().try_for_each(|id| self.shut_down(id))?;
        let logs: Vec<_> = ids.clone().map(|id| self.log(id)).collect();
        drop(self.print);
        let mut history = self.history;
        for (id, _, line) in self.lines {
            history.record(id, false, &line);
        }

        let read = |id| fs::read_to_string(self.cluster.directory(id).join("store")).unwrap();
        let stores: Vec<_> = ids.map(read).collect();
        // A follower can shut down before it has the last commands.
        let longest = stores.iter().max_by_key(|store| store.len()).unwrap();
        for (id, store) in stores.iter().enumerate() {
            assert!(longest.starts_with(store), "the store of node {id} differs");
            assert!(store.lines().count() >= acknowledged_count, "node {id} lacks commands");
            assert!(!logs[id].contains("host_must"), "{}", logs[id]);
        }
        let commands: Vec<_> = longest.lines().collect();
        let mut seen = BTreeSet::new();
        for &command in &commands {
            assert!(seen.insert(command), "{command} is applied twice");
            assert!(!history.not_applied.contains(command), "{command} was not applied");
        }
        for (command, &index) in &history.applied {
            assert_eq!(commands.get(index), Some(&&**command), "an acknowledged command is lost");
        }
        assert!(history.cluster_ids.len() <= 1, "{:?}", history.cluster_ids);
        Ok(history)
    }
}
