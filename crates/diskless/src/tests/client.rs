//! A client. It keeps its connection until that fails, so it also talks to fenced brokers.

use super::world::{START, World};
use bytes::{Bytes, BytesMut};
use kafka_coordination::producer::{BatchHeader, encode_records};
use kafka_coordination::wire::kafka_protocol;
use kafka_coordination::{Clock, ErrorCode, Timestamp};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    FetchRequest, InitProducerIdRequest, ProduceRequest, RequestHeader, ResponseHeader,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes};
use kafka_protocol::records::RecordBatchDecoder;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::timeout;

pub(super) const TOPIC: &str = "orders";
/// The last version of Produce and Fetch with topic names.
pub(super) const BY_NAME: i16 = 12;
/// The key of all records.
const KEY: &[u8] = b"key";
/// A producer id and epoch.
pub(super) type Producer = (i64, i16);
/// The offsets and values of records.
pub(super) type Records = Vec<(i64, String)>;

pub(super) fn name<T: From<StrBytes>>(name: &str) -> T {
    StrBytes::from_string(name.to_owned()).into()
}

pub(super) fn batch(
    (producer, sequence): (Producer, i32),
    is_transactional: bool,
    values: &[impl AsRef<[u8]>],
) -> Bytes {
    let mut header = BatchHeader::new(START);
    ((header.producer_id, header.producer_epoch), header.base_sequence) = (producer, sequence);
    header.is_transactional = is_transactional;
    let records = values.iter().map(|it| (KEY, Some(it.as_ref())));
    encode_records(header, records).unwrap().into()
}

/// A batch of one record without a producer id.
pub(super) fn plain_batch(time: Timestamp, value: &str) -> Bytes {
    encode_records(BatchHeader::new(time), [(KEY, Some(value.as_bytes()))]).unwrap().into()
}

/// A request with one record for each of these partitions.
pub(super) fn produce_request(
    sequence: (Producer, i32),
    transactional_id: Option<&str>,
    partitions: impl IntoIterator<Item = i32>,
    value: &str,
) -> ProduceRequest {
    let batch = batch(sequence, transactional_id.is_some(), &[value]);
    request_with_batches(transactional_id, partitions.into_iter().map(|it| (it, batch.clone())))
}

pub(super) fn request_with_batches(
    transactional_id: Option<&str>,
    batches: impl Iterator<Item = (i32, Bytes)>,
) -> ProduceRequest {
    let partitions = batches.map(|(index, batch)| {
        PartitionProduceData::default().with_index(index).with_records(Some(batch))
    });
    let topic = TopicProduceData::default()
        .with_name(name(TOPIC))
        .with_partition_data(partitions.collect());
    ProduceRequest::default()
        .with_transactional_id(transactional_id.map(name))
        .with_acks(-1)
        .with_timeout_ms(2_000)
        .with_topic_data(vec![topic])
}

/// A fetch with `read_committed`, from one offset in each of these partitions.
pub(super) fn fetch_request(
    topic: &str,
    partitions: impl IntoIterator<Item = i32>,
    offset: i64,
) -> FetchRequest {
    let partitions = partitions.into_iter().map(|index| {
        let partition = FetchPartition::default().with_partition(index).with_fetch_offset(offset);
        partition.with_partition_max_bytes(1 << 20)
    });
    let topic = FetchTopic::default().with_topic(name(topic)).with_partitions(partitions.collect());
    FetchRequest::default().with_isolation_level(1).with_topics(vec![topic])
}

/// A request with its length.
pub(super) fn encode_request<R: Request>(version: i16, request: &R) -> Vec<u8> {
    let header = RequestHeader::default().with_request_api_key(R::KEY);
    let mut frame = BytesMut::new();
    header
        .with_request_api_version(version)
        .encode(&mut frame, R::header_version(version))
        .unwrap();
    request.encode(&mut frame, version).unwrap();
    [&u32::try_from(frame.len()).unwrap().to_be_bytes(), &*frame].concat()
}

