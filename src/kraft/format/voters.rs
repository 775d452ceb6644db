//! Parsing of voters and bootstrap servers from configs and command-line options.

use crate::java_address::JavaAddress;
use crate::kraft::voters::{
    DirectoryId, Endpoint, Endpoints, Host, ListenerName, ParseDirectoryIdError, ReplicaKey,
    SupportedVersions, VoterNode, VoterSet,
};
use crate::sort::SortedMap;
use alloc::collections::BTreeSet;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;
use core::net::Ipv6Addr;
use core::num::ParseIntError;
use core::str::FromStr;
use thiserror::Error;

/// The wildcard address: a socket can bind to it, but no node can connect to it.
pub(super) const NON_ROUTABLE: &str = "0.0.0.0";

/// A host and a port, parsed from `host:port`. Brackets around an IPv6 address are optional, and a
/// leading scheme is skipped.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "constructed by hosts")]
pub struct Address {
    /// The host.
    pub host: Host,
    /// The port.
    pub port: u16,
}

impl FromStr for Address {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let malformed = || AddressError::Malformed { text: text.into() };
        let (prefix, port) = text.rsplit_once(':').ok_or_else(malformed)?;
        if port.is_empty() || !port.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(malformed());
        }
        let port = port.parse().map_err(|_| AddressError::Port { text: text.into() })?;
        let prefix = prefix.strip_suffix(']').unwrap_or(prefix);
        let is_host_char =
            |character: char| character.is_ascii_alphanumeric() || "-%._:".contains(character);
        // Everything up to the last character that is invalid in a host is a scheme, or the opening
        // bracket.
        let (_, host) =
            prefix.rsplit_once(|character| !is_host_char(character)).unwrap_or(("", prefix));
        Ok(Self { host: host.into(), port })
    }
}

/// `controller.quorum.bootstrap.servers`: the nodes used to discover the leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BootstrapServers {
    addresses: Vec<Address>,
}

impl BootstrapServers {
    /// The addresses, in the order of the configuration, with the node ids that Kafka uses for
    /// them: -2, -3, and so on.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (i32, &Address)> {
        self.addresses.iter().enumerate().map(|(index, address)| {
            let index = i32::try_from(index).unwrap_or(i32::MAX);
            ((-2_i32).saturating_sub(index), address)
        })
    }

    /// Whether no bootstrap servers are configured.
    pub const fn is_empty(&self) -> bool {
        self.addresses.is_empty()
    }
}

impl FromStr for BootstrapServers {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        Ok(Self { addresses: split_config_list(text).map(str::parse).collect::<Result<_, _>>()? })
    }
}

/// `controller.quorum.voters`: static voters, `id@host:port` separated by commas. For duplicate ids
/// the last wins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StaticVoters {
    addresses: SortedMap<i32, Address>,
}

impl StaticVoters {
    /// Whether no static voters are configured, which means that the quorum is dynamic.
    pub fn is_empty(&self) -> bool {
        self.addresses.entries().is_empty()
    }

    /// The address of the voter with this id.
    pub fn get(&self, id: i32) -> Option<&Address> {
        self.addresses.get(&id)
    }

    /// The voters, by ascending id.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (i32, &Address)> {
        self.addresses.entries().iter().map(|(id, address)| (*id, address))
    }

    /// The static voter set, with each voter at the default controller listener.
    ///
    /// # Errors
    /// [`AddressError::NonRoutable`]: a host is `0.0.0.0`. The configuration allows that address,
    /// but no node can connect to it.
    pub fn to_voter_set(&self, listener: &ListenerName) -> Result<VoterSet, AddressError> {
        let mut addresses = self.iter();
        if let Some((id, _)) = addresses.find(|(_, address)| &*address.host == NON_ROUTABLE) {
            return Err(AddressError::NonRoutable { id });
        }
        let addresses = self.iter().map(|(id, address)| (id, address.host.clone(), address.port));
        Ok(VoterSet::from_addresses(listener, addresses))
    }
}

impl FromStr for StaticVoters {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let voter = |text: &str| {
            let malformed = || AddressError::Voter { text: text.into() };
            let (id, address) = text.split_once('@').ok_or_else(malformed)?;
            if address.is_empty() || address.contains('@') {
                return Err(malformed());
            }
            Ok((id.parse().map_err(|_| malformed())?, address.parse()?))
        };
        Ok(Self { addresses: split_config_list(text).map(voter).collect::<Result<_, _>>()? })
    }
}

/// Splits a comma-separated config value. An empty string has no entries; two commas in a row yield
/// an empty entry.
fn split_config_list(text: &str) -> impl Iterator<Item = &str> {
    let text = text.trim();
    let entries = text.split(',').map(str::trim);
    entries.take(if text.is_empty() { 0 } else { usize::MAX })
}

