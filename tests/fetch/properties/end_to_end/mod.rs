//! Invariants FS-21 to FS-23: a fetcher and a broker keep their session consistent over a channel
//! that loses requests and responses and delivers late duplicates of requests, while sessions are
//! evicted.

mod broker;
mod broker_state;

use crate::events::without_host_mistakes;
use crate::model::read_result::ReadResult;
use crate::model::request::{PartitionKey, Request};
use crate::seed::cases;
use broker::{Broker, Response};
use broker_state::{BrokerChange, BrokerState, PARTITIONS, TOPICS, change};
use kafka_coordination::TopicId;
use kafka_coordination::fetch::{
    AnsweredTopic, ContextKind, FetchParams, FetcherKind, FetcherSession, PartitionRequest,
    Profile, ResponseVerdict,
};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::{TestCaseError, TestCaseResult};
use std::collections::{BTreeMap, BTreeSet};

/// The outcome of a request and its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Delivery {
    Delivered,
    /// The request arrives twice, and its second response is dropped.
    Duplicated,
    RequestLost,
    ResponseLost,
    Throttled,
}

/// One step.
#[derive(Clone, Debug)]
enum Operation {
    /// The fetcher sends a request for its partitions.
    Fetch(Delivery),
    /// The fetcher adds a partition, changes its offset, or removes it.
    SetPartition(usize, i32, i64),
    RemovePartition(usize, i32),
    /// The fetcher's metadata gains or loses the id of a topic.
    LearnTopicId(usize),
    ForgetTopicId(usize),
    BrokerChange(BrokerChange),
    /// A duplicate of an earlier request arrives.
    Redeliver(u8),
    /// Another session is created.
    OpenOtherSession,
    Close,
}

fn operations() -> impl Strategy<Value = Vec<Operation>> {
    let topic_partition = || (0..TOPICS.len(), 0..PARTITIONS);
    let delivery = prop_oneof![
        12 => Just(Delivery::Delivered),
        1 => Just(Delivery::Duplicated),
        1 => Just(Delivery::RequestLost),
        1 => Just(Delivery::ResponseLost),
        1 => Just(Delivery::Throttled),
    ];
    let operation = prop_oneof![
        10 => delivery.prop_map(Operation::Fetch),
        5 => (topic_partition(), 0..3_i64).prop_map(|((topic, partition), offset)| {
            Operation::SetPartition(topic, partition, offset)
        }),
        2 => topic_partition().prop_map(|(topic, partition)| {
            Operation::RemovePartition(topic, partition)
        }),
        2 => (0..TOPICS.len()).prop_map(Operation::LearnTopicId),
        1 => (0..TOPICS.len()).prop_map(Operation::ForgetTopicId),
        5 => change().prop_map(Operation::BrokerChange),
        1 => any::<u8>().prop_map(Operation::Redeliver),
        1 => Just(Operation::OpenOtherSession),
        1 => Just(Operation::Close),
    ];
    vec(operation, 1..80)
}

/// Which of the invariants a run is checked against.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Invariant {
    SamePartitions,
    SameAsSessionless,
    Recovers,
}

struct Simulation {
    broker_state: BrokerState,
    broker: Broker,
    session: FetcherSession,
    requested: BTreeMap<(String, i32), i64>,
    known_topic_ids: BTreeMap<String, TopicId>,
    /// What was last reported to the fetcher for each partition.
    reported: BTreeMap<(String, i32), ReadResult>,
    sent: Vec<Request>,
    invariant: Invariant,
}

impl Simulation {
    fn new(slots: u32, invariant: Invariant) -> Self {
        Self {
            broker_state: BrokerState::new(),
            broker: Broker::new(slots),
            session: FetcherSession::new(1),
            requested: BTreeMap::new(),
            known_topic_ids: BTreeMap::new(),
            reported: BTreeMap::new(),
            sent: Vec::new(),
            invariant,
        }
    }

