//! The limits that the system sets on the process, from which the broker derives its own.

use crate::store::MAX_READS;
use std::io;
use tracing::info;

/// A connection takes up to 96 KiB of its own, and usually a few.
const CONNECTIONS_PER_MIB: u64 = 4;
/// How many sockets beyond the limit are accepted, each to replace an idle connection or be closed.
pub(crate) const SPARE_SOCKETS: usize = 8;
/// For the spare sockets, the process itself, and all requests to the store but the reads of fetches.
const RESERVED_DESCRIPTORS: usize = 64;
/// A call of a file has a thread and a descriptor.
pub(crate) const MAX_BLOCKING_THREADS: usize = MAX_READS + RESERVED_DESCRIPTORS;
pub(crate) const MIN_MEMORY_MIB: u64 = 256;
const DEFAULT_MEMORY_MIB: u64 = 1024;

/// Returns the limits on connections and on the reads of fetches, which leave the store its descriptors.
pub(crate) fn share_descriptors(memory_mib: u64) -> io::Result<(usize, usize)> {
    let wanted = CONNECTIONS_PER_MIB * memory_mib;
    let descriptors = rlimit::increase_nofile_limit(2 * wanted)?;
    let wanted = usize::try_from(wanted).unwrap_or(usize::MAX);
    let descriptors = usize::try_from(descriptors).unwrap_or(usize::MAX);
    let reads = (descriptors / 8).clamp(1, MAX_READS);
    let reserved = RESERVED_DESCRIPTORS.min(descriptors / 2);
    let connections = descriptors.saturating_sub(reserved + reads).clamp(1, wanted);
    if connections < wanted {
        info!(descriptors, connections, "the limit on open files lowers that on connections");
    }
    Ok((connections, reads))
}

/// The other half of a limited address space is for the threads' stacks, the index and the groups.
pub(crate) fn default_memory_mib() -> u64 {
    let half = address_space().map_or(u64::MAX, |bytes| (bytes >> 20) / 2);
    half.clamp(MIN_MEMORY_MIB, DEFAULT_MEMORY_MIB)
}

/// glibc reserves 64 MiB for each thread that allocates, which would fill a limited address space. It
/// reads its settings only at the start, so this restarts the program. If that fails, it goes on.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
pub(crate) fn limit_malloc_arenas() {
    use std::os::unix::process::CommandExt;
    use std::{env, process};
    const VARIABLE: &str = "MALLOC_ARENA_MAX";
    if address_space().is_some()
        && env::var_os(VARIABLE).is_none()
        && let Ok(program) = env::current_exe()
    {
        let _ =
            process::Command::new(program).args(env::args_os().skip(1)).env(VARIABLE, "1").exec();
    }
}

/// The limit in bytes, if there is one.
fn address_space() -> Option<u64> {
    #[cfg(target_os = "linux")]
    return rlimit::Resource::AS.get_soft().ok().filter(|it| *it != rlimit::INFINITY);
    #[cfg(not(target_os = "linux"))]
    None
}