/// Why a configuration's voters or servers cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum AddressError {
    /// A string is not `host:port`.
    #[error("{text:?} is not host:port")]
    Malformed {
        /// The string.
        text: String,
    },
    /// The port is above 65535.
    #[error("the port of {text:?} is above 65535")]
    Port {
        /// The string.
        text: String,
    },
    /// A string is not `id@host:port`.
    #[error("{text:?} is not id@host:port")]
    Voter {
        /// The string.
        text: String,
    },
    /// A voter's host is the wildcard address `0.0.0.0`.
    #[error("the host of voter {id} is {NON_ROUTABLE}, to which no node can connect")]
    NonRoutable {
        /// The voter.
        id: i32,
    },
}

/// An initial voter of a new quorum, parsed from `id@host:port:directory`. An IPv6 address is in
/// brackets. Kafka: `DynamicVoter`.
///
/// ```
/// use kafka_coordination::kraft::format::DynamicVoter;
///
/// let voter: DynamicVoter = "2@[::1]:9093:K90IZ-0DRNazJ49kCZ1EMQ".parse()?;
/// assert_eq!((voter.node_id(), voter.host(), voter.port()), (2, "::1", 9093));
/// assert_eq!(voter.to_string(), "2@[::1]:9093:K90IZ-0DRNazJ49kCZ1EMQ");
/// # Ok::<(), kafka_coordination::kraft::format::ParseVoterError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct DynamicVoter {
    node_id: i32,
    host: Host,
    port: u16,
    directory_id: DirectoryId,
}

impl DynamicVoter {
    /// The voter with this id, at `host:port`, with this metadata directory.
    ///
    /// # Errors
    /// [`ParseVoterError::NegativeNodeId`], [`ParseVoterError::PortOutOfRange`] for port 0.
    pub fn new(
        node_id: i32,
        host: impl Into<Host>,
        port: u16,
        directory_id: DirectoryId,
    ) -> Result<Self, ParseVoterError> {
        if node_id < 0 {
            return Err(ParseVoterError::NegativeNodeId { node_id });
        }
        if port == 0 {
            return Err(ParseVoterError::PortOutOfRange { port: 0 });
        }
        Ok(Self { node_id, host: host.into(), port, directory_id })
    }

    /// The node id, at least 0.
    pub const fn node_id(&self) -> i32 {
        self.node_id
    }

    /// The host, without brackets. An empty host means `localhost`.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// The port, at least 1.
    pub const fn port(&self) -> u16 {
        self.port
    }

    /// The id of the metadata directory.
    pub const fn directory_id(&self) -> DirectoryId {
        self.directory_id
    }

    /// The voter as it is written to the bootstrap checkpoint: with one listener, and with support
    /// for `kraft.version` 0 and 1. Its host is formatted as in Java: an IPv6 address is written in
    /// full.
    pub fn to_voter_node(&self, listener: &ListenerName) -> VoterNode {
        let endpoint = Endpoint::new(listener.clone(), format_like_java(&self.host), self.port);
        VoterNode {
            key: ReplicaKey::new(self.node_id, self.directory_id),
            endpoints: Endpoints::new([endpoint]),
            supported_versions: SupportedVersions::ALL,
        }
    }
}

impl fmt::Display for DynamicVoter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node_id, host, port, directory_id } = self;
        if host.contains(':') {
            write!(f, "{node_id}@[{host}]:{port}:{directory_id}")
        } else {
            write!(f, "{node_id}@{host}:{port}:{directory_id}")
        }
    }
}

impl FromStr for DynamicVoter {
    type Err = ParseVoterError;

    fn from_str(text: &str) -> Result<Self, ParseVoterError> {
        let (node_id, rest) = trim(text).split_once('@').ok_or(ParseVoterError::NoAt)?;
        if node_id.is_empty() {
            return Err(ParseVoterError::EmptyNodeId);
        }
        let node_id: i32 = node_id.parse().map_err(ParseVoterError::NodeId)?;
        if node_id < 0 {
            return Err(ParseVoterError::NegativeNodeId { node_id });
        }
        if rest.is_empty() {
            return Err(ParseVoterError::NoHost);
        }
        let (host, rest) = match rest.strip_prefix('[') {
            Some(rest) => {
                let (host, rest) = rest.split_once(']').ok_or(ParseVoterError::OpenBracket)?;
                (host, rest.strip_prefix(':').ok_or(ParseVoterError::NoPort)?)
            }
            None => rest.split_once(':').ok_or(ParseVoterError::NoPort)?,
        };
        let (port, directory_id) = rest.split_once(':').ok_or(ParseVoterError::NoDirectoryId)?;
        let port: i32 = port.parse().map_err(ParseVoterError::Port)?;
        let port = u16::try_from(port).map_err(|_| ParseVoterError::PortOutOfRange { port })?;
        Self::new(node_id, host, port, directory_id.parse()?)
    }
}

