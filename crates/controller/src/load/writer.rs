//! Writers of numbered records. A number is never sent twice, so a record without a response may be
//! missing but must not be duplicated.

use super::leader;
use crate::client::{Client, Failure};
use crate::node::METADATA_TOPIC;
use bytes::Bytes;
use kafka_coordination::kraft::format::Address;
use kafka_coordination::kraft::log::encode_data_batch;
use kafka_coordination::{ErrorCode, Timestamp};
use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::protocol::StrBytes;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::sleep;

/// The version of `Produce` that is sent.
const PRODUCE_VERSION: i16 = 12;

/// The number of records per append.
const RECORDS_PER_APPEND: u64 = 20;

/// The backoff after a failed append, before the writer rediscovers the leader.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// The acknowledged records of a writer.
#[derive(Clone, Debug)]
pub(crate) struct WriterHistory {
    /// The prefix of each record's value.
    pub(crate) prefix: String,
    /// The numbers of the acknowledged records, ascending.
    pub(crate) acknowledged: Vec<u64>,
}

/// Running writers.
#[derive(Debug)]
pub(crate) struct LoadRun {
    shared: Arc<Shared>,
    writers: Vec<JoinHandle<WriterHistory>>,
}

/// The state that writers share.
#[derive(Debug)]
struct Shared {
    /// The bootstrap servers.
    nodes: Mutex<Vec<Address>>,
    is_stopped: AtomicBool,
    /// Whether a leader lacks `--accept-load`.
    is_refused: AtomicBool,
    acknowledged: AtomicU64,
}

impl LoadRun {
    /// Runs this many writers against the leader of these nodes.
    pub(crate) fn start(nodes: Vec<Address>, run_id: u64, writers: usize) -> Self {
        let shared = Arc::new(Shared {
            nodes: Mutex::new(nodes),
            is_stopped: AtomicBool::new(false),
            is_refused: AtomicBool::new(false),
            acknowledged: AtomicU64::new(0),
        });
        let spawn = |writer| {
            let history = WriterHistory {
                prefix: format!("{run_id:016x}/{writer}/"),
                acknowledged: Vec::new(),
            };
            tokio::spawn(write(Arc::clone(&shared), history))
        };
        let writers = (0..writers).map(spawn).collect();
        Self { shared, writers }
    }

    /// How many records were acknowledged.
    pub(crate) fn acknowledged(&self) -> u64 {
        self.shared.acknowledged.load(Ordering::Relaxed)
    }

    /// Whether a leader has refused the records, since it lacks `--accept-load`.
    pub(crate) fn is_refused(&self) -> bool {
        self.shared.is_refused.load(Ordering::Relaxed)
    }

    /// Replaces the bootstrap servers.
    pub(crate) fn set_bootstrap(&self, nodes: Vec<Address>) {
        *self.shared.nodes.lock().unwrap_or_else(PoisonError::into_inner) = nodes;
    }

    /// Ends the run. Returns the acknowledged records.
    pub(crate) async fn stop(self) -> Vec<WriterHistory> {
        self.shared.is_stopped.store(true, Ordering::Relaxed);
        let mut histories = Vec::new();
        for writer in self.writers {
            histories.extend(writer.await);
        }
        histories
    }
}

async fn write(shared: Arc<Shared>, mut history: WriterHistory) -> WriterHistory {
    let mut next = 0;
    let mut connection = None;
    while !shared.is_stopped.load(Ordering::Relaxed) {
        let numbers = next..next + RECORDS_PER_APPEND;
        next += RECORDS_PER_APPEND;
        if append(&shared, &mut connection, &history.prefix, numbers.clone()).await.is_ok() {
            shared.acknowledged.fetch_add(RECORDS_PER_APPEND, Ordering::Relaxed);
            history.acknowledged.extend(numbers);
        } else {
            connection = None;
            sleep(RETRY_BACKOFF).await;
        }
    }
    history
}

/// Appends the records with these numbers.
async fn append(
    shared: &Shared,
    connection: &mut Option<Client>,
    prefix: &str,
    numbers: std::ops::Range<u64>,
) -> Result<(), Failure> {
    let client = if let Some(client) = connection {
        client
    } else {
        let nodes = shared.nodes.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let (_, leader) = leader(&nodes).await.ok_or("there is no leader")?;
        connection.insert(Client::connect(&leader).await?)
    };
    let mut batch = Vec::new();
    let values = numbers.map(|number| format!("{prefix}{number}"));
    encode_data_batch(0, -1, Timestamp::from_millis(0), values, &mut batch)?;
    let response = client.call(PRODUCE_VERSION, &request(batch.into())).await?;
    let mut partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    match partitions.next().map(|partition| partition.error_code) {
        Some(0) => Ok(()),
        Some(code) if code == ErrorCode::PolicyViolation.code() => {
            shared.is_refused.store(true, Ordering::Relaxed);
            Err("the leader accepts no load".into())
        }
        code => {
            // The leader may be at another address of this name.
            client.route.works = false;
            Err(format!("not appended: {code:?}").into())
        }
    }
}

pub(crate) fn request(records: Bytes) -> ProduceRequest {
    let partition = PartitionProduceData::default().with_index(0).with_records(Some(records));
    let topic = TopicProduceData::default()
        .with_name(StrBytes::from_static_str(METADATA_TOPIC).into())
        .with_partition_data(vec![partition]);
    ProduceRequest::default().with_acks(-1).with_timeout_ms(10_000).with_topic_data(vec![topic])
}
