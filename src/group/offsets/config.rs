//! How committed offsets are kept.

/// How [`Offsets`](super::Offsets) are kept. The defaults are Kafka's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetsConfig {
    pub(in crate::group) hash_seed: u64,
    pub(in crate::group) retention_ms: i64,
    pub(in crate::group) metadata_max: usize,
    pub(in crate::group) batch_max_bytes: usize,
    pub(in crate::group) commit_timeout_ms: i32,
}

impl Default for OffsetsConfig {
    fn default() -> Self {
        Self {
            hash_seed: 0,
            retention_ms: 7 * 24 * 60 * 60 * 1000,
            metadata_max: 4096,
            batch_max_bytes: 1_048_588,
            commit_timeout_ms: 5_000,
        }
    }
}

impl OffsetsConfig {
    /// The seed of hash tables whose keys clients choose: draw it at random. By default 0. No answer depends on it.
    #[must_use]
    pub const fn with_hash_seed(mut self, seed: u64) -> Self {
        self.hash_seed = seed;
        self
    }

    /// How long an offset is kept that the group does not use any more, in milliseconds: Kafka's `offsets.retention.minutes`. By default
    /// 7 days.
    #[must_use]
    pub const fn with_retention_ms(mut self, retention_ms: i64) -> Self {
        self.retention_ms = retention_ms;
        self
    }

    /// The longest metadata beside an offset: Kafka's `offset.metadata.max.bytes`, which counts units of UTF-16 in spite of its name.
    /// By default 4096.
    #[must_use]
    pub const fn with_metadata_max(mut self, units: usize) -> Self {
        self.metadata_max = units;
        self
    }

    /// The most bytes of one write, the log's `max.message.bytes`: several decisions share a write up to this size. By default 1048588.
    ///
    /// The records of one request stay together, and the log may refuse them. A commit whose names alone exceed both this size and the
    /// default is refused without a write, with the same code.
    #[must_use]
    pub const fn with_batch_max_bytes(mut self, bytes: usize) -> Self {
        self.batch_max_bytes = bytes;
        self
    }

    /// How long a request waits until its write is replicated, in milliseconds: Kafka's `offsets.commit.timeout.ms`. By default 5000.
    #[must_use]
    pub const fn with_commit_timeout_ms(mut self, timeout_ms: i32) -> Self {
        self.commit_timeout_ms = timeout_ms;
        self
    }
}
