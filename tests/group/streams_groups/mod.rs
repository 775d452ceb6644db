//! Behavior of streams groups that no conformance vector (a test case in `tests/golden`) covers.

mod commits;
mod config;
mod copartition_groups;
mod description_plugin;
mod limits;
mod lost_responses;
mod members;
mod repartition_topics;

use crate::streams_host::{GROUP, Host, Record, config_without_delays, topology};
use kafka_coordination::RequestId;
use kafka_coordination::group::offsets::{Caller, CommitOffsets, OffsetToCommit, OffsetsAnswer};
use kafka_coordination::group::streams::{StreamsConfig, StreamsGroupDescription};
use kafka_coordination::group::{DeleteGroupError, GroupConfig, GroupResponse};
use kafka_coordination::group_record::{StreamsGroupRecord, StreamsRecordValue};

fn config(streams: StreamsConfig) -> GroupConfig {
    GroupConfig::default().with_streams_groups(streams)
}

/// A coordinator for a topology of one subtopology with four tasks.
fn host() -> Host {
    Host::new(config(config_without_delays()), &topology(1), 4)
}

fn decode((key, value): &Record) -> StreamsRecordValue<'_> {
    StreamsGroupRecord::decode(key, value.as_deref()).unwrap().value
}

impl Host {
    fn describe(&self) -> StreamsGroupDescription {
        self.groups.describe_streams_group(GROUP).unwrap()
    }

    fn delete(&mut self) -> Result<(), DeleteGroupError> {
        match self.call(|groups, env| groups.delete_groups(RequestId(1), &[GROUP], env)) {
            Some(GroupResponse::DeleteGroups(groups)) => groups[0].1,
            response => panic!("{response:?}"),
        }
    }

    /// Commits an offset of the first source topic.
    fn commit(&mut self, member_id: &str, epoch: i32) {
        let offsets = &[OffsetToCommit {
            topic: "in-0",
            topic_id: kafka_coordination::TopicId::from_u128(1),
            partition: 0,
            offset: 7,
            leader_epoch: None,
            metadata: "",
        }];
        let caller = Caller { version: 9, member_id, instance_id: None, epoch };
        let commit = CommitOffsets { group_id: GROUP, caller, retention_ms: None, offsets };
        let response = self.call(|groups, env| groups.commit_offsets(RequestId(1), &commit, env));
        assert!(matches!(response, Some(GroupResponse::Offsets(OffsetsAnswer::Commit(Ok(_))))));
    }
}
