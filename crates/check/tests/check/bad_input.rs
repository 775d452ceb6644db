//! Wrong calls, and peers that do not speak the protocol.

use crate::proxy::{Hook, Proxy};
use crate::{Run, side_by_side};
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::bytes::Bytes;
use kafka_coordination::wire::kafka_protocol::messages::{
    ApiKey, CreateTopicsRequest, FetchRequest, MetadataRequest,
};
use std::io::{Read, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

#[test]
fn a_wrong_call_ends_with_2_before_any_request() {
    let proxy = Proxy::start([]);
    let address = &*proxy.address;
    let calls: [(&[&str], &str); 11] = [
        (&[], "ADDRESS"),
        (&["9092"], "expected one HOST:PORT"),
        (&[&format!("PLAINTEXT://{address}")], "expected one HOST:PORT"),
        (&[address, "--only", "session"], "no name of a check begins with that word"),
        (&[address, "--skip", ""], "no name of a check begins with that word"),
        (&[address, "--only", "fetch", "--skip", "f"], "leaves no check"),
        (&[address, "--require", "session"], "no name of a check begins with that word"),
        (&[address, "--only=fetch", "--require=group"], "leave no check for --require group"),
        (&[address, "--timeout=0"], "--timeout"),
        (&[address, "--junit=."], "--junit cannot create its file"),
        (&[address, "--fail-writes", "true"], "--resume-writes"),
    ];
    for (arguments, message) in calls {
        let run = Run::of(arguments);
        assert!(run.status == Some(2) && run.errors.contains(message), "{arguments:?}: {run:#?}");
    }
    assert_eq!(proxy.broker.request_count(ApiKey::ApiVersions), 0);
}

pub(crate) fn a_peer_that_is_no_broker_ends_the_run_with_2() {
    // An `ApiVersions` that claims four billion entries.
    let false_count = b"\0\0\0\x0b\0\0\0\x01\0\0\xff\xff\xff\xff\x0f";
    let peers: [(&[u8], bool, &str); 7] = [
        // An alert of TLS.
        (b"\x15\x03\x03\0\x02\x02\x50", false, "needs a listener without TLS"),
        (b"", true, "a closed connection in place of the response to ApiVersions"),
        (b"\0\0\0\x09\0\0", true, "a closed connection"),
        (b"HTTP/1.1 400 Bad Request\r\n", false, "\"HTTP\" announces 1213486160 bytes"),
        (b"\0\0\0\x04\0\0\0\x07", false, "its correlation id is 7, not 1"),
        (false_count, false, "a response to ApiVersions 3 that cannot be decoded"),
        (b"\0\0\0\x09\0\0", false, "no response to ApiVersions, for 30 s"),
    ];
    side_by_side(peers, |(response, closes, message)| {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let peer = thread::spawn(move || {
            let (mut client, _) = listener.accept().unwrap();
            client.read_exact(&mut [0; 4]).unwrap();
            client.write_all(response).unwrap();
            (!closes).then_some(client)
        });
        let run = Run::of(&[&address]);
        assert!(
            run.errors.starts_with(&format!("error: no broker at {address}. Got ")),
            "{run:#?}"
        );
        assert!(run.status == Some(2) && run.errors.contains(message), "{run:#?}");
        peer.join().unwrap();
    });
}

#[test]
fn a_silent_peer_and_a_short_timeout_give_a_whole_sentence() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap().to_string();
    let run = Run::of(&[&address, "--timeout=1"]);
    let start = format!("error: no broker at {address}: the run had no time left, so raise");
    assert!(run.status == Some(2) && run.errors.starts_with(&start), "{run:#?}");
}

fn only_line(hook: Hook, check: &str) -> String {
    let proxy = Proxy::start([hook]);
    let run = Run::of(&[&proxy.address, "--only", check]);
    assert_eq!(run.status, Some(1), "{run:#?}");
    assert!(!run.output.contains("docs/"), "it blames a step: {run:#?}");
    run.output.strip_suffix("\n0 passed, 1 failed, 0 skipped\n").unwrap().to_owned()
}

#[test]
fn a_response_that_cannot_be_decoded_is_not_retried_and_blames_no_step() {
    let count = Arc::new(AtomicUsize::new(0));
    let commits = Arc::clone(&count);
    let cut = Hook::on_frames(Some(ApiKey::OffsetCommit as i16), move |call, frame| {
        commits.fetch_add(1, Ordering::SeqCst);
        Some(call.forward_frame(&frame)?.slice(..10))
    });
    let line = only_line(cut, "group-commit");
    assert!(line.contains("that cannot be decoded"), "{line}");
    assert_eq!(count.load(Ordering::SeqCst), 1);
}

#[test]
fn a_failed_set_up_blames_no_step() {
    let refuses = Hook::after(|_, _: &CreateTopicsRequest, response| {
        response.topics[0].error_code = ErrorCode::PolicyViolation.code();
    });
    assert_eq!(
        only_line(refuses, "producer-retries"),
        "FAIL  producer-retries: Its set-up has failed. \
         Got POLICY_VIOLATION (44) in the response to CreateTopics."
    );
}

