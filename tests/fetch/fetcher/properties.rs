//! Compares `FetcherSession` with a reference model, over random sequences of operations.

use crate::fetcher::fixture::{NO_ID, PartitionKey, TOPIC_ID_A, TOPIC_ID_B, at_offset, keys};
use crate::fetcher::model::{Model, RequestData};
use kafka_coordination::fetch::{
    AnsweredTopic, FetchParams, FetchPlan, FetcherSession, LeakedSession, PartitionRequest,
    ResponseHead,
};
use kafka_coordination::{ErrorCode, TopicId};
use proptest::prelude::*;
use proptest::sample::select;
use std::collections::BTreeMap;

#[derive(Clone, Debug)]
enum Operation {
    /// Builds a request, adding one partition at a time.
    Build(Vec<(PartitionKey, FetchParams)>),
    /// Builds a request, adding one topic at a time.
    BuildByTopic(Vec<(TopicId, String, Vec<i32>)>),
    /// Builds the previous request again, in another order or with a small change.
    RepeatBuild {
        rotation: usize,
        altered_index: usize,
        removed_index: usize,
    },
    /// Fills a request builder and drops it.
    DropBuilder(Vec<(PartitionKey, FetchParams)>),
    /// A response with exactly these topics.
    Respond {
        version: i16,
        error: ErrorCode,
        session_id: i32,
        throttle_ms: i32,
        topics: Vec<(TopicId, String, Vec<i32>)>,
    },
    /// A response that lists all partitions of the session, as the broker would give it.
    RespondAll {
        session_id: i32,
        uses_topic_ids: bool,
    },
    Error,
    Close,
    /// The session is exported and restored with another seed.
    Restore {
        seed: u64,
    },
}

fn topic_ids() -> impl Strategy<Value = TopicId> {
    prop_oneof![1 => Just(NO_ID), 6 => Just(TOPIC_ID_A), 3 => Just(TOPIC_ID_B)]
}

fn names() -> impl Strategy<Value = String> {
    select(vec!["a", "bar", "foo-bar", "a-longer-name", "a name of more than sixteen bytes"])
        .prop_map(String::from)
}

fn requested_partitions() -> impl Strategy<Value = Vec<(PartitionKey, FetchParams)>> {
    let params = (0..3_i64, prop::option::of(-1..2_i32)).prop_map(|(offset, epoch)| FetchParams {
        leader_epoch: epoch.filter(|epoch| *epoch >= 0),
        ..at_offset(offset)
    });
    prop::collection::vec(((topic_ids(), names(), 0..4_i32), params), 0..12)
}

fn topics() -> impl Strategy<Value = Vec<(TopicId, String, Vec<i32>)>> {
    prop::collection::vec((topic_ids(), names(), prop::collection::vec(0..4_i32, 0..4)), 0..5)
}

fn operations() -> impl Strategy<Value = Operation> {
    let errors = select(vec![
        ErrorCode::None,
        ErrorCode::None,
        ErrorCode::None,
        ErrorCode::FetchSessionIdNotFound,
        ErrorCode::InvalidFetchSessionEpoch,
    ]);
    let response = (select(vec![6_i16, 12, 13, 18]), errors, 0..3_i32, 0..2_i32, topics());
    prop_oneof![
        4 => requested_partitions().prop_map(Operation::Build),
        2 => topics().prop_map(Operation::BuildByTopic),
        6 => (0..8_usize, 0..8_usize, 0..12_usize)
            .prop_map(|(rotation, altered_index, removed_index)| {
                Operation::RepeatBuild { rotation, altered_index, removed_index }
            }),
        1 => requested_partitions().prop_map(Operation::DropBuilder),
        2 => response.prop_map(|(version, error, session_id, throttle_ms, topics)| {
            Operation::Respond { version, error, session_id, throttle_ms, topics }
        }),
        6 => (prop_oneof![1 => Just(0), 9 => 1..4_i32], any::<bool>())
            .prop_map(|(session_id, uses_topic_ids)| {
                Operation::RespondAll { session_id, uses_topic_ids }
            }),
        1 => Just(Operation::Error),
        1 => Just(Operation::Close),
        1 => any::<u64>().prop_map(|seed| Operation::Restore { seed }),
    ]
}

