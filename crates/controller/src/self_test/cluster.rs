//! Nodes as child processes, with their directories.

use super::wait_until;
use crate::client::Failure;
use crate::load::{self, check};
use crate::random::SystemRandom;
use crate::status;
use kafka_coordination::kraft::format::Address;
use kafka_coordination::kraft::voters::DirectoryId;
use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

const CLUSTER_ID: &str = "ZzZzZzZzZzZzZzZzZzZzZg";

/// The ids of all nodes that a test can start.
const NODES: [i32; 5] = [1, 2, 3, 4, 5];

/// The nodes. They are killed when this value is dropped.
#[derive(Debug)]
pub(super) struct Cluster {
    directory: PathBuf,
    nodes: BTreeMap<i32, Node>,
}

#[derive(Debug)]
struct Node {
    address: Address,
    directory_id: DirectoryId,
    process: Option<Child>,
}

impl Cluster {
    /// Reserves addresses and directories, and starts no node yet.
    pub(super) fn new() -> Result<Self, Failure> {
        let mut random = SystemRandom::new();
        let name = format!("kafka-coordination-controller-{}", std::process::id());
        let directory = std::env::temp_dir().join(name);
        fs::create_dir_all(&directory)?;
        // All ports are bound at once, so that they differ, and then released for their nodes.
        let listeners = NODES.map(|_| TcpListener::bind(("127.0.0.1", 0)));
        let mut nodes = BTreeMap::new();
        for (id, listener) in NODES.into_iter().zip(listeners) {
            let port = listener?.local_addr()?.port();
            let address = Address { host: "127.0.0.1".into(), port };
            let directory_id = DirectoryId::random(&mut random);
            nodes.insert(id, Node { address, directory_id, process: None });
        }
        Ok(Self { directory, nodes })
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    pub(super) fn delete(&mut self) {
        for node in self.nodes.values_mut() {
            node.kill();
        }
        // A failed cleanup does not fail the test.
        drop(fs::remove_dir_all(&self.directory));
    }

    /// The addresses of the running nodes.
    pub(super) fn addresses(&self) -> Vec<Address> {
        let running = self.nodes.values().filter(|node| node.process.is_some());
        running.map(|node| node.address.clone()).collect()
    }

    pub(super) fn address(&self, id: i32) -> Result<Address, Failure> {
        let node = self.nodes.get(&id).ok_or("no such node")?;
        Ok(node.address.clone())
    }

    pub(super) fn addresses_of(&self, ids: &[i32]) -> Result<Vec<Address>, Failure> {
        ids.iter().map(|id| self.address(*id)).collect()
    }

    pub(super) fn directory_id(&self, id: i32) -> Result<DirectoryId, Failure> {
        let meta = fs::read_to_string(self.data_dir(id).join("meta.properties"))?;
        let line = meta.lines().find_map(|line| line.strip_prefix("directory.id="));
        Ok(line.ok_or("no directory id")?.parse()?)
    }

    fn data_dir(&self, id: i32) -> PathBuf {
        self.directory.join(id.to_string())
    }

    /// Formats node `id` with `voters` as its `--initial-controllers`, and starts it.
    pub(super) fn start_voter(&mut self, id: i32, voters: &[i32]) -> Result<(), Failure> {
        let voter = |id: &i32| {
            let Node { address, directory_id, .. } = self.nodes.get(id)?;
            Some(format!("{id}@{}:{}:{directory_id}", address.host, address.port))
        };
        let voters: Vec<_> = voters.iter().filter_map(voter).collect();
        self.format(id, &["--initial-controllers".to_owned(), voters.join(",")])?;
        self.restart(id)
    }

    /// Starts a node that knows only its bootstrap servers.
    pub(super) fn start_observer(&mut self, id: i32) -> Result<(), Failure> {
        let servers = ["--bootstrap-servers".to_owned(), self.servers()];
        self.format(id, &servers)?;
        self.start(id, &servers)
    }

    /// Returns the addresses of the running nodes as a `--bootstrap-servers` value.
    fn servers(&self) -> String {
        let addresses = self.addresses();
        let servers: Vec<_> =
            addresses.iter().map(|address| format!("{}:{}", address.host, address.port)).collect();
        servers.join(",")
    }

    /// Restarts a node from its disk.
    pub(super) fn restart(&mut self, id: i32) -> Result<(), Failure> {
        self.start(id, &[])
    }

    fn format(&self, id: i32, extra_args: &[String]) -> Result<(), Failure> {
        let mut command = self.command(id)?;
        let status =
            command.args(["--format", "--cluster-id", CLUSTER_ID]).args(extra_args).status()?;
        if status.success() {
            Ok(())
        } else {
            Err(format!("formatting node {id}: {status}").into())
        }
    }

    fn start(&mut self, id: i32, extra_args: &[String]) -> Result<(), Failure> {
        let process = self.command(id)?.args(extra_args).spawn()?;
        self.nodes.get_mut(&id).ok_or("no such node")?.process = Some(process);
        Ok(())
    }

    fn command(&self, id: i32) -> Result<Command, Failure> {
        let output = self.directory.join(format!("{id}.log"));
        let output = OpenOptions::new().create(true).append(true).open(output)?;
        let Address { host, port } = self.address(id)?;
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args(["--id", &id.to_string(), "--listen", &format!("{host}:{port}")])
            .args(["--snapshot-records", "1000", "--election-timeout", "300"])
            .args(["--fetch-timeout", "600", "--accept-load", "--data-dir"])
            .arg(self.data_dir(id))
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output);
        Ok(command)
    }

