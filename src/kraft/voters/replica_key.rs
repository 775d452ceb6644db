//! The identity of a replica: its node id and the id of its metadata log directory.

use crate::base64_id;
use crate::random::Random;
use core::cmp::Ordering;
use core::fmt;
use core::num::NonZeroU128;
use core::str::FromStr;
use thiserror::Error;
use uuid::Uuid;

/// A replica's id and, if it is known, the id of its metadata log directory (KIP-853; Kafka:
/// `ReplicaKey`).
///
/// Equality and ordering use both ids. [`matches`](Self::matches) checks whether a replica *is* the
/// one that a voter set or a vote names; it is not symmetric.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "constructed by hosts")]
pub struct ReplicaKey {
    /// The node id. A real node's id is at least 0; -1 means no replica, and lower ids stand for
    /// bootstrap servers.
    pub id: i32,
    /// The directory id; `None`: unknown.
    pub directory_id: Option<DirectoryId>,
}

impl ReplicaKey {
    /// The replica with this id and directory id.
    pub const fn new(id: i32, directory_id: DirectoryId) -> Self {
        Self { id, directory_id: Some(directory_id) }
    }

    /// The replica with this id, whose directory id is not known.
    pub const fn without_directory(id: i32) -> Self {
        Self { id, directory_id: None }
    }

    /// The replica with this id and this directory id, given as the 128-bit UUID of messages and
    /// files. Zero means no directory id.
    pub const fn from_wire(id: i32, directory_id: u128) -> Self {
        Self { id, directory_id: DirectoryId::from_u128(directory_id) }
    }

    /// The directory id as the 128-bit UUID of messages and files: zero if there is none.
    pub const fn directory_bits(&self) -> u128 {
        match self.directory_id {
            Some(id) => id.as_u128(),
            None => 0,
        }
    }

    /// Whether this key, from a voter set or a vote, identifies `replica`.
    ///
    /// | this | `replica` | |
    /// | --- | --- | --- |
    /// | (1, none) | (1, none) | yes |
    /// | (1, none) | (1, A) | yes |
    /// | (1, A) | (1, none) | no |
    /// | (1, A) | (1, A) | yes |
    /// | (1, A) | (1, B) | no |
    /// | (1, A) | (2, A) | no |
    pub fn matches(&self, replica: &Self) -> bool {
        self.id == replica.id
            && (self.directory_id.is_none() || self.directory_id == replica.directory_id)
    }
}

/// Orders by node id, then by directory id. A missing directory id counts as zero.
impl Ord for ReplicaKey {
    fn cmp(&self, other: &Self) -> Ordering {
        let directories = || compare_directory_ids(self.directory_bits(), other.directory_bits());
        self.id.cmp(&other.id).then_with(directories)
    }
}

impl PartialOrd for ReplicaKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Writes `id` or `id/directory`.
impl fmt::Display for ReplicaKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.directory_id {
            Some(directory_id) => write!(f, "{}/{directory_id}", self.id),
            None => write!(f, "{}", self.id),
        }
    }
}

/// The id of a metadata log directory (KIP-853): a replica that restarts with an empty disk has a
/// new directory id, and so is a different voter.
///
/// Kafka: the `directory.id` of `meta.properties`. The all-zero id stands for "none" everywhere, so
/// it is not a valid `DirectoryId`.
///
/// Ordered as Kafka orders UUIDs: by the two halves, each a *signed* number.
///
/// ```
/// use kafka_coordination::kraft::voters::DirectoryId;
///
/// let id: DirectoryId = "K90IZ-0DRNazJ49kCZ1EMQ".parse()?;
/// assert_eq!(id.to_string(), "K90IZ-0DRNazJ49kCZ1EMQ");
/// assert_eq!(DirectoryId::from_u128(0), None);
/// # Ok::<(), kafka_coordination::kraft::voters::ParseDirectoryIdError>(())
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct DirectoryId(NonZeroU128);

impl DirectoryId {
    /// The id with these 128 bits, most significant half first; `None` if they are all zero.
    pub const fn from_u128(bits: u128) -> Option<Self> {
        match NonZeroU128::new(bits) {
            Some(bits) => Some(Self(bits)),
            None => None,
        }
    }

