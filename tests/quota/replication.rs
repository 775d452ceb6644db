//! The replication throttles of a leader and of a follower.

use crate::seed::cases;
use crate::throttled_broker::{BROKER_EPOCH, Broker, TOPIC, TOPIC_ID, batch};
use bytes::Bytes;
use kafka_coordination::broker::{Checkpoint, LogStorage, PartitionLog, ReplicationEffect};
use kafka_coordination::partition::ReplicationConfig;
use kafka_coordination::producer::RecordBatch;
use kafka_coordination::wire::dispatch::{Context, FetchExchange, FetchSessions};
use kafka_coordination::wire::partition::{
    fetched_partitions, replica_fetch_request, replica_fetch_response,
};
use kafka_coordination::{ErrorCode, SeededRandom, Timestamp};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::{FetchRequest, FetchResponse, RequestHeader};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;

const VERSION: i16 = 17;

/// A storage that keeps nothing.
struct Discard;

impl LogStorage for Discard {
    fn append(&mut self, _: &RecordBatch<'_>, _: &PartitionLog) -> Result<(), ErrorCode> {
        Ok(())
    }

    fn truncate(&mut self, _: i64) -> Result<(), ErrorCode> {
        Ok(())
    }

    fn truncate_fully(&mut self, _: i64) -> Result<(), ErrorCode> {
        Ok(())
    }

    fn checkpoint(&mut self, _: i64) -> Option<Checkpoint> {
        None
    }

    fn read_from(&mut self, _: i64, _: &mut dyn FnMut(&RecordBatch<'_>)) -> Result<(), ErrorCode> {
        Ok(())
    }
}

impl Broker {
    /// Advances the time, and executes the effects of a follower.
    fn advance(&mut self, ms: i64) {
        self.now = self.now.saturating_add(ms);
        self.replication.handle_timeout(self.now);
        while let Some(effect) = self.replication.poll_effect() {
            if let ReplicationEffect::UpdateLog(update) = effect {
                let log = &mut self.logs[update.id().partition as usize];
                let updated = log.update(update, &mut Discard, Timestamp::default());
                self.replication.log_updated(updated, log, self.now).unwrap();
            }
        }
    }

    /// Fetches from a leader that has a batch for each partition, and creates no sessions. Returns
    /// the partitions of the request.
    fn fetch_from(&mut self, leader_id: i32) -> Vec<i32> {
        self.fetch_below(leader_id, i64::MAX)
    }

