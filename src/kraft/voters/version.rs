//! The feature `kraft.version`.

use core::fmt;
use thiserror::Error;

/// The level of the feature `kraft.version`, which determines whether the voters are static or
/// dynamic (KIP-853).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
pub enum KRaftVersion {
    /// Level 0: static voters, from the configuration (KIP-595).
    #[default]
    V0,
    /// Level 1: dynamic voters, from the log's last `VotersRecord` (KIP-853).
    V1,
}

impl KRaftVersion {
    /// The feature's name.
    pub const FEATURE_NAME: &'static str = "kraft.version";

    /// The highest known level.
    pub const LATEST: Self = Self::V1;

    /// The version with this feature level.
    ///
    /// # Errors
    /// [`UnknownKRaftVersion`].
    pub const fn from_level(level: i16) -> Result<Self, UnknownKRaftVersion> {
        match level {
            0 => Ok(Self::V0),
            1 => Ok(Self::V1),
            _ => Err(UnknownKRaftVersion { level }),
        }
    }

    /// The feature level.
    #[doc(alias = "featureLevel")]
    pub const fn level(self) -> i16 {
        match self {
            Self::V0 => 0,
            Self::V1 => 1,
        }
    }

    /// Whether voters may be added and removed.
    pub const fn is_reconfiguration_supported(self) -> bool {
        !matches!(self, Self::V0)
    }

    /// The version of the quorum-state file that is written at this level.
    pub const fn quorum_state_version(self) -> i16 {
        self.level()
    }

    /// The first `metadata.version` level at which this level is the default.
    pub const fn bootstrap_metadata_version(self) -> i16 {
        match self {
            Self::V0 => 7,
            Self::V1 => 21,
        }
    }
}

/// Writes the feature level.
impl fmt::Display for KRaftVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.level(), f)
    }
}

/// There is no such level of `kraft.version`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("kraft.version {level} is not known")]
#[allow(clippy::exhaustive_structs, reason = "an error has only its rejected values")]
pub struct UnknownKRaftVersion {
    /// The feature level.
    pub level: i16,
}

/// The levels of `kraft.version` that a replica supports. Invariant: 0 ≤ min ≤ max.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[doc(alias = "SupportedVersionRange")]
pub struct SupportedVersions {
    min: i16,
    max: i16,
}

impl SupportedVersions {
    /// Only level 0, which is assumed for static voters.
    pub const ONLY_V0: Self = Self { min: 0, max: 0 };

    /// All levels that this crate knows: 0 and 1.
    pub const ALL: Self = Self { min: 0, max: KRaftVersion::LATEST.level() };

    /// The levels from `min` to `max`, both included.
    ///
    /// # Errors
    /// [`InvalidVersionRange`] unless 0 ≤ min ≤ max.
    pub const fn new(min: i16, max: i16) -> Result<Self, InvalidVersionRange> {
        if min < 0 || max < min {
            return Err(InvalidVersionRange { min, max });
        }
        Ok(Self { min, max })
    }

    /// The lowest level.
    pub const fn min(self) -> i16 {
        self.min
    }

    /// The highest level.
    pub const fn max(self) -> i16 {
        self.max
    }

    /// Whether the range contains the level.
    pub const fn contains(self, version: KRaftVersion) -> bool {
        self.min <= version.level() && version.level() <= self.max
    }
}

/// Writes `min-max`.
impl fmt::Display for SupportedVersions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.min, self.max)
    }
}

/// The levels are not a valid range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("from {min} to {max} is no range of versions")]
#[allow(clippy::exhaustive_structs, reason = "an error has only its rejected values")]
pub struct InvalidVersionRange {
    /// The lowest level.
    pub min: i16,
    /// The highest level.
    pub max: i16,
}
