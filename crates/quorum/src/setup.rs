//! What comes before the start of a node: its directory, and its config.

use super::error::{Error, ErrorKind};
use super::files::FileDisk;
use super::host::{self, LISTENER, Result, Settings};
use kafka_coordination::kraft::format::{Address, DynamicVoter, DynamicVoters};
use kafka_coordination::kraft::voters::ListenerName;
use kafka_coordination::{Clock, SeededRandom, SystemClock};
use std::fmt::Display;
use std::hash::{BuildHasher, RandomState};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

/// The config of a node. Its id, its address and its cluster id are in its directory.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// A directory that [`format()`] has prepared.
    pub directory: PathBuf,
    /// The `HOST:PORT` of each voter, at which this node asks for the leader. The list does not
    /// decide who votes. It can be outdated, as long as one of these nodes is still a voter.
    pub nodes: Vec<String>,
    /// The least number of records between two snapshots. The default is 10,000.
    pub records_per_snapshot: u32,
    /// How long a snapshot and the log after it stay once there is a newer one. The node makes no
    /// further snapshot meanwhile. A download that takes longer can start again for ever. The
    /// default is five minutes.
    pub snapshot_retention: Duration,
    /// The most inbound connections, each of which takes a thread and a file descriptor. Each other
    /// node needs up to four. The default is 600, and the least value is 6.
    pub max_connections: usize,
    /// The most proposals of this node that have no result yet. The default is 10,000.
    pub max_open_proposals: usize,
    pub(crate) append_linger_ms: u32,
}

impl Config {
    /// The least `max_connections`, of which one in this many is a spare connection.
    pub(crate) const MIN_CONNECTIONS: usize = 6;

    /// A config with the defaults. [`Node::start`](super::node::Node::start) checks it.
    pub fn new(
        directory: impl Into<PathBuf>,
        nodes: impl IntoIterator<Item = impl Into<String>>,
    ) -> Self {
        Self {
            directory: directory.into(),
            nodes: nodes.into_iter().map(Into::into).collect(),
            records_per_snapshot: 10_000,
            snapshot_retention: Duration::from_secs(300),
            max_connections: 600,
            max_open_proposals: 10_000,
            append_linger_ms: 0,
        }
    }

    /// Returns the settings of the host, and the addresses of `nodes`.
    pub(crate) fn validate(&self) -> Result<(Settings, Vec<Address>), Error> {
        for (name, value, least) in [
            ("the number of `nodes`", self.nodes.len(), 1),
            ("`max_connections`", self.max_connections, Self::MIN_CONNECTIONS),
            ("`max_open_proposals`", self.max_open_proposals, 1),
        ] {
            if value < least {
                return Err(invalid(format!("{name} is {value}, but must be at least {least}")));
            }
        }
        let retention_ms = self.snapshot_retention.as_millis();
        let settings = Settings {
            records_per_snapshot: self.records_per_snapshot,
            snapshot_retention_ms: retention_ms.try_into().map_err(|_| {
                invalid(format!("`snapshot_retention` must be at most {} ms", u32::MAX))
            })?,
            append_linger_ms: self.append_linger_ms,
        };
        Ok((settings, self.nodes.iter().map(|it| parse_address(it)).collect::<Result<_, _>>()?))
    }

    /// How many ordinary connections the node serves, and how many spare ones.
    pub(crate) fn connection_limits(&self) -> (usize, usize) {
        let spare = self.max_connections / Self::MIN_CONNECTIONS;
        (self.max_connections - spare, spare)
    }
}

/// Creates the directory of a node, and returns the node as [`bootstrap`] and
/// [`Node::add_voter`](super::node::Node::add_voter) need it. That value is also text, by
/// `to_string` and `parse`.
///
/// All nodes of a quorum have one `cluster_id`. **Give each new quorum a new one**, or its nodes and
/// older ones can mix their logs. The node listens on `address`, a `HOST:PORT`, and the others reach
/// it there. Each call picks a new directory id, so a node that has lost its disk is no voter.
///
/// # Errors
/// [`ErrorKind::AlreadyFormatted`], [`ErrorKind::InvalidInput`], or a failure of the disk.
pub fn format(
    directory: impl AsRef<Path>,
    cluster_id: &str,
    node_id: i32,
    address: &str,
) -> Result<DynamicVoter, Error> {
    let (directory, address) = (directory.as_ref(), parse_address(address)?);
    let format = || {
        fs::create_dir_all(directory)?;
        host::format(&mut open(directory)?, (cluster_id, node_id), address, &mut new_random())
    };
    format().map_err(Error::from_boxed)
}

/// Makes a formatted directory one of the first voters of a new quorum. Call it once on each of
/// them, with the same `voters`, before its first start. A node that joins later needs no such call.
/// Until that start, a further call replaces the voters.
///
/// # Errors
/// [`ErrorKind::InvalidInput`] if `voters` lacks this node or has an id twice,
/// [`ErrorKind::NotFormatted`], [`ErrorKind::AlreadyFormatted`] if the node has run before, or a
/// failure of the disk.
pub fn bootstrap(directory: impl AsRef<Path>, voters: &[DynamicVoter]) -> Result<(), Error> {
    let voters = DynamicVoters::new(voters.iter().cloned()).map_err(invalid)?;
    let voters = voters.to_voter_set(&ListenerName::new(LISTENER));
    host::bootstrap(&mut open(directory.as_ref())?, voters, SystemClock::new().timestamp())
        .map_err(Error::from_boxed)
}

pub(crate) fn open(directory: &Path) -> Result<FileDisk, Error> {
    FileDisk::open(directory).map_err(|error| {
        let is_missing = error.kind() == io::ErrorKind::NotFound && !directory.exists();
        let kind = if is_missing { ErrorKind::NotFormatted } else { ErrorKind::Other };
        Error::caused_by(kind, &format!("{}: ", directory.display()), error.into())
    })
}

/// Directory ids and election timeouts must differ between nodes, but need not be secret.
pub(crate) fn new_random() -> SeededRandom {
    SeededRandom::new(RandomState::new().hash_one(0))
}

fn parse_address(text: &str) -> Result<Address, Error> {
    // The parser would take all before the last address of a list for a scheme, and skip it.
    if text.contains(',') {
        return Err(invalid(format!("{text}: this must be one address")));
    }
    text.parse().map_err(|error| invalid(format!("{text}: {error}")))
}

fn invalid(problem: impl Display) -> Error {
    Error::new(ErrorKind::InvalidInput, problem.to_string())
}
