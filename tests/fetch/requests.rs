//! How a broker passes a request to the cache, and gets the topics of the response.

use crate::host::{DEFAULT_FETCH_PARAMS, ScriptedRandom, at_hwm};
use core::cell::Cell;
use kafka_coordination::fetch::{
    CacheConfig, FetchCache, FetchMetadata, FetchRequest, FetcherKind, PartitionRead,
    PartitionRequest, Profile, RequestTopic, response_topics,
};
use kafka_coordination::{ErrorCode, Monotonic, TopicId, TopicName};

const NOW: Monotonic = Monotonic::from_millis(0);

const fn partition_request(partition: i32) -> PartitionRequest {
    PartitionRequest { partition, params: DEFAULT_FETCH_PARAMS }
}

const fn id(number: u128) -> TopicId {
    TopicId::from_u128(number)
}

#[test]
fn with_lists_groups_adjacent_partitions_by_topic() {
    let request = FetchRequest {
        fetcher: FetcherKind::Follower,
        profile: Profile { read_committed: true, host: 3 },
        principal: 4,
        ..FetchRequest::new(13, FetchMetadata::new_incremental(7))
    };
    let list = [
        (id(1), "a", partition_request(5)),
        (id(1), "a", partition_request(2)),
        (id(2), "a", partition_request(0)),
        (id(2), "b", partition_request(1)),
        (id(1), "a", partition_request(5)),
    ];
    let forgotten = [(id(3), "c", 8), (id(3), "c", 9)];
    let grouped_topics = request.with_lists(list, forgotten, |request| {
        assert_eq!((request.version, request.metadata), (13, FetchMetadata::new_incremental(7)));
        assert_eq!((request.fetcher, request.principal), (FetcherKind::Follower, 4));
        assert_eq!(request.profile, Profile { read_committed: true, host: 3 });
        let topics = request.topics.iter().map(|topic| {
            let partitions: Vec<i32> = topic.partitions.iter().map(|it| it.partition).collect();
            (topic.id, topic.name.to_owned(), partitions)
        });
        assert_eq!(request.forgotten.len(), 1);
        assert_eq!(request.forgotten[0].partitions, [8, 9]);
        topics.collect::<Vec<_>>()
    });
    let topic =
        |number, name: &str, partitions: &[i32]| (id(number), name.to_owned(), partitions.to_vec());
    let expected =
        [topic(1, "a", &[5, 2]), topic(2, "a", &[0]), topic(2, "b", &[1]), topic(1, "a", &[5])];
    assert_eq!(grouped_topics, expected);
    request.with_lists([], [], |request| {
        assert!(request.topics.is_empty() && request.forgotten.is_empty());
    });
}

#[test]
fn response_topics_groups_the_included_partitions_in_order() {
    let list = [(id(1), "a", 0), (id(1), "a", 1), (id(2), "a", 0), (id(1), "a", 2)];
    for (version, expected_names) in [(12, vec!["a"]), (13, vec!["a", "a", "a"])] {
        let mut cache = FetchCache::default();
        // Below version 13 both ids are the same topic "a", so its partition 0 is a duplicate.
        let partitions = list.map(|(id, name, partition)| (id, name, partition_request(partition)));
        let names = |_: TopicId| Some(TopicName::from("a"));
        let request = FetchRequest::new(version, FetchMetadata::LEGACY);
        let context = request.with_lists(partitions, [], |it| cache.begin(it, &names, NOW));
        let (mut reads, mut partitions_to_read) = (Vec::new(), Vec::new());
        for it in cache.visit(&context) {
            reads.push(PartitionRead::new(it.slot, 1, 0));
            partitions_to_read.push((it.topic_id, it.topic.cloned(), (it.topic_id, it.partition)));
        }
        // A read that is not marked as included is omitted.
        let excluded = reads[0];
        _ = cache.finish(context, &mut reads, &mut ScriptedRandom::default(), NOW);
        reads.push(excluded);
        partitions_to_read.push((id(9), None, (id(9), 9)));
        let response = response_topics(version, &reads, partitions_to_read.clone());
        assert_eq!(
            response.iter().map(|it| it.name.as_deref().unwrap()).collect::<Vec<_>>(),
            expected_names
        );
        let included_partitions: Vec<_> =
            response.into_iter().flat_map(|topic| topic.partitions).collect();
        let all: Vec<_> = partitions_to_read.into_iter().map(|(.., it)| it).collect();
        assert_eq!(included_partitions, all[..all.len() - 1]);
    }
}

#[test]
fn a_new_response_topic_starts_where_the_id_or_below_version_13_the_name_changes() {
    let mut cache = FetchCache::default();
    let list = (0..3).map(|partition| (id(1), "a", partition_request(partition)));
    let request = FetchRequest::new(12, FetchMetadata::LEGACY);
    let context = request.with_lists(list, [], |it| cache.begin(it, &(), NOW));
    let mut reads: Vec<_> =
        cache.visit(&context).map(|it| PartitionRead::new(it.slot, 1, 0)).collect();
    _ = cache.finish(context, &mut reads, &mut ScriptedRandom::default(), NOW);
    // Each partition has one bit for its topic's id, and one for its name.
    for bits in 0..64_u8 {
        let partitions = [0, 2, 4].map(|shift| {
            let name = TopicName::from(if (bits >> shift) & 2 == 0 { "a" } else { "b" });
            (id(u128::from((bits >> shift) & 1)), Some(name), shift)
        });
        for version in [12, 13] {
            let runs =
                partitions.chunk_by(|a, b| if version < 13 { a.1 == b.1 } else { a.0 == b.0 });
            let expected: Vec<(_, _, Vec<_>)> = runs
                .map(|run| (run[0].0, run[0].1.clone(), run.iter().map(|it| it.2).collect()))
                .collect();
            let topics = response_topics(version, &reads, partitions.clone());
            let topics: Vec<_> =
                topics.into_iter().map(|it| (it.id, it.name, it.partitions)).collect();
            assert_eq!(topics, expected, "version {version}");
        }
    }
}

