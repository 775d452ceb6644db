//! Kills at every step, late calls, and damage to the topic. After each step the [`Cluster`] checks
//! that no description is lost or leaked.

mod cluster;

use super::plugin::CALL_TIMEOUT_MS;
use super::records::{Fence, GroupRecord, Index, PRODUCER_ID};
use crate::coordinator::plugin::{MAX_DESCRIPTION_BYTES, stored_size};
use cluster::{Cluster, GROUP};
use kafka_coordination::group::GroupResponse;
use kafka_coordination::group::streams::TopologyDescription;
use kafka_coordination::producer::{BatchHeader, encode_records};
use kafka_coordination::topology::{DescriptionStatus, TopologyEpoch};
use kafka_coordination::{ErrorCode, RequestId, Timestamp, TopicId};
use proptest::prelude::*;

/// Longer than `producer.id.expiration.ms`.
const TWO_DAYS_MS: i64 = 2 * 86_400_000;
/// Enough steps for a paused coordinator to complete all that it can.
const ALL_STEPS: usize = 60;
const FAILED: ErrorCode = ErrorCode::StreamsTopologyDescriptionUpdateFailed;
const NOT_STORED: Described = Err(DescriptionStatus::NotStored.code());
const NO_GROUPS: [&str; 0] = [];

/// A description, or the status of a response without one.
type Described = Result<TopologyDescription, i8>;

fn description(name: &str) -> TopologyDescription {
    TopologyDescription { subtopologies: vec![(name.into(), Vec::new())], ..<_>::default() }
}

/// A description whose size counts as exactly `size` bytes for this group.
fn description_of_size(group_id: &str, size: usize) -> TopologyDescription {
    let subtopologies = vec![("x".repeat(20_000), Vec::new()); size / 20_005];
    let mut description = TopologyDescription { subtopologies, ..<_>::default() };
    let missing = size - stored_size(group_id, &description.to_bytes());
    description.subtopologies[0].0 += &"x".repeat(missing);
    description
}

impl Cluster {
    /// A cluster with the topic, and a group that has a member.
    fn with_member() -> Self {
        let mut cluster = Self::new();
        cluster.create_topic();
        assert!(cluster.join(GROUP));
        cluster
    }

    /// A cluster with the description "first" of a group whose member has left.
    fn with_stopped_application() -> Self {
        let mut cluster = Self::with_member();
        cluster.expect(ErrorCode::None, |it| it.push(GROUP, description("first")));
        cluster.leave(GROUP);
        cluster
    }

    fn response(&mut self, request: RequestId) -> GroupResponse {
        self.run_until_idle();
        self.take_response(request).expect("a response")
    }

    /// Joins a group once the coordinator is loaded. Returns whether the description is requested.
    fn join(&mut self, group_id: &str) -> bool {
        self.commit_groups();
        let request = self.heartbeat(group_id, 0);
        let GroupResponse::StreamsGroupHeartbeat(response) = self.response(request) else {
            panic!()
        };
        response.unwrap().is_description_required
    }

    fn leave(&mut self, group_id: &str) {
        self.commit_groups();
        self.heartbeat(group_id, -1);
        self.run_until_idle();
    }

    /// The error code of a push or a deletion.
    fn error_code(&mut self, request: RequestId) -> ErrorCode {
        match self.response(request) {
            GroupResponse::StreamsGroupTopologyDescriptionUpdate { code, .. } => code,
            GroupResponse::DeleteGroups(groups) => {
                groups[0].1.map_or_else(|it| it.code(), |()| ErrorCode::None)
            }
            other => panic!("{other:?}"),
        }
    }

    #[track_caller]
    fn expect(&mut self, expected: ErrorCode, send: impl FnOnce(&mut Self) -> RequestId) {
        self.commit_groups();
        let request = send(self);
        assert_eq!(self.error_code(request), expected);
    }

    /// Describes a group as soon as the coordinator is loaded, before the plugin's next step.
    fn described(&mut self, group_id: &str) -> Described {
        self.commit_groups();
        let request = self.describe(group_id);
        to_described(self.response(request))
    }

