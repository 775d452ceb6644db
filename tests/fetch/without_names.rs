//! A host that finds its logs by topic id and passes `&()` as the names, beside one that passes the
//! names. From version 13 on, neither a fetcher nor the host can tell the two apart.

use crate::events::host_mistakes;
use crate::host::{TRACKING_MODES, one_shard};
use crate::seed::exact_seeds;
use kafka_coordination::fetch::{
    Change, ChangeTracking, FetchAnswer, FetchCache, FetchMetadata, FetchParams, FetchRequest,
    PartitionRead, PartitionRequest, response_topics,
};
use kafka_coordination::metadata::TopicNames;
use kafka_coordination::{ErrorCode, Monotonic, SeededRandom, TopicId, TopicName};
use rand::RngExt;
use std::collections::BTreeMap;

/// More than a session searches without its hash table.
const TOPICS: u128 = 12;
const PARTITIONS: i32 = 3;
const FETCHES: usize = 200;

/// The end offset of each partition of the topics that exist.
type Logs = BTreeMap<TopicId, [i64; PARTITIONS as usize]>;

/// The index of a partition, and the size of its records or its error.
type ResponsePartition = (i32, Result<u32, ErrorCode>);

struct Request {
    head: FetchRequest<'static>,
    listed: Vec<(TopicId, &'static str, PartitionRequest)>,
    forgotten: Vec<(TopicId, &'static str, i32)>,
}

/// What the host and the fetcher see of one fetch.
#[derive(Debug, PartialEq)]
struct Outcome {
    visited: Vec<(TopicId, i32)>,
    size: u64,
    answer: FetchAnswer,
    topics: Vec<(TopicId, Vec<ResponsePartition>)>,
}

struct Host {
    cache: FetchCache,
    random: SeededRandom,
    /// If it is false, the host makes the mistake of leaving out `with_records`.
    reports_sizes: bool,
}

impl Host {
    fn serve(&mut self, request: Request, logs: &Logs, names: &impl TopicNames) -> Outcome {
        let Request { head, listed, forgotten } = request;
        let (version, now) = (head.version, Monotonic::from_millis(0));
        let context = head.with_lists(listed, forgotten, |it| self.cache.begin(it, names, now));
        let (mut visited, mut reads, mut partitions) = (Vec::new(), Vec::new(), Vec::new());
        for it in self.cache.visit(&context) {
            let (read, result) = if let Some(ends) = logs.get(&it.topic_id) {
                let end = ends[it.partition as usize];
                let size = 100 * (end - it.params.fetch_offset).max(0) as u32;
                let read = PartitionRead::new(it.slot, end, 0);
                (if self.reports_sizes { read.with_records(size) } else { read }, Ok(size))
            } else {
                let code = ErrorCode::UnknownTopicId;
                (PartitionRead::failed(it.slot, code), Err(code))
            };
            visited.push((it.topic_id, it.partition));
            reads.push(read);
            partitions.push((it.topic_id, it.topic.cloned(), (it.partition, result)));
        }
        let size = self.cache.response_size(&context, &reads);
        let answer = self.cache.finish(context, &mut reads, &mut self.random, now);
        let topics = response_topics(version, &reads, partitions);
        let topics = topics.into_iter().map(|it| (it.id, it.partitions)).collect();
        Outcome { visited, size, answer, topics }
    }

    /// Creates or deletes a topic, or appends a record, and marks that change.
    fn change_a_log(&mut self, logs: &mut Logs, random: &mut SeededRandom) {
        let (id, partition) = random_partition(random);
        if let Some(ends) = logs.get_mut(&id).filter(|_| random.random_ratio(9, 10)) {
            ends[partition as usize] += 1;
            self.cache.mark(id, "", partition, Change::HighWatermark, |_| {});
            return;
        }
        if logs.remove(&id).is_none() {
            logs.insert(id, [1; PARTITIONS as usize]);
        }
        (0..PARTITIONS).for_each(|it| self.cache.mark(id, "", it, Change::Metadata, |_| {}));
    }
}

fn random_partition(random: &mut SeededRandom) -> (TopicId, i32) {
    (TopicId::from_u128(random.random_range(1..=TOPICS)), random.random_range(0..PARTITIONS))
}

fn random_request(metadata: FetchMetadata, logs: &Logs, random: &mut SeededRandom) -> Request {
    let head = FetchRequest::new(random.random_range(13..=18), metadata);
    let (mut listed, mut forgotten) = (Vec::new(), Vec::new());
    for _ in 0..random.random_range(0..8) {
        let (id, partition) = random_partition(random);
        if random.random_ratio(1, 4) {
            forgotten.push((id, "", partition));
        } else {
            let end = logs.get(&id).map_or(0, |ends| ends[partition as usize]);
            let params = FetchParams::new(end - random.random_range(0..=end.min(1)), 1000);
            listed.push((id, "", PartitionRequest { partition, params }));
        }
    }
    Request { head, listed, forgotten }
}

/// Runs the fetches of one consumer. The seed alone decides its requests and the changes of the logs.
fn run(seed: u64, tracking: ChangeTracking, reports_sizes: bool, has_names: bool) -> Vec<Outcome> {
    let cache = FetchCache::new(one_shard(10, 1000).with_change_tracking(tracking));
    let mut host = Host { cache, random: SeededRandom::new(seed), reports_sizes };
    let (mut logs, mut random) = (Logs::new(), SeededRandom::new(seed));
    let mut metadata = FetchMetadata::INITIAL;
    let mut outcomes = Vec::new();
    for _ in 0..FETCHES {
        host.change_a_log(&mut logs, &mut random);
        let request = random_request(metadata, &logs, &mut random);
        let outcome = if has_names {
            let names = |id| logs.contains_key(&id).then(|| TopicName::from(&*format!("t{id}")));
            host.serve(request, &logs, &names)
        } else {
            host.serve(request, &logs, &())
        };
        let session_id = outcome.answer.session_id;
        let epoch =
            if session_id == 0 || random.random_ratio(1, 50) { 0 } else { metadata.epoch + 1 };
        metadata = FetchMetadata { session_id, epoch };
        outcomes.push(outcome);
    }
    outcomes
}

#[test]
fn a_host_without_names_reads_responds_and_is_warned_like_one_with_names() {
    let (mut results, mut was_warned) = (Vec::new(), false);
    for (seed, tracking) in exact_seeds(8).flat_map(|it| TRACKING_MODES.map(|mode| (it, mode))) {
        for reports_sizes in [true, false] {
            let run = |has_names| host_mistakes(|| run(seed, tracking, reports_sizes, has_names));
            let ((expected, expected_warnings), (outcomes, warnings)) = (run(true), run(false));
            for (outcome, expected) in outcomes.iter().zip(&expected) {
                assert_eq!(outcome, expected, "seed {seed}, {tracking:?}");
            }
            assert_eq!(warnings, expected_warnings, "seed {seed}, {tracking:?}");
            assert!(!reports_sizes || warnings.is_empty(), "seed {seed}: {warnings:?}");
            was_warned |= !warnings.is_empty();
            let partitions = outcomes.into_iter().flat_map(|it| it.topics).flat_map(|it| it.1);
            results.extend(partitions.map(|(_, result)| result));
        }
    }
    // The inputs reach records, unknown ids and a warning.
    assert!(results.contains(&Ok(100)));
    assert!(results.contains(&Err(ErrorCode::UnknownTopicId)));
    assert!(was_warned);
}
