//! Storage formatting, as in `kafka-storage format`, and validation of a node's quorum configs.
//!
//! Start at [`FormatRequest`]: its [`plan`](FormatRequest::plan) decides which directories are
//! formatted, with which ids, and what the first snapshot of the metadata log holds. [`NodeConfig`]
//! checks a node's quorum configs; [`DynamicVoters`], [`StaticVoters`] and [`BootstrapServers`]
//! parse them.

mod node_config;
mod voters;

pub use node_config::{NodeConfig, NodeConfigError, ProcessRoles};
pub use voters::{
    Address, AddressError, BootstrapServers, DynamicVoter, DynamicVoters, ParseVoterError,
    ParseVotersError, StaticVoters,
};

use crate::kraft::log::SnapshotHeader;
use crate::kraft::voters::{DirectoryId, KRaftVersion, ListenerName, VoterSet};
use crate::random::Random;
use crate::time::Timestamp;
use alloc::collections::BTreeSet;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use thiserror::Error;

/// The initial voters of a quorum, as an operator specifies them when a node is formatted. Kafka:
/// the options of `kafka-storage format`, of which at most one is given.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum InitialQuorum {
    /// No option: for brokers, and for quorums with static voters.
    #[default]
    Unspecified,
    /// `--standalone`: this controller is the only voter.
    Standalone,
    /// `--initial-controllers`: the initial voters. Each voter must be formatted with the same
    /// list.
    Controllers(DynamicVoters),
    /// `--no-initial-controllers`: this node will fetch the voters from the leader.
    NoControllers,
}

/// A log directory of the node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "hosts construct it and must set every field")]
pub struct LogDirectory<'a> {
    /// The directory's path.
    pub path: &'a str,
    /// Whether the directory already contains a `meta.properties`.
    pub is_formatted: bool,
}

/// A request to format a node's storage.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs, reason = "hosts construct it and must set every field")]
pub struct FormatRequest<'a> {
    /// The node's configuration.
    pub node: &'a NodeConfig,
    /// The cluster's id, if it is given.
    pub cluster_id: Option<&'a str>,
    /// The initial voters.
    pub initial_quorum: InitialQuorum,
    /// The level of the feature `kraft.version`, if it is given.
    pub kraft_version: Option<i16>,
    /// All log directories, including the metadata log directory.
    pub directories: Vec<LogDirectory<'a>>,
    /// The directory that holds the metadata log. If this is `None`, no bootstrap checkpoint is
    /// written.
    pub metadata_directory: Option<&'a str>,
    /// What to do with directories that are formatted already: the option `--ignore-formatted`.
    pub formatted: Formatted,
}

/// What to do with directories that are formatted already.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "a host must handle every variant")]
pub enum Formatted {
    /// Fail if any directory is formatted already.
    #[default]
    Refuse,
    /// Skip the formatted directories, which keep their ids. Kafka: `--ignore-formatted`.
    Ignore,
}

/// The directories and the bootstrap checkpoint that the host has to write.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[must_use = "nothing is formatted until the plan is executed"]
pub struct FormatPlan {
    /// The initial level of `kraft.version`.
    pub kraft_version: KRaftVersion,
    /// The directories to be formatted, in the order of the request. Directories that are formatted
    /// already are omitted.
    pub directories: Vec<NewDirectory>,
    /// The initial voters, if they were specified.
    pub voters: Option<VoterSet>,
    has_controller: bool,
}

/// A directory to be formatted.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NewDirectory {
    /// The directory's path.
    pub path: String,
    /// The `directory.id` of its `meta.properties`.
    pub id: DirectoryId,
    /// The directory's purpose.
    pub kind: DirectoryKind,
}

/// The purpose of a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum DirectoryKind {
    /// A data directory: it contains topic partitions, but not the metadata log.
    Data,
    /// The metadata log; no initial voters were specified.
    StaticMetadata,
    /// The metadata log of an initial voter.
    DynamicMetadataVoter,
    /// The metadata log of a node that is not an initial voter.
    DynamicMetadataNonVoter,
}

impl FormatPlan {
    /// The header of the bootstrap checkpoint. The host writes the file
    /// `00000000000000000000-0000000000.checkpoint` to `__cluster_metadata-0` in the
    /// [directory](Self::checkpoint_directory) of the metadata log: this header, the bootstrap
    /// metadata records, and a footer.
    pub fn checkpoint(&self, now: Timestamp) -> SnapshotHeader {
        SnapshotHeader {
            last_contained_log_timestamp: now,
            kraft_version: self.kraft_version,
            voters: self.voters.clone(),
        }
    }

