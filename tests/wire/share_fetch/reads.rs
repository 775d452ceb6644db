//! What a fetch reads, and what it makes of reads that are late, lost or wrong.

use super::{
    ACCEPT, a, acquired, errors, fetch, fill, leader, pass, response, send, serve, settle, with_ack,
};
use crate::emptied::emptied;
use crate::events::events;
use crate::share_leader::{Leader, TIME, batch, headers};
use alloc::collections::VecDeque;
use bytes::Bytes;
use kafka_coordination::ErrorCode;
use kafka_coordination::metadata::ClusterImage;
use kafka_coordination::producer::{BatchHeader, EndMarker, MarkerKind, encode_marker};
use kafka_coordination::wire::dispatch::{Context, ShareEffect, ShareRead};
use kafka_protocol::messages::{RequestHeader, ResponseKind};

/// Opens the session of "m" on partition 0, and returns its read.
fn pending_read(leader: &mut Leader) -> ShareRead {
    leader.reads = Some(VecDeque::new());
    send(leader, 1, fetch("m", 0, &[0]));
    settle(leader);
    leader.reads.as_mut().unwrap().pop_front().unwrap()
}

fn finish(leader: &mut Leader, read: ShareRead) {
    leader.manager.read_completed(read, &leader.env);
    settle(leader);
}

#[test]
fn a_fetch_reads_about_as_much_as_it_acquires() {
    let leader = &mut leader();
    for index in 0..3 {
        fill(leader, index, 200, 10, 1_000);
    }
    let response = serve(leader, fetch("m", 0, &[0, 1, 2]));
    assert_eq!(acquired(&response), [(0, 0, 499, 1)]);
    let records = response.responses[0].partitions[0].records.clone().unwrap();
    let stored: Vec<_> = leader.log(a(0)).batches.values().take(50).cloned().collect();
    assert_eq!(records, stored.concat());
    assert!(leader.bytes_read < 2 * records.len(), "{}", leader.bytes_read);
}

#[test]
fn a_response_as_a_message_has_the_records_of_all_buffers() {
    let leader = &mut leader();
    fill(leader, 0, 3, 1, 100);
    let mut read = pending_read(leader);
    leader.read_logs(&mut read);
    leader.manager.read_completed(read, &leader.env);
    let mut effects = core::iter::from_fn(|| leader.manager.poll(&leader.env));
    let outcome =
        effects.find_map(|it| if let ShareEffect::Respond(_, it) = it { Some(it) } else { None });
    let (header, image) =
        (RequestHeader::default().with_request_api_version(1), ClusterImage::new());
    let context = Context::new(&header, [127, 0, 0, 1].into(), &image, 1, 1);
    let ResponseKind::ShareFetch(response) = outcome.unwrap().into_response(&context, 7) else {
        panic!()
    };
    assert_eq!((acquired(&response), response.throttle_time_ms), (vec![(0, 0, 2, 1)], 7));
    let stored: Vec<_> = leader.log(a(0)).batches.values().cloned().collect();
    assert_eq!(response.responses[0].partitions[0].records, Some(stored.concat().into()));
}

#[test]
fn partitions_share_max_bytes_and_take_turns() {
    let leader = &mut leader();
    fill(leader, 0, 4, 1, 1_000);
    fill(leader, 1, 4, 1, 1_000);
    // Two batches fit into each half, which is enough although it is less than `min_bytes`.
    let request = fetch("m", 0, &[0, 1]).with_max_bytes(5_000).with_min_bytes(5_000);
    assert_eq!(acquired(&serve(leader, request)), [(0, 0, 1, 1), (1, 0, 1, 1)]);
    assert_eq!(leader.env.now.as_millis(), 0);
    // Only the first batch of a response may exceed the limit.
    for (epoch, expected) in [(1, (0, 2, 2, 1)), (2, (1, 2, 2, 1)), (3, (0, 3, 3, 1))] {
        assert_eq!(acquired(&serve(leader, fetch("m", epoch, &[]).with_max_bytes(10))), [expected]);
    }
}

#[test]
fn read_committed_skips_aborted_records_and_waits_for_open_transactions() {
    let leader = &mut leader();
    leader.env.config.read_committed = true;
    let write = |leader: &mut Leader, producer_id| {
        let header =
            BatchHeader { producer_id, is_transactional: true, ..leader.next_header(a(0)) };
        leader.append(
            a(0),
            batch(BatchHeader { producer_epoch: 0, base_sequence: 0, ..header }, 2, 1),
        );
    };
    let end = |leader: &mut Leader, producer_id, kind| {
        let marker = EndMarker { kind, coordinator_epoch: 0, timestamp: TIME };
        let offset = leader.next_header(a(0)).base_offset;
        leader.append(
            a(0),
            Bytes::copy_from_slice(&encode_marker(offset, 0, producer_id, 0, marker)),
        );
    };
    write(leader, 7);
    write(leader, 8);
    end(leader, 7, MarkerKind::Abort);
    write(leader, 7);
    end(leader, 7, MarkerKind::Commit);
    // Only the aborted records are below the last stable offset.
    assert_eq!(acquired(&serve(leader, fetch("m", 0, &[0]))), []);
    send(leader, 1, fetch("m", 1, &[]));
    settle(leader);
    end(leader, 8, MarkerKind::Commit);
    settle(leader);
    let response = response(leader, 1);
    assert_eq!(acquired(&response), [(0, 2, 8, 1)]);
    let records = response.responses[0].partitions[0].records.clone().unwrap();
    assert_eq!(headers(&records)[0].base_offset, 2);
}