    /// Kills a node as `kill -9` does.
    pub(super) fn kill(&mut self, id: i32) -> Result<(), Failure> {
        self.nodes.get_mut(&id).ok_or("no such node")?.kill();
        Ok(())
    }

    /// Suspends or resumes a node's process.
    pub(super) fn set_paused(&self, id: i32, is_paused: bool) -> Result<(), Failure> {
        let process = self.nodes.get(&id).and_then(|node| node.process.as_ref());
        signal(process.ok_or("the node is not running")?, if is_paused { "-STOP" } else { "-CONT" })
    }

    /// Replaces a node by one with the same address, an empty disk and `--auto-join`.
    pub(super) fn replace(&mut self, id: i32) -> Result<(), Failure> {
        self.kill(id)?;
        fs::remove_dir_all(self.data_dir(id))?;
        let args = ["--auto-join".to_owned(), "--bootstrap-servers".to_owned(), self.servers()];
        self.format(id, &args)?;
        self.start(id, &args)
    }

    /// Shuts these nodes down, and waits until they have exited successfully.
    pub(super) async fn terminate(&mut self, ids: &[i32]) -> Result<(), Failure> {
        let mut nodes: Vec<_> = self.nodes.iter_mut().filter(|(id, _)| ids.contains(id)).collect();
        for (_, node) in &mut nodes {
            let Some(process) = &mut node.process else { continue };
            if cfg!(unix) {
                signal(process, "-TERM")?;
            } else {
                process.kill()?;
            }
        }
        for (id, node) in nodes {
            let Some(mut process) = node.process.take() else { continue };
            let mut status = None;
            wait_until(&format!("node {id} exits"), async || {
                status = process.try_wait()?;
                Ok(status.is_some())
            })
            .await?;
            if cfg!(unix) && !status.is_some_and(|status| status.success()) {
                return Err(format!("node {id} exited with {status:?}").into());
            }
        }
        Ok(())
    }

    /// Waits until there is a leader, and returns its id and address.
    pub(super) async fn leader(&self) -> Result<(i32, Address), Failure> {
        let addresses = self.addresses();
        let mut found = None;
        wait_until("a leader is elected", async || {
            let Some((id, address)) = load::leader(&addresses).await else { return Ok(false) };
            // The reported leader may be dead, or may not know yet that it leads.
            let description = status::describe(&address).await?;
            let is_leader = status::partition(&description).is_some_and(|it| it.error_code == 0);
            found = Some((id, address)).filter(|_| is_leader);
            Ok(is_leader)
        })
        .await?;
        found.ok_or_else(|| "there is no leader".into())
    }

    /// Waits until a node has caught up with the leader's current log.
    pub(super) async fn await_caught_up(&self, id: i32) -> Result<(), Failure> {
        let (_, leader) = self.leader().await?;
        let records = check::record_count(&leader).await?;
        let address = self.address(id)?;
        wait_until(&format!("{id} catches up"), async || {
            Ok(check::record_count(&address).await? >= records)
        })
        .await
    }

    /// Waits until the leader reports these voters.
    pub(super) async fn await_voters(&self, voters: &[i32]) -> Result<(), Failure> {
        wait_until(&format!("the voters are {voters:?}"), async || {
            let (_, leader) = self.leader().await?;
            let response = status::describe(&leader).await?;
            let partition = status::partition(&response).ok_or("no partition")?;
            let mut ids: Vec<_> =
                partition.current_voters.iter().map(|voter| voter.replica_id.0).collect();
            ids.sort_unstable();
            Ok(ids == voters)
        })
        .await
    }

    /// Waits until node `id` is a voter with a directory id other than `old`.
    pub(super) async fn await_replaced(&self, id: i32, old: DirectoryId) -> Result<(), Failure> {
        wait_until(&format!("{id} is a voter again"), async || {
            let (_, leader) = self.leader().await?;
            let response = status::describe(&leader).await?;
            let partition = status::partition(&response).ok_or("no partition")?;
            let voter = partition.current_voters.iter().find(|voter| voter.replica_id == id);
            let directory = voter.map(|voter| DirectoryId::from_uuid(voter.replica_directory_id));
            Ok(directory.is_some_and(|directory| directory != Some(old)))
        })
        .await
    }

    /// Kills a node, appends a torn write to its log, restarts it, and checks that it truncates the
    /// torn write and catches up.
    pub(super) async fn check_torn_write(&mut self, id: i32) -> Result<(), Failure> {
        self.kill(id)?;
        let directory = self.data_dir(id).join("__cluster_metadata-0");
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            if path.extension().is_some_and(|extension| extension == "log") {
                let torn = [0; 40];
                OpenOptions::new().append(true).open(path)?.write_all(&torn)?;
            }
        }
        self.restart(id)?;
        self.await_caught_up(id).await?;
        let output = fs::read_to_string(self.directory.join(format!("{id}.log")))?;
        if output.contains("cut 40 bytes off the log") {
            return Ok(());
        }
        Err(format!("node {id} has not truncated its log").into())
    }
}

fn signal(process: &Child, name: &str) -> Result<(), Failure> {
    let status = Command::new("kill").args([name, &process.id().to_string()]).status()?;
    if status.success() { Ok(()) } else { Err(format!("kill {name}: {status}").into()) }
}

impl Node {
    fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            // The process may have exited already.
            drop(process.kill());
            drop(process.wait());
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in self.nodes.values_mut() {
            node.kill();
        }
    }
}
