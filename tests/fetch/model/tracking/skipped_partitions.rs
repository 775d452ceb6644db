//! The last skip time of a partition (`quiet_at`): the time of the last fetch that did not visit
//! (read) the partition because it was unchanged. A leader uses it as the follower's caught-up
//! time. These are the cases in which that time is easily lost or reported too early.

use crate::model::read_result::ReadResult;
use crate::model::request::{PartitionKey, Request};
use kafka_coordination::fetch::{
    CacheConfig, Change, ChangeTracking, FetchCache, FetchContext, FetchMetadata, FetchParams,
    FetcherKind, Profile,
};
use kafka_coordination::{Monotonic, TopicId};
use rand_pcg::Pcg64Mcg;

/// A follower's session without topic ids, with partitions 0 and 1 of a topic. The clock advances
/// by 1 ms per request.
struct Session {
    cache: FetchCache,
    metadata: FetchMetadata,
    now: i64,
}

const fn at_ms(ms: i64) -> Monotonic {
    Monotonic::from_millis(ms)
}

impl Session {
    fn new() -> Self {
        let config = CacheConfig::default().with_change_tracking(ChangeTracking::On);
        let mut session =
            Self { cache: FetchCache::new(config), metadata: FetchMetadata::INITIAL, now: 0 };
        let context = session.begin(&[0, 1]);
        session.visit(&context);
        let session_id =
            session.finish(context, &[(0, ReadResult::ok(5, 0)), (1, ReadResult::ok(5, 0))]);
        session.metadata = FetchMetadata::new_incremental(session_id);
        session
    }

    fn begin(&mut self, partitions: &[i32]) -> FetchContext {
        self.now += 1;
        let params = FetchParams {
            fetch_offset: 5,
            log_start_offset: 0,
            max_bytes: 100,
            leader_epoch: None,
            last_fetched_epoch: None,
        };
        let key =
            |&partition: &i32| PartitionKey { id: TopicId::ZERO, name: "a".to_owned(), partition };
        let request = Request {
            version: 12,
            metadata: self.metadata,
            fetcher: FetcherKind::Follower,
            profile: Profile::default(),
            principal: 0,
            requested: partitions.iter().map(|it| (key(it), params)).collect(),
            forgotten: Vec::new(),
            names: crate::model::topic_set::NO_TOPICS,
        };
        if !self.metadata.is_full() {
            self.metadata = self.metadata.next_incremental();
        }
        request.begin(&mut self.cache, Monotonic::from_millis(self.now))
    }

    fn visit(&mut self, context: &FetchContext) -> Vec<i32> {
        self.cache.visit(context).map(|it| it.partition).collect()
    }

    fn finish(&mut self, context: FetchContext, read_results: &[(i32, ReadResult)]) -> i32 {
        let mut slots = self.cache.slots(&context);
        let reads = read_results.iter().map(|(partition, read_result)| {
            read_result.to_read(slots.find(TopicId::ZERO, "a", *partition).unwrap())
        });
        let mut reads: Vec<_> = reads.collect();
        let now = Monotonic::from_millis(self.now);
        self.cache.finish(context, &mut reads, &mut Pcg64Mcg::new(1), now).session_id
    }

    /// A request that visits these partitions and finds them unchanged.
    fn fetch(&mut self, visited: &[i32]) {
        let context = self.begin(&[]);
        assert_eq!(self.visit(&context), visited);
        let read_results: Vec<_> = visited.iter().map(|&it| (it, ReadResult::ok(5, 0))).collect();
        self.finish(context, &read_results);
    }

    fn mark(&mut self, partition: i32) -> Option<Monotonic> {
        let mut quiet_at = None;
        self.cache.mark(TopicId::ZERO, "a", partition, Change::Appended, |it| {
            quiet_at = it.quiet_at;
        });
        quiet_at
    }

    fn quiet_at(&self, partition: i32) -> Option<Monotonic> {
        self.cache.quiet_at(self.metadata.session_id, TopicId::ZERO, "a", partition)
    }
}

#[test]
fn quiet_at_is_the_time_of_the_last_request_that_skipped_the_partition() {
    let mut session = Session::new();
    session.fetch(&[0, 1]);
    assert_eq!(session.quiet_at(0), None);
    session.fetch(&[]);
    assert_eq!((session.quiet_at(0), session.quiet_at(1)), (Some(at_ms(3)), Some(at_ms(3))));
    session.fetch(&[]);
    assert_eq!(session.quiet_at(0), Some(at_ms(4)));
    assert_eq!(session.mark(0), Some(at_ms(4)));
    assert_eq!((session.quiet_at(0), session.quiet_at(1)), (None, Some(at_ms(4))));
}

#[test]
fn a_request_that_lists_a_partition_clears_its_last_skip_time() {
    let mut session = Session::new();
    session.fetch(&[0, 1]);
    session.fetch(&[]);
    assert_eq!(session.quiet_at(1), Some(at_ms(3)));
    let context = session.begin(&[1]);
    assert_eq!((session.quiet_at(0), session.quiet_at(1)), (Some(at_ms(3)), None));
    assert_eq!(session.visit(&context), [1]);
    assert_eq!(session.quiet_at(0), Some(at_ms(4)));
}

#[test]
fn reading_all_partitions_keeps_the_last_skip_time_until_the_response() {
    let mut session = Session::new();
    session.fetch(&[0, 1]);
    session.fetch(&[]);
    session.cache.mark_all();
    let context = session.begin(&[]);
    assert_eq!(session.visit(&context), [0, 1]);
    assert_eq!(session.quiet_at(0), Some(at_ms(3)));
    session.finish(context, &[(0, ReadResult::ok(5, 0)), (1, ReadResult::ok(5, 0))]);
    assert_eq!(session.quiet_at(0), None);
}

#[test]
fn a_read_partition_has_no_last_skip_time_until_a_later_request_skips_it() {
    let mut session = Session::new();
    session.fetch(&[0, 1]);
    session.fetch(&[]);
    assert_eq!(session.mark(0), Some(at_ms(3)));
    session.fetch(&[0]);
    assert_eq!((session.quiet_at(0), session.quiet_at(1)), (None, Some(at_ms(4))));
    assert_eq!(session.mark(0), None);
    session.fetch(&[0]);
    session.fetch(&[]);
    assert_eq!(session.quiet_at(0), Some(at_ms(6)));
}

#[test]
fn reading_all_partitions_does_not_give_a_recently_read_partition_a_last_skip_time() {
    let mut session = Session::new();
    session.fetch(&[0, 1]);
    session.fetch(&[]);
    session.mark(0);
    session.fetch(&[0]);
    session.cache.mark_all();
    let context = session.begin(&[]);
    assert_eq!(session.visit(&context), [0, 1]);
    assert_eq!((session.quiet_at(0), session.quiet_at(1)), (None, Some(at_ms(4))));
}