/// The voters of a new quorum: at least one, each id once. Kafka: `DynamicVoters`.
///
/// As a string they are separated by commas. Every node of the quorum must be formatted with the
/// same voters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DynamicVoters {
    voters: SortedMap<i32, DynamicVoter>,
}

impl DynamicVoters {
    /// Collects the initial voters.
    ///
    /// # Errors
    /// [`ParseVotersError::NoVoters`], [`ParseVotersError::DuplicateNodeId`].
    pub fn new(voters: impl IntoIterator<Item = DynamicVoter>) -> Result<Self, ParseVotersError> {
        let (mut seen, mut by_id) = (BTreeSet::new(), Vec::new());
        for voter in voters {
            let node_id = voter.node_id;
            if !seen.insert(node_id) {
                return Err(ParseVotersError::DuplicateNodeId { node_id });
            }
            by_id.push((node_id, voter));
        }
        if by_id.is_empty() {
            return Err(ParseVotersError::NoVoters);
        }
        Ok(Self { voters: by_id.into() })
    }

    /// The voter with this id.
    pub fn get(&self, node_id: i32) -> Option<&DynamicVoter> {
        self.voters.get(&node_id)
    }

    /// The voters, by ascending id.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &DynamicVoter> {
        self.voters.entries().iter().map(|(_, voter)| voter)
    }

    /// The voter set of the bootstrap checkpoint, with each voter at the default controller
    /// listener, whose name is not normalised.
    pub fn to_voter_set(&self, listener: &ListenerName) -> VoterSet {
        self.iter().map(|voter| voter.to_voter_node(listener)).collect()
    }
}

/// Writes the voters by ascending id.
impl fmt::Display for DynamicVoters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, voter) in self.iter().enumerate() {
            write!(f, "{}{voter}", if index == 0 { "" } else { "," })?;
        }
        Ok(())
    }
}

/// Parses comma-separated voters. Empty entries are skipped.
impl FromStr for DynamicVoters {
    type Err = ParseVotersError;

    fn from_str(text: &str) -> Result<Self, ParseVotersError> {
        let voter_strings = trim(text).split(',').filter(|voter_string| !voter_string.is_empty());
        Self::new(voter_strings.map(str::parse).collect::<Result<Vec<_>, _>>()?)
    }
}

/// Formats a host as Java does: an IPv6 address with all eight groups, an IPv4-mapped address as
/// IPv4, an empty host as `localhost`, and any other host unchanged.
fn format_like_java(host: &Host) -> Host {
    if host.is_empty() {
        return "localhost".into();
    }
    let Ok(address) = host.parse::<Ipv6Addr>() else { return host.clone() };
    JavaAddress(address.into()).to_string().into()
}

/// Strips spaces and control characters from both ends, like Java's `String.trim`.
fn trim(text: &str) -> &str {
    text.trim_matches(|character| character <= ' ')
}

/// Why a string, or an id, host and port, is not a valid voter.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ParseVoterError {
    /// There is no `@` between the id and the host.
    #[error("no @ in a voter, which is id@host:port:directory")]
    NoAt,
    /// Nothing is before the `@`.
    #[error("no node id before the @")]
    EmptyNodeId,
    /// The id is not a number.
    #[error("the node id is no number: {0}")]
    NodeId(#[source] ParseIntError),
    /// The id is negative.
    #[error("node id {node_id} is negative")]
    NegativeNodeId {
        /// The id.
        node_id: i32,
    },
    /// Nothing is after the `@`.
    #[error("no host after the @")]
    NoHost,
    /// A bracket before an IPv6 address is not closed.
    #[error("no ] after the host")]
    OpenBracket,
    /// No colon follows the host.
    #[error("no port: no colon after the host")]
    NoPort,
    /// No colon follows the port.
    #[error("no directory id: no colon after the port")]
    NoDirectoryId,
    /// The port is not a number. An IPv6 address must be in brackets.
    #[error("the port is no number: {0}")]
    Port(#[source] ParseIntError),
    /// The port is not one of 1 to 65535.
    ///
    /// `Deviation:` Kafka accepts 0, to which no node can connect.
    #[error("port {port} is not from 1 to 65535")]
    PortOutOfRange {
        /// The port.
        port: i32,
    },
    /// The directory id is not valid.
    #[error("invalid directory id: {0}")]
    DirectoryId(#[from] ParseDirectoryIdError),
}

/// Why a string is not a valid list of initial voters.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ParseVotersError {
    /// The list is empty.
    #[error("no voters")]
    NoVoters,
    /// Two voters have the same id.
    #[error("node id {node_id} is there twice")]
    DuplicateNodeId {
        /// The id.
        node_id: i32,
    },
    /// A voter is invalid.
    #[error(transparent)]
    Voter(#[from] ParseVoterError),
}