fn stops_at(key: ApiKey) -> Hook {
    let has_stopped = AtomicBool::new(false);
    Hook::on_frames(None, move |call, frame| {
        let is_fatal = frame[..2] == (key as i16).to_be_bytes();
        let has_stopped = has_stopped.fetch_or(is_fatal, Ordering::SeqCst) || is_fatal;
        if has_stopped { None } else { call.forward_frame(&frame) }
    })
}

pub(crate) fn a_broker_that_stops_gets_each_running_check_named() {
    let proxy = Proxy::start([stops_at(ApiKey::OffsetCommit)]);
    // The first of these sends no commit, and takes ten seconds.
    let run = Run::of(&[&proxy.address, "--only=group-busy-member", "--only=group-commit"]);
    assert_eq!(run.names("FAIL"), ["group-busy-member"], "{run:#?}");
    assert!(run.output.contains("with --only: group-busy-member, group-commit.\n"), "{run:#?}");
}

pub(crate) fn a_broker_that_stops_at_an_optional_step_fails_that_check() {
    assert_eq!(
        only_line(stops_at(ApiKey::CreatePartitions), "producer-oldest-version"),
        "FAIL  producer-oldest-version: The broker has stopped. \
         Got a closed connection in place of the response to ApiVersions."
    );
}

pub(crate) fn a_broker_that_stops_gets_no_step_blamed_and_ends_the_run() {
    let proxy = Proxy::start([stops_at(ApiKey::OffsetCommit)]);
    let run = Run::of(&[&proxy.address, "--only=group-commit", "--only=group-recreated"]);
    assert_eq!(
        run.output,
        "FAIL  group-commit: The broker has stopped. \
         Got a closed connection in place of the response to ApiVersions.\n\
         skip  group-recreated-topic: the broker is gone\n\
         0 passed, 1 failed, 1 skipped\n"
    );
}

#[test]
fn an_offset_that_overflows_causes_no_panic() {
    let overflows = Hook::after(|_, _: &FetchRequest, response| {
        let records = response.responses[0].partitions[0].records.as_mut().unwrap();
        // The second batch has two records. The checksum does not cover its offset.
        let second = 12 + usize::from(records[11]);
        let parts = [&records[..second], &i64::MAX.to_be_bytes(), &records[second + 8..]];
        *records = Bytes::from(parts.concat());
    });
    let proxy = Proxy::start([overflows]);
    let run = Run::of(&[&proxy.address, "--only", "producer-gap"]);
    assert_eq!((run.status, &*run.errors), (Some(1), ""), "{run:#?}");
}

/// Each response is below the limit, and would take a gigabyte if each partition had its own copy.
#[test]
#[cfg(target_os = "linux")]
fn many_partitions_do_not_multiply_what_they_share() {
    let long_host = Hook::after(|_, _: &MetadataRequest, response| {
        let leader = response.brokers[0].clone().with_node_id(77.into());
        response.brokers.push(leader.with_host("x".repeat(130_000).into()));
        for topic in &mut response.topics {
            let mut other = topic.partitions[0].clone().with_partition_index(1);
            other = other.with_leader_id(77.into()).with_replica_nodes(vec![]);
            topic.partitions.resize(6_000, other.with_isr_nodes(vec![]));
        }
    });
    let many_tags = Hook::after(|_, _: &FetchRequest, response| {
        let topic = &mut response.responses[0];
        topic.unknown_tagged_fields.extend((0..16_000).map(|tag| (tag, Bytes::new())));
        let other = topic.partitions[0].clone().with_records(None);
        topic.partitions.resize(2_000, other);
    });
    side_by_side([long_host, many_tags], |hook| {
        let proxy = Proxy::start([hook]);
        let limited = "ulimit -d 200000 && exec \"$0\" \"$1\" --only fetch-large-batch";
        let mut shell = std::process::Command::new("sh");
        shell.args(["-c", limited]).arg(crate::program().get_program()).arg(&proxy.address);
        let run = Run::from(shell.output().unwrap());
        assert_eq!(run.status, Some(0), "{run:#?}");
    });
}

pub(crate) fn lasting_faults_end_a_check_with_one_escaped_line() {
    // No resolver is asked for a name with a zero byte.
    let host = format!("\u{1b}[2J\nok \0{}", "x".repeat(2000));
    let advertises = Hook::after(move |_, _: &MetadataRequest, response| {
        response.brokers[0].host = host.clone().into();
    });
    let closes = Hook::on_frames(Some(ApiKey::InitProducerId as i16), |_, _| None);
    let trickles = Hook::on_frames(Some(ApiKey::InitProducerId as i16), |call, _| {
        call.client.write_all(&1000_u32.to_be_bytes()).ok()?;
        loop {
            call.client.write_all(&[0]).ok()?;
            thread::sleep(Duration::from_millis(500));
        }
    });
    let faults = [
        (advertises, "producer-checksum", "no connection to \\u{1b}[2J\\nok \\u{0}xxx"),
        (
            closes,
            "producer-new-ids",
            "a closed connection in place of the response to InitProducerId",
        ),
        (trickles, "producer-new-ids", "no response to InitProducerId, for 30 s"),
    ];
    side_by_side(faults, |(hook, check, came)| {
        let line = only_line(hook, check);
        assert!(line.contains(came) && line.len() < 500 && !line.contains('\n'), "{line}");
    });
}
