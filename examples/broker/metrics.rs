//! `--metrics`: the `stats()` of the state machines, in the text format of Prometheus.

use crate::broker::Broker;
use std::fmt::Write as _;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

/// The limits on scrapes: concurrency, request size in bytes, and duration.
const MAX_SCRAPES: usize = 16;
const MAX_REQUEST_BYTES: u64 = 16 << 10;
const TIMEOUT: Duration = Duration::from_secs(10);

/// Serves `GET /metrics` forever.
pub(crate) async fn run(broker: Arc<Broker>, listener: TcpListener) {
    let scrapes = Arc::new(Semaphore::new(MAX_SCRAPES));
    while let Ok(permit) = Arc::clone(&scrapes).acquire_owned().await {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(Duration::from_millis(100)).await;
            continue;
        };
        let broker = Arc::clone(&broker);
        tokio::spawn(async move {
            let _only_this_scrape_fails = timeout(TIMEOUT, serve(&broker, stream)).await;
            drop(permit);
        });
    }
}

async fn serve(broker: &Broker, mut stream: TcpStream) -> io::Result<()> {
    let mut lines = BufReader::new((&mut stream).take(MAX_REQUEST_BYTES)).lines();
    let request = lines.next_line().await?.unwrap_or_default();
    while lines.next_line().await?.is_some_and(|header| !header.is_empty()) {}
    let (status, body) = match request.split([' ', '?']).collect::<Vec<_>>()[..] {
        ["GET", "/" | "/metrics", ..] => ("200 OK", render(broker)),
        _ => ("404 Not Found", "only GET /metrics is served\n".to_owned()),
    };
    let response = format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/plain; version=0.0.4\r\nContent-Length: {}\r\n\
         Connection: close\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(response.as_bytes()).await
}

/// Renders all metrics. Names that end in `_total` are counters, the others gauges.
fn render(broker: &Broker) -> String {
    let mut body = String::new();
    let mut add = |name: &str, value: &dyn std::fmt::Display, help: &str| {
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        let _infallible = write!(
            body,
            "# HELP kafka_{name} {help}\n# TYPE kafka_{name} {kind}\nkafka_{name} {value}\n"
        );
    };
    let (group_and_session_stats, stats) = (broker.group_and_session_stats(), &broker.stats);
    let (mut leaders, mut under_replicated, mut under_min_isr) = (0, 0, 0);
    broker.replicas.inspect(|replication| {
        for partition in replication.manager().partitions().filter(|it| it.is_leader()) {
            leaders += 1;
            under_replicated += usize::from(partition.isr().count() <= partition.followers().len());
            under_min_isr += usize::from(partition.is_under_min_isr());
        }
    });
    let replication = broker.replicas.stats();
    add("partitions", &replication.partitions, "Replicas on this broker.");
    add("leader_partitions", &leaders, "Partitions that this broker leads.");
    add(
        "under_replicated_partitions",
        &under_replicated,
        "Leader partitions with a replica outside the ISR.",
    );
    add("under_min_isr_partitions", &under_min_isr, "Leader partitions below min.insync.replicas.");
    add("isr_expands_total", &replication.isr_expands, "ISR expansions.");
    add("isr_shrinks_total", &replication.isr_shrinks, "ISR shrinks.");
    add("isr_failed_updates_total", &replication.failed_isr_updates, "Failed ISR updates.");
    add("delayed_operations", &replication.delayed_operations, "Writes that await replication.");
    let (transactional_ids, open) = broker.coordinators.transaction_counts();
    add("transactional_ids", &transactional_ids, "Transactional ids that this broker coordinates.");
    add("open_transactions", &open, "Open transactions that this broker coordinates.");
    add("groups", &group_and_session_stats.groups.groups, "Groups that this broker coordinates.");
    add(
        "group_members",
        &group_and_session_stats.groups.members,
        "Members of the coordinated groups.",
    );
    add(
        "group_offsets",
        &group_and_session_stats.groups.offsets,
        "Committed offsets of the coordinated groups.",
    );
    add("fetch_sessions", &group_and_session_stats.sessions, "Fetch sessions in the cache.");
    add(
        "fetch_session_partitions",
        &group_and_session_stats.partitions,
        "Partitions in cached fetch sessions.",
    );
    add(
        "fetch_session_evictions_total",
        &group_and_session_stats.evictions,
        "Fetch sessions that were evicted.",
    );
    add(
        "records_appended_total",
        &stats.records_appended.value(),
        "Records appended by producers.",
    );
    let record_memory = &broker.logs.user_topic_resources.record_memory;
    add("memory_free_bytes", &record_memory.available(), "Unused bytes of --memory-bytes.");
    add(
        "metadata_lag",
        &broker.metadata_source.lag(),
        "Committed metadata records not applied yet.",
    );
    body
}
