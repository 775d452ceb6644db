//! How `--memory-bytes` is divided.
//!
//! Without a log directory, records and their indexes may use all of `--memory-bytes`, M. Every
//! other kind of memory that clients can make the broker hold has its own limit: a fraction of M
//! plus a constant. The limits are chosen so that the process stays within twice M plus 64 MiB.
//! `crates/broker/README.md` has those that clients can meet. These are the others:
//!
//! | what | limit | beyond it |
//! | --- | --- | --- |
//! | `__consumer_offsets` in memory | M/6 + 4 MiB | It is compacted. |
//! | `__transaction_state` in memory | M/32 + 2 MiB | It is compacted. |
//! | a segment in memory | M/64 + 1 MiB | It is rolled. |
//! | the keys of one compaction pass | M/64 + 1 MiB | Another pass follows. |
//! | open files of active segments | a quarter of `ulimit -n` | Each append opens its file. |
//!
//! A coordinator's log in memory may exceed its limit by what compaction keeps, such as a batch
//! header for each offset, so that existing groups and transactions go on. It can grow to five
//! times its limit, and the bound on the process does not include this. Writes get a retriable
//! error beyond that, or once the batches behind an open transaction reach the limit. A full log is
//! compacted with its tombstones, except in a cluster, where a replica may still lack them.
//!
//! A decoded request counts 512 bytes for each array element: 6 KiB in `CreateTopics`, and 12 KiB
//! in `DescribeConfigs`.

pub(crate) mod budget;
pub(crate) mod codec;
pub(crate) mod machine;

use crate::args::Args;
use std::num::NonZero;
use std::thread::available_parallelism;

const MIB: usize = 1 << 20;
/// The memory of an idle connection.
const CONNECTION_BYTES: usize = 3 << 10;

/// The limits, in bytes unless stated otherwise.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// The record batches of all topics except the internal topics.
    pub(crate) records: usize,
    /// The logs of `__consumer_offsets`, and of `__transaction_state`. They exceed these limits by
    /// what compaction cannot remove, so that existing groups and transactions go on.
    pub(crate) group_log: usize,
    pub(crate) transaction_log: usize,
    /// The producer states of all partitions.
    pub(crate) producers: usize,
    /// A compaction's offset map, and the segment that it rewrites.
    pub(crate) compaction: usize,
    /// The window of one decompressor, and a recompressed batch.
    pub(crate) decompression: usize,
    /// The codecs of all requests.
    pub(crate) codecs: usize,
    /// The overhead of topics. Any excess counts against `records`.
    pub(crate) topics: usize,
    /// The state of the group coordinators, of the transaction coordinators, and of fetch sessions.
    pub(crate) groups: usize,
    pub(crate) transactions: usize,
    pub(crate) sessions: usize,
    /// The state of the share coordinators.
    pub(crate) share_state: usize,
    /// The number of connections.
    pub(crate) connections: usize,
    /// The size of each pool: for incoming requests, requests being handled, and responses. Each
    /// pool also has `small_reservations` bytes for small reservations.
    pub(crate) pool_bytes: usize,
    pub(crate) small_reservations: usize,
    /// One `Produce` request, which may be larger than a pool. No other request may.
    pub(crate) produce_bytes: usize,
    /// One decoded request with its response.
    pub(crate) decoded_bytes: usize,
}

impl Limits {
    pub(crate) fn of(args: &Args) -> Self {
        let memory = args.memory_bytes.unwrap_or_else(machine::default_memory_bytes);
        let share = |divisor: usize, mebibytes: usize| memory / divisor + mebibytes * MIB;
        Self {
            records: memory,
            group_log: share(6, 4),
            transaction_log: share(32, 2),
            producers: share(32, 2),
            compaction: share(64, 1),
            // No Java consumer reads a larger window.
            decompression: share(64, 4).min(128 * MIB),
            codecs: share(16, 8),
            topics: 4 * MIB,
            groups: share(8, 3),
            transactions: share(32, 1),
            sessions: share(32, 1),
            share_state: share(32, 1),
            connections: args.connections.min(share(64, 6) / CONNECTION_BYTES),
            pool_bytes: share(16, 4),
            small_reservations: share(256, 1),
            // Three times this, for one that arrives and one that is handled, is about as much as the
            // largest other requests take.
            produce_bytes: memory / 16 * 3 + 4 * MIB,
            decoded_bytes: share(4, 12),
        }
    }

    /// The maximum number of produced batches that are in a codec at a time, each on its own
    /// thread. It exceeds the number of cores, so that a small batch need not wait for large ones.
    pub(crate) fn decompression_permits(&self) -> usize {
        let cores = available_parallelism().map_or(1, NonZero::get);
        (2 * cores).clamp(16, 16 + self.records / (64 * MIB))
    }
}

/// Makes glibc return large buffers to the system when they are freed, and share one heap among the
/// threads. By default each heap keeps tens of megabytes, more than a small `--memory-bytes`
/// allows.
///
/// Safe code can configure the allocator only through the environment, so the process re-executes
/// itself with `exec`. If that fails, or the user has configured glibc, it continues unchanged.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
pub(crate) fn configure_allocator(args: &Args) {
    const MMAP_THRESHOLD_VARIABLE: &str = "MALLOC_MMAP_THRESHOLD_";
    let is_small = args.memory_bytes.is_some_and(|bytes| bytes < 1_024 * MIB);
    if !is_small || std::env::var_os(MMAP_THRESHOLD_VARIABLE).is_some() {
        return;
    }
    if let Ok(program) = std::env::current_exe() {
        use std::os::unix::process::CommandExt;
        let mut arguments = std::env::args_os();
        let mut command = std::process::Command::new(program);
        command.arg0(arguments.next().unwrap_or_default()).args(arguments);
        let _failed =
            command.env(MMAP_THRESHOLD_VARIABLE, "131072").env("MALLOC_ARENA_MAX", "1").exec();
    }
}
