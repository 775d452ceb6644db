//! Observability of a replica: stats, `tracing` events and config validation errors.

use crate::events::events;
use crate::follower::{control_batch, diverging, fetched_records, truncate};
use crate::host::{Host, config, key, voter};
use crate::peers::fetch_request;
use crate::random::ZeroRandom;
use kafka_coordination::kraft::log::ControlRecord;
use kafka_coordination::kraft::message::RemoveVoter;
use kafka_coordination::kraft::voter_changes::ChangeConfig;
use kafka_coordination::kraft::voters::{Endpoints, ListenerName, VoterSet};
use kafka_coordination::kraft::{ReplicaConfig, ReplicaConfigError, ReplicaRole};

fn info_events(run: impl FnOnce()) -> Vec<String> {
    events(run).iter().filter_map(|event| Some(event.strip_prefix("INFO ")?.to_owned())).collect()
}

#[test]
fn an_election_and_a_resignation_are_logged_and_counted() {
    let mut host = Host::unattached();
    let logged = info_events(|| host.elect(&[2]));
    assert_eq!(logged, ["election started epoch=6", "leader elected epoch=6 leader_id=1"]);
    // Voter 2's fetch advances the high watermark, and observer 4 fetches too.
    host.serve_fetch(&fetch_request(2, (13, 6), 6));
    host.serve_fetch(&fetch_request(4, (13, 6), 6));
    let stats = host.replica.stats();
    assert_eq!((stats.role, stats.epoch, stats.leader_id), (ReplicaRole::Leader, 6, Some(1)));
    assert_eq!((stats.high_watermark, stats.log_end_offset), (13, 13));
    assert_eq!((stats.voters, stats.observers), (3, 1));
    assert_eq!((stats.elections, stats.leader_changes, stats.truncations), (1, 1, 0));

    // No majority fetches within the check-quorum timeout.
    assert_eq!(info_events(|| host.advance(3_000)), ["leader resigned epoch=6"]);
    let stats = host.replica.stats();
    assert_eq!((stats.observers, stats.delayed_fetches, stats.leader_changes), (0, 0, 1));
}

#[test]
fn only_a_new_leader_counts_as_a_leader_change() {
    let mut host = Host::follower();
    host.advance(2_000);
    assert_eq!((host.replica.role(), host.leader_id()), (ReplicaRole::Prospective, Some(2)));
    assert!(host.grants_vote(0, 6, (10, 4), false));
    assert_eq!(host.replica.stats().leader_changes, 0);
    host.begin_quorum_epoch(0, 6);
    assert_eq!((host.leader_id(), host.replica.stats().leader_changes), (Some(0), 1));
}

#[test]
fn a_follower_logs_voter_changes_and_truncations_but_not_fetches() {
    let mut host = Host::follower();
    assert_eq!(info_events(|| host.fetch(2, fetched_records(Vec::new(), 5))), [""; 0]);
    let voters = ControlRecord::Voters(VoterSet::new([1, 2].map(voter)));
    let logged =
        info_events(|| host.fetch(2, fetched_records(vec![control_batch(10, 5, vec![voters])], 5)));
    let [one, two, three] = [1, 2, 3].map(key);
    assert_eq!(logged, [format!("voters changed offset=10 voters=[{one}, {two}]")]);
    assert_eq!(host.replica.stats().voters, 2);

    host.fetch(2, diverging(10, 4));
    let logged = info_events(|| assert_eq!(truncate(&mut host), 10));
    let restored = format!("voters changed offset=-1 voters=[{one}, {two}, {three}]");
    assert_eq!(logged, ["log truncated from=11 to=10", &restored]);
    let stats = host.replica.stats();
    assert_eq!((stats.voters, stats.truncations, stats.elections), (3, 1, 0));
}

#[test]
fn a_leader_logs_the_voter_that_it_removes() {
    let mut host = Host::leader();
    host.serve_fetch(&fetch_request(2, (13, 6), 6));
    let request = RemoveVoter { cluster_id: None, voter: key(3) };
    let logged = info_events(|| {
        let id = host.request_id();
        host.replica.handle_remove_voter(id, &request, &mut ZeroRandom, host.now);
        host.tick();
    });
    assert_eq!(logged, [format!("voters changed offset=13 voters=[{}, {}]", key(1), key(2))]);
}

#[test]
fn a_quorum_config_is_validated_without_a_replica() {
    let mut quorum = config().quorum;
    quorum.fetch_timeout_ms = 1;
    assert_eq!(quorum.validate(), Ok(()));
    quorum.fetch_timeout_ms = 0;
    let error = ReplicaConfigError::OutOfRange { name: "fetch_timeout_ms", value: 0, min: 1 };
    assert_eq!(quorum.validate(), Err(error));
}

#[test]
fn validate_rejects_invalid_configs() {
    let error = |change: fn(&mut ReplicaConfig)| {
        let mut config = config();
        change(&mut config);
        config.validate().err().map(|error| match error {
            ReplicaConfigError::OutOfRange { name, .. } => name.to_owned(),
            other => format!("{other:?}"),
        })
    };
    assert_eq!(error(|_| {}), None);
    assert_eq!(error(|it| it.fetch_max_wait_ms = 1_999), None);
    assert_eq!(error(|it| it.quorum.local_id = Some(-1)).unwrap(), "local_id");
    assert_eq!(error(|it| it.quorum.election_timeout_ms = 0).unwrap(), "election_timeout_ms");
    assert_eq!(error(|it| it.quorum.fetch_timeout_ms = 500).unwrap(), "fetch_timeout_ms");
    assert_eq!(error(|it| it.request_timeout_ms = 500).unwrap(), "request_timeout_ms");
    assert_eq!(error(|it| it.fetch_max_bytes = 0).unwrap(), "fetch_max_bytes");
    assert_eq!(error(|it| it.fetch_snapshot_max_bytes = -1).unwrap(), "fetch_snapshot_max_bytes");
    assert_eq!(error(|it| it.max_batch_bytes = 61).unwrap(), "max_batch_bytes");
    assert_eq!(error(|it| it.max_batches = 0).unwrap(), "max_batches");
    assert_eq!(error(|it| it.quorum.local_endpoints = Endpoints::empty()).unwrap(), "NoEndpoint");
    let broker = |it: &mut ReplicaConfig| {
        (it.can_become_voter, it.quorum.local_endpoints) = (false, Endpoints::empty());
    };
    assert_eq!(error(broker), None);
    assert_eq!(
        error(|it| (it.auto_join, it.can_become_voter) = (true, false)).unwrap(),
        "AutoJoin"
    );

    let change_config = ChangeConfig::new("cluster", ListenerName::new("CONTROLLER"));
    assert_eq!(change_config.validate(), Ok(()));
    change_config.with_request_timeout_ms(0).validate().unwrap_err();
}