#[test]
fn waiting_fetches_read_once_for_an_append() {
    let leader = &mut leader();
    for (id, member) in (1..).zip(["m", "n", "o"]) {
        send(leader, id, fetch(member, 0, &[0]));
        settle(leader);
    }
    leader.reads = Some(VecDeque::new());
    fill(leader, 0, 1, 3, 1);
    leader.run();
    let mut reads = 0;
    while let Some(mut read) = leader.reads.as_mut().unwrap().pop_front() {
        leader.read_logs(&mut read);
        finish(leader, read);
        reads += 1;
    }
    assert_eq!((reads, acquired(&response(leader, 1))), (1, vec![(0, 0, 2, 1)]));
}

#[test]
fn a_fetch_that_waits_for_min_bytes_reads_each_byte_once() {
    let leader = &mut leader();
    let header = leader.next_header(a(0));
    let sizes =
        (0..500).map(|base_offset| batch(BatchHeader { base_offset, ..header }, 1, 500).len());
    let size = 2 * sizes.sum::<usize>();
    let min_bytes = i32::try_from(size).unwrap();
    send(leader, 1, fetch("m", 0, &[0, 1]).with_min_bytes(min_bytes).with_max_records(1_000));
    for index in 0..1_000 {
        settle(leader);
        assert_eq!(leader.bytes_read, 0);
        fill(leader, index % 2, 1, 1, 500);
    }
    settle(leader);
    assert_eq!(acquired(&response(leader, 1)), [(0, 0, 499, 1), (1, 0, 499, 1)]);
    assert_eq!(leader.bytes_read, size);
}

#[test]
fn a_fetch_that_waits_inside_a_batch_reads_at_most_twice() {
    let leader = &mut leader();
    fill(leader, 0, 1, 100, 100);
    leader.log(a(0)).state.advance_start_offset(99);
    send(leader, 1, fetch("m", 0, &[0]).with_min_bytes(5_000));
    settle(leader);
    let first_read = leader.bytes_read;
    for _ in 0..20 {
        fill(leader, 0, 1, 1, 100);
        settle(leader);
    }
    assert!(first_read > 5_000 && leader.bytes_read == first_read);
    fill(leader, 0, 1, 1, 2_000);
    settle(leader);
    assert_eq!(acquired(&response(leader, 1)), [(0, 99, 120, 1)]);
}

#[test]
fn a_fetch_that_expires_while_it_takes_sizes_gets_its_records() {
    let leader = &mut leader();
    fill(leader, 0, 1, 3, 1);
    leader.reads = Some(VecDeque::new());
    send(leader, 1, fetch("m", 0, &[0]).with_min_bytes(9_999));
    settle(leader);
    let mut read = leader.reads.take().unwrap().pop_front().unwrap();
    leader.read_logs(&mut read);
    pass(leader, 500);
    finish(leader, read);
    assert_eq!(acquired(&response(leader, 1)), [(0, 0, 2, 1)]);
}

#[test]
fn a_missing_batch_fails_the_partition_and_is_not_taken_for_compacted() {
    for (stored, min_bytes) in [(1, 1), (1, 9_999), (2, 1), (2, 9_999)] {
        let leader = &mut leader();
        fill(leader, 0, stored, 1, 1);
        leader.log(a(0)).batches.remove(&0);
        let request = fetch("m", 0, &[0]).with_min_bytes(min_bytes);
        let events = events(|| {
            assert_eq!(errors(&serve(leader, request)), [(0, ErrorCode::KafkaStorageError)]);
        });
        assert_eq!(events.iter().filter(|it| it.starts_with("ERROR")).count(), 1);
    }
}

#[test]
fn an_append_during_a_read_causes_another() {
    let leader = &mut leader();
    let mut read = pending_read(leader);
    leader.read_logs(&mut read);
    fill(leader, 0, 1, 3, 1);
    leader.run();
    leader.reads = None;
    finish(leader, read);
    assert_eq!(acquired(&response(leader, 1)), [(0, 0, 2, 1)]);
}

#[test]
fn a_lost_read_blocks_nothing_for_good() {
    let leader = &mut leader();
    fill(leader, 0, 1, 3, 1);
    let mut read = pending_read(leader);
    leader.reads = None;
    pass(leader, 500);
    let events = events(|| pass(leader, 30_000));
    assert!(events.iter().any(|it| it.contains("never completed")), "{events:?}");
    assert_eq!(acquired(&response(leader, 1)), []);
    leader.read_logs(&mut read);
    finish(leader, read);
    send(leader, 2, fetch("n", 0, &[0]));
    leader.run();
    assert_eq!(acquired(&response(leader, 2)), [(0, 0, 2, 1)]);
}