    fn step(&mut self, operation: &Operation) -> TestCaseResult {
        self.broker.advance(30);
        match *operation {
            Operation::Fetch(delivery) => drop(self.fetch(delivery)?),
            Operation::SetPartition(topic, partition, offset) => {
                self.requested.insert((TOPICS[topic].to_owned(), partition), offset);
            }
            Operation::RemovePartition(topic, partition) => {
                self.requested.remove(&(TOPICS[topic].to_owned(), partition));
            }
            Operation::LearnTopicId(topic) => {
                if let Some(id) = self.broker_state.id_of(TOPICS[topic]) {
                    self.known_topic_ids.insert(TOPICS[topic].to_owned(), id);
                }
            }
            Operation::ForgetTopicId(topic) => drop(self.known_topic_ids.remove(TOPICS[topic])),
            Operation::BrokerChange(change) => self.broker_state.apply(change),
            Operation::Redeliver(index) => {
                if let Some(index) = usize::from(index).checked_rem(self.sent.len()) {
                    let request = self.sent[index].clone();
                    self.broker.respond(&self.broker_state, &request, 0);
                }
            }
            Operation::OpenOtherSession => self.broker.open_other_session(&self.broker_state),
            Operation::Close => self.session.notify_close(),
        }
        Ok(())
    }

    /// Returns the next request, and all partitions of the session, including the unchanged ones
    /// that the request omits.
    fn build_request(&mut self) -> (Request, BTreeSet<PartitionKey>) {
        let mut builder = self.session.wish();
        for ((name, partition), offset) in &self.requested {
            let id = self.known_topic_ids.get(name).copied().unwrap_or(TopicId::ZERO);
            let params = FetchParams {
                fetch_offset: *offset,
                log_start_offset: -1,
                max_bytes: 100,
                leader_epoch: None,
                last_fetched_epoch: None,
            };
            builder.add(id, name, &PartitionRequest { partition: *partition, params });
        }
        let plan = builder.build();
        let version = plan.version(17);
        let key = |id, name: &str, partition| PartitionKey {
            id: if version >= 13 { id } else { TopicId::ZERO },
            name: if version >= 13 { String::new() } else { name.to_owned() },
            partition,
        };
        let mut requested = Vec::new();
        for topic in plan.topics(version) {
            for it in topic.partitions {
                requested.push((key(topic.id, topic.name, it.partition), it.params));
            }
        }
        let mut forgotten = Vec::new();
        for topic in plan.forgotten(version) {
            for partition in topic.partitions {
                forgotten.push(key(topic.id, topic.name, partition));
            }
        }
        let request = Request {
            version,
            metadata: plan.metadata(),
            fetcher: FetcherKind::Consumer,
            profile: Profile::default(),
            principal: 0,
            requested,
            forgotten,
            names: crate::model::topic_set::NO_TOPICS,
        };
        let all = plan.partitions().map(|it| key(it.id, it.topic, it.partition));
        (request, all.collect())
    }

    fn fetch(&mut self, delivery: Delivery) -> Result<Option<ResponseVerdict>, TestCaseError> {
        let (request, session_keys) = self.build_request();
        if delivery == Delivery::RequestLost {
            self.session.handle_error();
            return Ok(None);
        }
        self.sent.push(request.clone());
        let throttle_ms = if delivery == Delivery::Throttled { 50 } else { 0 };
        let (kind, response) = self.broker.respond(&self.broker_state, &request, throttle_ms);
        if kind == ContextKind::Incremental && self.invariant == Invariant::SamePartitions {
            let session = self.broker.session(request.metadata.session_id).unwrap();
            let keys = session.partitions.iter().map(|it| PartitionKey {
                id: it.topic_id,
                name: match &it.topic {
                    Some(name) if !session.uses_topic_ids => name.as_str().to_owned(),
                    _ => String::new(),
                },
                partition: it.partition,
            });
            prop_assert_eq!(&keys.collect::<BTreeSet<_>>(), &session_keys);
        }
        if delivery == Delivery::Duplicated {
            self.broker.respond(&self.broker_state, &request, 0);
        }
        if delivery == Delivery::ResponseLost {
            self.session.handle_error();
            return Ok(None);
        }
        let verdict = self.receive(&response);
        let is_up_to_date = verdict.is_processable() && throttle_ms == 0;
        if is_up_to_date && self.invariant == Invariant::SameAsSessionless {
            self.compare()?;
        }
        Ok(Some(verdict))
    }

