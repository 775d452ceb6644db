//! The clients. Each ends when its work is done, and fails on a response that no application could accept.

use super::link::{Link, RETRY_BACKOFF_MS};
use crate::client::{
    self, EARLIEST, FETCH, LATEST, LIST_OFFSETS, PRODUCE, committed_records, error, fetch,
    list_offsets, metadata, next_offset,
};
use crate::coordinator_client::{
    OFFSET_COMMIT, OFFSET_FETCH, Producer, TRANSACTION_TIMEOUT_MS, TRANSACTIONS, init_producer_id,
    offset_commit, offset_fetch,
};
use crate::dice::Dice;
use crate::host::decode;
use crate::idempotent_producer::{Attempt, IdempotentProducer};
use crate::topic_client::{
    CREATE_PARTITIONS, CREATE_TOPICS, DELETE_RECORDS, DELETE_TOPICS, create_partitions,
    create_topics, delete_records, delete_topics,
};
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::kafka_protocol::messages::{ProduceRequest, ProduceResponse};
use std::cell::RefCell;
use std::collections::VecDeque;

pub(super) const PARTITIONS: usize = 2;
/// How many batches of two records each producer sends to each partition.
const BATCHES: i64 = 5;
/// The records of each partition.
pub(super) const RECORDS: i64 = 2 * 2 * BATCHES;
/// Some writes take longer.
const PRODUCE_TIMEOUT_MS: i32 = 300;

fn partition_id(index: usize) -> i32 {
    index.try_into().unwrap()
}

async fn start_producer(link: &Link, transactional_id: Option<&'static str>) -> Producer {
    let request = init_producer_id(transactional_id);
    let response = link.retry(TRANSACTIONS, request, |it| it.error_code).await.unwrap();
    Producer { transactional_id, id: response.producer_id.0, epoch: response.producer_epoch }
}

/// Returns the base offset.
async fn send_batch(link: &Link, request: ProduceRequest) -> Result<i64, ErrorCode> {
    let request = request.with_timeout_ms(PRODUCE_TIMEOUT_MS);
    let code = |it: &ProduceResponse| it.responses[0].partition_responses[0].error_code;
    client::produced(&link.retry(PRODUCE, request, code).await?)
}

/// Some records from `offset` on, without a session.
async fn read(link: &Link, topic: &str, partition: i32, offset: i64) -> Vec<(i64, String)> {
    let request = fetch(topic, &[(partition, offset)]).with_max_wait_ms(300).with_max_bytes(200);
    let response = link.retry(FETCH, request, |it| it.responses[0].partitions[0].error_code).await;
    let mut records = committed_records(&response.unwrap().responses[0].partitions[0]);
    records.retain(|(at, _)| *at >= offset);
    records
}

async fn look_up(link: &Link, topic: &str, partition: i32, timestamp: i64) -> i64 {
    let request = list_offsets(topic, partition, timestamp);
    let response = link.retry(LIST_OFFSETS, request, |it| it.topics[0].partitions[0].error_code);
    response.await.unwrap().topics[0].partitions[0].offset
}

/// 0 if there is none.
async fn committed_offset(link: &Link, group: &str, topic: &str, partition: i32) -> i64 {
    let request = offset_fetch(group, topic, partition).with_require_stable(true);
    let response = link.retry(OFFSET_FETCH, request, |it| {
        if it.error_code == 0 { it.topics[0].partitions[0].error_code } else { it.error_code }
    });
    response.await.unwrap().topics[0].partitions[0].committed_offset.max(0)
}

fn produce_request(producer: Producer, number: usize, attempts: &[Attempt]) -> ProduceRequest {
    let requests = attempts.iter().map(|attempt| {
        let values: Vec<_> = attempt.records.clone().map(|it| format!("{number}: {it}")).collect();
        let values: Vec<_> = values.iter().map(String::as_str).collect();
        let batch = Producer { epoch: attempt.epoch, ..producer }.batch(attempt.sequence, &values);
        client::produce("input", partition_id(attempt.partition), batch)
    });
    let request = requests.reduce(|mut all, next| {
        all.topic_data.extend(next.topic_data);
        all
    });
    request.unwrap().with_timeout_ms(PRODUCE_TIMEOUT_MS)
}