#[test]
fn a_host_without_topic_ids_has_no_names_to_look_up() {
    let mut cache = FetchCache::default();
    for (version, error) in [(12, ErrorCode::None), (13, ErrorCode::UnknownTopicId)] {
        let request = FetchRequest::new(version, FetchMetadata::INITIAL);
        let list = [(id(1), "foo", partition_request(0))];
        let context = request.with_lists(list, [], |request| cache.begin(request, &(), NOW));
        let topic = cache.visit(&context).next().expect("one partition").topic.cloned();
        assert_eq!(topic.is_none(), error == ErrorCode::UnknownTopicId);
    }
}

#[test]
fn a_name_is_looked_up_once_per_topic_and_only_while_unresolved() {
    let lookups = Cell::new(0);
    let is_in_metadata = Cell::new(false);
    let names = |_: TopicId| {
        lookups.set(lookups.get() + 1);
        is_in_metadata.get().then(|| TopicName::from("foo"))
    };
    let partitions: Vec<_> = (0..1000).map(partition_request).collect();
    let topics = [1, 2].map(|it| RequestTopic { id: id(it), name: "", partitions: &partitions });
    let request = |session_id, epoch, topics| FetchRequest {
        topics,
        ..FetchRequest::new(13, FetchMetadata { session_id, epoch })
    };
    let mut cache = FetchCache::new(CacheConfig::default());
    let context = cache.begin(&request(0, 0, &topics), &names, NOW);
    assert_eq!(lookups.take(), 2, "once for each of two topics of 1000 partitions");
    let mut reads: Vec<_> = cache.visit(&context).map(|it| at_hwm(10).to_read(it.slot)).collect();
    let session = cache.finish(context, &mut reads, &mut ScriptedRandom::default(), NOW).session_id;
    drop(cache.begin(&request(session, 1, &[]), &names, NOW));
    assert_eq!(lookups.take(), 2, "both are unresolved");
    is_in_metadata.set(true);
    drop(cache.begin(&request(session, 2, &topics), &names, NOW));
    assert_eq!(lookups.take(), 2, "both resolve; the listed partitions are already cached");
    drop(cache.begin(&request(session, 3, &topics), &names, NOW));
    drop(cache.begin(&request(session, 4, &[]), &names, NOW));
    assert_eq!(lookups.take(), 0, "all are resolved");
}

#[test]
fn several_partitions_under_the_zero_topic_id_are_unknown() {
    let mut cache = FetchCache::default();
    let list =
        [(TopicId::ZERO, "", partition_request(0)), (TopicId::ZERO, "", partition_request(1))];
    let request = FetchRequest::new(13, FetchMetadata::INITIAL);
    let context = request.with_lists(list, [], |request| cache.begin(request, &(), NOW));
    let to_read: Vec<_> = cache.visit(&context).map(|it| (it.topic.cloned(), it.slot)).collect();
    assert!(matches!(to_read[..], [(None, _), (None, _)]), "{to_read:?}");
    let mut reads: Vec<_> = to_read.iter().map(|&(_, slot)| at_hwm(0).to_read(slot)).collect();
    let response = cache.finish(context, &mut reads, &mut ScriptedRandom::default(), NOW);
    assert_eq!((response.error, reads.len()), (ErrorCode::None, 2));
}

#[test]
fn a_topic_without_partitions_is_not_added_to_a_session() {
    let partitions = [partition_request(0)];
    let topics = [(1, &partitions[..]), (2, &[])].map(|(number, partitions)| RequestTopic {
        id: id(number),
        name: "",
        partitions,
    });
    let names = |topic_id| {
        assert_eq!(topic_id, id(1));
        None
    };
    let request = FetchRequest { topics: &topics, ..FetchRequest::new(13, FetchMetadata::INITIAL) };
    assert_eq!(FetchCache::default().begin(&request, &names, NOW).partition_count(), 1);
}

#[test]
fn an_epoch_wraps_to_one_and_a_negative_epoch_stays_final() {
    let epochs = [i32::MIN, -2, -1, 0, 1, i32::MAX - 1, i32::MAX];
    assert_eq!(epochs.map(FetchMetadata::next_epoch), [-1, -1, -1, 1, 2, i32::MAX, 1]);
}

#[test]
fn a_fetcher_with_a_negative_replica_id_is_a_consumer() {
    use FetcherKind::{Consumer, Follower};
    let kinds = [-2, -1, 0, 1].map(FetcherKind::of_replica);
    assert_eq!(kinds, [Consumer, Consumer, Follower, Follower]);
}
