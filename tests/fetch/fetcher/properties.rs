//! Compares `FetcherSession` with a reference model, over random sequences of operations.

use crate::events::host_mistakes;
use crate::fetcher::fixture::{NO_ID, PartitionKey, TOPIC_ID_A, TOPIC_ID_B, TopicEntry, keys};
use crate::fetcher::model::{Model, RequestData};
use crate::fetcher::operation::{
    NAMES, Operation, PARTITIONS, RequestedPartitions, Target, operation,
};
use kafka_coordination::fetch::{
    AnsweredTopic, FetchMetadata, FetchParams, FetchPlan, FetcherSession, FetcherStats,
    LeakedSession, PartitionRequest, PlannedPartitions, ResponseHead, SessionPartition, WishList,
};
use kafka_coordination::{ErrorCode, TopicId, TopicIdPartition, TopicName};
use proptest::prelude::*;
use std::collections::BTreeMap;

/// The `FetcherSession` under test, and the reference model.
struct SessionAndModel {
    session: FetcherSession,
    model: Model,
}

impl SessionAndModel {
    fn run(&mut self, operation: Operation) {
        let was_warned = self.model.has_missed_outcome;
        let ((), warnings) = host_mistakes(|| self.call(operation));
        let is_warned = self.model.has_missed_outcome && !was_warned;
        assert_eq!(warnings, is_warned.then_some("FetcherSession::handle_error").as_slice());
        self.compare();
    }

    fn call(&mut self, operation: Operation) {
        match operation {
            Operation::Build(requested_partitions) => self.build(&requested_partitions),
            Operation::BuildByTopic(topics, params) => self.build_by_topic(&topics, &params),
            Operation::Rebuild { rotation, removed_index, changed, adds_twice } => {
                let mut requested = self.model.requested_partitions();
                if removed_index < requested.len() {
                    requested.remove(removed_index);
                }
                for (key, params) in self.resolve_all(changed) {
                    let place = requested.iter_mut().find(|(it, _)| it.1 == key.1 && it.2 == key.2);
                    match place.filter(|_| !adds_twice) {
                        Some(place) => *place = (key, params),
                        None => requested.push((key, params)),
                    }
                }
                if rotation < requested.len() {
                    requested.rotate_left(rotation);
                }
                self.build(&requested);
            }
            Operation::Update { removed, changed } => {
                let removed: Vec<_> =
                    removed.into_iter().filter_map(|it| self.resolve(it)).collect();
                self.update(&removed, &self.resolve_all(changed));
            }
            Operation::DropBuilder(requested) => {
                let requested = self.resolve_all(requested);
                drop(builder_with(&mut self.session, &requested));
            }
            Operation::Respond(header, topics) => self.handle_response(header, &topics),
            Operation::RespondAll { session_id } => {
                let partitions = self.model.requested_partitions().into_iter();
                let topics: Vec<_> =
                    partitions.map(|((id, name, index), _)| (id, name, vec![index])).collect();
                let version = if self.model.names.is_empty() { 12 } else { 13 };
                let error = ErrorCode::None;
                let header = ResponseHead { version, error, session_id, throttle_time_ms: 0 };
                self.handle_response(header, &topics);
            }
            Operation::Error => {
                self.session.handle_error();
                self.model.next.epoch = 0;
                self.model.is_in_flight = false;
                self.model.stats.failed_requests += 1;
            }
            Operation::Close => {
                self.session.notify_close();
                self.model.next.epoch = -1;
            }
            Operation::Restore { seed, skips_to_last_epoch } => {
                if skips_to_last_epoch && self.model.next.epoch > 0 {
                    self.model.next.epoch = i32::MAX;
                }
                let (partitions, names) = (self.session.partitions(), self.session.topic_names());
                self.session = FetcherSession::restore(seed, self.model.next, partitions, names)
                    .expect("every state of a session can be restored")
                    .with_leaked_session(self.model.leaked_session);
                self.model.stats = FetcherStats::default();
                self.model.is_in_flight = false;
                self.model.has_missed_outcome = false;
            }
            Operation::RestoreAny { next, partitions, named, other_name } => {
                let by_id: BTreeMap<_, _> =
                    partitions.iter().map(|((id, name, _), _)| (*id, name.clone())).collect();
                let names: Vec<_> = by_id.into_iter().take(named).chain(other_name).collect();
                self.restore(next, &partitions, &names);
            }
            Operation::Clone => self.session = self.session.clone(),
        }
    }

