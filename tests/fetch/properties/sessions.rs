//! Invariants FS-8 to FS-13 and FS-24, on the effect of requests on a session. The parent module
//! lists them.

use super::after_each_step;
use crate::model::differential::keys;
use crate::model::driver::{CacheSnapshot, StepOutcome};
use crate::model::request::PartitionKey;
use kafka_coordination::ErrorCode;
use kafka_coordination::fetch::{
    CacheConfig, ContextKind, FetchCache, FetchMetadata, FetchParams, FetchRequest, FetcherKind,
    PartitionRead, PartitionRequest, Profile, RequestTopic,
};
use kafka_coordination::{Monotonic, TopicId};
use proptest::prelude::*;
use rand_pcg::Pcg64Mcg;

#[test]
fn fs_08_no_session_is_empty_after_a_request_and_epochs_are_positive() {
    after_each_step(|| {
        |_, step| {
            for session in &step.after.state.sessions {
                prop_assert!(session.epoch >= 1);
            }
            if let StepOutcome::Begun(begun) = &step.outcome {
                // A request that empties a session closes it.
                let is_full = begun.request.metadata.is_full();
                let session = step.after.session(begun.request.metadata.session_id);
                if let (false, ErrorCode::None, Some(session)) = (is_full, begun.error, session) {
                    prop_assert!(!session.partitions.is_empty());
                }
            }
            Ok(())
        }
    });
}

#[test]
fn fs_09_a_replayed_request_is_rejected_and_changes_nothing() {
    after_each_step(|| {
        |driver, step| {
            let StepOutcome::Begun(begun) = &step.outcome else { return Ok(()) };
            let is_accepted = begun.kind == ContextKind::Incremental;
            if !is_accepted || step.after.session(begun.session_id).is_none() {
                return Ok(());
            }
            let context = begun.request.begin(&mut driver.cache, step.now);
            prop_assert_eq!(context.error(), ErrorCode::InvalidFetchSessionEpoch);
            prop_assert_eq!(&driver.cache.export(), &step.after.state);
            Ok(())
        }
    });
}

#[test]
fn fs_10_a_rejected_request_changes_nothing() {
    after_each_step(|| {
        |_, step| {
            let StepOutcome::Begun(begun) = &step.outcome else { return Ok(()) };
            if begun.kind == ContextKind::Error {
                prop_assert!(matches!(
                    begun.error,
                    ErrorCode::FetchSessionIdNotFound
                        | ErrorCode::InvalidFetchSessionEpoch
                        | ErrorCode::FetchSessionTopicIdError
                ));
                prop_assert_eq!(&step.before.state, &step.after.state);
            }
            Ok(())
        }
    });
}

#[test]
fn fs_11_a_request_appends_new_partitions_removes_forgotten_ones_and_keeps_the_order() {
    after_each_step(|| {
        |_, step| {
            let StepOutcome::Begun(begun) = &step.outcome else { return Ok(()) };
            let (before, after) =
                (step.before.session(begun.session_id), step.after.session(begun.session_id));
            let (ContextKind::Incremental, Some(before), Some(after)) = (begun.kind, before, after)
            else {
                return Ok(());
            };
            let uses_topic_ids = before.uses_topic_ids;
            let contains = |list: &[PartitionKey], key: &PartitionKey| {
                list.iter().any(|it| it.is_same(key, uses_topic_ids))
            };
            let mut expected = keys(before);
            for (key, _) in &begun.request.requested {
                if !contains(&expected, key) {
                    expected.push(key.clone());
                }
            }
            expected.retain(|key| !contains(&begun.request.forgotten, key));
            let actual = keys(after);
            prop_assert_eq!(expected.len(), actual.len());
            for (expected, actual) in expected.iter().zip(&actual) {
                prop_assert!(
                    expected.is_same(actual, uses_topic_ids),
                    "{:?} {:?}",
                    expected,
                    actual
                );
            }
            Ok(())
        }
    });
}

#[test]
fn fs_12_a_resolved_topic_name_never_changes() {
    after_each_step(|| {
        |_, step| {
            for after in &step.after.state.sessions {
                let Some(before) = step.before.session(after.id) else { continue };
                // One request cannot forget and re-add a partition: forgetting is applied last.
                for (partition, key) in after.partitions.iter().zip(keys(after)) {
                    let earlier = keys(before);
                    let index =
                        earlier.iter().position(|it| it.is_same(&key, after.uses_topic_ids));
                    let Some(index) = index else { continue };
                    let previous_name = &before.partitions[index].topic;
                    prop_assert!(previous_name.is_none() || *previous_name == partition.topic);
                }
            }
            Ok(())
        }
    });
}

#[test]
fn fs_13_sessions_without_topic_ids_have_topic_names_and_zero_ids() {
    after_each_step(|| {
        |_, step| {
            for session in &step.after.state.sessions {
                for partition in session.partitions.iter().filter(|_| !session.uses_topic_ids) {
                    prop_assert!(partition.topic_id.is_zero() && partition.topic.is_some());
                }
            }
            Ok(())
        }
    });
}

#[test]
fn fs_24_the_session_epoch_wraps_to_one() {
    let params = FetchParams {
        fetch_offset: 0,
        log_start_offset: -1,
        max_bytes: 1,
        leader_epoch: None,
        last_fetched_epoch: None,
    };
    let partitions = [PartitionRequest { partition: 0, params }];
    let topics = [RequestTopic { id: TopicId::from_u128(1), name: "", partitions: &partitions }];
    let mut request = FetchRequest {
        version: 13,
        metadata: FetchMetadata::INITIAL,
        fetcher: FetcherKind::Consumer,
        profile: Profile::default(),
        principal: 0,
        topics: &topics,
        forgotten: &[],
    };
    let now = Monotonic::from_millis(0);
    let mut cache = FetchCache::new(CacheConfig::default());
    let mut random = Pcg64Mcg::new(1);
    let mut fetch = |cache: &mut FetchCache, request: &FetchRequest<'_>| {
        let context = cache.begin(request, &|_| None, now);
        let slots: Vec<_> = cache.visit(&context).map(|it| it.slot).collect();
        let mut reads: Vec<_> = slots.iter().map(|&slot| PartitionRead::new(slot, 1, 0)).collect();
        cache.finish(context, &mut reads, &mut random, now)
    };
    let session_id = fetch(&mut cache, &request).session_id;
    request.topics = &[];
    let epochs = [i32::MAX - 1, i32::MAX, 1, 2];
    for (epoch, imports) in [false, true].into_iter().flat_map(|it| epochs.map(|epoch| (epoch, it)))
    {
        if epoch == epochs[0] {
            cache.set_session_epoch(session_id, epoch);
        }
        if imports {
            cache = FetchCache::import(CacheConfig::default(), &cache.export()).unwrap();
        }
        assert_eq!(CacheSnapshot::of(&cache).session(session_id).unwrap().epoch, epoch);
        request.metadata = FetchMetadata { session_id, epoch };
        let response = fetch(&mut cache, &request);
        assert_eq!((response.error, response.session_id), (ErrorCode::None, session_id));
    }
}
