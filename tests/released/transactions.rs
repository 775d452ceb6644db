//! A transactional producer, as the client of a released program.

use crate::coordinators::{name, stable_offsets};
use crate::directories::{fetch, values};
use crate::program::Client;
use kafka_coordination::Timestamp;
use kafka_coordination::producer::{BatchHeader, encode_records};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    EndTxnRequest, InitProducerIdRequest, ProduceRequest, TxnOffsetCommitRequest,
};

/// Runs two transactions of `transaction.version` 2. Each writes a record to `orders-0`, and an
/// offset of that partition.
pub(crate) fn abort_one_and_commit_one(client: &mut Client) {
    let init = InitProducerIdRequest::default()
        .with_transactional_id(Some(name("copier")))
        .with_transaction_timeout_ms(60_000);
    let producer = client.call(4, &init);
    let (id, mut epoch) = (producer.producer_id, producer.producer_epoch);

    for (value, offset, commit, stable) in [("aborted", 20, false, -1), ("committed", 10, true, 10)]
    {
        let mut header = BatchHeader::new(Timestamp::from_millis(1_700_000_000_000));
        (header.producer_id, header.producer_epoch, header.base_sequence) = (id.0, epoch, 0);
        header.is_transactional = true;
        let batch = encode_records(header, [(&b"key"[..], Some(value.as_bytes()))]).unwrap();
        let data = PartitionProduceData::default().with_records(Some(batch.into()));
        let topic =
            TopicProduceData::default().with_name(name("orders")).with_partition_data(vec![data]);
        let produce = ProduceRequest::default()
            .with_transactional_id(Some(name("copier")))
            .with_acks(-1)
            .with_timeout_ms(30_000)
            .with_topic_data(vec![topic]);
        assert_eq!(client.call(12, &produce).responses[0].partition_responses[0].error_code, 0);

        let partition = TxnOffsetCommitRequestPartition::default().with_committed_offset(offset);
        let topic = TxnOffsetCommitRequestTopic::default()
            .with_name(name("orders"))
            .with_partitions(vec![partition]);
        let offsets = TxnOffsetCommitRequest::default()
            .with_transactional_id(name("copier"))
            .with_group_id(name("billing"))
            .with_producer_id(id)
            .with_producer_epoch(epoch)
            .with_topics(vec![topic]);
        assert_eq!(client.call(5, &offsets).topics[0].partitions[0].error_code, 0);

        let end = EndTxnRequest::default()
            .with_transactional_id(name("copier"))
            .with_producer_id(id)
            .with_producer_epoch(epoch)
            .with_committed(commit);
        let ended = client.call(5, &end);
        assert_eq!((ended.error_code, ended.producer_epoch), (0, epoch + 1));
        epoch = ended.producer_epoch;
        assert_eq!(stable_offsets(client, "billing")[0], (0, stable, String::new()));
    }
    assert_eq!(values(&fetch(client, "orders", 0)), ["committed"]);
}
