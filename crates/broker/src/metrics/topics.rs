//! The metrics by topic and by partition. Clients create topics, so the series have limits.

use super::text::{Metrics, label};
use crate::broker::Broker;
use crate::stats::{Counter, TopicCounters};
use std::cmp::Reverse;

/// How many logs have their own series: the largest ones.
pub(crate) const MAX_LOGS: usize = 4_000;
/// The label of the sum of those without their own series. No topic can have this name.
const OTHER: &str = "(other)";

pub(super) fn add_traffic(metrics: &mut Metrics, broker: &Broker) {
    let topics = broker.topics();
    let own = topics.all().filter_map(|it| Some((&*it.name, it.counters.as_deref()?)));
    let mut all: Vec<_> = own.chain([(OTHER, &broker.stats.topics.other)]).collect();
    all.sort_unstable_by_key(|(name, _)| *name);
    let mut add = |name, counter: fn(&TopicCounters) -> &Counter, help| {
        let series = all.iter().map(|(topic, it)| (label("topic", topic), counter(it).value()));
        metrics.add_series(name, series, help);
    };
    add("topic_records_in_total", |it| &it.records_in, "Records appended by producers.");
    add("topic_bytes_in_total", |it| &it.bytes_in, "Bytes of batches appended by producers.");
    add("topic_bytes_out_total", |it| &it.bytes_out, "Bytes of batches fetched by consumers.");
    let help = "Bytes of batches read for share consumers, which may acquire fewer.";
    add("topic_share_read_bytes_total", |it| &it.share_read_bytes, help);
    add("topic_produce_requests_total", |it| &it.produces, "Partitions in Produce requests.");
    let help = "Partitions of Produce requests that got an error.";
    add("topic_failed_produce_requests_total", |it| &it.failed_produces, help);
    add("topic_fetch_requests_total", |it| &it.fetches, "Partitions in Fetch responses.");
    let help = "Partitions with an error in Fetch responses.";
    add("topic_failed_fetch_requests_total", |it| &it.failed_fetches, help);
}

pub(super) fn add_logs(metrics: &mut Metrics, broker: &Broker) {
    let topics = broker.topics();
    let mut logs: Vec<_> = topics.replicas().map(|it| (it.size(), it)).collect();
    logs.sort_unstable_by_key(|&(size, it)| (Reverse(size), &*it.topic, it.id.partition));
    let largest = logs.iter().take(MAX_LOGS).map(|(size, it)| {
        (format!("{},partition=\"{}\"", label("topic", &it.topic), it.id.partition), *size)
    });
    let other = logs.iter().skip(MAX_LOGS).map(|(size, _)| *size).reduce(usize::saturating_add);
    let series = largest.chain(other.map(|size| (label("topic", OTHER), size)));
    metrics.add_series("log_size_bytes", series, "The size of a replica's segments.");

    let cleaner = &broker.replicas.cleaner;
    metrics.add("compactions_total", cleaner.completed.value(), "Compactions of a log.");
    metrics.add("failed_compactions_total", cleaner.failed.value(), "Compactions that failed.");
    metrics.add("compaction_seconds_total", cleaner.time.seconds(), "Time spent in compaction.");
}