    fn fetch_below(&mut self, leader_id: i32, high_watermark: i64) -> Vec<i32> {
        let Self { replication, logs, now, .. } = self;
        let Some((mut fetch, request)) =
            replica_fetch_request(replication, leader_id, VERSION, *now)
        else {
            return Vec::new();
        };
        let requested = request.topics.iter().flat_map(|topic| &topic.partitions);
        let partitions = requested.clone().map(|it| {
            PartitionData::default()
                .with_partition_index(it.partition)
                .with_high_watermark(high_watermark)
                .with_log_start_offset(0)
                .with_records(Some(Bytes::from(batch(it.fetch_offset))))
        });
        let topic = FetchableTopicResponse::default()
            .with_topic_id(TOPIC_ID.into())
            .with_partitions(partitions.collect());
        let response = FetchResponse::default().with_responses(vec![topic]);
        assert!(replica_fetch_response(replication, &mut fetch, &response, VERSION));
        for (id, records) in fetched_partitions(&response) {
            let log = &mut logs[id.partition as usize];
            let update = replication.handle_fetched(&fetch, log, &records, *now).unwrap();
            let updated = log.update(update, &mut Discard, Timestamp::default());
            replication.log_updated(updated, log, *now).unwrap();
        }
        replication.finish_fetch(fetch, *now);
        let mut indexes: Vec<_> = requested.map(|it| it.partition).collect();
        indexes.sort_unstable();
        indexes
    }
}

/// A broker that follows broker 2 in one partition for each ISR.
fn follower(config: ReplicationConfig, isrs: &[&[i32]]) -> Broker {
    let mut broker = Broker::new(config);
    for (index, isr) in (0..).zip(isrs) {
        broker.register(index, 2, isr, (0, 0));
    }
    broker.advance(0);
    broker
}

fn assert_near(bytes: i64, expected: i64) {
    assert!(bytes.abs_diff(expected) <= expected as u64 / 10, "{bytes} is not near {expected}");
}

#[test]
fn a_follower_outside_the_isr_is_held_to_the_rate() {
    for backoff_ms in [0, 1_000] {
        let mut config = ReplicationConfig::default();
        config.replica_fetch_backoff_ms = backoff_ms;
        let mut broker = follower(config, &[&[2], &[2]]);
        broker.set_rate("follower", Some("5000"));
        // Partition 1 is listed for another broker, and for the other side.
        broker.set_replicas("follower", Some("0:1,1:3"));
        broker.set_replicas("leader", Some("*"));
        for _ in 0..2_000 {
            assert!(broker.fetch_from(2).contains(&1));
            broker.advance(50);
        }
        assert_near(broker.logs[0].end_offset() * batch(0).len() as i64, 100 * 5_000);
    }
}

#[test]
fn a_follower_in_the_isr_uses_the_quota_and_is_not_throttled() {
    let mut broker = follower(ReplicationConfig::default(), &[&[1, 2], &[2]]);
    broker.set_rate("follower", Some("5000"));
    broker.set_replicas("follower", Some("*"));
    for _ in 0..400 {
        assert!(broker.fetch_from(2).contains(&0));
        broker.advance(50);
    }
    assert!((1..5).contains(&broker.logs[1].end_offset()));
}

#[test]
fn a_follower_that_has_caught_up_sends_the_fetch_that_adds_it_to_the_isr() {
    let mut broker = follower(ReplicationConfig::default(), &[&[2]]);
    broker.set_rate("follower", Some("0"));
    broker.set_replicas("follower", Some("*"));
    assert_eq!([broker.fetch_below(2, 1), broker.fetch_from(2)], [[0], [0]]);
    assert!(broker.fetch_from(2).is_empty());
}

#[test]
fn a_follower_whose_partitions_are_all_throttled_is_told_when_to_fetch_again() {
    let mut broker = follower(ReplicationConfig::default(), &[&[2]]);
    broker.set_rate("follower", Some("0"));
    broker.set_replicas("follower", Some("*"));
    assert_eq!([broker.fetch_from(2), broker.fetch_from(2)], [vec![0], vec![]]);
    broker.advance(0);
    let deadline = broker.replication.next_deadline().unwrap();
    assert_eq!(deadline, broker.now.saturating_add(1_000));
    broker.replication.handle_timeout(deadline);
    let effect = broker.replication.poll_effect();
    assert!(matches!(effect, Some(ReplicationEffect::Fetch { leader_id: 2 })), "{effect:?}");
}

#[test]
fn a_throttle_does_not_discard_the_response_to_a_request_in_flight() {
    let mut broker = follower(ReplicationConfig::default(), &[&[2]]);
    broker.set_rate("follower", Some("0"));
    broker.set_replicas("follower", Some("*"));
    assert_eq!(broker.fetch_from(2), [0]);
    broker.set_rate("follower", None);
    let (fetch, _) = broker.replication.begin_fetch(2, broker.now).unwrap();
    broker.set_rate("follower", Some("0"));
    assert!(broker.replication.begin_fetch(2, broker.now).is_none());
    // A backoff would have a deadline.
    assert_eq!(broker.replication.next_deadline(), None);
    broker.replication.fail_fetch(fetch, broker.now);
}

/// A broker that leads two partitions with records. Follower 3 is outside their ISR.
fn leader(batches: usize) -> Broker {
    let mut broker = Broker::new(ReplicationConfig::default());
    for index in 0..2 {
        broker.register(index, 1, &[1, 2], (0, 0));
        (0..batches).for_each(|_| broker.produce(index as usize));
    }
    broker
}

impl Broker {
    /// Serves follower 3's fetch of one batch of partition 0 in `passes` passes, as any host of
    /// `wire::dispatch` does. Returns the record bytes of the response.
    fn serve(&mut self, offset: i64, min_bytes: i32, passes: usize) -> usize {
        let Self { replication, logs, loader, now } = self;
        let bytes = batch(offset);
        let partition = FetchPartition::default()
            .with_fetch_offset(offset)
            .with_partition_max_bytes(bytes.len() as i32 + 1);
        let topic =
            FetchTopic::default().with_topic_id(TOPIC_ID.into()).with_partitions(vec![partition]);
        let replica = ReplicaState::default().with_replica_id(3.into());
        let request = FetchRequest::default()
            .with_replica_state(replica.with_replica_epoch(BROKER_EPOCH))
            .with_max_wait_ms(500)
            .with_min_bytes(min_bytes)
            .with_topics(vec![topic]);
        let header =
            RequestHeader::default().with_request_api_key(1).with_request_api_version(VERSION);
        let context = Context::new(&header, [127, 0, 0, 1].into(), loader.image(), 1, 1);
        let sessions = &mut FetchSessions::default();
        let mut fetch = FetchExchange::new(&request, 0, &context, sessions, *now);
        for pass in 1..=passes {
            let call = fetch.next_call().unwrap();
            if fetch.start_replicated(&call, replication, &mut logs[0], *now).is_some() {
                fetch.complete(&call, &logs[0], [Bytes::from(bytes.clone())]);
            }
            fetch.end_pass_replicated(replication, *now);
            if pass < passes {
                if !fetch.is_ready(*now) && pass + 1 == passes {
                    *now = fetch.deadline();
                }
                fetch.read_again(&context, sessions);
            }
        }
        let outcome = fetch.finish(&context, sessions, &mut SeededRandom::new(1), 0, *now);
        let response = outcome.into_response();
        let partition = &response.responses[0].partitions[0];
        assert_eq!((response.throttle_time_ms, partition.error_code), (0, 0));
        partition.records.as_ref().map_or(0, Bytes::len)
    }
}

#[test]
fn a_host_of_dispatch_holds_a_follower_to_the_leaders_rate() {
    let mut broker = leader(600);
    broker.set_rate("leader", Some("5000"));
    broker.set_replicas("leader", Some("0:1"));
    // The follower stays behind the high watermark, and so outside the ISR.
    assert_eq!(broker.read(0, 2, 600).error, ErrorCode::None);
    let (mut offset, mut total) = (0, 0);
    for _ in 0..2_000 {
        let bytes = broker.serve(offset, 1, 1);
        (offset, total) = (offset + i64::from(bytes > 0), total + bytes);
        broker.advance(50);
    }
    assert_near(total as i64, 100 * 5_000);
}

#[test]
fn a_response_is_recorded_once_however_many_passes_it_takes() {
    // The first fetch is ready in each pass, and the second only at its deadline.
    for min_bytes in [1, 100_000] {
        let (mut broker, bytes) = (leader(1), batch(0).len());
        broker.set_rate("leader", Some(&bytes.to_string()));
        broker.set_replicas("leader", Some("*"));
        assert_eq!(broker.serve(0, min_bytes, 4), bytes);
        assert!(broker.read(0, 3, 0).records.is_some());
        broker.replication.record_follower_response([(TOPIC, 0, 1)], broker.now);
        assert!(broker.read(0, 3, 0).records.is_none());
    }
}

#[test]
fn a_withheld_read_has_the_high_watermark_and_may_expand_the_isr() {
    let mut broker = leader(2);
    broker.set_rate("leader", Some("0"));
    broker.set_replicas("leader", Some("0:1"));
    assert!(broker.read(0, 2, 1).records.is_some());
    // Only the listed partition counts.
    broker.replication.record_follower_response([(TOPIC, 1, 1), ("other", 0, 1)], broker.now);
    assert!(broker.read(0, 3, 0).records.is_some());
    broker.replication.record_follower_response([(TOPIC, 0, 1)], broker.now);
    assert!(broker.read(1, 3, 0).records.is_some());
    assert!(broker.read(0, 2, 1).records.is_some());
    assert!(!broker.replication.partition(&broker.logs[0]).unwrap().has_pending_isr_change());
    for _ in 0..2 {
        // The second time the follower is in the proposed ISR, which does not count.
        let read = broker.read(0, 3, 1);
        assert_eq!((read.error, read.high_watermark, read.records), (ErrorCode::None, 1, None));
        assert!(broker.replication.partition(&broker.logs[0]).unwrap().has_pending_isr_change());
    }
}

#[test]
fn an_invalid_rate_is_no_limit_and_records_nothing() {
    for rate in [None, Some("-1"), Some("fast"), Some("")] {
        let mut broker = leader(1);
        broker.set_rate("leader", rate);
        broker.set_replicas("leader", Some("*"));
        let memory = allocation_counter::measure(|| {
            broker.replication.record_follower_response([(TOPIC, 0, 1_000)], broker.now);
        });
        assert_eq!(memory.count_total, 0);
        assert!(broker.read(0, 3, 0).records.is_some());
        broker.set_rate("leader", Some("0"));
        assert!(broker.read(0, 3, 0).records.is_some());
    }
}

#[test]
fn an_empty_window_is_rejected() {
    let (mut no_samples, mut no_time) = <(ReplicationConfig, ReplicationConfig)>::default();
    no_samples.replication_quota_window_num = 0;
    no_time.replication_quota_window_size_seconds = 0;
    assert!(no_samples.validate().is_err() && no_time.validate().is_err());
}

#[derive(Clone, Copy, Debug)]
enum Change {
    Rate(Option<&'static str>),
    Replicas(Option<&'static str>),
    /// The partition, its leader if this broker follows, and whether the follower is in the ISR.
    Registration(usize, i32, bool),
}

fn changes() -> impl Strategy<Value = Vec<Change>> {
    let change = prop_oneof![
        option::weighted(0.8, Just("0")).prop_map(Change::Rate),
        option::weighted(0.8, select(&["*", "0:1", "1:1,0:2"][..])).prop_map(Change::Replicas),
        (0..2_usize, 2..=3, any::<bool>()).prop_map(|it| Change::Registration(it.0, it.1, it.2)),
    ];
    vec(change, 1..11)
}

/// What is configured, and so which partitions are held back while the quota is exceeded.
#[derive(Default)]
struct Model {
    rate: Option<&'static str>,
    replicas: Option<&'static str>,
    is_in_isr: [bool; 2],
}

impl Model {
    fn apply(&mut self, change: Change, broker: &mut Broker, side: &str) {
        match change {
            Change::Rate(rate) => self.rate = rate,
            Change::Replicas(replicas) => self.replicas = replicas,
            Change::Registration(index, _, is_in_isr) => self.is_in_isr[index] = is_in_isr,
        }
        broker.set_rate(side, self.rate);
        broker.set_replicas(side, self.replicas);
    }

    fn is_held_back(&self, index: usize) -> bool {
        let is_listed =
            self.replicas.is_some_and(|it| it == "*" || it.contains(&format!("{index}:1")));
        self.rate.is_some() && is_listed && !self.is_in_isr[index]
    }
}

proptest! {
    #![proptest_config(cases(128))]

    #[test]
    fn invariant_7_a_leader_withholds_only_throttled_partitions_outside_the_isr(changes in changes()) {
        let (mut broker, mut model) = (leader(1), Model { rate: Some("0"), replicas: Some("*"), ..Model::default() });
        model.apply(Change::Rate(model.rate), &mut broker, "leader");
        broker.replication.record_follower_response([(TOPIC, 0, 1)], broker.now);
        for (epoch, change) in (1..).zip(changes) {
            if let Change::Registration(index, _, is_in_isr) = change {
                broker.register(index as i32, 1, &[1, 2, 3][..2 + usize::from(is_in_isr)], (epoch, epoch));
            }
            model.apply(change, &mut broker, "leader");
            for index in 0..2 {
                prop_assert!(broker.read(index, 2, 0).records.is_some());
                prop_assert_eq!(broker.read(index, 3, 0).records.is_none(), model.is_held_back(index));
            }
        }
    }

    /// Each change is followed by one backoff. The first bytes exceed the quota for all of them.
    #[test]
    fn invariant_7_a_follower_omits_only_throttled_partitions_outside_the_isr(changes in changes()) {
        let mut broker = follower(ReplicationConfig::default(), &[&[2, 3], &[2, 3]]);
        let mut model = Model { rate: Some("0"), replicas: Some("*"), ..Model::default() };
        model.apply(Change::Rate(model.rate), &mut broker, "follower");
        prop_assert_eq!(broker.fetch_from(2), [0, 1]);
        let mut leaders = [(2, 0); 2];
        for (epoch, change) in (1..).zip(changes) {
            if let Change::Registration(index, leader, is_in_isr) = change {
                if leaders[index].0 != leader {
                    leaders[index] = (leader, epoch);
                }
                let isr = &[2, 3, 1][..2 + usize::from(is_in_isr)];
                broker.register(index as i32, leader, isr, (leaders[index].1, epoch));
            }
            model.apply(change, &mut broker, "follower");
            broker.advance(1_000);
            let fetched = [broker.fetch_from(2), broker.fetch_from(3)].concat();
            for index in 0..2 {
                prop_assert_eq!(!fetched.contains(&(index as i32)), model.is_held_back(index));
            }
        }
    }
}
