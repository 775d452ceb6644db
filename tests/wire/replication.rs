//! `AlterPartition` and `OffsetForLeaderEpoch`.

use crate::sample_requests::{SAMPLE_UUID, topic};
use kafka_protocol::messages::alter_partition_request::{BrokerState, PartitionData, TopicData};
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{AlterPartitionRequest, BrokerId, OffsetForLeaderEpochRequest};

pub(crate) fn alter_partition(version: i16) -> AlterPartitionRequest {
    let partition = PartitionData::default().with_leader_epoch(4).with_partition_epoch(9);
    let partition = if version >= 3 {
        let member = BrokerState::default().with_broker_id(BrokerId(1)).with_broker_epoch(100);
        partition.with_new_isr_with_epochs(vec![member])
    } else {
        partition.with_new_isr(vec![BrokerId(1), BrokerId(2)])
    };
    let topic = TopicData::default().with_topic_id(SAMPLE_UUID).with_partitions(vec![partition]);
    AlterPartitionRequest::default().with_broker_epoch(100).with_topics(vec![topic])
}

pub(crate) fn offset_for_leader_epoch() -> OffsetForLeaderEpochRequest {
    let partition =
        OffsetForLeaderPartition::default().with_current_leader_epoch(5).with_leader_epoch(3);
    let topic =
        OffsetForLeaderTopic::default().with_topic(topic("t")).with_partitions(vec![partition]);
    OffsetForLeaderEpochRequest::default().with_topics(vec![topic])
}

#[test]
fn unknown_codes_and_recovery_states_count_as_unknown_server_errors() {
    use kafka_coordination::ErrorCode;
    use kafka_coordination::wire::partition::alter_partition_results;
    use kafka_protocol::messages::AlterPartitionResponse;
    use kafka_protocol::messages::alter_partition_response::{PartitionData, TopicData};

    let partitions = vec![
        PartitionData::default().with_error_code(9_999),
        PartitionData::default().with_leader_recovery_state(2),
        PartitionData::default().with_leader_recovery_state(1),
    ];
    let topics = vec![TopicData::default().with_partitions(partitions)];
    let response = AlterPartitionResponse::default().with_topics(topics);
    let results = alter_partition_results(&response).unwrap();
    let errors: Vec<_> = results.map(|(_, result)| result.err()).collect();
    let unknown = Some(ErrorCode::UnknownServerError);
    assert_eq!(errors, [unknown, unknown, None]);
    assert_eq!(alter_partition_results(&response.with_error_code(9_999)).err(), unknown);
}