/// The `FetcherSession` under test, and the reference model.
struct SessionAndModel {
    session: FetcherSession,
    model: Model,
    last_requested: Vec<(PartitionKey, FetchParams)>,
}

impl SessionAndModel {
    fn run(&mut self, operation: Operation) {
        match operation {
            Operation::Build(requested_partitions) => self.build(requested_partitions),
            Operation::BuildByTopic(topics) => self.build_by_topic(&topics),
            Operation::RepeatBuild { rotation, altered_index, removed_index } => {
                let mut requested_partitions = self.last_requested.clone();
                if removed_index < requested_partitions.len() {
                    requested_partitions.remove(removed_index);
                }
                if let Some((_, params)) = requested_partitions.get_mut(altered_index) {
                    params.fetch_offset += 1;
                }
                if rotation < requested_partitions.len() {
                    requested_partitions.rotate_left(rotation);
                }
                self.build(requested_partitions);
            }
            Operation::DropBuilder(requested_partitions) => {
                let mut builder = self.session.wish();
                for ((id, name, partition), params) in requested_partitions {
                    builder.add(id, &name, &PartitionRequest { partition, params });
                }
            }
            Operation::Respond { version, error, session_id, throttle_ms, topics } => {
                self.handle_response(version, error, session_id, throttle_ms, &topics);
            }
            Operation::RespondAll { session_id, uses_topic_ids } => {
                let partitions = self.model.partitions.iter();
                let topics: Vec<_> = partitions
                    .map(|((name, partition), (id, _))| (*id, name.clone(), vec![*partition]))
                    .collect();
                self.handle_response(
                    if uses_topic_ids { 13 } else { 12 },
                    ErrorCode::None,
                    session_id,
                    0,
                    &topics,
                );
            }
            Operation::Error => {
                self.session.handle_error();
                self.model.next.epoch = 0;
            }
            Operation::Close => {
                self.session.notify_close();
                self.model.next.epoch = -1;
            }
            Operation::Restore { seed } => {
                let (next, session) = (self.session.next_metadata(), &self.session);
                let restored = FetcherSession::restore(
                    seed,
                    next,
                    session.partitions(),
                    session.topic_names(),
                );
                self.session = restored
                    .expect("every state of a session can be restored")
                    .with_leaked_session(self.model.leaked_session);
            }
        }
        self.compare();
    }

    fn build(&mut self, requested_partitions: Vec<(PartitionKey, FetchParams)>) {
        let expected = self.model.build(&requested_partitions);
        let mut builder = self.session.wish();
        for ((id, name, partition), params) in &requested_partitions {
            let (partition, params) = (*partition, *params);
            builder.add(*id, name, &PartitionRequest { partition, params });
        }
        assert_eq!(request_data(builder.build()), expected);
        self.last_requested = requested_partitions;
    }

    fn build_by_topic(&mut self, topics: &[(TopicId, String, Vec<i32>)]) {
        let params = at_offset(1);
        let mut requested_partitions = Vec::new();
        let mut builder = self.session.wish();
        for (id, name, partitions) in topics {
            let requests = partitions
                .iter()
                .map(|partition| PartitionRequest { partition: *partition, params });
            builder.add_topic(*id, name, requests);
            requested_partitions.extend(
                partitions.iter().map(|partition| ((*id, name.clone(), *partition), params)),
            );
        }
        assert_eq!(request_data(builder.build()), self.model.build(&requested_partitions));
        self.last_requested = requested_partitions;
    }

