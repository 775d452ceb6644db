//! Invariants FS-14 to FS-20, on the contents of a response and its effect on the session. The
//! parent module lists them.

use super::{after_each_step, created_session_id};
use crate::model::differential::keys;
use crate::model::driver::{Driver, FinishCall, Step, StepOutcome, visit};
use crate::model::encoding::{ResponsePartition, encode};
use crate::model::read_result::ReadResult;
use crate::model::request::{PartitionKey, Request};
use kafka_coordination::ErrorCode;
use kafka_coordination::fetch::{
    CacheConfig, ContextKind, FetchCache, FetchMetadata, PartitionRead, Reported, SessionState,
};
use proptest::prelude::*;
use proptest::test_runner::TestCaseResult;
use std::collections::BTreeMap;

/// Returns the finished fetch and its session, if the step generated a successful response for a
/// session that is still cached.
fn session_response(step: &Step) -> Option<(&FinishCall, &SessionState)> {
    let StepOutcome::Finished(finished) = &step.outcome else { return None };
    let session = step.after.session(finished.response.session_id)?;
    let belongs_to_session = match finished.kind {
        ContextKind::Incremental => finished.response.error == ErrorCode::None,
        ContextKind::Full => created_session_id(step).is_some(),
        _ => false,
    };
    belongs_to_session.then_some((finished, session))
}

fn reported(session: &SessionState, key: &PartitionKey) -> Option<Reported> {
    let index = keys(session).iter().position(|it| it.is_same(key, session.uses_topic_ids))?;
    Some(session.partitions[index].reported)
}

/// Whether no partition was passed in twice.
fn has_no_duplicates(finished: &FinishCall) -> bool {
    let uses_topic_ids = finished.uses_topic_ids;
    finished.read_results.iter().enumerate().all(|(index, (key, _))| {
        let earlier = &finished.read_results[..index];
        !earlier.iter().any(|(other, _)| other.is_same(key, uses_topic_ids))
    })
}

#[test]
fn fs_14_response_size_matches_the_encoded_response_and_changes_nothing() {
    after_each_step(|| {
        |_, step| {
            let StepOutcome::Finished(finished) = &step.outcome else { return Ok(()) };
            let included_partitions: Vec<ResponsePartition<'_>> = finished
                .read_results
                .iter()
                .zip(&finished.included)
                .filter(|&(_, &is_included)| is_included)
                .map(|((key, read_result), _)| {
                    (key.id, Some(key.name.as_str()), key.partition, read_result)
                })
                .collect();
            let response = &finished.response;
            let (error, session_id) = (response.error.code(), response.session_id);
            let encoded = encode(finished.version, error, session_id, &included_partitions);
            // A duplicate read may count twice in the size, because sizing does not record the
            // first as reported.
            if has_no_duplicates(finished) {
                prop_assert_eq!(finished.sizes, [4 + encoded.len() as u64; 2]);
            }
            prop_assert!(!finished.sizing_changed_state);
            Ok(())
        }
    });
}

/// Imports the state into a new cache, reads the partitions of a response again, and checks which
/// of them the next response includes. `second_read` maps the first read result to the second, and
/// to whether the second must be included.
fn read_again(
    driver: &mut Driver,
    step: &Step,
    second_read: impl Fn(&FinishCall, &ReadResult) -> Option<(ReadResult, bool)>,
) -> TestCaseResult {
    let Some((finished, session)) = session_response(step) else { return Ok(()) };
    if session.partitions.is_empty() {
        return Ok(());
    }
    let config = CacheConfig::default().with_shards(8).and_then(|it| it.with_slots(1 << 20));
    let mut cache = FetchCache::import(config.unwrap(), &step.after.state).unwrap();
    let request = Request {
        version: if session.uses_topic_ids { 18 } else { 12 },
        metadata: FetchMetadata { session_id: session.id, epoch: session.epoch },
        fetcher: session.fetcher,
        profile: session.profile,
        principal: 0,
        requested: Vec::new(),
        forgotten: Vec::new(),
        names: crate::model::topic_set::NO_TOPICS,
    };
    let context = request.begin(&mut cache, step.now);
    let mut expected = Vec::new();
    let mut reads = Vec::new();
    for visited in visit(&mut cache, &context) {
        let key = &visited.key;
        let mut read_results = finished.read_results.iter().rev();
        let read = read_results.find(|(it, _)| it.is_same(key, session.uses_topic_ids));
        let Some((read_result, is_included)) = read.and_then(|(_, it)| second_read(finished, it))
        else {
            continue;
        };
        let slot = cache.slots(&context).find(key.id, &key.name, key.partition);
        reads.push(read_result.to_read(slot.unwrap()));
        expected.push(is_included);
    }
    _ = cache.finish(context, &mut reads, &mut driver.random, step.now);
    let included: Vec<bool> = reads.iter().map(PartitionRead::is_included).collect();
    prop_assert_eq!(included, expected);
    Ok(())
}