    fn restore(
        &mut self,
        next: FetchMetadata,
        partitions: &RequestedPartitions,
        names: &[(TopicId, String)],
    ) {
        let expected = self.model.restore(next, partitions, names);
        let topics: Vec<TopicName> = partitions.iter().map(|it| it.0.1.as_str().into()).collect();
        let partitions =
            partitions.iter().zip(&topics).map(|(&((id, _, partition), params), topic)| {
                SessionPartition { id, topic, partition, params }
            });
        let names: Vec<_> = names.iter().map(|it| (it.0, TopicName::from(it.1.as_str()))).collect();
        let names = names.iter().map(|(id, name)| (*id, name));
        let restored = FetcherSession::restore(7, next, partitions, names);
        assert_eq!(restored.as_ref().err(), expected.as_ref().err());
        if let Ok(session) = restored {
            self.session = session.with_leaked_session(self.model.leaked_session);
        }
    }

    /// `None` if the target is a partition of an empty session.
    fn resolve(&self, target: Target) -> Option<PartitionKey> {
        match target {
            Target::Any(key) => Some(key),
            Target::Cached(index, other_id) => {
                let partitions = &self.model.partitions;
                let ((name, partition), (id, _)) =
                    &partitions[index.checked_rem(partitions.len())?];
                Some((other_id.unwrap_or(*id), name.clone(), *partition))
            }
        }
    }

    fn resolve_all(&self, targets: Vec<(Target, FetchParams)>) -> RequestedPartitions {
        targets.into_iter().filter_map(|(it, params)| Some((self.resolve(it)?, params))).collect()
    }

    fn build(&mut self, requested: &RequestedPartitions) {
        let expected = self.model.build(requested);
        let plan = builder_with(&mut self.session, requested).build();
        assert_eq!(request_data(plan, &self.model), expected);
    }

    fn build_by_topic(&mut self, topics: &[TopicEntry], params: &[FetchParams]) {
        let mut params = params.iter().cycle();
        let mut requested = Vec::new();
        let mut builder = self.session.wish();
        for (id, name, partitions) in topics {
            let requests = partitions.iter().zip(&mut params).map(|(&partition, &params)| {
                requested.push(((*id, name.clone(), partition), params));
                PartitionRequest { partition, params }
            });
            builder.add_topic(*id, name, requests.collect::<Vec<_>>());
        }
        let expected = self.model.build(&requested);
        assert_eq!(request_data(builder.build(), &self.model), expected);
    }

    fn update(&mut self, removed: &[PartitionKey], changed: &RequestedPartitions) {
        let previous = self.model.clone();
        let mut expected = self.model.update(removed, changed);

        let name = |key: &PartitionKey| TopicName::from(key.1.as_str());
        let removed: Vec<_> = removed.iter().map(|key| (key, name(key))).collect();
        let changed: Vec<_> =
            changed.iter().map(|(key, params)| (key, name(key), *params)).collect();
        let plan = self.session.update(
            removed.iter().map(|(key, topic)| (TopicIdPartition::new(key.0, key.2), topic)),
            changed.iter().map(|&(&(id, _, partition), ref topic, params)| SessionPartition {
                id,
                topic,
                partition,
                params,
            }),
        );

        // An incremental update may list its partitions in any order. That order decides which of
        // two names for one id wins.
        let to_send = listed(plan.to_send());
        let position = |name: &str, partition: i32| {
            to_send.iter().position(|(key, _)| key.1 == name && key.2 == partition)
        };
        if !self.model.next.is_full() {
            expected.to_send.sort_by_key(|(key, _)| position(&key.1, key.2));
        }
        if self.model.has_same_partitions(&previous)
            && expected.can_use_topic_ids
            && !previous.names.is_empty()
            && names_by_id(plan.topic_names()) == previous.names
        {
            self.model.names = previous.names;
        }
        assert_eq!(request_data(plan, &self.model), expected);
    }

    fn handle_response(&mut self, header: ResponseHead, topics: &[TopicEntry]) {
        let response_topics = topics.iter().map(|(id, name, partitions)| AnsweredTopic {
            id: *id,
            name,
            partitions: partitions.iter().copied(),
        });
        let verdict = self.session.handle_response(header, response_topics);
        assert_eq!(verdict, self.model.handle_response(header, topics));
    }

