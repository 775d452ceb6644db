//! A transactional processor copies `input` to `output`, which a consumer reads. Each ends when its work is
//! done, and fails on a response that no application could accept.

use super::client::{Client, Writer, assert_timed_out};
use super::ledger::LogId;
use super::link::{Link, RETRY_BACKOFF_MS};
use super::producers::{BATCH_RECORDS, PARTITIONS, partition_id};
use crate::client::{FETCH, committed_records, error, fetch};
use crate::coordinator_client::{OFFSET_FETCH, TRANSACTION_TIMEOUT_MS, offset_fetch};
use kafka_coordination::ErrorCode;

/// How many batches each of the two producers sends to each partition.
pub(super) const BATCHES: u32 = 5;
/// The records of each partition.
pub(super) const RECORDS: usize = 2 * BATCH_RECORDS * BATCHES as usize;

/// Some records from `offset` on, without a session.
async fn read(client: Client<'_>, id: LogId, offset: i64) -> Vec<(i64, String)> {
    let request = fetch(client.name(id.0), &[(id.1, offset)]).with_isolation_level(1);
    let request = request.with_max_wait_ms(300).with_max_bytes(200);
    let response = client.link.retry(FETCH, request, |it| {
        client.ledger().fetch_error(&it.responses[0].partitions[0]).code()
    });
    let data = &response.await.unwrap().responses[0].partitions[0];
    client.ledger().fetched(id, offset, data);
    let mut records = committed_records(data);
    records.retain(|(at, _)| *at >= offset);
    records
}

/// 0 if there is none.
async fn committed_offset(link: &Link, group: &str, topic: &str, partition: i32) -> i64 {
    let request = offset_fetch(group, topic, partition).with_require_stable(true);
    let response = link.retry(OFFSET_FETCH, request, |it| {
        if it.error_code == 0 { it.topics[0].partitions[0].error_code } else { it.error_code }
    });
    response.await.unwrap().topics[0].partitions[0].committed_offset.max(0)
}

/// Writes records to `output`, with the offset after them in `input`, and leaves the transaction open.
async fn copy(
    client: Client<'_>,
    writer: &mut Writer,
    input: LogId,
    records: &[(i64, String)],
) -> Result<(), ErrorCode> {
    let output = (client.topic("output").await, input.1);
    for (_, value) in records {
        client.write(writer, output, &[client.record(value)]).await?;
    }
    client.add_offset(writer, input, records.last().unwrap().0 + 1).await
}

/// Copies `input` to `output` exactly once. It aborts some transactions, and lets some time out. After
/// an error it restarts, and now and then also without one.
pub(super) async fn process(client: Client<'_>) {
    let Client { link, dice, .. } = client;
    let input = client.topic("input").await;
    let mut positions = [0; PARTITIONS];
    // The positions if the last transaction has committed, though its response has not said so.
    let mut unconfirmed = positions;
    loop {
        let mut writer = client.start_writer(Some("processor")).await;
        let mut committed = [0; PARTITIONS];
        for (partition, offset) in (0..).zip(&mut committed) {
            *offset = committed_offset(link, "processor", "input", partition).await;
        }
        assert!(committed == positions || committed == unconfirmed, "{committed:?} {positions:?}");
        positions = committed;
        let code = loop {
            unconfirmed = positions;
            let is_unfinished =
                |index: &usize| usize::try_from(positions[*index]).unwrap() < RECORDS;
            let unfinished: Vec<_> = (0..PARTITIONS).filter(is_unfinished).collect();
            if unfinished.is_empty() {
                return;
            }
            let index = dice.pick(&unfinished);
            let log = (input, partition_id(index));
            let records = read(client, log, positions[index]).await;
            let Some((last_offset, _)) = records.last() else { continue };
            match copy(client, &mut writer, log, &records).await {
                Err(code) => break Some(code),
                Ok(()) if dice.one_in(10) => break None,
                Ok(()) if dice.one_in(30) => link.sleep(TRANSACTION_TIMEOUT_MS.into()).await,
                Ok(()) => {}
            }
            let commits = !dice.one_in(5);
            if commits {
                unconfirmed[index] = last_offset + 1;
            }
            if let Err(code) = client.end(&mut writer, commits).await {
                break Some(code);
            }
            positions = unconfirmed;
        };
        code.into_iter().for_each(assert_timed_out);
    }
}

/// Reads `output` with a session and `read_committed`, and sometimes commits its position.
pub(super) async fn consume(client: Client<'_>, values: &mut [Vec<String>; PARTITIONS]) {
    let Client { link, dice, .. } = client;
    let output = client.topic("output").await;
    let mut positions = [0; PARTITIONS];
    // The offsets that the session has, its id and its epoch.
    let mut session = None::<([i64; PARTITIONS], i32, i32)>;
    while values.iter().any(|it| it.len() < RECORDS) {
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
        for data in response.responses.iter().flat_map(|topic| &topic.partitions) {
            let partition = data.partition_index;
            let index = usize::try_from(partition).unwrap();
            let code = client.ledger().fetch_error(data);
            match code {
                // The application tries again until an operator has restored the damaged write.
                ErrorCode::UnknownTopicOrPartition
                | ErrorCode::KafkaStorageError
                | ErrorCode::CorruptMessage => {
                    link.sleep(RETRY_BACKOFF_MS).await;
                    continue;
                }
                code => assert_eq!(code, ErrorCode::None),
            }
            let position = client.ledger().fetched((output, partition), positions[index], data);
            let has_moved = position > positions[index];
            positions[index] = position;
            values[index].extend(committed_records(data).into_iter().map(|it| it.1));
            if has_moved && dice.one_in(4) {
                client.commit("consumer", (output, partition), position, 0).await;
                client.pause(300).await;
                assert_eq!(committed_offset(link, "consumer", "output", partition).await, position);
            }
        }
    }
}