    /// Deletes the group, if it still exists.
    fn delete_group(&mut self) {
        self.leave(GROUP);
        let code = self.stored_epoch().map_or(ErrorCode::GroupIdNotFound, |_| ErrorCode::None);
        self.expect(code, |it| it.delete(GROUP));
        assert_eq!((self.stored_epoch(), self.stored()), (None, Vec::new()));
    }
}

fn to_described(response: GroupResponse) -> Described {
    let GroupResponse::StreamsGroupDescribe(Ok(group)) = response else { panic!("{response:?}") };
    group.topology_description.ok_or(group.topology_description_status)
}

fn pushing() -> Cluster {
    let mut cluster = Cluster::with_member();
    cluster.push(GROUP, description("first"));
    cluster
}

fn deleting() -> Cluster {
    let mut cluster = Cluster::with_stopped_application();
    cluster.delete(GROUP);
    cluster
}

/// Replaces the coordinator, the leader of the descriptions, or both, after each step of the
/// operation that `start` begins, and calls `recover`. The late calls arrive before `recover`,
/// after it, or after compaction and the expiration of the producer state.
fn kill_at_every_step(start: fn() -> Cluster, recover: impl Fn(&mut Cluster)) {
    let steps = start().run_until_idle();
    assert!(steps > 10, "{steps}");
    let kills = [(true, false), (false, true), (true, true)];
    for (completed, variant) in (0..=steps).flat_map(|it| (0..18).map(move |variant| (it, variant)))
    {
        let ((kills_coordinator, kills_leader), keeps_uncommitted, late_calls) =
            (kills[variant % 3], variant / 3 % 2 == 0, variant / 6);
        println!("after step {completed}, variant {variant}");
        let mut cluster = start();
        (0..completed).for_each(|_| assert!(cluster.step()));
        if kills_coordinator {
            cluster.replace_coordinator(keeps_uncommitted, true);
        }
        if kills_leader {
            cluster.time_out_request();
            cluster.kill_leader(keeps_uncommitted);
        }
        if late_calls == 0 {
            cluster.commit_descriptions();
            cluster.resume_late_calls(ALL_STEPS);
        }
        if !kills_coordinator {
            cluster.run_until_idle();
        }
        recover(&mut cluster);
        if late_calls == 2 {
            cluster.compact();
            cluster.advance_clock(TWO_DAYS_MS);
            assert!(cluster.leader().log.state.producers().is_empty());
        }
        let before = cluster.leader().log.batches.clone();
        cluster.resume_late_calls(ALL_STEPS);
        assert!(cluster.leader().log.batches == before, "a late call has changed the topic");
    }
}

#[test]
fn a_push_survives_a_kill_at_every_step() {
    kill_at_every_step(pushing, |cluster| {
        if cluster.stored_epoch() != Some(0) {
            cluster.expect(ErrorCode::None, |it| it.push(GROUP, description("first")));
        }
        assert_eq!(cluster.described(GROUP), Ok(description("first")));
    });
}

#[test]
fn no_description_outlives_its_group_after_a_kill_at_any_step() {
    kill_at_every_step(pushing, Cluster::delete_group);
    kill_at_every_step(deleting, Cluster::delete_group);
}

#[test]
fn a_late_call_does_not_change_the_description_of_a_recreated_group() {
    for start in [pushing, deleting] {
        kill_at_every_step(start, |cluster| {
            cluster.delete_group();
            assert!(cluster.join(GROUP));
            cluster.expect(ErrorCode::None, |it| it.push(GROUP, description("second")));
            assert_eq!(cluster.described(GROUP), Ok(description("second")));
        });
    }
}

#[test]
fn a_deletion_is_repeated_if_the_leader_drops_it_as_the_duplicate_of_a_late_push() {
    for (push_steps, deletion_steps) in (1..5).flat_map(|it| (0..12).map(move |steps| (it, steps)))
    {
        let mut cluster = pushing();
        cluster.heartbeat(GROUP, -1);
        (0..push_steps).for_each(|_| assert!(cluster.step()));
        cluster.replace_coordinator(true, true);
        cluster.commit_groups();
        let request = cluster.delete(GROUP);
        (0..deletion_steps).for_each(|_| assert!(cluster.step()));
        cluster.resume_late_calls(ALL_STEPS);
        assert_eq!((cluster.error_code(request), cluster.stored()), (ErrorCode::None, Vec::new()));
    }
}

