//! The partition counts of repartition topics.

use kafka_coordination::group::streams::{ConfiguredTopology, StatusCode, configure};
use kafka_coordination::group_record::{
    CopartitionGroup, InternalTopic, StreamsTopology, Subtopology,
};
use proptest::collection::{btree_set, vec};
use proptest::prelude::*;
use std::collections::BTreeMap;

const SOURCES: [(&str, i32); 2] = [("high", 3), ("low", 1)];

/// The inputs and the sinks of a subtopology.
type Flow<'a> = (&'a [&'a str], &'a [&'a str]);

const CHAIN: [Flow<'_>; 3] = [(&["low", "up"], &["down"]), (&["high"], &["up"]), (&["down"], &[])];

fn topology(flows: &[Flow<'_>]) -> StreamsTopology {
    let subtopologies = flows.iter().enumerate().map(|(id, (inputs, sinks))| {
        let names = |names: &[&str]| names.iter().map(|&name| name.to_owned()).collect::<Vec<_>>();
        let is_source = |name: &String| SOURCES.iter().any(|(source, _)| source == name);
        let (source_topics, internal): (_, Vec<_>) = names(inputs).into_iter().partition(is_source);
        let internal =
            internal.into_iter().map(|name| InternalTopic { name, ..Default::default() });
        Subtopology {
            id: id.to_string(),
            source_topics,
            repartition_source_topics: internal.collect(),
            repartition_sink_topics: names(sinks),
            ..Default::default()
        }
    });
    StreamsTopology { epoch: 0, subtopologies: subtopologies.collect() }
}

fn configure_with(topology: &StreamsTopology, existing: &[(&str, i32)]) -> ConfiguredTopology {
    let count =
        |topic: &str| SOURCES.iter().chain(existing).find(|it| it.0 == topic).map(|it| it.1);
    configure(topology, count).unwrap()
}

fn counts(configured: &ConfiguredTopology) -> Vec<i32> {
    configured.internal_topics.iter().map(|&(_, count)| count).collect()
}

#[test]
fn a_repartition_topic_gets_the_largest_upstream_count_in_every_order() {
    let two_writers: [Flow<'_>; 3] = [(&["low"], &["up"]), (&["high"], &["up"]), (&["up"], &[])];
    let cycle: [Flow<'_>; 3] =
        [(&["low", "up"], &["down"]), (&["high", "down"], &["up"]), (&["down"], &[])];
    for (flows, expected) in [(CHAIN, &[3, 3][..]), (two_writers, &[3]), (cycle, &[3, 3])] {
        for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
            let topology = topology(&order.map(|index| flows[index]));
            assert_eq!(counts(&configure_with(&topology, &[])), expected, "{topology:?}");
        }
    }
}

#[test]
fn an_existing_topic_may_have_the_count_that_kafka_derives() {
    let topology = topology(&CHAIN);
    for count in [1, 3] {
        let configured = configure_with(&topology, &[("up", 3), ("down", count)]);
        assert_eq!((counts(&configured), configured.status), (vec![count, 3], None));
    }
    let status = configure_with(&topology, &[("up", 3), ("down", 2)]).status.unwrap();
    assert_eq!(status.code, StatusCode::IncorrectlyPartitionedTopics);
}

#[test]
fn kafkas_count_of_an_existing_topic_affects_only_the_topics_that_depend_on_it() {
    let mut topology = topology(&[
        (&["low", "up"], &["down", "other"]),
        (&["high"], &["up"]),
        (&["down"], &["last"]),
        (&["last", "other"], &[]),
    ]);
    // The topics are `down`, `last`, `other` and `up`.
    assert_eq!(counts(&configure_with(&topology, &[("down", 1)])), [1, 1, 3, 3]);
    let both = CopartitionGroup { repartition_source_topics: vec![0, 1], ..Default::default() };
    topology.subtopologies[3].copartition_groups = vec![both];
    assert_eq!(counts(&configure_with(&topology, &[("last", 1)])), [1, 1, 1, 3]);
}

/// The counts that Kafka derives: it visits the subtopologies in rounds, in the order of a Java
/// `HashMap`, and gives each sink the largest count that it knows of the inputs by then.
fn kafkas_counts(topology: &StreamsTopology) -> Vec<(&str, i32)> {
    let mut ordered: Vec<_> = topology.subtopologies.iter().collect();
    let size = [16, 32, 64].into_iter().find(|size| 4 * ordered.len() <= 3 * size).unwrap();
    ordered.sort_by_key(|it| {
        let hash =
            it.id.bytes().fold(0_u32, |hash, it| hash.wrapping_mul(31).wrapping_add(it.into()));
        (hash ^ (hash >> 16)) as usize % size
    });
    let mut counts = BTreeMap::from(SOURCES);
    for it in ordered.repeat(ordered.len()) {
        let inputs =
            it.repartition_source_topics.iter().map(|it| &it.name).chain(&it.source_topics);
        if let Some(&largest) = inputs.filter_map(|topic| counts.get(&**topic)).max() {
            counts.entry(&it.repartition_sink_topics[0]).or_insert(largest);
        }
    }
    counts.into_iter().collect()
}

proptest! {
    #![proptest_config(crate::seed::cases(256))]

    /// Each subtopology writes a topic, and reads sources or the topics of earlier subtopologies.
    #[test]
    fn the_topics_that_kafka_has_created_fit(
        picks in vec(("[a-z]{0,8}", btree_set(0..1_000_usize, 1..4)), 1..40),
    ) {
        let sinks: Vec<_> = (0..picks.len()).map(|index| format!("r{index}")).collect();
        let names: Vec<_> = ["high", "low"].into_iter().chain(sinks.iter().map(|it| &**it)).collect();
        let mut whole = topology(&[]);
        for (sink, (prefix, inputs)) in (2..).zip(picks) {
            let is_read = |topic: &usize| inputs.iter().any(|it| it % sink == *topic);
            let inputs: Vec<_> = (0..sink).filter(is_read).map(|topic| names[topic]).collect();
            let part = topology(&[(&inputs, &[names[sink]])]).subtopologies.remove(0);
            whole.subtopologies.push(Subtopology { id: format!("{prefix}{sink}"), ..part });
        }
        prop_assert_eq!(configure_with(&whole, &kafkas_counts(&whole)).status, None);
    }
}
