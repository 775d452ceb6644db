//! `--metrics`: the `stats()` of the state machines, in the text format of Prometheus.
//!
//! A scrape does not wait for the disk: a log or a coordinator that stays locked reports its last
//! known values.

mod process;
mod text;
pub(crate) mod topics;

use crate::broker::Broker;
use crate::config::ConfigSource;
use crate::config::definitions::{DEFINITIONS, find};
use crate::net::accept::accept_any;
use crate::stats::ListenerCounters;
use crate::tasks::block;
use crate::topics::Topic;
use bytes::Buf;
use kafka_coordination::group::GroupStats;
use kafka_coordination::lifecycle::BrokerState;
use kafka_coordination::metadata::TopicView;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use text::{Metrics, label};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

/// The limits on scrapes: concurrency, request size in bytes, and duration.
const MAX_SCRAPES: usize = 16;
const MAX_REQUEST_BYTES: u64 = 16 << 10;
const TIMEOUT: Duration = Duration::from_secs(10);

/// Limits the responses in memory, which can have some megabytes each.
static RESPONSES: Semaphore = Semaphore::const_new(4);

/// Serves `GET /metrics` forever.
pub(crate) async fn run(broker: Arc<Broker>, mut sockets: Vec<TcpListener>) {
    let scrapes = Arc::new(Semaphore::new(MAX_SCRAPES));
    while let Ok(permit) = Arc::clone(&scrapes).acquire_owned().await {
        let Ok((stream, _)) = accept_any(&mut sockets).await else {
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
    let _permit = RESPONSES.acquire().await;
    let (status, body) = match request.split([' ', '?']).collect::<Vec<_>>()[..] {
        ["GET", "/" | "/metrics", ..] => ("200 OK", block(|| render(broker))),
        _ => ("404 Not Found", "only GET /metrics is served\n".to_owned()),
    };
    let head = format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/plain; version=0.0.4\r\nContent-Length: {}\r\n\
         Connection: close\r\n\r\n",
        body.len()
    );
    stream.write_all_buf(&mut Buf::chain(head.as_bytes(), body.as_bytes())).await
}

pub(crate) fn render(broker: &Broker) -> String {
    let mut metrics = Metrics::default();
    add_broker(&mut metrics, broker);
    add_replication(&mut metrics, broker);
    add_coordinators(&mut metrics, broker);
    add_requests(&mut metrics, broker);
    add_listeners(&mut metrics, broker);
    topics::add_traffic(&mut metrics, broker);
    topics::add_logs(&mut metrics, broker);
    process::add(&mut metrics);
    metrics.0
}

fn add_broker(metrics: &mut Metrics, broker: &Broker) {
    // The values of Kafka's metric `BrokerState`.
    let state = match broker.metadata_source.state() {
        BrokerState::Starting => 1,
        BrokerState::Recovery => 2,
        BrokerState::Running => 3,
        BrokerState::PendingControlledShutdown => 6,
        _ => 7,
    };
    let help = "1 starting, 2 recovery, 3 running, 6 controlled shutdown, 7 shutting down.";
    metrics.add("broker_state", state, help);
    let lag = broker.metadata_source.lag();
    metrics.add("metadata_lag", lag, "Committed metadata records not applied yet.");
    let free_bytes = broker.logs.user_topic_resources.record_memory.available();
    metrics.add("memory_free_bytes", free_bytes, "Unused bytes of --memory-bytes.");
    let throttled = broker.access.quotas.stats().throttled_requests;
    metrics.add("throttled_requests_total", throttled, "Requests that exceeded a client quota.");
}

fn add_replication(metrics: &mut Metrics, broker: &Broker) {
    let (mut leaders, mut under_replicated, mut under_min_isr) = (0, 0, 0);
    broker.replicas.inspect(|replication| {
        for partition in replication.manager().partitions().filter(|it| it.is_leader()) {
            leaders += 1;
            under_replicated += usize::from(partition.isr().count() <= partition.followers().len());
            under_min_isr += usize::from(partition.is_under_min_isr());
        }
    });
    let (stats, topics) = (broker.replicas.stats(), broker.topics());
    let partitions =
        topics.topic_views().map(TopicView::id).flat_map(|id| topics.image().partitions(id));
    let offline = partitions.filter(|(_, partition)| partition.leader().is_none()).count();
    metrics.add("partitions", stats.partitions, "Replicas on this broker.");
    metrics.add("leader_partitions", leaders, "Partitions that this broker leads.");
    metrics.add("offline_partitions", offline, "Partitions of the cluster that have no leader.");
    let help = "Leader partitions with a replica outside the ISR.";
    metrics.add("under_replicated_partitions", under_replicated, help);
    let help = "Leader partitions below min.insync.replicas.";
    metrics.add("under_min_isr_partitions", under_min_isr, help);
    let help = "Leader partitions with exactly min.insync.replicas in the ISR.";
    metrics.add("at_min_isr_partitions", count_at_min_isr(broker), help);
    let help = "The most records by which a follower of a leader partition is behind.";
    metrics.add("max_follower_lag", broker.replicas.max_follower_lag(), help);
    let help = "The most records by which a replica on this broker is behind its leader.";
    metrics.add("max_fetcher_lag", broker.replicas.max_fetcher_lag(), help);
    metrics.add("isr_expands_total", stats.isr_expands, "ISR expansions.");
    metrics.add("isr_shrinks_total", stats.isr_shrinks, "ISR shrinks.");
    metrics.add("isr_failed_updates_total", stats.failed_isr_updates, "Failed ISR updates.");
    metrics.add("delayed_operations", stats.delayed_operations, "Writes that await replication.");
    let bytes = broker.stats.replication_bytes_out.value();
    metrics.add("replication_bytes_out_total", bytes, "Bytes of batches fetched by followers.");
}

/// As for writes, `min.insync.replicas` is capped at the number of replicas.
fn count_at_min_isr(broker: &Broker) -> usize {
    let (topics, definition) = (broker.topics(), find(DEFINITIONS, "min.insync.replicas"));
    let defaults = broker.publisher.broker_configs(topics.image());
    let count = |topic: &Arc<Topic>| {
        let (min, _) = defaults.resolve(topic.config.overrides(), ConfigSource::Topic, definition?);
        let min: usize = min.trim().parse().ok()?;
        let partitions = topics.image().partitions(topic.id).map(|(_, it)| it);
        let led = partitions.filter(|it| it.leader() == Some(broker.cache.node.id));
        Some(led.filter(|it| it.isr().len() == min.min(it.replicas().len())).count())
    };
    topics.all().filter_map(count).sum()
}

fn add_coordinators(metrics: &mut Metrics, broker: &Broker) {
    let (ids, open) = broker.coordinators.transaction_counts();
    metrics.add("transactional_ids", ids, "Transactional ids that this broker coordinates.");
    metrics.add("open_transactions", open, "Open transactions that this broker coordinates.");

    let groups = broker.coordinators.group_stats();
    metrics.add("groups", groups.groups, "Coordinated groups that have members.");
    metrics.add("group_members", groups.members, "Members of the coordinated groups.");
    metrics.add("group_offsets", groups.offsets, "Committed offsets of the coordinated groups.");

    let by_partition = broker.coordinators.group_stats_by_partition();
    let mut by_state = BTreeMap::<_, u64>::new();
    // The default gives a broker without coordinators its zeros.
    let all = by_partition.values().copied().chain([GroupStats::default()]);
    for (kind, state, count) in all.flat_map(|stats| stats.groups_by_state()) {
        *by_state.entry(format!("type=\"{kind}\",state=\"{state}\"")).or_default() += count;
    }
    metrics.add_series("groups_by_state", by_state, "Coordinated groups, empty ones included.");
    // A sum would fall when one coordinator moves away, and `rate` would take that for a restart.
    let rebalances = by_partition.iter().map(|(partition, stats)| {
        (format!("partition=\"{partition}\""), stats.generations + stats.epochs)
    });
    let help = "Rebalances, by partition of __consumer_offsets, since its coordinator was loaded.";
    metrics.add_series("group_rebalances_total", rebalances, help);
}

fn add_listeners(metrics: &mut Metrics, broker: &Broker) {
    let mut add = |name, value: fn(&ListenerCounters) -> u64, help| {
        let listeners = broker.cache.node.listeners.all.iter();
        let series = listeners.map(|it| (label("listener", &it.name), value(&it.counters)));
        metrics.add_series(name, series, help);
    };
    add("connections", ListenerCounters::open, "Open connections.");
    add("accepted_connections_total", |it| it.accepted.value(), "Connections that were accepted.");
    let help = "Handshakes of TLS or SASL that failed or timed out, re-authentications included.";
    add("failed_authentications_total", |it| it.failed_authentications.value(), help);
}

fn add_requests(metrics: &mut Metrics, broker: &Broker) {
    let (stats, counters) = (&broker.stats, &broker.stats.requests);
    let requests = counters.requests().map(|(api, count)| (label("api", &api), count));
    metrics.add_series("requests_total", requests, "Requests of clients and of other brokers.");
    let durations = counters.durations().map(|(api, it)| (label("api", &api), it));
    let help = "Time from the end of a request to the end of its response, with all waits.";
    metrics.add_histograms("request_duration_seconds", durations, help);
    let errors = counters.errors().into_iter();
    let errors =
        errors.map(|(api, error, count)| (format!("api=\"{api}\",error=\"{error}\""), count));
    let help = "Error codes in responses, other than to admin requests.";
    metrics.add_series("request_errors_total", errors, help);
    let help = "Connections that ended with an I/O error or an invalid request.";
    metrics.add("connection_errors_total", stats.broken_connections.value(), help);
    metrics.add("request_bytes_total", counters.bytes_received.value(), "Bytes of requests.");
    metrics.add("response_bytes_total", counters.bytes_sent.value(), "Bytes of responses.");
    let records = stats.records_appended.value();
    metrics.add("records_appended_total", records, "Records appended by producers.");

    let cache = broker.replicas.sessions.stats();
    metrics.add("fetch_sessions", cache.sessions, "Fetch sessions in the cache.");
    let help = "Partitions in cached fetch sessions.";
    metrics.add("fetch_session_partitions", cache.partitions, help);
    let help = "Fetch sessions that were evicted.";
    metrics.add("fetch_session_evictions_total", cache.evictions(), help);
}

/// Asserts that a scrape has these lines, after the prefix `kafka_`.
#[cfg(test)]
#[track_caller]
pub(crate) fn assert_has(broker: &Broker, samples: &[&str]) {
    let metrics = render(broker);
    for sample in samples {
        assert!(metrics.contains(&format!("\nkafka_{sample}\n")), "{sample} in {metrics}");
    }
}