#[test]
#[should_panic(expected = "a description is leaked")]
fn the_invariants_detect_a_leader_that_accepts_a_write_of_any_age() {
    kill_at_every_step(pushing, |cluster| {
        cluster.delete_group();
        cluster.leader().validator.timestamp_before_max_ms = i64::MAX;
    });
}

#[test]
fn fencing_works_beyond_the_range_of_producer_epochs() {
    let start = || {
        let mut cluster = Cluster::with_member();
        cluster.coordinator_epoch = i32::from(i16::MAX) - 1;
        cluster.replace_coordinator(true, true);
        cluster.run_until_idle();
        cluster.push(GROUP, description("first"));
        cluster
    };
    kill_at_every_step(start, Cluster::delete_group);
}

#[test]
fn the_first_describe_waits_for_the_high_watermark_of_a_new_leader() {
    let mut cluster = Cluster::with_stopped_application();
    cluster.replace_coordinator(false, true);
    cluster.kill_leader(false);
    cluster.commit_groups();
    let request = cluster.describe(GROUP);
    (0..ALL_STEPS).for_each(|_| assert!(cluster.step_plugin()));
    assert_eq!(cluster.take_response(request), None);
    assert_eq!(to_described(cluster.response(request)), Ok(description("first")));
}

#[test]
fn a_describe_needs_no_write_and_a_timeout_is_an_error_that_loses_nothing() {
    let mut cluster = Cluster::with_stopped_application();
    cluster.replace_coordinator(false, true);
    cluster.commit_groups();
    let request = cluster.describe(GROUP);
    (0..ALL_STEPS).for_each(|_| assert!(cluster.step_plugin()));
    assert_eq!(cluster.take_response(request).map(to_described), Some(Ok(description("first"))));

    let request = cluster.describe(GROUP);
    cluster.time_out_request();
    cluster.advance_clock(CALL_TIMEOUT_MS);
    assert_eq!(to_described(cluster.response(request)), Err(DescriptionStatus::Error.code()));
    assert_eq!(cluster.described(GROUP), Ok(description("first")));
}

#[test]
fn a_push_that_has_timed_out_cannot_overtake_the_deletion_of_its_group() {
    for completed in 0..pushing().run_until_idle() {
        let mut cluster = pushing();
        (0..completed).for_each(|_| assert!(cluster.step()));
        cluster.time_out_request();
        cluster.advance_clock(CALL_TIMEOUT_MS);
        cluster.delete_group();
        cluster.resume_late_calls(0);
        assert_eq!(cluster.stored(), NO_GROUPS);
    }
}

#[test]
fn a_description_is_deleted_if_a_coordinator_without_a_plugin_has_deleted_its_group() {
    for is_recreated in [false, true] {
        let mut cluster = Cluster::with_stopped_application();
        cluster.join("kept");
        cluster.expect(ErrorCode::None, |it| it.push("kept", description("kept")));
        cluster.replace_coordinator(true, false);
        cluster.expect(ErrorCode::None, |it| it.delete(GROUP));
        if is_recreated {
            cluster.join(GROUP);
        }
        assert_eq!(cluster.stored(), ["kept", GROUP]);
        cluster.replace_coordinator(true, true);
        cluster.run_until_idle();
        assert_eq!(cluster.stored(), ["kept"]);
        assert!(cluster.join(GROUP));
        assert_eq!(cluster.described(GROUP), NOT_STORED);
    }
}

#[test]
fn a_push_at_any_step_of_a_reconciliation_is_kept() {
    let start = || {
        let mut cluster = Cluster::with_stopped_application();
        cluster.replace_coordinator(true, false);
        cluster.expect(ErrorCode::None, |it| it.delete(GROUP));
        cluster.join(GROUP);
        cluster.replace_coordinator(true, true);
        cluster
    };
    for completed in 0..=start().run_until_idle() {
        let mut cluster = start();
        (0..completed).for_each(|_| assert!(cluster.step()));
        cluster.expect(ErrorCode::None, |it| it.push(GROUP, description("second")));
        assert_eq!(cluster.described(GROUP), Ok(description("second")));
    }
}