    /// Compares all observable state of the session with the model.
    fn compare(&self) {
        let (session, model) = (&self.session, &self.model);
        assert_eq!(session.next_metadata(), model.next);
        assert_eq!(listed(session.partitions()), model.requested_partitions());
        assert_eq!(names_by_id(session.topic_names()), model.names);
        for id in model.names.keys().chain(&[TOPIC_ID_A, TOPIC_ID_B, NO_ID]) {
            let name = session.topic_name(*id).map(TopicName::as_str);
            assert_eq!(name, model.names.get(id).map(String::as_str));
        }
        for (name, partition) in NAMES.into_iter().zip(PARTITIONS) {
            let cached =
                model.partitions.iter().find(|(key, _)| key.0 == name && key.1 == partition);
            assert_eq!(session.params(name, partition), cached.map(|(_, (_, params))| *params));
        }
        let mut stats = model.stats;
        stats.partitions = model.partitions.len() as u64;
        assert_eq!(session.stats(), stats);
    }
}

fn builder_with<'a>(
    session: &'a mut FetcherSession,
    requested: &RequestedPartitions,
) -> WishList<'a> {
    let mut builder = session.wish();
    for &((id, ref name, partition), params) in requested {
        builder.add(id, name, &PartitionRequest { partition, params });
    }
    builder
}

fn listed(partitions: PlannedPartitions<'_>) -> RequestedPartitions {
    let len = partitions.len();
    let listed: Vec<_> = partitions
        .map(|it| ((it.id, it.topic.as_str().to_owned(), it.partition), it.params))
        .collect();
    assert_eq!(len, listed.len());
    listed
}

fn names_by_id<'a>(
    names: impl Iterator<Item = (TopicId, &'a TopicName)>,
) -> BTreeMap<TopicId, String> {
    let mut by_id = BTreeMap::new();
    for (id, name) in names {
        assert_eq!(by_id.insert(id, name.as_str().to_owned()), None, "{id:?} is listed twice");
    }
    by_id
}

/// Returns the lists of a `FetchPlan`. Checks that its other contents agree with those lists, and
/// with the model after the same request.
fn request_data(plan: FetchPlan<'_>, model: &Model) -> RequestData {
    let data = RequestData {
        to_send: listed(plan.to_send()),
        to_forget: keys(plan.to_forget()),
        to_replace: keys(plan.to_replace()),
        can_use_topic_ids: plan.can_use_topic_ids(),
    };
    assert_eq!(plan.to_forget().len(), data.to_forget.len());
    assert_eq!(plan.metadata(), model.next);
    assert_eq!(plan.partitions().len(), model.partitions.len());
    assert_eq!(plan.topic_names().count(), model.names.len());
    assert_eq!(plan.is_empty(), model.partitions.is_empty() && data.to_forget.is_empty());
    let versions = if data.can_use_topic_ids { [11, 12, 13, 18] } else { [11, 12, 12, 12] };
    assert_eq!([11, 12, 13, 18].map(|latest| plan.version(latest)), versions);
    for version in [12, 13] {
        let topics = plan
            .topics(version)
            .map(|it| (it.id, it.name.as_str().to_owned(), it.partitions.collect::<Vec<_>>()));
        assert_eq!(topics.collect::<Vec<_>>(), data.topics(version), "version {version}");
        let forgotten = plan
            .forgotten(version)
            .map(|it| (it.id, it.name.as_str().to_owned(), it.partitions.collect::<Vec<_>>()));
        assert_eq!(forgotten.collect::<Vec<_>>(), data.forgotten(version), "version {version}");
    }
    data
}

proptest! {
    #![proptest_config(crate::seed::cases(256))]

    #[test]
    fn a_fetcher_session_matches_the_reference_model(
        seed: u64,
        closes_leaked_session in any::<bool>(),
        operations in prop::collection::vec(operation(), 1..40),
    ) {
        let leaked_session =
            if closes_leaked_session { LeakedSession::Close } else { LeakedSession::Leave };
        let mut pair = SessionAndModel {
            session: FetcherSession::new(seed).with_leaked_session(leaked_session),
            model: Model::new(leaked_session),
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