pub(super) fn decode_response<R: Request>(version: i16, mut frame: Bytes) -> R::Response {
    ResponseHeader::decode(&mut frame, R::Response::header_version(version)).unwrap();
    R::Response::decode(&mut frame, version).unwrap()
}

/// Whether a request has succeeded. Any error must be one that a client retries.
pub(super) fn succeeded(code: i16) -> bool {
    use ErrorCode as E;
    match E::from_code(code).unwrap() {
        E::None => true,
        E::ConcurrentTransactions
        | E::CoordinatorLoadInProgress
        | E::CoordinatorNotAvailable
        | E::KafkaStorageError
        | E::NotCoordinator
        | E::NotEnoughReplicas
        | E::NotLeaderOrFollower
        | E::RequestTimedOut
        | E::UnknownTopicOrPartition
        | E::UnstableOffsetCommit => false,
        code => panic!("a client has got {code}"),
    }
}

/// What one fetch has returned.
#[derive(Debug)]
pub(super) struct Fetched {
    pub(super) records: Records,
    /// Whether it has reached the last stable offset.
    pub(super) is_at_end: bool,
}

pub(super) struct Client {
    pub(super) world: Rc<World>,
    pub(super) topic: &'static str,
    stream: Option<DuplexStream>,
}

impl Client {
    pub(super) fn new(world: &Rc<World>) -> Self {
        Self::of_topic(world, TOPIC)
    }

    pub(super) fn of_topic(world: &Rc<World>, topic: &'static str) -> Self {
        Self { world: Rc::clone(world), topic, stream: None }
    }

    pub(super) fn with_stream(self, stream: DuplexStream) -> Self {
        Self { stream: Some(stream), ..self }
    }