#[test]
fn the_log_of_another_partition_is_refused() {
    let leader = &mut leader();
    fill(leader, 1, 1, 3, 1);
    let mut read = pending_read(leader);
    assert_eq!(read.start(&leader.log(a(1)).state), None);
    finish(leader, read);
    assert_eq!(errors(&response(leader, 1)), [(0, ErrorCode::UnknownServerError)]);
}

#[test]
fn batches_of_a_log_that_has_changed_its_epoch_are_not_delivered() {
    let leader = &mut leader();
    fill(leader, 0, 1, 3, 1);
    let mut read = pending_read(leader);
    assert!(read.start(&leader.log(a(0)).state).is_some());
    leader.set_leader(a(0), 1, 1);
    let log = leader.log(a(0));
    read.complete(&log.state, log.batches.values().cloned());
    finish(leader, read);
    let response = response(leader, 1);
    assert_eq!((acquired(&response), errors(&response)), (vec![], vec![]));
}

#[test]
fn a_damaged_batch_fails_its_partition_after_the_batches_before_it() {
    let leader = &mut leader();
    fill(leader, 0, 2, 1, 200_000);
    leader.log(a(0)).batches.get_mut(&1).unwrap().truncate(30);
    assert_eq!(acquired(&serve(leader, fetch("m", 0, &[0]))), [(0, 0, 0, 1)]);
    assert_eq!(errors(&serve(leader, fetch("m", 1, &[]))), [(0, ErrorCode::CorruptMessage)]);
}

#[test]
fn a_batch_of_an_old_format_is_delivered() {
    let leader = &mut leader();
    fill(leader, 0, 2, 3, 1);
    // The header of the format 1 has only the last offset, and then the length.
    let mut old = [0_u8; 34];
    (old[7], old[11], old[16]) = (2, 22, 1);
    let mut crc = flate2::Crc::new();
    crc.update(&old[16..]);
    let checksum = crc.sum();
    old[12..16].copy_from_slice(&checksum.to_be_bytes());
    leader.log(a(0)).batches.insert(2, Bytes::copy_from_slice(&old));
    let response = serve(leader, fetch("m", 0, &[0]));
    assert_eq!(acquired(&response), [(0, 0, 5, 1)]);
    let records = response.responses[0].partitions[0].records.clone().unwrap();
    let stored: Vec<_> = leader.log(a(0)).batches.values().cloned().collect();
    assert_eq!(records, stored.concat());
}

#[test]
fn a_host_may_lower_max_bytes() {
    let leader = &mut leader();
    fill(leader, 0, 4, 1, 1_000);
    let mut read = pending_read(leader);
    read.set_max_bytes(2_500);
    leader.read_logs(&mut read);
    finish(leader, read);
    assert_eq!(acquired(&response(leader, 1)), [(0, 0, 1, 1)]);
}

#[test]
fn a_rewound_read_starts_again() {
    let leader = &mut leader();
    fill(leader, 0, 1, 3, 1);
    let mut read = pending_read(leader);
    leader.read_logs(&mut read);
    assert_eq!(read.record_bytes(), leader.bytes_read);
    read.rewind();
    assert_eq!((read.record_bytes(), read.partition()), (0, Some(a(0))));
    leader.read_logs(&mut read);
    finish(leader, read);
    assert_eq!(acquired(&response(leader, 1)), [(0, 0, 2, 1)]);
}

#[test]
fn a_group_id_starts_no_line_in_an_event() {
    let group = "g\nWARN a\r\u{85}\u{2028}\u{1b}é";
    let request = fetch("m", 0, &[0]).with_group_id(Some(super::GroupId(group.into())));
    let events = events(|| drop(serve(&mut leader(), request)));
    let escaped = r"loaded a share partition key=g\nWARN a\r\u{85}\u{2028}\u{1b}é:";
    assert!(events.iter().any(|it| it.contains(escaped)), "{events:?}");
    assert!(!events.concat().contains(char::is_control), "{events:?}");
}

#[test]
fn empty_batches_are_left_out_and_acquired_like_gaps() {
    let leader = &mut leader();
    let mut with_records = Vec::new();
    for is_empty in [true, true, false, true, true, false] {
        let whole = batch(leader.next_header(a(0)), 1, 10);
        leader.append(a(0), if is_empty { emptied(&whole) } else { whole.clone() });
        with_records.extend((!is_empty).then_some(whole));
    }
    let response = serve(leader, fetch("m", 0, &[0]));
    assert_eq!(response.responses[0].partitions[0].records, Some(with_records.concat().into()));
    assert_eq!(acquired(&response), [(0, 2, 5, 1)]);
    let response = serve(leader, with_ack(fetch("m", 1, &[]), 0, (2, 5), ACCEPT));
    assert_eq!(response.responses[0].partitions[0].acknowledge_error_code, 0);
    assert_eq!(acquired(&response), []);
}
