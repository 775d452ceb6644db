//! The resources that the process uses. Those from `/proc` are omitted where it is missing.

use super::text::Metrics;
use std::fs;
use std::time::Duration;

/// The unit of times in `/proc`: Linux's `USER_HZ` is 100.
const TICK_MS: u64 = 10;

pub(super) fn add(metrics: &mut Metrics) {
    let [io, status, stat] = ["io", "status", "stat"]
        .map(|name| fs::read_to_string(format!("/proc/self/{name}")).unwrap_or_default());
    let open_files = fs::read_dir("/proc/self/fd").ok().map(|it| it.count() as u64);
    let resident_bytes = field(&status, "VmRSS:").map(|kib| kib << 10);
    for (name, value, help) in [
        ("disk_read_bytes_total", field(&io, "read_bytes:"), "Bytes read from disks."),
        ("disk_write_bytes_total", field(&io, "write_bytes:"), "Bytes written to disks."),
        ("process_open_fds", open_files, "Open file descriptors."),
        ("process_resident_memory_bytes", resident_bytes, "Resident memory."),
        ("process_threads", field(&status, "Threads:"), "Threads."),
    ] {
        metrics.add_series(name, value.map(|it| (String::new(), it)), help);
    }
    let time = processor_time(&stat).map(|it| (String::new(), it.as_secs_f64()));
    metrics.add_series("process_cpu_seconds_total", time, "User and system time.");

    #[cfg(target_has_atomic = "64")]
    if let Ok(runtime) = tokio::runtime::Handle::try_current().map(|it| it.metrics()) {
        let workers = runtime.num_workers();
        metrics.add("worker_threads", workers, "Threads that serve connections.");
        let busy: Duration = (0..workers).map(|it| runtime.worker_total_busy_duration(it)).sum();
        let help = "Time in which the worker threads were not idle.";
        metrics.add("worker_busy_seconds_total", busy.as_secs_f64(), help);
    }
}

/// The number in the line that starts with `name`.
fn field(file: &str, name: &str) -> Option<u64> {
    file.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse().ok())
}

/// The sum of `utime` and `stime`, which follow the program's name and eleven other fields.
fn processor_time(stat: &str) -> Option<Duration> {
    let mut ticks = stat.rsplit_once(')')?.1.split_whitespace().skip(11).map(str::parse::<u64>);
    Some(Duration::from_millis((ticks.next()?.ok()? + ticks.next()?.ok()?) * TICK_MS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_of_linux_are_parsed() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194304 81 0 0 0 120 30 4 5 20 0 3";
        assert_eq!([stat, ""].map(processor_time), [Some(Duration::from_millis(1_500)), None]);
        let file = "cancelled_write_bytes: 1\nwrite_bytes: 2\nVmRSS:\t  3 kB\n";
        let found = ["write_bytes:", "VmRSS:", "Threads:"].map(|name| field(file, name));
        assert_eq!(found, [Some(2), Some(3), None]);
    }
}
