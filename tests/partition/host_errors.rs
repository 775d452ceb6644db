//! Invalid input from the host (the embedding broker), results that arrive late, and limits.

use crate::host::{ACKS_ALL, Host, ID, batch, registration, response};
use kafka_coordination::partition::{
    AcceptedIsr, Acks, ConsumerFetch, Effect, FetchData, LogState, LogWriteError, OpenError,
    PartitionError, Registration, RegistrationError, RemovalReason, ReplicaManager,
    ReplicationConfig, Transition, checkpoint,
};
use kafka_coordination::{ErrorCode, LeaderEpochs, Monotonic, RequestId};

#[test]
fn invalid_configs_logs_and_topic_names_are_rejected() {
    let mut config = ReplicationConfig::default();
    config.replica_lag_time_max_ms = 1;
    let error = ReplicaManager::new(config, 1, Monotonic::default()).unwrap_err();
    assert_eq!(error.to_string(), "replica_lag_time_max_ms is 1, but must be at least 2");
    assert!(LogState::recovered(5, 4, LeaderEpochs::new(), None).is_err());
    assert!(LogState::recovered(-1, 4, LeaderEpochs::new(), None).is_err());
    let reopened = Host::new(1).manager.open(ID, "orders".into(), LogState::default(), 1);
    assert_eq!(reopened, Err(OpenError::AlreadyOpen));
    assert!(checkpoint::encode_offsets([("a 0 9\nb", 0, 0)]).is_err());
}

#[test]
fn registrations_that_no_controller_writes_are_rejected() {
    let mut host = Host::new(1);
    host.apply_registration(1, (5, 5), &[1, 2]);
    let duplicate_replica = Registration { replicas: &[1, 2, 1], ..registration(1, (6, 6), &[1]) };
    for (registration, error) in [
        (duplicate_replica, RegistrationError::DuplicateReplica(1)),
        (registration(1, (6, 6), &[1, 4]), RegistrationError::IsrMemberNotReplica(4)),
        (registration(1, (6, 6), &[2]), RegistrationError::LeaderNotInIsr(1)),
        (registration(1, (4, 6), &[1]), RegistrationError::InvalidLeaderEpoch(4)),
        (registration(2, (5, 6), &[2]), RegistrationError::InvalidLeaderEpoch(5)),
    ] {
        assert_eq!(host.manager.apply_registration(host.key, &registration, host.now), Err(error));
    }
}

#[test]
fn registrations_report_role_changes_and_stale_leader_epochs_are_fenced() {
    let Host { mut manager, key, now, .. } = Host::new(1);
    let mut apply = |registration| manager.apply_registration(key, &registration, now).unwrap();
    assert_eq!(apply(registration(2, (0, 0), &[2])), Transition::Follower);
    assert_eq!(apply(registration(1, (1, 1), &[1])), Transition::Leader);
    assert_eq!(apply(registration(1, (1, 2), &[1, 2])), Transition::Unchanged);
    assert_eq!(apply(registration(1, (2, 3), &[1, 2])), Transition::Leader);

    let stale = manager.begin_append(key, Acks::Leader, Some(1));
    assert_eq!(stale.unwrap_err(), PartitionError::NotLeader);
    let partition = manager.partition(key).unwrap();
    assert_eq!([1, 2].map(|epoch| partition.high_watermark_as_leader(epoch)), [None, Some(0)]);

    let without_local_replica = Registration { replicas: &[2], ..registration(2, (3, 4), &[2]) };
    assert_eq!(
        manager.apply_registration(key, &without_local_replica, now),
        Ok(Transition::Removed)
    );
    manager.open(ID, "orders".into(), LogState::default(), 1).unwrap();
    assert!(manager.partition(key).is_none(), "the old key does not match the new partition");
}

#[test]
fn an_append_is_superseded_by_another_append_or_a_new_epoch() {
    let mut host = Host::new(1);
    host.apply_registration(1, (0, 0), &[1]);
    let append = host.manager.begin_append(host.key, ACKS_ALL, None).unwrap();
    host.append(1, Acks::Leader);
    assert_eq!(host.manager.appended(append, 5, host.now), Err(LogWriteError::Superseded));
    let append = host.manager.begin_append(host.key, ACKS_ALL, None).unwrap();
    host.apply_registration(1, (1, 1), &[1]);
    assert_eq!(host.manager.appended(append, 5, host.now), Err(LogWriteError::Superseded));
    assert_eq!((host.responses(), host.partition().log().end_offset()), (vec![], 1));
}

#[test]
fn a_truncation_that_was_not_polled_before_an_election_is_never_issued() {
    let log = LogState::recovered(0, 9, LeaderEpochs::new(), Some(4)).unwrap();
    let mut host = Host::with(ReplicationConfig::default(), log, 1);
    host.apply_registration(2, (0, 0), &[1, 2]);
    host.apply_registration(1, (1, 1), &[1]);
    let mut effects = std::iter::from_fn(|| host.manager.poll_effect());
    assert!(effects.all(|effect| matches!(effect, Effect::Changed { .. })));
}

