//! The fields of each response. The sweep fails if an API or a field is missing here.

use super::fields::{Api, Change, Field, of_struct};
use kafka_coordination::wire::kafka_protocol::messages;

macro_rules! responses {
    ($($request:ident, $module:ident { $($name:ident: $($field:ident)*;)* })*) => {
        pub(super) fn apis() -> Vec<Api> {
            vec![$(Api::of::<messages::$request>()),*]
        }

        $($(impl Field for messages::$module::$name {
            fn changes() -> Vec<Change> {
                let default = Self::default();
                of_struct(&default, &[$((stringify!($field), changes_of(&default.$field))),*])
            }

            fn change(&mut self, path: &[&str], unsets: bool) {
                match path {
                    $([stringify!($field)] if unsets => self.$field = Self::default().$field,)*
                    $([stringify!($field), rest @ ..] => self.$field.change(rest, unsets),)*
                    _ => panic!("no field {path:?}"),
                }
            }
        })*)*
    };
}

fn changes_of<T: Field>(_: &T) -> Vec<Change> {
    T::changes()
}

responses! {
    AddOffsetsToTxnRequest, add_offsets_to_txn_response {
        AddOffsetsToTxnResponse: throttle_time_ms error_code;
    }
    AddPartitionsToTxnRequest, add_partitions_to_txn_response {
        AddPartitionsToTxnResponse: throttle_time_ms error_code results_by_transaction
            results_by_topic_v3_and_below;
        AddPartitionsToTxnPartitionResult: partition_index partition_error_code;
        AddPartitionsToTxnResult: transactional_id topic_results;
        AddPartitionsToTxnTopicResult: name results_by_partition;
    }
    ApiVersionsRequest, api_versions_response {
        ApiVersionsResponse: error_code api_keys throttle_time_ms supported_features
            finalized_features_epoch finalized_features zk_migration_ready;
        ApiVersion: api_key min_version max_version;
        FinalizedFeatureKey: name max_version_level min_version_level;
        SupportedFeatureKey: name min_version max_version;
    }
    ConsumerGroupHeartbeatRequest, consumer_group_heartbeat_response {
        ConsumerGroupHeartbeatResponse: throttle_time_ms error_code error_message member_id
            member_epoch heartbeat_interval_ms assignment;
        Assignment: topic_partitions;
        TopicPartitions: topic_id partitions;
    }
    CreatePartitionsRequest, create_partitions_response {
        CreatePartitionsResponse: throttle_time_ms results;
        CreatePartitionsTopicResult: name error_code error_message;
    }
    CreateTopicsRequest, create_topics_response {
        CreateTopicsResponse: throttle_time_ms topics;
        CreatableTopicConfigs: name value read_only config_source is_sensitive;
        CreatableTopicResult: name topic_id error_code error_message topic_config_error_code
            num_partitions replication_factor configs;
    }
    DeleteGroupsRequest, delete_groups_response {
        DeleteGroupsResponse: throttle_time_ms results;
        DeletableGroupResult: group_id error_code;
    }
    DeleteRecordsRequest, delete_records_response {
        DeleteRecordsResponse: throttle_time_ms topics;
        DeleteRecordsPartitionResult: partition_index low_watermark error_code;
        DeleteRecordsTopicResult: name partitions;
    }
    DeleteTopicsRequest, delete_topics_response {
        DeleteTopicsResponse: throttle_time_ms responses;
        DeletableTopicResult: name topic_id error_code error_message;
    }
    EndTxnRequest, end_txn_response {
        EndTxnResponse: throttle_time_ms error_code producer_id producer_epoch;
    }
    FetchRequest, fetch_response {
        FetchResponse: throttle_time_ms error_code session_id responses node_endpoints;
        AbortedTransaction: producer_id first_offset;
        EpochEndOffset: epoch end_offset;
        FetchableTopicResponse: topic topic_id partitions;
        LeaderIdAndEpoch: leader_id leader_epoch;
        NodeEndpoint: node_id host port rack;
        PartitionData: partition_index error_code high_watermark last_stable_offset log_start_offset
            diverging_epoch current_leader snapshot_id aborted_transactions preferred_read_replica
            records;
        SnapshotId: end_offset epoch;
    }
    FindCoordinatorRequest, find_coordinator_response {
        FindCoordinatorResponse: throttle_time_ms error_code error_message node_id host port
            coordinators;
        Coordinator: key node_id host port error_code error_message;
    }
    HeartbeatRequest, heartbeat_response {
        HeartbeatResponse: throttle_time_ms error_code;
    }
    IncrementalAlterConfigsRequest, incremental_alter_configs_response {
        IncrementalAlterConfigsResponse: throttle_time_ms responses;
        AlterConfigsResourceResponse: error_code error_message resource_type resource_name;
    }
    InitProducerIdRequest, init_producer_id_response {
        InitProducerIdResponse: throttle_time_ms error_code producer_id producer_epoch
            ongoing_txn_producer_id ongoing_txn_producer_epoch;
    }
    JoinGroupRequest, join_group_response {
        JoinGroupResponse: throttle_time_ms error_code generation_id protocol_type protocol_name
            leader skip_assignment member_id members;
        JoinGroupResponseMember: member_id group_instance_id metadata;
    }
    LeaveGroupRequest, leave_group_response {
        LeaveGroupResponse: throttle_time_ms error_code members;
        MemberResponse: member_id group_instance_id error_code;
    }
    ListOffsetsRequest, list_offsets_response {
        ListOffsetsResponse: throttle_time_ms topics;
        ListOffsetsPartitionResponse: partition_index error_code timestamp offset leader_epoch;
        ListOffsetsTopicResponse: name partitions;
    }
    MetadataRequest, metadata_response {
        MetadataResponse: throttle_time_ms brokers cluster_id controller_id topics
            cluster_authorized_operations error_code;
        MetadataResponseBroker: node_id host port rack;
        MetadataResponsePartition: error_code partition_index leader_id leader_epoch replica_nodes
            isr_nodes offline_replicas;
        MetadataResponseTopic: error_code name topic_id is_internal partitions
            topic_authorized_operations;
    }
    OffsetCommitRequest, offset_commit_response {
        OffsetCommitResponse: throttle_time_ms topics;
        OffsetCommitResponsePartition: partition_index error_code;
        OffsetCommitResponseTopic: name topic_id partitions;
    }
    OffsetFetchRequest, offset_fetch_response {
        OffsetFetchResponse: throttle_time_ms topics error_code groups;
        OffsetFetchResponseGroup: group_id topics error_code;
        OffsetFetchResponsePartition: partition_index committed_offset committed_leader_epoch
            metadata error_code;
        OffsetFetchResponsePartitions: partition_index committed_offset committed_leader_epoch
            metadata error_code;
        OffsetFetchResponseTopic: name partitions;
        OffsetFetchResponseTopics: name topic_id partitions;
    }
    ProduceRequest, produce_response {
        ProduceResponse: responses throttle_time_ms node_endpoints;
        BatchIndexAndErrorMessage: batch_index batch_index_error_message;
        LeaderIdAndEpoch: leader_id leader_epoch;
        NodeEndpoint: node_id host port rack;
        PartitionProduceResponse: index error_code base_offset log_append_time_ms log_start_offset
            record_errors error_message current_leader;
        TopicProduceResponse: name topic_id partition_responses;
    }
    SyncGroupRequest, sync_group_response {
        SyncGroupResponse: throttle_time_ms error_code protocol_type protocol_name assignment;
    }
    TxnOffsetCommitRequest, txn_offset_commit_response {
        TxnOffsetCommitResponse: throttle_time_ms topics;
        TxnOffsetCommitResponsePartition: partition_index error_code;
        TxnOffsetCommitResponseTopic: name partitions;
    }
}