    /// The directory to write the bootstrap checkpoint to: the metadata log directory. `None` if
    /// the node is not a controller, or that directory is already formatted.
    pub fn checkpoint_directory(&self) -> Option<&NewDirectory> {
        let mut directories = self.directories.iter();
        directories.find(|it| self.has_controller && it.kind != DirectoryKind::Data)
    }
}

impl FormatRequest<'_> {
    /// Plans the formatting, without writing anything. Directory ids are generated from `random`.
    ///
    /// # Errors
    /// [`FormatError`], the first that applies in the order of its variants.
    pub fn plan(&self, random: &mut (impl Random + ?Sized)) -> Result<FormatPlan, FormatError> {
        let roles = self.node.roles.ok_or(FormatError::NoRoles)?;
        let has_controller = roles.has_controller();
        let controllers = self.initial_voters(has_controller, random)?;
        let listener = self.check_node()?;
        let kraft_version = self.initial_kraft_version()?;
        let directories = self.new_directories(controllers.as_ref(), random)?;
        let voters = controllers.map(|controllers| controllers.to_voter_set(&listener));
        Ok(FormatPlan { kraft_version, directories, voters, has_controller })
    }

    fn initial_voters(
        &self,
        has_controller: bool,
        random: &mut (impl Random + ?Sized),
    ) -> Result<Option<DynamicVoters>, FormatError> {
        let is_dynamic = self.node.has_dynamic_quorum();
        match &self.initial_quorum {
            InitialQuorum::Standalone | InitialQuorum::Controllers(_) if !is_dynamic => {
                Err(FormatError::StaticVoters)
            }
            InitialQuorum::Standalone if !has_controller => Err(FormatError::StandaloneBroker),
            InitialQuorum::Standalone => self.standalone_voters(random).map(Some),
            InitialQuorum::Unspecified if has_controller && is_dynamic => {
                Err(FormatError::QuorumUnspecified)
            }
            InitialQuorum::Controllers(controllers) => Ok(Some(controllers.clone())),
            InitialQuorum::Unspecified | InitialQuorum::NoControllers => Ok(None),
        }
    }

    /// Returns the initial voters for `--standalone`: only this node.
    fn standalone_voters(
        &self,
        random: &mut (impl Random + ?Sized),
    ) -> Result<DynamicVoters, FormatError> {
        let listeners = self.node.advertised_controller_listeners();
        let listener = listeners.first().ok_or(FormatError::NoControllerListener)?;
        let host = if listener.host.is_empty() { "localhost" } else { &listener.host };
        let id = DirectoryId::random(random);
        let voter = DynamicVoter::new(self.node.node_id, host, listener.port, id)?;
        Ok(DynamicVoters::new([voter])?)
    }

    /// Validates the node id, the cluster id and the directories. Returns the default controller
    /// listener.
    fn check_node(&self) -> Result<ListenerName, FormatError> {
        let node_id = self.node.node_id;
        if node_id < 0 {
            return Err(FormatError::NegativeNodeId { node_id });
        }
        if self.cluster_id.is_none_or(str::is_empty) {
            return Err(FormatError::NoClusterId);
        }
        if self.directories.is_empty() {
            return Err(FormatError::NoDirectories);
        }
        let name = self.node.controller_listener_names.first().map(String::as_str);
        let listener = name.and_then(|name| ListenerName::normalised(name).ok());
        let listener = listener.ok_or(FormatError::NoControllerListenerName)?;
        let is_listed =
            |path: &str| self.directories.iter().any(|directory| directory.path == path);
        if let Some(path) = self.metadata_directory.filter(|path| !is_listed(path)) {
            return Err(FormatError::MetadataDirectory { path: path.into() });
        }
        Ok(listener)
    }

    /// The initial `kraft.version`. It does not depend on the release version (KAFKA-19719).
    fn initial_kraft_version(&self) -> Result<KRaftVersion, FormatError> {
        let is_dynamic = self.node.has_dynamic_quorum();
        let Some(level) = self.kraft_version else {
            return Ok(if is_dynamic { KRaftVersion::V1 } else { KRaftVersion::V0 });
        };
        let version = KRaftVersion::from_level(level);
        let version = version.map_err(|_| FormatError::UnknownKRaftVersion { level })?;
        match version.is_reconfiguration_supported() {
            false if is_dynamic => Err(FormatError::LevelZeroOfDynamicQuorum),
            true if !is_dynamic => Err(FormatError::LevelOfStaticQuorum { level }),
            _ => Ok(version),
        }
    }

    fn new_directories(
        &self,
        controllers: Option<&DynamicVoters>,
        random: &mut (impl Random + ?Sized),
    ) -> Result<Vec<NewDirectory>, FormatError> {
        let mut formatted = self.directories.iter().filter(|directory| directory.is_formatted);
        if self.formatted == Formatted::Refuse
            && let Some(directory) = formatted.next()
        {
            return Err(FormatError::AlreadyFormatted { path: directory.path.into() });
        }
        let local_voter = controllers.and_then(|controllers| controllers.get(self.node.node_id));
        let mut seen = BTreeSet::new();
        let new = self.directories.iter().filter(|it| !it.is_formatted && seen.insert(it.path));
        let directories = new.map(|directory| {
            let kind = match (controllers, local_voter) {
                _ if self.metadata_directory != Some(directory.path) => DirectoryKind::Data,
                (None, _) => DirectoryKind::StaticMetadata,
                (Some(_), Some(_)) => DirectoryKind::DynamicMetadataVoter,
                (Some(_), None) => DirectoryKind::DynamicMetadataNonVoter,
            };
            let local_voter = local_voter.filter(|_| kind == DirectoryKind::DynamicMetadataVoter);
            let id =
                local_voter.map_or_else(|| DirectoryId::random(random), DynamicVoter::directory_id);
            NewDirectory { path: directory.path.to_string(), id, kind }
        });
        Ok(directories.collect())
    }
}

