//! The methods of `PartitionProducers` that were new in commit `e488468e`.

use kafka_coordination::producer::{
    BatchDecision, BatchHeader, BatchRejection, PartitionProducers, PartitionProducersError,
    ProducerConnection, ProducerEntry, ProducerStats, encode_records,
};
use kafka_coordination::{ErrorCode, Timestamp, WriteOutcome};

const NOW: Timestamp = Timestamp::from_millis(1_000);

fn batch(producer_id: i64) -> Vec<u8> {
    let header = BatchHeader::new(NOW);
    let header = BatchHeader { producer_id, producer_epoch: 0, base_sequence: 0, ..header };
    encode_records(header, [(&b"key"[..], None)]).unwrap()
}

#[test]
fn a_host_lists_its_producers_and_keeps_the_connection_of_a_missing_partition() {
    let connection = ProducerConnection::new();
    let mut producers = PartitionProducers::new(1);
    assert_eq!(producers.producers().err(), Some(PartitionProducersError::NotLoaded));
    let replay = producers.begin_load(0, NOW).unwrap();
    producers.finish_load(replay, 0).unwrap();
    let empty: ProducerStats = producers.stats();

    let code = ErrorCode::UnknownTopicOrPartition;
    let missing = PartitionProducers::refuse_missing(connection.check(batch(7)).unwrap(), code);
    assert_eq!(missing, BatchRejection::Respond(code));

    let decision = producers.begin_write(connection.check(batch(7)).unwrap(), 0, NOW).unwrap();
    let BatchDecision::Write(write) = decision else { panic!("the batch is not new") };
    producers.finish_write(write, WriteOutcome::Stored, NOW).unwrap();
    let listed: Vec<(i64, &ProducerEntry)> = producers.producers().unwrap().collect();
    assert_eq!(listed.iter().map(|it| it.0).collect::<Vec<_>>(), [7]);
    assert_ne!(producers.stats(), empty);
}