    fn receive(&mut self, response: &Response) -> ResponseVerdict {
        let topics = response.partitions.iter().map(|(key, _)| AnsweredTopic {
            id: key.id,
            name: &key.name,
            partitions: [key.partition],
        });
        let name_of = |session: &FetcherSession, key: &PartitionKey| {
            let name = session.topic_name(key.id).map(|name| name.as_str().to_owned());
            if response.header.version >= 13 { name } else { Some(key.name.clone()) }
        };
        let names = response.partitions.iter().map(|(key, _)| name_of(&self.session, key));
        let names: Vec<_> = names.collect();
        let verdict = self.session.handle_response(response.header, topics);
        if verdict.is_processable() {
            if matches!(verdict, ResponseVerdict::Opened | ResponseVerdict::Sessionless) {
                self.reported.clear();
            }
            for ((key, read_result), name) in response.partitions.iter().zip(names) {
                if let Some(name) = name {
                    self.reported.insert((name, key.partition), *read_result);
                }
            }
        }
        verdict
    }

    /// Compares what a sessionless fetcher would receive now with what this one has received so
    /// far.
    fn compare(&self) -> TestCaseResult {
        for it in self.session.partitions() {
            let uses_topic_ids = self.session.topic_names().next().is_some();
            let id = if uses_topic_ids { it.id } else { TopicId::ZERO };
            let name = match self.broker_state.name_of(id) {
                Some(name) if uses_topic_ids => Some(name.as_str().to_owned()),
                _ if uses_topic_ids => None,
                _ => Some(it.topic.as_str().to_owned()),
            };
            let key = (it.topic.as_str().to_owned(), it.partition);
            let reported = self.reported.get(&key);
            let current = self.broker_state.read(id, name.as_deref(), it.partition);
            prop_assert!(reported.is_some(), "{:?} was never reported", key);
            let reported = reported.unwrap();
            // The error code depends on whether the topic id resolved when the broker first saw it.
            let state = |it: &ReadResult| (it.high_watermark, it.log_start, it.error.code() != 0);
            prop_assert_eq!(state(reported), state(&current), "{:?}", key);
        }
        Ok(())
    }

    /// Checks that the fetcher recovers within two round trips. Either may be the successful one: a
    /// session with topic names can fail in the second, once all partitions have topic ids.
    fn check_recovery(&mut self) -> TestCaseResult {
        self.requested.insert((TOPICS[0].to_owned(), 0), 0);
        let mut verdicts = Vec::new();
        for _ in 0..2 {
            let verdict = self.fetch(Delivery::Delivered)?;
            let next = self.session.next_metadata();
            let epoch = self.broker.session(next.session_id).map(|it| it.epoch);
            match verdict {
                Some(ResponseVerdict::Sessionless) if self.broker.is_full() => return Ok(()),
                Some(ResponseVerdict::Opened | ResponseVerdict::Continued)
                    if epoch == Some(next.epoch) =>
                {
                    return Ok(());
                }
                other => verdicts.push(other),
            }
        }
        Err(TestCaseError::fail(format!("{verdicts:?}")))
    }
}

fn run(
    slots: u32,
    operations: &[Operation],
    invariant: Invariant,
) -> Result<Simulation, TestCaseError> {
    let mut simulation = Simulation::new(slots, invariant);
    without_host_mistakes(|| operations.iter().try_for_each(|it| simulation.step(it)))?;
    Ok(simulation)
}

proptest! {
    #![proptest_config(cases(200))]

    #[test]
    fn fs_21_both_sides_hold_the_same_partitions(
        slots in 0..3_u32,
        operations in operations(),
    ) {
        run(slots, &operations, Invariant::SamePartitions)?;
    }

    #[test]
    fn fs_22_the_reported_state_is_what_a_sessionless_fetcher_sees(
        slots in 0..3_u32,
        operations in operations(),
    ) {
        run(slots, &operations, Invariant::SameAsSessionless)?;
    }

    #[test]
    fn fs_23_two_round_trips_reestablish_a_session(
        slots in 0..3_u32,
        operations in operations(),
    ) {
        run(slots, &operations, Invariant::Recovers)?.check_recovery()?;
    }
}