/// Why a node's storage is not formatted.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum FormatError {
    /// The node is neither broker nor controller.
    #[error("process.roles is empty: only nodes of a KRaft cluster are formatted")]
    NoRoles,
    /// Both initial voters and static voters are specified (KAFKA-19489).
    #[error("initial controllers are given, but controller.quorum.voters has static voters")]
    StaticVoters,
    /// A broker cannot be the only voter.
    #[error("a standalone quorum is asked for, but the node is no controller")]
    StandaloneBroker,
    /// A standalone controller has no controller listener.
    #[error("a standalone quorum is asked for, but the node has no controller listener")]
    NoControllerListener,
    /// The node's own voter set entry would be invalid.
    #[error("the node cannot be the only voter: {0}")]
    Standalone(#[from] ParseVoterError),
    /// The initial voters are invalid.
    #[error("initial controllers: {0}")]
    Controllers(#[from] ParseVotersError),
    /// The initial voters of a dynamic quorum are not specified.
    #[error(
        "the node is a controller without static voters: say whether it is standalone, which the \
         initial controllers are, or that it has none"
    )]
    QuorumUnspecified,
    /// The node's id is negative.
    #[error("node.id {node_id} is negative")]
    NegativeNodeId {
        /// The id.
        node_id: i32,
    },
    /// No cluster id is given.
    #[error("no cluster id")]
    NoClusterId,
    /// The node has no directory.
    #[error("no directory to format")]
    NoDirectories,
    /// `controller.listener.names` is empty, or its first name is blank.
    #[error("controller.listener.names is empty, or its first name blank")]
    NoControllerListenerName,
    /// The metadata log directory is not one of the node's directories.
    #[error("the metadata log directory {path} is not one of the directories")]
    MetadataDirectory {
        /// The directory.
        path: String,
    },
    /// There is no such level of `kraft.version`.
    #[error("kraft.version {level} is not known")]
    UnknownKRaftVersion {
        /// The level.
        level: i16,
    },
    /// A dynamic quorum stores its voters in the log, which level 0 does not support.
    #[error("kraft.version 0 with a dynamic quorum: set controller.quorum.voters, or level 1")]
    LevelZeroOfDynamicQuorum,
    /// Static voters require level 0.
    #[error("kraft.version {level} with the static voters of controller.quorum.voters")]
    LevelOfStaticQuorum {
        /// The level.
        level: i16,
    },
    /// A directory is formatted already.
    #[error("{path} is formatted already")]
    AlreadyFormatted {
        /// The directory.
        path: String,
    },
}
