//! Results that arrive after their partition was reopened, or after their manager was replaced.

use crate::host::{ACKS_ALL, Host, ID, batch, response};
use kafka_coordination::partition::{
    LogState, LogWriteError, RemovalReason, ReplicaManager, ReplicationConfig,
};
use kafka_coordination::{ErrorCode, Monotonic, TopicId, TopicIdPartition};

fn reopen(host: &mut Host) {
    host.manager.remove(host.key, RemovalReason::NotReplica);
    host.key = host.manager.open(ID, "orders".into(), LogState::default(), 1).unwrap();
}

fn replace_manager(host: &mut Host) {
    host.now = host.now.saturating_add(1);
    host.manager = ReplicaManager::new(ReplicationConfig::default(), 1, host.now).unwrap();
    host.key = host.manager.open(ID, "orders".into(), LogState::default(), 1).unwrap();
    (1..=3).for_each(|id| host.set_fenced(id, false));
}

#[test]
fn an_append_to_an_earlier_log_is_superseded() {
    for replace in [reopen, replace_manager] {
        let mut host = Host::new(1);
        host.apply_registration(1, (0, 0), &[1]);
        let stale = host.manager.begin_append(host.key, ACKS_ALL, None).unwrap();
        replace(&mut host);
        host.apply_registration(1, (0, 0), &[1]);
        assert_eq!(host.manager.appended(stale, 5, host.now), Err(LogWriteError::Superseded));
    }
}

#[test]
fn a_fetch_response_for_an_earlier_log_is_ignored() {
    for replace in [reopen, replace_manager] {
        let mut host = Host::new(1);
        host.apply_registration(2, (0, 0), &[2]);
        let (stale, _) = host.manager.begin_fetch(2, host.now).unwrap();
        replace(&mut host);
        host.apply_registration(2, (0, 0), &[2]);

        let (manager, now) = (&mut host.manager, host.now);
        // The manager that has sent the stale fetch waits for its response.
        let current = manager.begin_fetch(2, now).map(|(fetch, _)| fetch);
        let batches = [batch(7, 9, 0)];
        let update = manager.handle_fetch_response(&stale, host.key, &response(0, 9), batches, now);
        assert!(update.is_none(), "{update:?}");
        manager.finish_fetch(stale, ErrorCode::None, now);
        assert_eq!(manager.begin_fetch(2, now).is_some(), current.is_none(), "one fetch in flight");
    }
}

#[test]
fn the_rejection_of_an_earlier_isr_proposal_is_not_taken_for_the_current_one() {
    for replace in [reopen, replace_manager] {
        let mut host = Host::new(1);
        host.apply_registration(1, (0, 0), &[1]);
        host.fetch(2, 0);
        let stale = host.take_alter_partition().unwrap().id;
        replace(&mut host);
        host.apply_registration(1, (0, 0), &[1]);
        host.fetch(3, 0);
        let current = host.take_alter_partition();

        let rejection = [(ID, Err(ErrorCode::IneligibleReplica))];
        host.manager.handle_alter_partition_response(stale, rejection, host.now);
        assert_eq!(host.partition().has_pending_isr_change(), current.is_some());
        assert_eq!(host.manager.stats().failed_isr_updates, 0);
    }
}

#[test]
fn a_key_matches_no_other_partition_of_a_manager_that_was_created_at_the_same_time() {
    let host = Host::new(1);
    for id in [
        TopicIdPartition::new(TopicId::from_u128(8), 0),
        TopicIdPartition::new(TopicId::from_u128(7), 1),
    ] {
        let mut other = ReplicaManager::new(ReplicationConfig::default(), 1, host.now).unwrap();
        other.open(id, "orders".into(), LogState::default(), 1).unwrap();
        assert!(other.partition(host.key).is_none(), "{id:?}");
    }
}

/// A host may send the id as the request's correlation id.
#[test]
fn the_id_of_an_alter_partition_request_fits_a_correlation_id() {
    for millis in [-1, 5_000, 1_800_000_000_000, i64::MAX / 2] {
        let mut host = Host::new(1);
        host.now = Monotonic::from_millis(millis);
        replace_manager(&mut host);
        host.apply_registration(1, (0, 0), &[1]);
        host.fetch(2, 0);
        i32::try_from(host.take_alter_partition().unwrap().id.0).unwrap();
    }
}
