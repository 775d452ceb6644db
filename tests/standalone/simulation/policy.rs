//! The configs of topics, and what they allow a broker to remove.

use crate::dice::Dice;

/// That of the compacted topics.
pub(super) const DELETE_RETENTION_MS: i64 = 3_000;

/// What a topic may remove by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Policy {
    Keep,
    RetentionMs(i64),
    RetentionBytes(usize),
    Compact,
    /// It has [`Settings::FIRST`], or others that a client has set.
    Changing,
}

impl Policy {
    pub(super) const fn may_compact(self) -> bool {
        matches!(self, Self::Compact | Self::Changing)
    }

    pub(super) const fn limits(self) -> Limits {
        match self {
            Self::Keep | Self::RetentionBytes(_) => Limits { retention_ms: None, lag_ms: None },
            Self::RetentionMs(ms) => Limits { retention_ms: Some(ms), lag_ms: None },
            Self::Compact | Self::Changing => Limits { retention_ms: None, lag_ms: Some(0) },
        }
    }

    pub(super) fn configs(self) -> Vec<(&'static str, String)> {
        match self {
            Self::Keep => vec![],
            Self::RetentionMs(ms) => vec![("retention.ms", ms.to_string())],
            Self::RetentionBytes(bytes) => vec![("retention.bytes", bytes.to_string())],
            Self::Compact => Settings { cleanup: "compact", ..Settings::FIRST }.configs(),
            Self::Changing => Settings::FIRST.configs(),
        }
    }
}

/// From which age on a record may expire, and from which compaction may take it. `None` is never.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Limits {
    pub(super) retention_ms: Option<i64>,
    pub(super) lag_ms: Option<i64>,
}

impl Limits {
    /// What either allows.
    pub(super) fn or(self, other: Self) -> Self {
        let least = |a: Option<i64>, b| a.into_iter().chain(b).min();
        Self {
            retention_ms: least(self.retention_ms, other.retention_ms),
            lag_ms: least(self.lag_ms, other.lag_ms),
        }
    }
}

/// The configs that a client alters.
#[derive(Clone, Copy, Debug)]
pub(super) struct Settings {
    pub(super) cleanup: &'static str,
    pub(super) retention_ms: i64,
    pub(super) lag_ms: i64,
    pub(super) compression: &'static str,
}

impl Settings {
    pub(super) const FIRST: Self =
        Self { cleanup: "compact,delete", retention_ms: -1, lag_ms: 0, compression: "producer" };

    pub(super) fn random(dice: &Dice) -> Self {
        let gzip = if cfg!(feature = "codecs") { "gzip" } else { "producer" };
        Self {
            cleanup: dice.pick(&["compact", "compact,delete", "compact,delete", "delete"]),
            retention_ms: dice.pick(&[-1, -1, 1_500]),
            lag_ms: dice.pick(&[0, 4_000]),
            compression: dice.pick(&["producer", "uncompressed", gzip]),
        }
    }

    pub(super) fn compacts(self) -> bool {
        self.cleanup.contains("compact")
    }

    pub(super) fn deletes(self) -> bool {
        self.cleanup.contains("delete")
    }

    pub(super) fn limits(self) -> Limits {
        Limits {
            retention_ms: (self.deletes() && self.retention_ms >= 0).then_some(self.retention_ms),
            lag_ms: self.compacts().then_some(self.lag_ms),
        }
    }

    pub(super) fn configs(self) -> Vec<(&'static str, String)> {
        vec![
            ("cleanup.policy", self.cleanup.into()),
            ("retention.ms", self.retention_ms.to_string()),
            ("min.compaction.lag.ms", self.lag_ms.to_string()),
            ("compression.type", self.compression.into()),
            ("delete.retention.ms", DELETE_RETENTION_MS.to_string()),
            ("segment.ms", "300".into()),
            ("min.cleanable.dirty.ratio", "0.1".into()),
        ]
    }
}
