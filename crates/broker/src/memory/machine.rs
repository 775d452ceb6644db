//! The machine's memory and file descriptors, from which the broker derives its default limits.

use std::fs;

/// The default of `--memory-bytes` if the machine does not report its memory.
const FALLBACK_MEMORY_BYTES: usize = 1 << 30;
/// The limit on open files to request, and to assume if the system reports none.
const MAX_OPEN_FILES: usize = 1 << 20;

/// Half of the machine's memory, or half of the cgroup memory limit if that is lower.
pub(crate) fn default_memory_bytes() -> usize {
    let limits = ["/sys/fs/cgroup/memory.max", "/sys/fs/cgroup/memory/memory.limit_in_bytes"];
    let limits =
        limits.iter().filter_map(|path| fs::read_to_string(path).ok()?.trim().parse().ok());
    let total =
        fs::read_to_string("/proc/meminfo").ok().and_then(|content| parse_mem_total(&content));
    total.into_iter().chain(limits).min().map_or(FALLBACK_MEMORY_BYTES, |bytes: usize| bytes / 2)
}

/// Parses the line `MemTotal:  16318440 kB` into bytes.
fn parse_mem_total(meminfo: &str) -> Option<usize> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    line.trim().strip_suffix("kB")?.trim_end().parse::<usize>().ok()?.checked_mul(1_024)
}

/// Raises the soft limit on file descriptors, and returns the resulting limit.
pub(crate) fn raise_open_files_limit() -> usize {
    let limit = rlimit::increase_nofile_limit(MAX_OPEN_FILES as u64).ok();
    limit.and_then(|limit| limit.try_into().ok()).unwrap_or(MAX_OPEN_FILES)
}

/// How many active segments may stay open: a quarter of the limit on open files.
pub(crate) fn max_open_segments() -> usize {
    raise_open_files_limit() / 4
}