/// Writes to `input`, with up to five requests in flight. It does not wait for the topic to exist.
pub(super) async fn produce(
    link: &Link,
    dice: &Dice,
    number: usize,
    state: &RefCell<IdempotentProducer>,
) {
    const BROKER: i32 = 1;
    let producer = start_producer(link, None).await;
    let mut unsent = [BATCHES; PARTITIONS];
    let mut in_flight = VecDeque::new();
    while unsent != [0; PARTITIONS] || !state.borrow().is_flushed() {
        link.sleep(0).await;
        let now = link.now_ms.get();
        let mut state = state.borrow_mut();
        while let Some(frame) = link.receive() {
            let response: ProduceResponse = decode(PRODUCE, in_flight.pop_front().unwrap(), frame);
            let result = |attempt: &Attempt| {
                let mut partitions = response.responses[0].partition_responses.iter();
                error(
                    partitions
                        .find(|it| it.index == partition_id(attempt.partition))
                        .unwrap()
                        .error_code,
                )
            };
            state.handle_response(BROKER, result, now);
        }
        if link.is_reset.take() {
            in_flight.clear();
            state.handle_disconnect(BROKER, now);
        }
        if dice.one_in(100) {
            let partition = dice.index(PARTITIONS);
            for _ in 0..unsent[partition].min(dice.below(6).into()) {
                unsent[partition] -= 1;
                state.send(partition, 2, i64::MAX, false);
            }
        }
        while let Some((_, attempts)) = state.next_request(&[Some(BROKER); PARTITIONS], now) {
            in_flight.push_back(link.send(PRODUCE, produce_request(producer, number, &attempts)));
        }
    }
}

/// Writes records to `output`, with the offset after them in `input`, and leaves the transaction open.
async fn copy(
    link: &Link,
    producer: Producer,
    partition: i32,
    records: &[(i64, String)],
) -> Result<(), ErrorCode> {
    for (sequence, (_, value)) in (0..).zip(records) {
        send_batch(link, producer.produce("output", partition, sequence, value)).await?;
    }
    let request =
        producer.commit_offset("processor", "input", partition, records.last().unwrap().0 + 1);
    link.retry(TRANSACTIONS, request, |it| it.topics[0].partitions[0].error_code).await.map(drop)
}

/// Copies `input` to `output` exactly once. It aborts some transactions, and lets some time out. After
/// an error it restarts, and now and then also without one.
pub(super) async fn process(link: &Link, dice: &Dice) {
    let mut positions = [0; PARTITIONS];
    // The positions if the last transaction has committed, though its response has not said so.
    let mut unconfirmed = positions;
    loop {
        let mut producer = start_producer(link, Some("processor")).await;
        let mut committed = [0; PARTITIONS];
        for (partition, offset) in (0..).zip(&mut committed) {
            *offset = committed_offset(link, "processor", "input", partition).await;
        }
        assert!(committed == positions || committed == unconfirmed, "{committed:?} {positions:?}");
        positions = committed;
        let code = loop {
            unconfirmed = positions;
            let unfinished: Vec<_> =
                (0..PARTITIONS).filter(|it| positions[*it] < RECORDS).collect();
            if unfinished.is_empty() {
                return;
            }
            let index = dice.pick(&unfinished);
            let records = read(link, "input", partition_id(index), positions[index]).await;
            let Some((last_offset, _)) = records.last() else { continue };
            match copy(link, producer, partition_id(index), &records).await {
                Err(code) => break Some(code),
                Ok(()) if dice.one_in(10) => break None,
                Ok(()) if dice.one_in(30) => link.sleep(TRANSACTION_TIMEOUT_MS.into()).await,
                Ok(()) => {}
            }
            let commits = !dice.one_in(5);
            if commits {
                unconfirmed[index] = last_offset + 1;
            }
            match link.retry(TRANSACTIONS, producer.end(commits), |it| it.error_code).await {
                Ok(response) => producer.epoch = response.producer_epoch,
                Err(code) => break Some(code),
            }
            positions = unconfirmed;
        };
        // These follow a timeout of the transaction.
        let expected = [
            ErrorCode::InvalidProducerEpoch,
            ErrorCode::InvalidTxnState,
            ErrorCode::ProducerFenced,
        ];
        assert!(code.is_none_or(|it| expected.contains(&it)), "{code:?}");
    }
}