    /// Sends all frames at once. Returns the responses up to a lost connection or a timeout.
    pub(super) async fn exchange(&mut self, requests: &[Vec<u8>]) -> Vec<Bytes> {
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => self.world.connect().await,
        };
        let mut responses = Vec::new();
        let exchange = async {
            for request in requests {
                stream.write_all(request).await?;
            }
            for _ in requests {
                let mut frame = vec![0; stream.read_u32().await? as usize];
                stream.read_exact(&mut frame).await?;
                responses.push(frame.into());
            }
            std::io::Result::Ok(())
        };
        if let Ok(Ok(())) = timeout(Duration::from_secs(30), exchange).await {
            self.stream = Some(stream);
        }
        responses
    }

    /// Like [`exchange`](Self::exchange), for requests of one API.
    pub(super) async fn pipeline<R: Request>(
        &mut self,
        version: i16,
        requests: &[R],
    ) -> Vec<R::Response> {
        let requests: Vec<_> = requests.iter().map(|it| encode_request(version, it)).collect();
        let responses = self.exchange(&requests).await;
        responses.into_iter().map(|it| decode_response::<R>(version, it)).collect()
    }

    pub(super) async fn try_call<R: Request>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Option<R::Response> {
        self.pipeline(version, std::slice::from_ref(request)).await.pop()
    }

    /// Repeats a request until `accept` takes its response.
    pub(super) async fn call<R: Request, T>(
        &mut self,
        version: i16,
        request: &R,
        mut accept: impl FnMut(R::Response) -> Option<T>,
    ) -> T {
        let mut backoff_ms = 40;
        loop {
            if let Some(result) = self.try_call(version, request).await.and_then(&mut accept) {
                return result;
            }
            self.world.pause(backoff_ms).await;
            backoff_ms = (2 * backoff_ms).min(2_000);
        }
    }

    pub(super) async fn init_producer(&mut self, transactional_id: Option<&str>) -> Producer {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(transactional_id.map(name))
            .with_transaction_timeout_ms(900_000);
        let producer = |it: <InitProducerIdRequest as Request>::Response| {
            succeeded(it.error_code).then_some((it.producer_id.0, it.producer_epoch))
        };
        self.call(4, &request, producer).await
    }

    /// Writes a record without a producer id to each of these partitions.
    pub(super) async fn produce(&mut self, partitions: impl IntoIterator<Item = i32>, value: &str) {
        let batch = plain_batch(self.world.clock.timestamp(), value);
        let batches = partitions.into_iter().map(|it| (it, batch.clone()));
        let response = self.try_call(BY_NAME, &request_with_batches(None, batches)).await.unwrap();
        assert!(response.responses[0].partition_responses.iter().all(|it| it.error_code == 0));
    }

    /// One attempt to write to partition 0, by the id of a topic that may have been deleted. Returns the
    /// offset if it is acknowledged.
    pub(super) async fn try_produce(
        &mut self,
        topic: &MetadataResponseTopic,
        batch: Bytes,
    ) -> Option<i64> {
        let mut request = request_with_batches(None, [(0, batch)].into_iter());
        request.topic_data[0].topic_id = topic.topic_id;
        let response = self.try_call(BY_NAME + 1, &request).await?;
        let result = &response.responses[0].partition_responses[0];
        let exists = result.error_code != ErrorCode::UnknownTopicId.code();
        (exists && succeeded(result.error_code)).then_some(result.base_offset)
    }

    /// One fetch with `read_committed`, which moves `offset`. Any error must be one that a client retries.
    pub(super) async fn fetch(
        &mut self,
        partition: i32,
        offset: &mut i64,
        min_bytes: i32,
        max_wait_ms: i32,
    ) -> Option<Fetched> {
        let result = self.try_fetch(partition, offset, min_bytes, max_wait_ms).await;
        result.inspect_err(|code| assert!(!succeeded(code.code()))).ok()
    }

    /// Like [`fetch`](Self::fetch), with the error. It is `REQUEST_TIMED_OUT` if there is no response.
    pub(super) async fn try_fetch(
        &mut self,
        partition: i32,
        offset: &mut i64,
        min_bytes: i32,
        max_wait_ms: i32,
    ) -> Result<Fetched, ErrorCode> {
        let request = fetch_request(self.topic, [partition], *offset)
            .with_min_bytes(min_bytes)
            .with_max_wait_ms(max_wait_ms);
        let response = self.try_call(BY_NAME, &request).await;
        let data =
            response.ok_or(ErrorCode::RequestTimedOut)?.responses.remove(0).partitions.remove(0);
        if data.error_code != 0 {
            return Err(ErrorCode::from_code(data.error_code).unwrap());
        }
        let (mut aborted, mut records) =
            (data.aborted_transactions.unwrap_or_default(), Vec::new());
        let batches =
            RecordBatchDecoder::decode_all(&mut data.records.unwrap_or_default()).unwrap();
        // The first batch may begin before the offset.
        let first_offset = *offset;
        let all = batches.into_iter().flat_map(|it| it.records);
        for record in all.skip_while(|it| it.offset < first_offset) {
            assert_eq!(record.offset, *offset, "the log has no gaps");
            *offset += 1;
            let transaction = aborted.iter().position(|it| {
                it.producer_id.0 == record.producer_id && it.first_offset <= record.offset
            });
            match (transaction, record.control) {
                (Some(index), true) => drop(aborted.remove(index)),
                (None, false) => {
                    records.push((
                        record.offset,
                        String::from_utf8(record.value.unwrap().into()).unwrap(),
                    ));
                }
                _ => {}
            }
        }
        let is_at_end = *offset >= data.last_stable_offset;
        Ok(Fetched { records, is_at_end })
    }

    /// The committed records of a partition that has lost none.
    pub(super) async fn read_all(&mut self, partition: i32) -> Records {
        self.read_from(partition, 0).await
    }

    pub(super) async fn read_from(&mut self, partition: i32, mut offset: i64) -> Records {
        let mut all = Vec::new();
        loop {
            let fetched = self.try_fetch(partition, &mut offset, 0, 0).await.unwrap();
            all.extend(fetched.records);
            if fetched.is_at_end {
                return all;
            }
        }
    }
}
