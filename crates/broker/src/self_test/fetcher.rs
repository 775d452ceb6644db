//! A client that sends `Fetch` requests and maintains a fetch session.

use super::client::{Client, Failure, TestTopic};
use kafka_coordination::fetch::{FetchMetadata, FetchParams, PartitionRequest};
use kafka_coordination::wire::fetch::RequestBuilder;
use kafka_protocol::messages::{FetchRequest, FetchResponse};
use std::net::SocketAddr;

/// A partition to fetch: topic, index and offset.
pub(crate) type FetchPosition<'a> = (&'a TestTopic, i32, i64);

/// A fetching client.
#[derive(Debug)]
pub(crate) struct Fetcher {
    pub(crate) client: Client,
    pub(crate) version: i16,
    /// The session id and epoch of the next request.
    pub(crate) metadata: FetchMetadata,
    pub(crate) replica_id: i32,
    /// 0 is `read_uncommitted`, 1 is `read_committed`.
    pub(crate) isolation_level: i8,
    pub(crate) max_wait_ms: i32,
    pub(crate) max_bytes: i32,
    pub(crate) partition_max_bytes: i32,
}

/// A fetch response, flattened.
#[derive(Debug)]
pub(crate) struct Fetched {
    pub(crate) error: i16,
    pub(crate) session_id: i32,
    pub(crate) partitions: Vec<FetchedPartition>,
}

#[derive(Debug)]
pub(crate) struct FetchedPartition {
    #[cfg(test)]
    pub(crate) topic_id: kafka_coordination::TopicId,
    pub(crate) index: i32,
    pub(crate) error: i16,
    pub(crate) high_watermark: i64,
    pub(crate) last_stable_offset: i64,
    /// Producers and first offsets of aborted transactions.
    pub(crate) aborted_transactions: Option<Vec<(i64, i64)>>,
    /// Bytes of records.
    pub(crate) record_bytes: usize,
}

impl Fetcher {
    pub(crate) async fn connect(address: SocketAddr, version: i16) -> Result<Self, Failure> {
        Ok(Self {
            client: Client::connect(address).await?,
            version,
            metadata: FetchMetadata::INITIAL,
            replica_id: -1,
            isolation_level: 0,
            max_wait_ms: 0,
            max_bytes: 1 << 20,
            partition_max_bytes: 1 << 20,
        })
    }

    /// Fetches with the current session id and epoch, and advances them as a client does.
    pub(crate) async fn fetch(
        &mut self,
        positions: &[FetchPosition<'_>],
    ) -> Result<Fetched, Failure> {
        self.fetch_and_forget(positions, &[]).await
    }

    pub(crate) async fn fetch_and_forget(
        &mut self,
        positions: &[FetchPosition<'_>],
        forgotten: &[(&TestTopic, i32)],
    ) -> Result<Fetched, Failure> {
        let fetched = self.fetch_with_metadata(self.metadata, positions, forgotten).await?;
        if fetched.error == 0 {
            self.metadata = if fetched.session_id == 0 {
                FetchMetadata::INITIAL
            } else if self.metadata.is_full() {
                FetchMetadata::new_incremental(fetched.session_id)
            } else {
                self.metadata.next_incremental()
            };
        }
        Ok(fetched)
    }

    /// Fetches with the given session id and epoch, without updating `self.metadata`.
    pub(crate) async fn fetch_with_metadata(
        &mut self,
        metadata: FetchMetadata,
        positions: &[FetchPosition<'_>],
        forgotten: &[(&TestTopic, i32)],
    ) -> Result<Fetched, Failure> {
        let message = FetchRequest::default()
            .with_max_wait_ms(self.max_wait_ms)
            .with_min_bytes(1)
            .with_isolation_level(self.isolation_level)
            .with_max_bytes(self.max_bytes);
        let mut request =
            RequestBuilder::new(self.version, metadata, message).replica(self.replica_id, -1);
        for &(topic, partition, fetch_offset) in positions {
            let params = FetchParams {
                fetch_offset,
                log_start_offset: -1,
                max_bytes: self.partition_max_bytes,
                leader_epoch: None,
                last_fetched_epoch: None,
            };
            request.fetch(topic.id, &topic.name, [PartitionRequest { partition, params }]);
        }
        for (topic, partition) in forgotten {
            request.forget(topic.id, &topic.name, [*partition]);
        }
        let response = self.client.call(self.version, &request.finish()).await?;
        Ok(flatten_response(&response))
    }
}

fn flatten_response(response: &FetchResponse) -> Fetched {
    let partitions = response.responses.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| FetchedPartition {
            #[cfg(test)]
            topic_id: topic.topic_id.into(),
            index: partition.partition_index,
            error: partition.error_code,
            high_watermark: partition.high_watermark,
            last_stable_offset: partition.last_stable_offset,
            aborted_transactions: { partition.aborted_transactions.as_ref() }
                .map(|all| all.iter().map(|it| (*it.producer_id, it.first_offset)).collect()),
            record_bytes: partition.records.as_ref().map_or(0, bytes::Bytes::len),
        })
    });
    Fetched {
        error: response.error_code,
        session_id: response.session_id,
        partitions: partitions.collect(),
    }
}

impl Fetched {
    /// The partition indexes in the response, in order.
    pub(crate) fn indexes(&self) -> Vec<i32> {
        self.partitions.iter().map(|partition| partition.index).collect()
    }

    /// The indexes of the partitions for which the response has records.
    pub(crate) fn partitions_with_records(&self) -> Vec<i32> {
        let non_empty = self.partitions.iter().filter(|partition| partition.record_bytes > 0);
        non_empty.map(|partition| partition.index).collect()
    }

    /// The partitions in the response, and their errors.
    pub(crate) fn errors(&self) -> Vec<(i32, i16)> {
        let errors = self.partitions.iter();
        errors.map(|partition| (partition.index, partition.error)).collect()
    }
}
