//! A node with a backlog or a large state, and in a process that is at its limits.

use crate::cluster::{
    Cluster, Hooked, Log, Result, SHORT, WAIT, commit, leader, not_applied, shut_down, wait_until,
};
use crate::peers::{IDENTIFY, connect, exchange};
use crate::warnings::Warnings;
use kafka_coordination_quorum::{ErrorKind, Guard, GuardedStream, Node, ProposeError, Socket};
use std::fs::File;
use std::io::{self, BufRead};
use std::process::{self, Command};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};
use std::{env, iter, thread};

/// Runs the calling test again, alone in a process with few descriptors, and returns `true` there.
fn is_alone(test: &str) -> Result<bool> {
    const IS_ALONE: &str = "QUORUM_IS_ALONE";
    if env::var_os(IS_ALONE).is_some() {
        return Ok(true);
    }
    let output = Command::new("sh")
        .args(["-c", r#"ulimit -n 256 && exec "$@""#, "sh"])
        .arg(env::current_exe()?)
        .arg(test)
        .env(IS_ALONE, "yes")
        .output()?;
    assert!(String::from_utf8_lossy(&output.stdout).contains("1 passed"), "{output:?}");
    Ok(false)
}

#[test]
fn a_node_responds_between_two_commands_of_a_batch() -> Result {
    let cluster = Cluster::new(1, 1)?;
    let (release, released) = mpsc::channel::<()>();
    let is_slow = Arc::new(AtomicBool::new(true));
    let sleeps = Arc::clone(&is_slow);
    let hook = move |name: &str, _| {
        if name == "apply" && sleeps.load(Ordering::SeqCst) {
            // While the first command waits here, the others gather for one batch.
            released.recv().unwrap_err();
            thread::sleep(Duration::from_millis(50));
        }
        Ok(())
    };
    let log = Log::default();
    let node = Node::start(cluster.config(0), Hooked(log.clone(), hook))?;
    let pending: Vec<_> = (0..1_000).map(|_| node.propose("a", WAIT)).collect();
    drop(release);
    wait_until("the node is within its backlog", || log.commands().len() > 1);
    // Only the node's thread can respond to this.
    node.add_voter(&cluster.nodes[0], WAIT).wait()?;
    assert!(log.commands().len() < 1_000);
    is_slow.store(false, Ordering::SeqCst);
    pending.into_iter().try_for_each(|proposal| proposal.wait().map(drop))?;
    assert_eq!(log.commands().len(), 1_000);
    shut_down(&[node])
}

#[test]
fn a_forwarded_command_waits_no_longer_than_its_leader_leads() -> Result {
    let cluster = Cluster::new(3, 3)?;
    let mut senders = Vec::new();
    let mut nodes = Vec::new();
    for id in 0..3 {
        let (release, released) = mpsc::channel::<()>();
        let hook = move |name: &str, _| {
            if name == "apply" {
                released.recv().unwrap_err();
            }
            Ok(())
        };
        nodes.push(Node::start(cluster.config(id), Hooked(Log::default(), hook))?);
        senders.push(release);
    }
    // Only this node hangs, and keeps its connections open.
    let first = leader(&nodes);
    let release = senders.swap_remove(first);
    drop(senders);
    let began_at = Instant::now();
    // After an early election on a slow machine, another node applies it.
    if let Err(error) = nodes[(first + 1) % 3].propose("a", Duration::MAX).wait() {
        assert!(matches!(error, ProposeError::Unknown(_)), "{error}");
    }
    // Otherwise it would wait for a minute.
    assert!(began_at.elapsed() < Duration::from_secs(55));
    drop(release);
    shut_down(&nodes)
}

#[test]
fn a_node_waits_for_a_free_descriptor_and_commits_without_one() -> Result {
    if !is_alone("a_node_waits_for_a_free_descriptor")? {
        return Ok(());
    }
    let warnings = Warnings::from_now();
    let cluster = Cluster::new(1, 1)?;
    let mut config = cluster.config(0);
    config.records_per_snapshot = 20;
    config.snapshot_retention = Duration::ZERO;
    let node = Node::start(config, Log::default())?;
    let take_all = || iter::from_fn(|| File::open("/dev/null").ok()).collect::<Vec<_>>();
    let taken = take_all();
    // Three records are the quorum's own, and the snapshot comes before the last response.
    (0..16).try_for_each(|_| node.propose("a", WAIT).wait().map(drop))?;
    let last = node.propose("a", WAIT);
    wait_until("the node waits", || warnings.count(&["free file descriptor"]) == 1);
    drop(taken);
    last.wait()?;
    // After this command, the former snapshot is deleted, and its descriptor is free.
    commit(&node, "a")?;

    let taken = take_all();
    let acknowledged = (0..100).take_while(|_| node.propose("a", WAIT).wait().is_ok()).count();
    let error = node.stopped().wait().unwrap_err().to_string();
    drop(taken);
    assert_eq!(acknowledged, 18);
    assert!(error.contains("temporary cannot be opened: Too many open files"), "{error}");
    Ok(())
}

#[test]
fn time_limits_hold_while_the_state_machine_and_the_log_hang() -> Result {
    if !is_alone("time_limits_hold_while_the_state_machine_and_the_log_hang")? {
        return Ok(());
    }
    let (warn, warned) = mpsc::channel();
    let hang = move || -> io::Sink {
        warn.send(()).unwrap();
        loop {
            thread::park();
        }
    };
    tracing_subscriber::fmt().with_max_level(tracing::Level::WARN).with_writer(hang).init();
    let cluster = Cluster::new(1, 1)?;
    let (release, released) = mpsc::channel();
    let hook = move |name: &str, _| if name == "apply" { Ok(released.recv()?) } else { Ok(()) };
    let node = Node::start(cluster.config(0), Hooked(Log::default(), hook))?;
    drop(node.propose("taken", WAIT));
    warned.recv_timeout(WAIT)?;
    let (report, results) = mpsc::channel();
    let (queued, stopping) = (node.propose("queued", SHORT), node.clone());
    thread::spawn(move || report.send((queued.wait(), stopping.shut_down(SHORT).wait())));
    let (proposal, shutdown) = results.recv_timeout(WAIT)?;
    assert_eq!(not_applied(proposal), ErrorKind::TimedOut);
    assert_eq!(shutdown.unwrap_err().kind(), ErrorKind::TimedOut);
    release.send(())?;
    Ok(node.stopped().wait()?)
}

/// On Linux, a stop and a continuation interrupt each read of a socket that has a timeout.
#[test]
fn a_signal_costs_no_connection() -> Result {
    /// `fill_buf` repeats no read by itself.
    struct Peeking(mpsc::Sender<()>);

    impl Guard for Peeking {
        fn connect(&self, _: &str, socket: Socket) -> io::Result<Box<dyn GuardedStream>> {
            Ok(Box::new(socket))
        }

        fn accept(&self, mut socket: Socket) -> io::Result<Box<dyn GuardedStream>> {
            self.0.send(()).unwrap();
            socket.fill_buf()?;
            Ok(Box::new(socket))
        }
    }

    if !is_alone("a_signal_costs_no_connection")? {
        return Ok(());
    }
    let cluster = Cluster::new(1, 1)?;
    let (report, accepted) = mpsc::channel();
    let mut config = cluster.config(0);
    config.set_guard(Peeking(report));
    let node = Node::start(config, Log::default())?;
    let socket = connect(&cluster.addresses[0])?;
    accepted.recv_timeout(WAIT)?;
    let signals = format!("sleep 1; kill -STOP {0}; sleep 1; kill -CONT {0}", process::id());
    assert!(Command::new("sh").args(["-c", &signals]).status()?.success());
    assert!(exchange(socket, IDENTIFY)?.starts_with(b"0@"));
    shut_down(&[node])
}

// Only Linux lists the threads of a process in a folder.
#[cfg(target_os = "linux")]
#[test]
fn dropped_calls_of_become_voter_keep_no_threads_and_still_take_effect() -> Result {
    if !is_alone("dropped_calls_of_become_voter")? {
        return Ok(());
    }
    let thread_count = || {
        let threads = std::fs::read_dir("/proc/self/task").unwrap();
        // A thread can end meanwhile.
        let names = threads.flat_map(|it| std::fs::read_to_string(it?.path().join("comm")));
        names.filter(|name| name == "quorum-voters\n").count()
    };
    let cluster = Cluster::new(2, 1)?;
    let (observer, _) = cluster.start(1)?;
    let drop_calls = || (0..20).for_each(|_| drop(observer.become_voter(Duration::MAX)));
    drop_calls();
    thread::sleep(SHORT);
    assert_eq!(thread_count(), 0);
    let (first, _) = cluster.start(0)?;
    wait_until("the observer votes", || first.status().voters == cluster.nodes);

    // The node has caught up, and each request to its only peer takes a fetch timeout.
    shut_down(&[first])?;
    let _silent = std::net::TcpListener::bind(&cluster.addresses[0])?;
    for _ in 0..10 {
        drop_calls();
        thread::sleep(SHORT / 10);
        // One can be just ending.
        assert!(thread_count() <= 2);
    }
    wait_until("the last call goes on", || thread_count() == 1);
    shut_down(&[observer])?;
    wait_until("no call goes on", || thread_count() == 0);
    Ok(())
}

// Only Linux has the peak of a process's memory in a file.
#[cfg(target_os = "linux")]
#[test]
fn a_snapshot_a_download_and_a_restore_hold_only_a_part_of_the_state() -> Result {
    use kafka_coordination_quorum::{SnapshotReader, SnapshotWriter, StateMachine};

    const RECORD_KIB: usize = 64;
    const STATE_KIB: usize = 128 << 10;

    /// So many equal records, which take no memory.
    struct Repeated(usize);

    impl StateMachine for Repeated {
        fn apply(&mut self, _: i64, command: &[u8]) -> Result<Vec<u8>> {
            if command == b"fill" {
                self.0 = STATE_KIB / RECORD_KIB;
            }
            Ok(self.0.to_string().into())
        }

        fn snapshot(&mut self, _: i64, snapshot: &mut SnapshotWriter) -> Result {
            Ok((0..self.0).try_for_each(|_| snapshot.write(vec![7; RECORD_KIB << 10]))?)
        }

        fn restore(&mut self, _: i64, snapshot: &mut SnapshotReader) -> Result {
            self.0 = snapshot.try_fold(0, |count, record| record.map(|_| count + 1))?;
            Ok(())
        }
    }

    if !is_alone("a_snapshot_a_download_and_a_restore")? {
        return Ok(());
    }
    let peak_kib = || -> Result<usize> {
        let status = std::fs::read_to_string("/proc/self/status")?;
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).ok_or("no peak")?;
        Ok(peak.trim_end_matches("kB").trim().parse()?)
    };
    let before = peak_kib()?;
    let cluster = Cluster::new(2, 1)?;
    let start = |id| {
        let mut config = cluster.config(id);
        // Three records are the quorum's own.
        config.records_per_snapshot = 4;
        config.snapshot_retention = Duration::ZERO;
        Node::start(config, Repeated(0))
    };
    let leader = start(0)?;
    commit(&leader, "fill")?;
    commit(&leader, "")?;
    let observer = start(1)?;
    observer.caught_up(WAIT).wait()?;
    assert!(cluster.has_snapshot(1));
    shut_down(&[leader, observer])?;
    let leader = start(0)?;
    assert_eq!(commit(&leader, "")?, (STATE_KIB / RECORD_KIB).to_string().as_bytes());
    let added = peak_kib()? - before;
    assert!(added < STATE_KIB / 2, "{added} KiB");
    shut_down(&[leader])
}