#[test]
fn only_a_push_needs_the_topic() {
    let mut cluster = Cluster::new();
    cluster.join(GROUP);
    let request = cluster.push(GROUP, description("first"));
    cluster.run_until_idle();
    cluster.advance_clock(CALL_TIMEOUT_MS);
    assert_eq!(cluster.error_code(request), FAILED);
    cluster.delete_group();

    cluster.join(GROUP);
    let request = cluster.push(GROUP, description("second"));
    cluster.run_until_idle();
    cluster.create_topic();
    assert_eq!(cluster.error_code(request), ErrorCode::None);
}

#[test]
fn a_lost_description_is_requested_by_the_next_heartbeat() {
    let losses: [fn(&mut Cluster); 3] = [
        Cluster::delete_topic,
        Cluster::create_topic,
        // An unclean leader election.
        |cluster| cluster.replace_leader(Vec::new()),
    ];
    for (lose, moves) in losses.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let mut cluster = Cluster::with_stopped_application();
        cluster.may_differ = true;
        if moves {
            cluster.replace_coordinator(true, true);
        }
        lose(&mut cluster);
        cluster.run_until_idle();
        assert!(cluster.join(GROUP));
        if cluster.leader.is_none() {
            cluster.create_topic();
        }
        cluster.expect(ErrorCode::None, |it| it.push(GROUP, description("second")));
        assert_eq!(cluster.described(GROUP), Ok(description("second")));
    }
}

#[test]
fn the_records_of_other_producers_are_ignored() {
    let mut cluster = Cluster::with_stopped_application();
    let time = cluster.time();
    for (key, value) in
        [("group:words", None), ("group:words", Some("x")), ("coordinator", Some("x"))]
    {
        let records = [(key.as_bytes(), value.map(str::as_bytes))];
        cluster
            .leader()
            .append(&encode_records(BatchHeader::new(time), records).unwrap(), time)
            .unwrap();
    }
    cluster.replace_coordinator(true, true);
    assert_eq!(cluster.described(GROUP), Ok(description("first")));

    // Compaction keeps the other producer's record.
    cluster.may_differ = true;
    cluster.compact();
    assert_eq!(cluster.described(GROUP), NOT_STORED);
    assert!(cluster.join(GROUP));
    cluster.expect(ErrorCode::None, |it| it.push(GROUP, description("second")));
    assert_eq!(cluster.described(GROUP), Ok(description("second")));
}

#[test]
fn a_corrupt_batch_is_skipped_and_its_description_is_requested_again() {
    let mut cluster = Cluster::with_stopped_application();
    *cluster.leader().log.batches.last_mut().unwrap().iter_mut().nth_back(1).unwrap() ^= 1;
    cluster.replace_coordinator(true, true);
    assert_eq!(cluster.described(GROUP), NOT_STORED);
    assert!(cluster.join(GROUP));
    cluster.expect(ErrorCode::None, |it| it.push(GROUP, description("second")));
    assert_eq!(cluster.described(GROUP), Ok(description("second")));
}

#[test]
fn size_limits_are_enforced_and_a_deletion_frees_capacity() {
    let mut cluster = Cluster::with_member();
    cluster.may_differ = true;
    let push = |cluster: &mut Cluster, group_id: &str, size| {
        cluster.push(group_id, description_of_size(group_id, size))
    };
    cluster.expect(FAILED, |it| push(it, GROUP, MAX_DESCRIPTION_BYTES + 1));
    let groups: Vec<_> = (0..33).map(|index| index.to_string()).collect();
    assert!(groups.iter().all(|group_id| cluster.join(group_id)));

    let requests: Vec<_> = groups[..9].iter().map(|it| push(&mut cluster, it, 1 << 20)).collect();
    let codes: Vec<_> = requests.into_iter().map(|it| cluster.error_code(it)).collect();
    assert_eq!(codes, [&[ErrorCode::None; 8][..], &[FAILED]].concat(), "8 MiB may wait");
    for group_id in &groups[8..32] {
        cluster.expect(ErrorCode::None, |it| push(it, group_id, 1 << 20));
    }
    cluster.expect(FAILED, |it| it.push("32", description("small")));
    cluster.leave("0");
    cluster.expect(ErrorCode::None, |it| it.delete("0"));
    cluster.expect(ErrorCode::None, |it| push(it, "32", 1 << 20));
    assert!(cluster.described("32") == Ok(description_of_size("32", 1 << 20)));
}