#[test]
fn a_follower_whose_log_fails_stops_until_the_next_epoch() {
    let mut host = Host::new(1);
    host.apply_registration(2, (0, 0), &[2]);
    let (manager, now) = (&mut host.manager, host.now);
    let (fetch, _) = manager.begin_fetch(2, now).unwrap();
    let batches = [batch(0, 3, 0)];
    let update = manager.handle_fetch_response(&fetch, host.key, &response(0, 4), batches, now);
    manager.finish_fetch(fetch, ErrorCode::None, now);
    assert!(manager.begin_fetch(2, now).is_none(), "the append is still in progress");
    manager.log_update_failed(update.unwrap());
    assert!(host.partition().is_failed());
    host.apply_registration(2, (1, 1), &[2]);
    assert!(host.manager.begin_fetch(2, now).is_some());
}

#[test]
fn a_rejected_truncation_fails_a_follower_only_if_it_has_records_without_epochs() {
    for (start_offset, is_failed) in [(18, false), (17, true)] {
        let log = LogState::recovered(start_offset, 18, LeaderEpochs::new(), Some(18)).unwrap();
        let mut host = Host::with(ReplicationConfig::default(), log, 1);
        host.apply_registration(2, (0, 0), &[2]);
        let mut out_of_range = response(-1, -1);
        out_of_range.error = ErrorCode::OffsetOutOfRange;
        host.fetch_from_leader(out_of_range, &[]);
        let (manager, now) = (&mut host.manager, host.now);
        let request =
            std::iter::from_fn(|| manager.poll_effect()).find_map(|effect| match effect {
                Effect::ListOffsets(request) => Some(request),
                _ => None,
            });
        let truncation = manager.handle_list_offsets_response(request.unwrap(), Ok(16), now);
        manager.log_update_refused(truncation.unwrap(), now);
        assert_eq!(host.partition().is_failed(), is_failed);
        host.advance(host.manager.config().replica_fetch_backoff_ms);
        assert_eq!(host.manager.begin_fetch(2, host.now).is_none(), is_failed);
    }
}

#[test]
fn a_late_or_malformed_alter_partition_response_leaves_the_isr_change_pending() {
    let mut host = Host::new(1);
    host.apply_registration(1, (0, 0), &[1]);
    host.fetch(2, 0);
    let first = host.take_alter_partition().unwrap().id;
    host.manager.handle_alter_partition_error(first, host.now);
    host.advance(50);
    let retry = host.take_alter_partition().unwrap().id;

    let rejected = Err(ErrorCode::IneligibleReplica);
    host.manager.handle_alter_partition_response(first, [(ID, rejected)], host.now);
    let isr_without_leader = Ok(AcceptedIsr { leader_epoch: 0, partition_epoch: 1, isr: vec![2] });
    host.manager.handle_alter_partition_response(retry, [(ID, isr_without_leader)], host.now);
    assert!(host.partition().has_pending_isr_change());
}

#[test]
fn at_max_delayed_operations_writes_are_rejected_and_delete_records_does_not_wait() {
    let mut config = ReplicationConfig::default();
    config.max_delayed_operations = 1;
    let mut host = Host::with(config, LogState::default(), 1);
    host.apply_registration(1, (0, 0), &[1, 2]);
    host.append(2, Acks::Leader);
    host.fetch(2, 2);
    host.append(1, ACKS_ALL);
    let rejected = host.manager.begin_append(host.key, ACKS_ALL, None).unwrap_err();
    assert_eq!(rejected, PartitionError::TooManyDelayedOperations);

    host.manager.delete_records(RequestId(2), host.key, 2, 60_000, host.now).unwrap();
    assert_eq!(host.responses(), [ErrorCode::RequestTimedOut]);
    assert_eq!(host.partition().log().start_offset(), 2);
}

#[test]
fn closing_and_a_failed_directory_complete_the_delayed_writes() {
    let [mut closed, mut failed] = [Host::new(1), Host::new(1)];
    for host in [&mut closed, &mut failed] {
        host.apply_registration(1, (0, 0), &[1, 2]);
        host.append(1, ACKS_ALL);
    }
    closed.manager.close();
    assert_eq!(closed.responses(), [ErrorCode::NotLeaderOrFollower]);
    failed.manager.remove(failed.key, RemovalReason::StorageFailure);
    assert_eq!(failed.responses(), [ErrorCode::KafkaStorageError]);
}

#[test]
fn read_committed_stops_at_the_last_stable_offset() {
    let mut host = Host::new(1);
    host.apply_registration(1, (0, 0), &[1]);
    host.append(9, Acks::Leader);
    for (last_stable_offset, end) in [(Some(4), 4), (Some(99), 9), (None, 9)] {
        let fetch = ConsumerFetch {
            fetch_offset: 1,
            current_leader_epoch: None,
            last_fetched_epoch: None,
            rack: None,
            last_stable_offset,
        };
        let read = host.manager.consumer_fetch(host.key, &fetch).unwrap();
        assert_eq!(read.data, FetchData::Records(1..end));
    }
}

#[test]
fn a_follower_whose_next_records_are_in_tiered_storage_backs_off() {
    let mut host = Host::new(1);
    host.apply_registration(2, (0, 0), &[2]);
    let mut moved = response(-1, -1);
    moved.error = ErrorCode::OffsetMovedToTieredStorage;
    host.fetch_from_leader(moved, &[]);
    assert!(host.manager.begin_fetch(2, host.now).is_none());
    host.advance(host.manager.config().replica_fetch_backoff_ms);
    assert!(host.manager.begin_fetch(2, host.now).is_some());
}
