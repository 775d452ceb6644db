//! A client. It keeps its connection until that fails, so it also talks to fenced brokers.

use super::world::{START, World};
use bytes::{Bytes, BytesMut};
use kafka_coordination::ErrorCode;
use kafka_coordination::producer::{BatchHeader, encode_records};
use kafka_coordination::wire::kafka_protocol;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    CreateTopicsRequest, FetchRequest, InitProducerIdRequest, OffsetFetchRequest, ProduceRequest,
    RequestHeader, ResponseHeader,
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
    let records = values.iter().map(|it| (&b"key"[..], Some(it.as_ref())));
    encode_records(header, records).unwrap().into()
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

pub(super) struct Client {
    pub(super) world: Rc<World>,
    stream: Option<DuplexStream>,
}

impl Client {
    pub(super) fn new(world: &Rc<World>) -> Self {
        Self { world: Rc::clone(world), stream: None }
    }

    /// Sends all requests at once. Returns the responses up to a lost connection or a timeout.
    pub(super) async fn pipeline<R: Request>(
        &mut self,
        version: i16,
        requests: &[R],
    ) -> Vec<R::Response> {
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => self.world.connect().await,
        };
        let mut responses = Vec::new();
        let exchange = async {
            for request in requests {
                stream.write_all(&encode_request(version, request)).await?;
            }
            for _ in requests {
                let mut frame = vec![0; stream.read_u32().await? as usize];
                stream.read_exact(&mut frame).await?;
                responses.push(decode_response::<R>(version, frame.into()));
            }
            std::io::Result::Ok(())
        };
        if let Ok(Ok(())) = timeout(Duration::from_secs(30), exchange).await {
            self.stream = Some(stream);
        }
        responses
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
        loop {
            if let Some(result) = self.try_call(version, request).await.and_then(&mut accept) {
                return result;
            }
            self.world.pause(40).await;
        }
    }

    pub(super) async fn create_topic(&mut self, partitions: i32) {
        let topic =
            CreatableTopic::default().with_name(name(TOPIC)).with_num_partitions(partitions);
        let request = CreateTopicsRequest::default().with_topics(vec![topic]);
        let code = self.call(4, &request, |it| Some(it.topics[0].error_code)).await;
        assert!(code == 0 || code == ErrorCode::TopicAlreadyExists.code(), "{code}");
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
        let request = produce_request(((-1, -1), -1), None, partitions, value);
        let response = self.try_call(BY_NAME, &request).await.unwrap();
        assert!(response.responses[0].partition_responses.iter().all(|it| it.error_code == 0));
    }

    /// One fetch with `read_committed`, which moves `offset`. Returns the records, and whether they
    /// reach the last stable offset.
    pub(super) async fn fetch(
        &mut self,
        partition: i32,
        offset: &mut i64,
        min_bytes: i32,
        max_wait_ms: i32,
    ) -> Option<(Records, bool)> {
        let partition =
            FetchPartition::default().with_partition(partition).with_fetch_offset(*offset);
        let partitions = vec![partition.with_partition_max_bytes(1 << 20)];
        let request = FetchRequest::default()
            .with_isolation_level(1)
            .with_min_bytes(min_bytes)
            .with_max_wait_ms(max_wait_ms)
            .with_topics(vec![
                FetchTopic::default().with_topic(name(TOPIC)).with_partitions(partitions),
            ]);
        let data = self.try_call(BY_NAME, &request).await?.responses.remove(0).partitions.remove(0);
        if !succeeded(data.error_code) {
            return None;
        }
        let (mut aborted, mut records) =
            (data.aborted_transactions.unwrap_or_default(), Vec::new());
        let batches =
            RecordBatchDecoder::decode_all(&mut data.records.unwrap_or_default()).unwrap();
        for record in batches.into_iter().flat_map(|it| it.records) {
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
        Some((records, *offset >= data.last_stable_offset))
    }

    /// The committed records of a partition.
    pub(super) async fn read_all(&mut self, partition: i32) -> Records {
        let (mut all, mut offset) = (Vec::new(), 0);
        loop {
            let (records, is_at_end) = self.fetch(partition, &mut offset, 0, 0).await.unwrap();
            all.extend(records);
            if is_at_end {
                return all;
            }
        }
    }

    /// The stable offset of a group in partition 0.
    pub(super) async fn committed_offset(&mut self, group: &str) -> i64 {
        let topic = OffsetFetchRequestTopic::default()
            .with_name(name(TOPIC))
            .with_partition_indexes(vec![0]);
        let request = OffsetFetchRequest::default()
            .with_group_id(name(group))
            .with_topics(Some(vec![topic]))
            .with_require_stable(true);
        self.call(7, &request, |it| {
            let partition =
                it.topics.first().filter(|_| succeeded(it.error_code))?.partitions.first()?;
            succeeded(partition.error_code).then_some(partition.committed_offset)
        })
        .await
    }
}
