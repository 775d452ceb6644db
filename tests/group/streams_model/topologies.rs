//! Joins with arbitrary topologies, valid or not: the group equals the replay of its log (GS-5), a
//! rejected join writes nothing (GS-6), and memory use is bounded (GS-14).

use super::checker::{groups, without_timers};
use crate::mixed_protocols::{Record, replayed};
use kafka_coordination::group::streams::{StreamsConfig, StreamsHeartbeat};
use kafka_coordination::group::{
    GroupConfig, GroupCoordinator, GroupEnv, GroupOutput, GroupResponse,
};
use kafka_coordination::group_record::{
    CopartitionGroup, InternalTopic, StreamsTopology, Subtopology,
};
use kafka_coordination::metadata::{ClusterImage, ImageDelta};
use kafka_coordination::{Monotonic, RequestId, SeededRandom, Timestamp, TopicId};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

/// The existing topics, with their partition counts.
const TOPICS: [(&str, i32); 3] = [("a", 2), ("b", 2), ("c", 3)];

fn name() -> impl Strategy<Value = String> {
    select(&["a", "a", "b", "b", "c", "missing"][..]).prop_map(String::from)
}

fn internal_topic(partitions: &'static [i32]) -> impl Strategy<Value = InternalTopic> {
    (name(), select(partitions), any::<i16>()).prop_map(|(name, partitions, replication_factor)| {
        InternalTopic { name, partitions, replication_factor, configs: Vec::new() }
    })
}

fn topology() -> impl Strategy<Value = StreamsTopology> {
    let indexes = || vec(select(&[0, 0, 0, 1, -1, i16::MAX][..]), 0..2);
    let copartitions =
        (indexes(), indexes()).prop_map(|(source_topics, repartition_source_topics)| {
            CopartitionGroup {
                source_topics,
                repartition_source_topics,
                ..CopartitionGroup::default()
            }
        });
    let repartitions = vec(internal_topic(&[0, 2, i32::MAX, i32::MAX, -1, i32::MIN]), 0..2);
    let changelogs = vec(internal_topic(&[0, 0, 0, 0, 0, i32::MAX]), 0..2);
    let fields = (
        0..12_u8,
        vec(name(), 0..3),
        vec(name(), 0..2),
        repartitions,
        changelogs,
        vec(copartitions, 0..2),
    );
    let subtopology =
        fields.prop_map(|(id, sources, sinks, repartitions, changelogs, groups)| Subtopology {
            id: id.to_string(),
            source_topics: sources,
            source_topic_regex: Vec::new(),
            state_changelog_topics: changelogs,
            repartition_sink_topics: sinks,
            repartition_source_topics: repartitions,
            copartition_groups: groups,
        });
    (select(&[0, 0, 0, 1, i32::MAX, -1][..]), vec(subtopology, 0..3))
        .prop_map(|(epoch, subtopologies)| StreamsTopology { epoch, subtopologies })
}

proptest! {
    #![proptest_config(crate::seed::cases(256))]

    #[test]
    fn any_topology_is_stored_or_rejected_in_bounded_memory(topologies in vec(topology(), 1..5)) {
        let mut delta = ImageDelta::new(1);
        for (id, (name, partitions)) in (1..).map(TopicId::from_u128).zip(TOPICS) {
            delta.create_topic(id, name);
            (0..partitions).for_each(|partition| _ = delta.add_partition(id, partition, &[1]));
        }
        let mut image = ClusterImage::new();
        image.apply(&delta).unwrap();
        let env = &mut GroupEnv {
            now: Monotonic::from_millis(1),
            time: Timestamp::from_millis(1),
            image: &image,
            random: &mut SeededRandom::new(1),
        };
        let streams = StreamsConfig::default()
            .with_initial_rebalance_delay_ms(0)
            .with_assignment_interval_ms(0, (0, 0));
        let config = GroupConfig::default().with_streams_groups(streams);
        let mut coordinator = GroupCoordinator::new(config.clone());
        coordinator.loaded_at(0, 0, env);
        let mut log: Vec<Record> = Vec::new();
        for (index, topology) in topologies.iter().enumerate() {
            let join = StreamsHeartbeat {
                group_id: ["g", "h"][index % 2],
                member_id: &index.to_string(),
                rebalance_timeout_ms: 1_000,
                topology: Some(topology),
                active_tasks: Some(&[]),
                standby_tasks: Some(&[]),
                warmup_tasks: Some(&[]),
                user_endpoint: Some(("host", 80)),
                ..StreamsHeartbeat::default()
            };
            let memory = allocation_counter::measure(|| {
                coordinator.streams_heartbeat(RequestId(1), &join, env);
            });
            prop_assert!(memory.bytes_total < 1 << 20, "GS-14: {} bytes", memory.bytes_total);
            let (len_before, mut results) = (log.len(), Vec::new());
            while let Some(output) = coordinator.poll() {
                match output {
                    GroupOutput::Append(write) => {
                        coordinator.appended(write.id(), Ok(log.len() as i64), env);
                        log.extend(write.records().map(|(key, it)| (key.into(), it.map(Into::into))));
                        coordinator.committed(log.len() as i64, env);
                    }
                    GroupOutput::Respond { response: GroupResponse::StreamsGroupHeartbeat(result), .. } => {
                        results.push(result.is_ok());
                    }
                    other => panic!("{other:?}"),
                }
            }
            prop_assert_eq!(results, [log.len() > len_before], "GS-6");
            let log_replay = groups(&mut replayed(&config, &log));
            prop_assert_eq!(without_timers(groups(&mut coordinator)), log_replay, "GS-5");
        }
    }
}