#[test]
fn fs_15_unchanged_reads_are_included_only_with_records_errors_or_redirects() {
    after_each_step(|| {
        |driver, step| {
            read_again(driver, step, |_, read_result| {
                Some((*read_result, read_result.is_always_included()))
            })
        }
    });
}

#[test]
fn fs_16_a_response_includes_reads_unchanged_and_in_their_order() {
    after_each_step(|| {
        |_, step| {
            if let StepOutcome::Finished(finished) = &step.outcome {
                prop_assert!(finished.reads_unchanged);
                prop_assert_eq!(finished.included.len(), finished.read_results.len());
                let is_error = finished.response.error != ErrorCode::None;
                prop_assert!(!is_error || finished.included.iter().all(|included| !included));
            }
            Ok(())
        }
    });
}

#[test]
fn fs_17_an_omitted_partition_has_nothing_unreported() {
    after_each_step(|| {
        |_, step| {
            let Some((finished, session)) = session_response(step) else { return Ok(()) };
            for ((key, read_result), included) in
                finished.read_results.iter().zip(&finished.included)
            {
                if *included {
                    continue;
                }
                prop_assert!(finished.kind == ContextKind::Incremental);
                prop_assert!(!read_result.is_always_included());
                let expected = Reported {
                    high_watermark: read_result.high_watermark,
                    log_start_offset: read_result.log_start,
                };
                prop_assert_eq!(reported(session, key), Some(expected));
            }
            Ok(())
        }
    });
}

/// This holds even if nothing else changed. The exception is an error with a high watermark in the
/// response that created the session: that high watermark is cached as reported.
#[test]
fn fs_18_the_first_read_after_an_error_is_included() {
    after_each_step(|| {
        |driver, step| {
            read_again(driver, step, |finished, read_result| {
                let high_watermark = read_result.high_watermark.max(0);
                let must_be_included =
                    finished.kind == ContextKind::Incremental || read_result.high_watermark < 0;
                let cleared = ReadResult::ok(high_watermark, read_result.log_start);
                (read_result.error != ErrorCode::None).then_some((cleared, must_be_included))
            })
        }
    });
}

#[test]
fn fs_19_partitions_move_to_the_end_if_they_return_records() {
    after_each_step(|| {
        |_, step| {
            let Some((finished, session)) = session_response(step) else { return Ok(()) };
            let Some(before) = step.before.session(session.id) else { return Ok(()) };
            let uses_topic_ids = session.uses_topic_ids;
            let mut expected = keys(before);
            let has_records =
                |(_, read_result): &&(PartitionKey, ReadResult)| read_result.records > 0;
            for (key, _) in finished.read_results.iter().filter(has_records) {
                if let Some(index) = expected.iter().position(|it| it.is_same(key, uses_topic_ids))
                {
                    let key = expected.remove(index);
                    expected.push(key);
                }
            }
            prop_assert_eq!(keys(session), expected);
            Ok(())
        }
    });
}

#[test]
fn fs_20_a_throttled_response_does_not_change_the_session() {
    after_each_step(|| {
        // By fetch context: the session id and the next epoch of each incremental fetch.
        let mut incremental: BTreeMap<usize, (i32, i32)> = BTreeMap::new();
        move |_, step| {
            match &step.outcome {
                StepOutcome::Begun(begun) if begun.kind == ContextKind::Incremental => {
                    let epoch = FetchMetadata::next_epoch(begun.request.metadata.epoch);
                    incremental.insert(begun.context_id, (begun.session_id, epoch));
                }
                StepOutcome::Throttled(context, _, response) => {
                    prop_assert_eq!(&step.before.state, &step.after.state);
                    let Some((id, epoch)) = incremental.get(context) else {
                        prop_assert_eq!(response.session_id, 0);
                        prop_assert_eq!(response.error, ErrorCode::None);
                        return Ok(());
                    };
                    prop_assert_eq!(response.session_id, *id);
                    if response.error == ErrorCode::None {
                        let session = step.after.session(*id);
                        prop_assert!(session.is_none_or(|session| session.epoch == *epoch));
                    }
                }
                _ => {}
            }
            Ok(())
        }
    });
}