#[test]
fn the_format_of_the_records_is_stable() {
    let value = Some((TopologyEpoch::new(3).unwrap(), b"description".to_vec()));
    let records = [
        GroupRecord { group_id: "a".into(), value },
        GroupRecord { group_id: "b".into(), value: None },
    ];
    let fence =
        Fence { offsets_topic_id: TopicId::from_bytes([7; 16]), leader_epoch: 5, write_id: 9 };
    let time = Timestamp::from_millis(1);
    let header = BatchHeader {
        producer_id: 1 << 62,
        producer_epoch: 0,
        base_sequence: 0,
        ..BatchHeader::new(time)
    };
    let fence_value = [&[0, 0][..], &[7; 16], &[0, 0, 0, 5], &[0, 0, 0, 0, 0, 0, 0, 9]].concat();
    let expected: [(&[u8], Option<&[u8]>); 3] = [
        (b"group:a", Some(b"\0\0\0\0\0\x03description")),
        (b"group:b", None),
        (b"coordinator", Some(&fence_value)),
    ];
    assert_eq!(
        Index::default().next_batch(records.iter(), fence, time),
        encode_records(header, expected)
    );
}

#[test]
fn forged_records_do_not_grow_the_index_beyond_the_limit() {
    let (mut index, value) = (Index::default(), vec![0; 1_000_000]);
    let header =
        BatchHeader { producer_id: PRODUCER_ID, ..BatchHeader::new(Timestamp::from_millis(1)) };
    for group in 0..40 {
        let key = format!("group:{group}");
        let records = [(key.as_bytes(), Some(&value[..])), (b"group:\xff", Some(b"")), (b"", None)];
        index.replay(&encode_records(header, records).unwrap()).unwrap();
    }
    assert_eq!(index.groups.len(), 33);
}

proptest! {
    #![proptest_config(crate::log::tests::seed::cases(256))]

    #[test]
    fn the_invariants_hold_under_random_overlaps_and_failures(
        actions in prop::collection::vec((0..24_u8, 0..12_usize), 0..120),
    ) {
        let mut cluster = Cluster::with_member();
        for (action, count) in actions {
            match action {
                0 | 1 => _ = cluster.heartbeat(GROUP, 0),
                2 | 3 => _ = cluster.heartbeat(GROUP, -1),
                4 | 5 => _ = cluster.push(GROUP, description("first")),
                6 | 7 => _ = cluster.delete(GROUP),
                8 => _ = cluster.describe(GROUP),
                9 | 10 => _ = cluster.commit_groups(),
                11 => _ = cluster.commit_descriptions(),
                12 => cluster.time_out_request(),
                13 => cluster.resume_late_calls(count),
                14 => cluster.replace_coordinator(count % 2 == 0, true),
                15 => cluster.kill_leader(count % 2 == 0),
                16 => cluster.compact(),
                17 => cluster.advance_clock(if count < 3 { TWO_DAYS_MS } else { CALL_TIMEOUT_MS }),
                18 | 19 => (0..count).for_each(|_| _ = cluster.step_plugin()),
                _ => (0..2 * count).for_each(|_| _ = cluster.step()),
            }
        }
        cluster.run_until_idle();
        if cluster.stored_epoch() == Some(0) {
            prop_assert_eq!(cluster.described(GROUP), Ok(description("first")));
        }
        cluster.delete_group();
        cluster.resume_late_calls(ALL_STEPS);
    }
}