/// Reads `output` with a session and `read_committed`, and sometimes commits its position.
pub(super) async fn consume(link: &Link, dice: &Dice, values: &RefCell<[Vec<String>; PARTITIONS]>) {
    let mut positions = [0; PARTITIONS];
    // The offsets that the session has, its id and its epoch.
    let mut session = None::<([i64; PARTITIONS], i32, i32)>;
    while values.borrow().iter().any(|it| i64::try_from(it.len()).unwrap() < RECORDS) {
        let (known, id, epoch) = session.take().unwrap_or(([-1; PARTITIONS], 0, 0));
        let moved = (0..PARTITIONS).filter(|it| known[*it] != positions[*it]);
        let offsets: Vec<_> = moved.map(|it| (partition_id(it), positions[it])).collect();
        let request = fetch("output", &offsets)
            .with_session_id(id)
            .with_session_epoch(epoch)
            .with_isolation_level(1)
            .with_max_bytes(dice.pick(&[1, 10_000]))
            .with_max_wait_ms(2_000);
        let response = link.call(FETCH, request).await;
        match error(response.error_code) {
            ErrorCode::FetchSessionIdNotFound | ErrorCode::InvalidFetchSessionEpoch => continue,
            code => assert_eq!(code, ErrorCode::None),
        }
        session = (response.session_id != 0).then_some((positions, response.session_id, epoch + 1));
        for partition in response.responses.iter().flat_map(|topic| &topic.partitions) {
            let index = usize::try_from(partition.partition_index).unwrap();
            match error(partition.error_code) {
                ErrorCode::UnknownTopicOrPartition | ErrorCode::KafkaStorageError => {
                    link.sleep(RETRY_BACKOFF_MS).await;
                }
                code => assert_eq!(code, ErrorCode::None),
            }
            let Some(position) = next_offset(partition) else { continue };
            positions[index] = position;
            values.borrow_mut()[index]
                .extend(committed_records(partition).into_iter().map(|it| it.1));
            if dice.one_in(4) {
                let partition = partition.partition_index;
                let request = offset_commit("consumer", "output", partition, position);
                let code =
                    link.retry(OFFSET_COMMIT, request, |it| it.topics[0].partitions[0].error_code);
                code.await.unwrap();
                link.sleep(dice.below(300).into()).await;
                assert_eq!(committed_offset(link, "consumer", "output", partition).await, position);
            }
        }
    }
}

/// After a lost response, a request may find its own effect, and get the error `repeated`.
#[track_caller]
fn assert_done(code: i16, repeated: ErrorCode) {
    assert!(code == 0 || error(code) == repeated, "{}", error(code));
}

async fn create(link: &Link, topic: &str, partitions: i32, configs: &[(&str, &str)]) {
    let response = link.call(CREATE_TOPICS, create_topics(topic, partitions, configs)).await;
    assert_done(response.topics[0].error_code, ErrorCode::TopicAlreadyExists);
}

/// Creates the topics of the others, and then takes `scratch` through its life a few times.
pub(super) async fn administer(link: &Link, dice: &Dice) {
    const TOPIC: &str = "scratch";
    for topic in ["input", "output"] {
        create(link, topic, partition_id(PARTITIONS), &[]).await;
    }
    let pause = || link.sleep(dice.below(500).into());
    for round in 0..3 {
        let producer = start_producer(link, None).await;
        // Retention leaves one batch.
        create(link, TOPIC, 1, &[("retention.bytes", "1")]).await;
        assert_eq!(look_up(link, TOPIC, 0, LATEST).await, 0);
        let response = link.call(CREATE_PARTITIONS, create_partitions(TOPIC, 2)).await;
        assert_done(response.results[0].error_code, ErrorCode::InvalidPartitions);
        let partition = dice.pick(&[0, 1]);
        for sequence in 0..2 {
            let value = format!("{round} {sequence}");
            let offset =
                send_batch(link, producer.produce(TOPIC, partition, sequence, &value)).await;
            assert_eq!(offset, Ok(sequence.into()));
            pause().await;
            assert_eq!(
                read(link, TOPIC, partition, sequence.into()).await,
                [(sequence.into(), value)]
            );
        }
        assert!(matches!(look_up(link, TOPIC, partition, 0).await, 0 | 1));
        let response = link.call(DELETE_RECORDS, delete_records(TOPIC, partition, 2)).await;
        assert_eq!(error(response.topics[0].partitions[0].error_code), ErrorCode::None);
        pause().await;
        assert_eq!(look_up(link, TOPIC, partition, EARLIEST).await, 2);
        let response = link.call(DELETE_TOPICS, delete_topics(TOPIC)).await;
        assert_done(response.responses[0].error_code, ErrorCode::UnknownTopicOrPartition);
        pause().await;
        let response = link.call(12, metadata(TOPIC).with_allow_auto_topic_creation(false)).await;
        assert_eq!(error(response.topics[0].error_code), ErrorCode::UnknownTopicOrPartition);
    }
}