    /// The id with these bytes, in wire order; `None` if they are all zero.
    pub const fn from_bytes(bytes: [u8; 16]) -> Option<Self> {
        Self::from_u128(u128::from_be_bytes(bytes))
    }

    /// The id with this UUID; `None` for the nil UUID.
    pub const fn from_uuid(uuid: Uuid) -> Option<Self> {
        Self::from_u128(uuid.as_u128())
    }

    /// Generates an id as Kafka does: a random UUID (version 4) whose string does not start with
    /// `-`, which a command line would take for an option.
    pub fn random(random: &mut (impl Random + ?Sized)) -> Self {
        Self(base64_id::random(random))
    }

    /// The id's 128 bits.
    pub const fn as_u128(self) -> u128 {
        self.0.get()
    }

    /// The id's bytes, in wire order.
    pub const fn to_bytes(self) -> [u8; 16] {
        self.as_u128().to_be_bytes()
    }
}

/// Compares two directory ids in Kafka's UUID order. Zero stands for no directory id.
fn compare_directory_ids(a: u128, b: u128) -> Ordering {
    // Flipping the sign bit of each half turns its signed order into an unsigned one.
    const SIGN_BITS: u128 = 1 << 127 | 1 << 63;
    (a ^ SIGN_BITS).cmp(&(b ^ SIGN_BITS))
}

impl Ord for DirectoryId {
    fn cmp(&self, other: &Self) -> Ordering {
        compare_directory_ids(self.as_u128(), other.as_u128())
    }
}

impl PartialOrd for DirectoryId {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[cfg(feature = "cluster")]
impl From<DirectoryId> for crate::LogDirectoryId {
    fn from(id: DirectoryId) -> Self {
        Self::from_u128(id.as_u128())
    }
}

#[cfg(feature = "cluster")]
impl TryFrom<crate::LogDirectoryId> for DirectoryId {
    type Error = ParseDirectoryIdError;

    fn try_from(id: crate::LogDirectoryId) -> Result<Self, ParseDirectoryIdError> {
        Self::from_u128(id.as_u128()).ok_or(ParseDirectoryIdError::Zero)
    }
}

impl From<DirectoryId> for Uuid {
    fn from(id: DirectoryId) -> Self {
        Self::from_u128(id.as_u128())
    }
}

/// Writes Kafka's form: 22 characters of URL-safe base64.
impl fmt::Display for DirectoryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(core::str::from_utf8(&base64_id::encode(self.as_u128())).unwrap_or_default())
    }
}

impl fmt::Debug for DirectoryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DirectoryId({self})")
    }
}

/// A string is not a directory id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ParseDirectoryIdError {
    /// The string is not 22 characters long, not counting an optional `==` of padding.
    #[error("a directory id has {} characters, not {length}", base64_id::ENCODED_LEN)]
    Length {
        /// The string's length in bytes.
        length: usize,
    },
    /// A byte is not in the URL-safe base64 alphabet.
    #[error("byte {byte:#04x} at {position} is not URL-safe base64")]
    Character {
        /// The byte.
        byte: u8,
        /// Its index in the string.
        position: usize,
    },
    /// The id is all zero, which stands for "none".
    ///
    /// `Deviation:` when Kafka parses voters from a command line, it treats the zero id as a voter
    /// without a directory id.
    #[error("the directory id is all zero")]
    Zero,
}

/// Accepts what Kafka accepts: base64 with or without padding. The excess bits of the last
/// character are ignored.
impl FromStr for DirectoryId {
    type Err = ParseDirectoryIdError;

    fn from_str(text: &str) -> Result<Self, ParseDirectoryIdError> {
        let length = text.len();
        let characters = text.strip_suffix("==").unwrap_or(text).as_bytes();
        let characters =
            characters.try_into().map_err(|_| ParseDirectoryIdError::Length { length })?;
        let decoded_id = base64_id::decode(characters).map_err(
            |base64_id::InvalidCharacter { byte, position }| ParseDirectoryIdError::Character {
                byte,
                position,
            },
        )?;
        Self::from_u128(decoded_id.bits).ok_or(ParseDirectoryIdError::Zero)
    }
}
