//! The program tries each API in its oldest version too, and takes no response with stray bytes.

use crate::proxy::{Hook, Proxy};
use crate::{Run, side_by_side};
use kafka_coordination::wire::bytes::{Buf, Bytes};
use kafka_coordination::wire::kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, IncrementalAlterConfigsRequest,
};
use kafka_protocol::messages::ApiKey;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

/// Acts as if the test broker had taken the interval that `group-config` sets.
fn takes_config() -> Hook {
    let is_set = Arc::new(AtomicBool::new(false));
    let sets = Arc::clone(&is_set);
    Hook::after(move |_, _: &IncrementalAlterConfigsRequest, response| {
        sets.store(true, Ordering::SeqCst);
        response.responses[0].error_code = 0;
    })
    .and(Hook::after(move |_, request: &ConsumerGroupHeartbeatRequest, response| {
        let has_config = is_set.load(Ordering::SeqCst) && request.group_id.contains("config");
        response.heartbeat_interval_ms += i32::from(has_config);
    }))
}

#[test]
fn each_api_is_tried_in_its_oldest_version() {
    let oldest = Arc::new(Mutex::new(BTreeMap::new()));
    let (seen, takes_config) = (Arc::clone(&oldest), takes_config());
    let proxy = Proxy::start([Hook::on_frames(None, move |call, frame| {
        let mut seen = seen.lock().unwrap();
        let version = seen.entry((&frame[..]).get_i16()).or_insert(call.version);
        *version = call.version.min(*version);
        drop(seen);
        takes_config.serve(call, frame)
    })]);
    let checks = "producer-oldest producer-other-topic fetch-oldest fetch-log-start group-oldest \
                  group-config group-recreated transaction-oldest";
    let only = checks.split_whitespace().flat_map(|check| ["--only", check]);
    let run = Run::of(&only.chain([&*proxy.address]).collect::<Vec<_>>());
    assert!(run.output.ends_with(" passed, 0 failed, 0 skipped\n"), "{run:#?}");
    let oldest = oldest.lock().unwrap();
    let used = include_str!("../../src/client/requests.rs").matches("Request => ").count();
    assert_eq!(oldest.len(), used, "{oldest:?}");
    for (&key, &version) in oldest.iter() {
        let key = ApiKey::try_from(key).unwrap();
        assert_eq!(version, key.valid_versions().min, "{key:?}");
    }
}

#[test]
fn a_stray_byte_in_an_old_version_fails_with_that_cause() {
    let leftover = "cannot be decoded: it has leftover bytes (1)";
    // The correlation id has four bytes, and only a flexible header has a fifth.
    let (in_header, at_end) = (Some(4), None);
    let cases = [
        (ApiKey::FindCoordinator, in_header, "group-oldest-version", "cannot be decoded"),
        (ApiKey::Heartbeat, in_header, "group-oldest-version", leftover),
        (ApiKey::Metadata, at_end, "producer-oldest-version", leftover),
        (ApiKey::DeleteTopics, at_end, "producer-other-topic", leftover),
    ];
    side_by_side(cases, |(key, position, check, cause)| {
        let oldest = key.valid_versions().min;
        let proxy = Proxy::start([Hook::on_frames(Some(key as i16), move |call, frame| {
            let mut response = call.forward_frame(&frame)?.to_vec();
            if call.version == oldest {
                response.insert(position.unwrap_or(response.len()), 0);
            }
            Some(Bytes::from(response))
        })]);
        let run = Run::of(&[&proxy.address, "--only", check]);
        let came = format!("Got a response to {key:?} {oldest} that {cause}");
        assert!(run.output.contains(&came) && run.status == Some(1), "{run:#?}");
    });
}

#[test]
fn a_stray_byte_in_each_version_of_an_optional_step_fails_too() {
    let proxy =
        Proxy::start([Hook::on_frames(Some(ApiKey::DeleteGroups as i16), |call, frame| {
            Some([&call.forward_frame(&frame)?[..], &[0]].concat().into())
        })]);
    let run = Run::of(&[&proxy.address, "--only", "group-recreated-topic"]);
    assert!(run.output.contains("it has leftover bytes (1)") && run.status == Some(1), "{run:#?}");
}
