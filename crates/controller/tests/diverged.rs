//! The program as an observer, while its only voter is formatted again with the same cluster id, and
//! as a leader that refuses a load.

#![cfg(unix)]
#![cfg(test)]
#![allow(clippy::std_instead_of_core, reason = "a program, which has the standard library")]

use std::fs::{self, File};
use std::io;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

const PROGRAM: &str = env!("CARGO_BIN_EXE_kafka-coordination-controller");

/// A process, which is killed on drop.
struct Running(Child);

impl Running {
    fn exit_code(mut self) -> Option<i32> {
        let deadline = Instant::now() + Duration::from_secs(60);
        loop {
            if let Some(status) = self.0.try_wait().unwrap() {
                return status.code();
            }
            assert!(Instant::now() < deadline, "the node still runs");
            sleep(Duration::from_millis(20));
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

struct Node {
    id: &'static str,
    directory: PathBuf,
    address: String,
}

impl Node {
    fn new(id: &'static str, listener: &TcpListener, parent: &Path) -> Self {
        let address = listener.local_addr().unwrap().to_string();
        Self { id, directory: parent.join(id), address }
    }

    fn start(&self, options: &[&str], stderr: impl Into<Stdio>) -> Running {
        let mut command = Command::new(PROGRAM);
        command.args(["--id", self.id, "--listen", &self.address, "--cluster-id", "c"]);
        command.arg("--data-dir").arg(&self.directory).args(options);
        Running(command.stdout(Stdio::null()).stderr(stderr).spawn().unwrap())
    }

    /// Formats the node as the only voter, and starts it.
    fn found_quorum(&self, options: &[&str]) -> Running {
        let format = self.start(&["--format", "--standalone"], Stdio::inherit());
        assert_eq!(format.exit_code(), Some(0));
        self.start(options, Stdio::inherit())
    }

    /// Returns the standard error of a run that fails.
    fn failure(&self, options: &[&str]) -> String {
        let path = self.directory.with_extension("stderr");
        assert_eq!(self.start(options, File::create(&path).unwrap()).exit_code(), Some(1));
        fs::read_to_string(path).unwrap()
    }

    fn log(&self) -> Vec<u8> {
        fs::read(self.directory.join("__cluster_metadata-0/00000000000000000000.log")).unwrap()
    }
}

#[test]
fn a_node_that_has_diverged_says_so_and_keeps_its_records() {
    let name = format!("controller-diverged-{}", std::process::id());
    let parent = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    fs::create_dir_all(&parent).unwrap();
    // All are bound at once, so that their ports differ.
    let listeners = ["1", "2", "3"].map(|id| (id, TcpListener::bind("127.0.0.1:0").unwrap()));
    let [voter, logging, silent] = listeners.map(|(id, it)| Node::new(id, &it, &parent));
    let joining = ["--bootstrap-servers", &voter.address];
    let first_voter = voter.found_quorum(&["--accept-load"]);
    let stderr = parent.join("stderr");
    // No line can be written to a pipe without a reader.
    let (_, broken_pipe) = io::pipe().unwrap();
    let observers = [
        logging.start(&joining, File::create(&stderr).unwrap()),
        silent.start(&joining, broken_pipe),
    ];
    // This ends when each node has applied all records.
    let nodes = [&voter, &logging, &silent].map(|node| node.address.as_str()).join(",");
    let load = Command::new(PROGRAM).args(["--load", &nodes, "--records", "20"]).output().unwrap();
    assert!(load.status.success(), "{load:?}");
    let committed = logging.log();

    drop(first_voter);
    fs::remove_dir_all(&voter.directory).unwrap();
    let second_voter = voter.found_quorum(&[]);
    assert_eq!(observers.map(Running::exit_code), [Some(1); 2]);
    let stderr = fs::read_to_string(stderr).unwrap();
    assert!(stderr.contains("the replica stops"), "the library's event is missing: {stderr}");

    let refusal = |node: &Node| format!("{}: ", node.directory.join("diverged").display());
    assert!(stderr.contains(&refusal(&logging)), "{stderr}");
    for node in [&logging, &silent] {
        for options in [&joining[..], &["--format", "--standalone"]] {
            let failure = node.failure(options);
            assert!(
                failure.contains(&refusal(node)) && failure.contains("keep this disk"),
                "{failure}"
            );
        }
    }
    assert_eq!(logging.log(), committed);
    drop(second_voter);
    fs::remove_dir_all(parent).unwrap();
}

#[test]
fn a_leader_refuses_a_load_by_default() {
    let name = format!("controller-load-{}", std::process::id());
    let parent = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    let voter = Node::new("1", &TcpListener::bind("127.0.0.1:0").unwrap(), &parent);
    let running = voter.found_quorum(&[]);
    let load = Command::new(PROGRAM).args(["--load", &voter.address, "--records", "20"]).output();
    let load = load.unwrap();
    assert_eq!(load.status.code(), Some(1), "{load:?}");
    assert!(String::from_utf8_lossy(&load.stderr).contains("--accept-load"), "{load:?}");
    // The value of each record of a load has the number of its writer between slashes.
    assert!(!voter.log().windows(4).any(|it| it == b"/0/1"));
    drop(running);
    fs::remove_dir_all(parent).unwrap();
}