    fn handle_response(
        &mut self,
        version: i16,
        error: ErrorCode,
        session_id: i32,
        throttle_ms: i32,
        topics: &[(TopicId, String, Vec<i32>)],
    ) {
        let header = ResponseHead { version, error, session_id, throttle_time_ms: throttle_ms };
        let response_topics = topics.iter().map(|(id, name, partitions)| AnsweredTopic {
            id: *id,
            name,
            partitions: partitions.iter().copied(),
        });
        let verdict = self.session.handle_response(header, response_topics);
        let expected = self.model.handle_response(version, error, session_id, throttle_ms, topics);
        assert_eq!(verdict.is_processable(), expected, "{verdict:?}");
    }

    /// Compares all observable state of the session with the model.
    fn compare(&self) {
        let (session, model) = (&self.session, &self.model);
        assert_eq!(session.next_metadata(), model.next);
        let cached = session.partitions().map(|cached| {
            ((cached.topic.to_string(), cached.partition), (cached.id, cached.params))
        });
        assert_eq!(cached.collect::<Vec<_>>(), model.partitions);
        let names: Vec<_> = session.topic_names().collect();
        assert_eq!(names.len(), model.names.len());
        let names: BTreeMap<_, _> =
            names.iter().map(|(id, name)| (*id, name.to_string())).collect();
        assert_eq!(names, model.names);
        for id in [TOPIC_ID_A, TOPIC_ID_B, NO_ID] {
            assert_eq!(
                session.topic_name(id).map(ToString::to_string),
                model.names.get(&id).cloned()
            );
        }
        for name in ["bar", "a-longer-name"] {
            for partition in 0..4 {
                let cached = model
                    .partitions
                    .iter()
                    .find(|((topic, index), _)| topic == name && *index == partition);
                assert_eq!(session.params(name, partition), cached.map(|(_, (_, params))| *params));
            }
        }
    }
}

/// Returns the contents of a `FetchPlan`, and checks that its per-topic lists agree with them.
fn request_data(plan: FetchPlan<'_>) -> RequestData {
    let to_send: Vec<_> = plan
        .to_send()
        .map(|sent| ((sent.id, sent.topic.to_string(), sent.partition), sent.params))
        .collect();
    let mut listed = Vec::new();
    for topic in plan.topics(13) {
        let key = |partition| (topic.id, topic.name.to_string(), partition);
        listed.extend(topic.partitions.map(|request| (key(request.partition), request.params)));
    }
    assert_eq!(listed, to_send, "the wire has the order of `to_send`");

    let (to_forget, to_replace) = (keys(plan.to_forget()), keys(plan.to_replace()));
    let mut forgotten_and_replaced = [to_forget.as_slice(), &to_replace].concat();
    let mut only_forgotten = to_forget.clone();
    for (version, expected) in [(12, &mut only_forgotten), (13, &mut forgotten_and_replaced)] {
        let mut listed = Vec::new();
        for topic in plan.forgotten(version) {
            listed.extend(
                topic.partitions.map(|partition| (topic.id, topic.name.to_string(), partition)),
            );
        }
        listed.sort();
        expected.sort();
        assert_eq!(listed, *expected, "version {version}");
    }
    RequestData { to_send, to_forget, to_replace, can_use_topic_ids: plan.can_use_topic_ids() }
}

proptest! {
    #[test]
    fn a_fetcher_session_matches_the_reference_model(
        seed: u64,
        closes_leaked_session in any::<bool>(),
        operations in prop::collection::vec(operations(), 1..40),
    ) {
        let leaked_session =
            if closes_leaked_session { LeakedSession::Close } else { LeakedSession::Leave };
        let mut pair = SessionAndModel {
            session: FetcherSession::new(seed).with_leaked_session(leaked_session),
            model: Model::new(leaked_session),
            last_requested: Vec::new(),
        };
        for operation in operations {
            pair.run(operation);
        }
    }
}

#[test]
fn sessions_are_send_and_sync() {
    fn is_send_and_sync<T: Send + Sync>() {}
    is_send_and_sync::<FetcherSession>();
    is_send_and_sync::<FetchPlan<'_>>();
}
