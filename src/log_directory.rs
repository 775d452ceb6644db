//! The ids of a broker's log directories.

use crate::base64_id;
use crate::random::Random;
use core::cmp::Ordering;
use core::fmt;
use uuid::Uuid;

/// The id of one of a broker's log directories (KIP-858), or one of the reserved ids.
///
/// It converts to and from [`kraft::voters::DirectoryId`](crate::kraft::voters::DirectoryId), which
/// cannot be zero. Ids are ordered as in Kafka: by the high half, then the low half, both signed.
///
/// ```
/// use kafka_coordination::{LogDirectoryId, SeededRandom};
///
/// let id = LogDirectoryId::random(&mut SeededRandom::new(1));
/// assert!(!id.is_reserved());
/// assert_eq!(LogDirectoryId::parse(&id.to_string()), Some(id));
/// ```
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct LogDirectoryId([u8; 16]);

impl LogDirectoryId {
    /// The directory id of a replica that was created before `metadata.version` supported JBOD.
    pub const MIGRATING: Self = Self::from_u128(0);
    /// The directory id of a replica that its broker has not assigned to a log directory yet.
    pub const UNASSIGNED: Self = Self::from_u128(1);
    /// The directory id of a replica in an unknown offline log directory.
    pub const LOST: Self = Self::from_u128(2);

    /// The id with these 128 bits, most significant half first.
    pub const fn from_u128(bits: u128) -> Self {
        Self(bits.to_be_bytes())
    }

    /// The id's 128 bits.
    pub const fn as_u128(self) -> u128 {
        u128::from_be_bytes(self.0)
    }

    /// Generates an id: a random UUID whose string does not start with `-`.
    pub fn random(random: &mut (impl Random + ?Sized)) -> Self {
        Self::from_u128(base64_id::random(random).get())
    }

    /// Parses Kafka's string form, 22 characters of URL-safe base64, with or without padding.
    pub fn parse(string: &str) -> Option<Self> {
        let characters = string.strip_suffix("==").unwrap_or(string).as_bytes();
        Some(Self::from_u128(base64_id::decode(characters.try_into().ok()?).ok()?.bits))
    }

    /// Whether Kafka reserves the id, so that no real directory can have it.
    pub fn is_reserved(self) -> bool {
        matches!(self.signed_halves(), (0, ..100))
    }

    fn signed_halves(self) -> (i64, i64) {
        let (high, low) = Uuid::from(self).as_u64_pair();
        (high.cast_signed(), low.cast_signed())
    }
}

impl Ord for LogDirectoryId {
    fn cmp(&self, other: &Self) -> Ordering {
        self.signed_halves().cmp(&other.signed_halves())
    }
}

impl PartialOrd for LogDirectoryId {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl From<Uuid> for LogDirectoryId {
    fn from(id: Uuid) -> Self {
        Self(id.into_bytes())
    }
}

impl From<LogDirectoryId> for Uuid {
    fn from(id: LogDirectoryId) -> Self {
        Self::from_bytes(id.0)
    }
}

/// Writes Kafka's string form: 22 characters of URL-safe base64.
impl fmt::Display for LogDirectoryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(core::str::from_utf8(&base64_id::encode(self.as_u128())).unwrap_or_default())
    }
}

impl fmt::Debug for LogDirectoryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "LogDirectoryId({self})")
    }
}
