//! Which copartition groups of a joining member count as those of the group's topology.

use super::config;
use crate::streams_host::{Host, config_without_delays, join};
use kafka_coordination::group::streams::StreamsGroupError;
use kafka_coordination::group_record::{
    CopartitionGroup, InternalTopic, StreamsGroupRecord, StreamsRecordValue, StreamsTopology,
    Subtopology,
};

/// Each copartition group has the indexes of its sources, of its regular expressions, and of its
/// repartition topics.
fn topology(groups: &[[&[i16]; 3]]) -> StreamsTopology {
    let repartition =
        |name: &str| InternalTopic { name: name.into(), partitions: 2, ..InternalTopic::default() };
    let groups = groups.iter().map(|[sources, regexes, repartitions]| CopartitionGroup {
        source_topics: sources.to_vec(),
        source_topic_regex: regexes.to_vec(),
        repartition_source_topics: repartitions.to_vec(),
    });
    let subtopology = Subtopology {
        id: "0".into(),
        source_topics: ["a", "b", "c"].map(String::from).into(),
        repartition_source_topics: ["r", "s"].map(repartition).into(),
        copartition_groups: groups.collect(),
        ..Subtopology::default()
    };
    StreamsTopology { epoch: 0, subtopologies: vec![subtopology] }
}

/// Neither its groups nor their indexes are sorted.
fn first_topology() -> StreamsTopology {
    topology(&[[&[2], &[], &[1, 0]], [&[1, 0], &[1, 0], &[]]])
}

fn host_with_a_member() -> Host {
    let mut host = Host::new(config(config_without_delays()), &first_topology(), 2);
    host.heartbeat(&join("first", &first_topology())).unwrap();
    host
}

#[test]
fn copartition_groups_and_their_indexes_may_come_in_any_order() {
    let reordered = [
        topology(&[[&[2], &[], &[1, 0]], [&[0, 1], &[1, 0], &[]]]),
        topology(&[[&[2], &[], &[1, 0]], [&[1, 0], &[0, 1], &[]]]),
        topology(&[[&[2], &[], &[0, 1]], [&[1, 0], &[1, 0], &[]]]),
        topology(&[[&[1, 0], &[1, 0], &[]], [&[2], &[], &[1, 0]]]),
    ];
    for topology in &reordered {
        let mut host = host_with_a_member();
        assert_eq!(host.heartbeat(&join("second", topology)).err(), None, "{topology:?}");
        host.reload();
        assert_eq!(host.heartbeat(&join("third", topology)).err(), None, "{topology:?}");

        let stored =
            host.log.iter().flatten().filter_map(|(key, value)| match StreamsGroupRecord::decode(
                key,
                value.as_deref(),
            )
            .unwrap()
            .value
            {
                StreamsRecordValue::Topology(topology) => topology,
                _ => None,
            });
        assert_eq!(stored.collect::<Vec<_>>(), [first_topology()], "stored once, as it was sent");
    }
}

#[test]
fn other_copartition_groups_are_another_topology() {
    let changed = [
        topology(&[[&[1], &[], &[1, 0]], [&[2, 0], &[1, 0], &[]]]),
        topology(&[[&[2], &[], &[1, 0]], [&[1, 0], &[1], &[]]]),
        topology(&[[&[2], &[], &[1]], [&[1, 0], &[1, 0], &[0]]]),
        topology(&[[&[2], &[], &[1, 0]]]),
    ];
    for topology in &changed {
        let response = host_with_a_member().heartbeat(&join("second", topology));
        assert_eq!(response, Err(StreamsGroupError::TopologyDiffers), "{topology:?}");
    }
}
