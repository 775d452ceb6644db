//! Three servers take commands on all nodes, through kills, shutdowns, a freeze, a lost disk,
//! snapshots and changes of the voters. No acknowledged command is lost or applied twice, none that
//! was not applied appears, and all stores agree.
//!
//! Each round has each fault once. `QUORUM_ROUNDS=20` runs more than one, with other victims.

use crate::cluster::{Cluster, Result, WAIT};
use crate::server;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{Duration, Instant};
use std::{env, thread};

/// With this variable, the test's own program is a server: its name, directory and nodes, as lines.
const SERVER: &str = "QUORUM_SERVER";
const TEST: &str = "no_acknowledged_command_is_lost_or_applied_twice";
const ALL: [usize; 3] = [0, 1, 2];

/// It is killed when it is dropped.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

struct Run {
    servers: BTreeMap<usize, Process>,
    cluster: Cluster,
    /// The node and the number of the start that has printed each line.
    lines: Receiver<(usize, usize, String)>,
    print: Sender<(usize, usize, String)>,
    start_counts: [usize; 3],
    history: History,
}

#[derive(Default)]
struct History {
    /// The index that the state machine has given each acknowledged command.
    applied: BTreeMap<String, usize>,
    not_applied: BTreeSet<String>,
    unknown_count: usize,
    /// Of each node since its last start.
    applied_counts: [usize; 3],
    restore_counts: [usize; 3],
    download_count: usize,
    done_count: usize,
    leader: usize,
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
            ["done"] => self.done_count += 1,
            // The test harness prints too.
            _ => {}
        }
    }
}

impl Run {
    fn start(&mut self, id: usize) -> Result {
        self.start_counts[id] += 1;
        self.history.applied_counts[id] = 0;
        self.history.restore_counts[id] = 0;
        let (start, directory) = (self.start_counts[id], self.cluster.directory(id));
        let nodes = self.cluster.addresses.join("\n");
        let log =
            File::options().append(true).create(true).open(directory.with_extension("log"))?;
        let mut child = Command::new(env::current_exe()?)
            .args([TEST, "--nocapture"])
            .env(SERVER, format!("{id}.{start}\n{}\n{nodes}", directory.display()))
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

    /// Waits until each of these nodes has acknowledged a command that it has proposed from now on.
    fn await_commands(&mut self, ids: &[usize], count: usize) {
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

    fn fault(&mut self, fault: &str, id: usize) -> Result {
        let others = [(id + 1) % 3, (id + 2) % 3];
        match fault {
            "a kill" | "a shutdown" => {
                if fault == "a kill" {
                    self.servers.remove(&id);
                } else {
                    self.shut_down(id)?;
                }
                self.await_commands(&others, 60);
                self.start(id)
            }
            "a freeze" => {
                self.signal(id, "STOP")?;
                self.await_commands(&others, 20);
                self.signal(id, "CONT")
            }
            "a kill of all" => {
                self.servers.clear();
                ALL.into_iter().try_for_each(|id| self.start(id))
            }
            "a lost disk" => {
                self.servers.remove(&id);
                let former = self.cluster.replace_disk(id)?;
                self.start(id)?;
                self.order(others[0], &format!("remove {former}"))?;
                self.order(id, &format!("add {}", self.cluster.nodes[id]))
            }
            _ => {
                self.order(others[0], &format!("remove {}", self.cluster.nodes[id]))?;
                self.await_commands(&ALL, 20);
                self.order(others[1], &format!("add {}", self.cluster.nodes[id]))
            }
        }
    }

    fn check(mut self) -> Result {
        let acknowledged_count = self.history.applied.values().max().unwrap() + 1;
        self.await_commands(&ALL, 20);
        for server in self.servers.values_mut() {
            server.0.stdin.take();
        }
        ALL.into_iter().try_for_each(|id| self.shut_down(id))?;
        let logs = ALL.map(|id| self.log(id));
        drop(self.print);
        let mut history = self.history;
        for (id, _, line) in self.lines {
            history.record(id, false, &line);
        }

        let read = |id| fs::read_to_string(self.cluster.directory(id).join("store")).unwrap();
        let stores = ALL.map(read);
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
        let counts = [
            ("acknowledged", history.applied.len()),
            ("not applied", history.not_applied.len()),
            ("unknown", history.unknown_count),
            ("downloaded snapshots", history.download_count),
        ];
        println!("{counts:?}");
        assert!(counts.iter().all(|&(_, count)| count > 0), "{counts:?}");
        Ok(())
    }
}

#[test]
fn no_acknowledged_command_is_lost_or_applied_twice() -> Result {
    if let Ok(server) = env::var(SERVER) {
        let lines: Vec<_> = server.lines().collect();
        return server::run(lines[0], Path::new(lines[1]), &lines[2..]);
    }
    let (print, lines) = mpsc::channel();
    let (servers, start_counts, history) = Default::default();
    let mut run =
        Run { servers, cluster: Cluster::new(3, 3)?, lines, print, start_counts, history };
    ALL.into_iter().try_for_each(|id| run.start(id))?;
    run.await_commands(&ALL, 20);
    let faults = ["a kill", "a shutdown", "a freeze", "a kill of all", "a removal", "a lost disk"];
    for round in 0..env::var("QUORUM_ROUNDS").map_or(Ok(1), |it| it.parse::<usize>())? {
        for fault in faults {
            // Every second round hits the leader.
            let id = (run.history.leader + [0, 1, 0, 2][round % 4]) % 3;
            println!("round {round}: {fault}, at node {id}");
            run.fault(fault, id)?;
            run.await_commands(&ALL, 20);
        }
    }
    run.check()
}
