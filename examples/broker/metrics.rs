//! `--metrics`: the `stats()` of the state machines, in the text format of Prometheus.

use crate::broker::Broker;
use kafka_coordination::group::GroupStats;
use kafka_coordination::lifecycle::BrokerState;
use kafka_coordination::metadata::{CoordinatorType, TopicView};
use std::collections::BTreeMap;
use std::fmt::{Display, Write as _};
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

/// The text of a scrape. Names that end in `_total` are counters, the others gauges.
#[derive(Default)]
struct Metrics(String);

impl Metrics {
    fn add(&mut self, name: &str, value: impl Display, help: &str) {
        self.add_series(name, [(String::new(), value)], help);
    }

    /// Adds a metric with a value for each set of labels, such as `{api="Fetch"}`.
    fn add_series(
        &mut self,
        name: &str,
        series: impl IntoIterator<Item = (String, impl Display)>,
        help: &str,
    ) {
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        let _infallible =
            writeln!(self.0, "# HELP kafka_{name} {help}\n# TYPE kafka_{name} {kind}");
        for (labels, value) in series {
            let _infallible = writeln!(self.0, "kafka_{name}{labels} {value}");
        }
    }
}

pub(crate) fn render(broker: &Broker) -> String {
    let mut metrics = Metrics::default();
    add_broker(&mut metrics, broker);
    add_replication(&mut metrics, broker);
    add_coordinators(&mut metrics, broker);
    add_requests(&mut metrics, broker);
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
    let help = "The most records by which a follower of a leader partition is behind.";
    metrics.add("max_follower_lag", broker.replicas.max_follower_lag(), help);
    let help = "The most records by which a replica on this broker is behind its leader.";
    metrics.add("max_fetcher_lag", broker.replicas.max_fetcher_lag(), help);
    metrics.add("isr_expands_total", stats.isr_expands, "ISR expansions.");
    metrics.add("isr_shrinks_total", stats.isr_shrinks, "ISR shrinks.");
    metrics.add("isr_failed_updates_total", stats.failed_isr_updates, "Failed ISR updates.");
    metrics.add("delayed_operations", stats.delayed_operations, "Writes that await replication.");
}

fn add_coordinators(metrics: &mut Metrics, broker: &Broker) {
    let (ids, open) = broker.coordinators.transaction_counts();
    metrics.add("transactional_ids", ids, "Transactional ids that this broker coordinates.");
    metrics.add("open_transactions", open, "Open transactions that this broker coordinates.");

    let groups = broker.coordinators.group_stats();
    metrics.add("groups", groups.groups, "Coordinated groups that have members.");
    metrics.add("group_members", groups.members, "Members of the coordinated groups.");
    metrics.add("group_offsets", groups.offsets, "Committed offsets of the coordinated groups.");

    let partitions = 0..broker.topics().coordinator_partition_count(CoordinatorType::Group);
    let by_partition: Vec<_> =
        partitions.filter_map(|it| Some((it, broker.coordinators.group_stats_of(it)?))).collect();
    let mut by_state = BTreeMap::<_, u64>::new();
    // The default gives a broker without coordinators its zeros.
    let all = by_partition.iter().map(|(_, stats)| *stats).chain([GroupStats::default()]);
    for (kind, state, count) in all.flat_map(|stats| stats.groups_by_state()) {
        *by_state.entry(format!("{{type=\"{kind}\",state=\"{state}\"}}")).or_default() += count;
    }
    metrics.add_series("groups_by_state", by_state, "Coordinated groups, empty ones included.");
    // A sum would fall when one coordinator moves away, and `rate` would take that for a restart.
    let rebalances = by_partition.iter().map(|(partition, stats)| {
        (format!("{{partition=\"{partition}\"}}"), stats.generations + stats.epochs)
    });
    let help = "Rebalances, by partition of __consumer_offsets, since its coordinator was loaded.";
    metrics.add_series("group_rebalances_total", rebalances, help);
}

fn add_requests(metrics: &mut Metrics, broker: &Broker) {
    let (stats, counters) = (&broker.stats, &broker.stats.requests);
    let requests = counters.requests().map(|(api, count)| (format!("{{api=\"{api}\"}}"), count));
    metrics.add_series("requests_total", requests, "Requests of clients and of other brokers.");
    let errors = counters.errors().into_iter();
    let errors =
        errors.map(|(api, error, count)| (format!("{{api=\"{api}\",error=\"{error}\"}}"), count));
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
