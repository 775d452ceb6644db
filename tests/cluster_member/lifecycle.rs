//! The broker lifecycle: its invariants, `tracing` events, config validation, `meta.properties` and
//! the clean shutdown file.
//!
//! | | invariant |
//! | --- | --- |
//! | CM-9 | at most one request is in flight; until shutdown, one is in flight or due within the heartbeat interval |
//! | CM-10 | the broker state only moves forward; `want_fence` is set exactly until the broker is ready |
//! | CM-11 | a heartbeat reports the last published metadata offset |

use crate::events::events;
use crate::large_cluster::{records, topic_id, value};
use crate::metadata_log::batch;
use kafka_coordination::lifecycle::{
    AdvertisedListener, BrokerLifecycle, BrokerState, CleanShutdown, HeartbeatResponse,
    LifecycleConfig, LifecycleEffect, MetaProperties, Registration, directory_assignments,
};
use kafka_coordination::metadata::record::{FeatureLevelRecord, RegisterBrokerRecord};
use kafka_coordination::metadata::{MetadataLoader, SecurityProtocol};
use kafka_coordination::{ErrorCode, LogDirectoryId, Monotonic, RequestId, SeededRandom};
use proptest::prelude::*;

const DIRECTORY: LogDirectoryId = LogDirectoryId::from_u128(1_000);
const START: Monotonic = Monotonic::from_millis(0);

fn config() -> LifecycleConfig {
    let mut registration = Registration::new(1, "cluster", &mut SeededRandom::new(1));
    registration.listeners.push(AdvertisedListener::new("A", "b1", 9092, SecurityProtocol::Ssl));
    registration.directories.push(DIRECTORY);
    LifecycleConfig::new(registration)
}

proptest! {
    #![proptest_config(crate::seed::cases(256))]

    #[test]
    fn the_lifecycle_invariants_hold_for_any_inputs(
        inputs in prop::collection::vec((0..40_u8, any::<[bool; 3]>(), 0..3_000_i64), 0..200),
    ) {
        let mut lifecycle = BrokerLifecycle::start(config(), START).unwrap();
        let (mut now, mut state, mut is_ready, mut offset) = (START, BrokerState::Starting, false, -1);
        let mut in_flight: Option<RequestId> = None;
        for (input, [is_caught_up, is_fenced, should_shut_down], number) in inputs {
            while let Some(effect) = lifecycle.poll_effect() {
                match effect {
                    LifecycleEffect::Register { request } => prop_assert!(in_flight.replace(request).is_none(), "CM-9"),
                    LifecycleEffect::Heartbeat { request, heartbeat } => {
                        prop_assert!(in_flight.replace(request).is_none(), "CM-9");
                        prop_assert_eq!(heartbeat.want_fence, !is_ready, "CM-10");
                        prop_assert_eq!(heartbeat.metadata_offset, offset, "CM-11");
                    }
                    _ => {}
                }
            }
            prop_assert!(std::mem::replace(&mut state, lifecycle.state()) <= state, "CM-10");
            if state == BrokerState::ShuttingDown {
                prop_assert_eq!(lifecycle.next_deadline(), None);
            } else if in_flight.is_none() {
                // A request is due within the heartbeat interval, unless the registration times
                // out.
                let mut later = lifecycle.clone();
                later.handle_timeout(now.saturating_add(2_000));
                let requests_sent = |it: &BrokerLifecycle| it.stats().registrations + it.stats().heartbeats;
                prop_assert!(requests_sent(&later) > requests_sent(&lifecycle) || later.state() > state, "CM-9");
                prop_assert!(lifecycle.next_deadline().is_some_and(|at| at <= now.saturating_add(2_000)));
            }
            match input {
                0..20 => {
                    // Includes responses to an unknown request id, and responses of the wrong API.
                    let request = in_flight.take_if(|_| input > 0).unwrap_or(RequestId(u64::MAX));
                    let result = if input < 4 { Err(ErrorCode::StaleBrokerEpoch) } else { Ok(number) };
                    lifecycle.handle_registration_response(request, result, now);
                    lifecycle.handle_heartbeat_response(request, result.map(|_| HeartbeatResponse::new(is_caught_up, is_fenced, should_shut_down)), now);
                }
                20..32 => {
                    now = now.saturating_add(number);
                    lifecycle.handle_timeout(now);
                }
                32 | 33 => {
                    offset += number;
                    lifecycle.published(offset, 33);
                }
                34 | 35 => {
                    is_ready = true;
                    lifecycle.ready(now);
                }
                36 => lifecycle.register_again(now),
                37 => lifecycle.directory_failed(DIRECTORY, now),
                38 => lifecycle.cordon(&[DIRECTORY], now),
                _ if is_caught_up => lifecycle.shut_down(now),
                _ => {}
            }
        }
    }
}

#[test]
fn a_rejected_and_a_successful_broker_registration_are_logged() {
    let mut lifecycle = BrokerLifecycle::start(config(), START).unwrap();
    let logged = events(|| {
        let rejection = Err(ErrorCode::DuplicateBrokerRegistration);
        lifecycle.handle_registration_response(RequestId(0), rejection, START);
        let now = START.saturating_add(2_000);
        lifecycle.handle_timeout(now);
        lifecycle.handle_registration_response(RequestId(1), Ok(5), now);
    });
    assert_eq!(
        logged,
        [
            "WARN a request to the controller failed api=\"BrokerRegistration\" \
             error=DUPLICATE_BROKER_REGISTRATION",
            "INFO registered broker=1 epoch=5",
        ]
    );
}

#[test]
fn responses_to_an_earlier_incarnation_are_ignored() {
    let next_request = |lifecycle: &mut BrokerLifecycle| {
        let request = std::iter::from_fn(|| lifecycle.poll_effect()).find_map(|it| match it {
            LifecycleEffect::Register { request } | LifecycleEffect::Heartbeat { request, .. } => {
                Some(request)
            }
            _ => None,
        });
        request.unwrap()
    };
    let mut earlier = BrokerLifecycle::start(config(), START).unwrap();
    let stale_registration = next_request(&mut earlier);
    earlier.handle_registration_response(stale_registration, Ok(5), START);
    let stale_heartbeat = next_request(&mut earlier);

    let now = START.saturating_add(1);
    let mut lifecycle = BrokerLifecycle::start(config(), now).unwrap();
    let registration = next_request(&mut lifecycle);
    lifecycle.handle_registration_response(stale_registration, Ok(5), now);
    assert_eq!(lifecycle.epoch(), None);
    lifecycle.handle_registration_response(registration, Ok(6), now);
    assert_eq!(lifecycle.epoch(), Some(6));

    let heartbeat = next_request(&mut lifecycle);
    let caught_up = Ok(HeartbeatResponse::new(true, true, false));
    lifecycle.handle_heartbeat_response(stale_heartbeat, caught_up, now);
    assert_eq!(lifecycle.state(), BrokerState::Starting);
    lifecycle.handle_heartbeat_response(heartbeat, caught_up, now);
    assert_eq!(lifecycle.state(), BrokerState::Recovery);
}

#[test]
fn unfencing_fencing_and_controlled_shutdown_are_logged() {
    let mut lifecycle = BrokerLifecycle::start(config(), START).unwrap();
    lifecycle.handle_registration_response(RequestId(0), Ok(5), START);
    let respond = |lifecycle: &mut BrokerLifecycle, id, is_fenced, should_shut_down| {
        let response = HeartbeatResponse::new(true, is_fenced, should_shut_down);
        events(|| lifecycle.handle_heartbeat_response(RequestId(id), Ok(response), START))
    };
    let entered = |state| [format!("INFO the broker's state changed broker=1 state={state}")];

    assert_eq!(respond(&mut lifecycle, 1, true, false), entered("Recovery"));
    lifecycle.ready(START);
    assert_eq!(respond(&mut lifecycle, 2, false, false), entered("Running"));
    lifecycle.handle_timeout(lifecycle.next_deadline().unwrap());
    assert_eq!(respond(&mut lifecycle, 3, true, false), ["INFO the broker is fenced broker=1"]);
    assert_eq!(events(|| lifecycle.shut_down(START)), entered("PendingControlledShutdown"));
    assert_eq!(respond(&mut lifecycle, 4, true, true), entered("ShuttingDown"));
}

#[test]
fn invalid_configs_are_rejected() {
    let changes: [fn(&mut LifecycleConfig); 7] = [
        |it| it.heartbeat_interval_ms = 0,
        |it| it.registration.broker_id = -1,
        |it| it.registration.listeners.clear(),
        |it| it.registration.listeners[0].name = "lower".into(),
        |it| it.registration.directories.push(DIRECTORY),
        |it| it.registration.directories.push(LogDirectoryId::LOST),
        |it| it.registration.features[0].levels = 7..=34,
    ];
    for change in changes {
        let mut config = config();
        change(&mut config);
        assert!(BrokerLifecycle::start(config, START).is_err());
    }
}

#[test]
fn an_image_reveals_unsupported_features_wrong_directory_assignments_and_missing_directories() {
    let mut lifecycle = BrokerLifecycle::start(config(), START).unwrap();
    lifecycle.handle_registration_response(RequestId(0), Ok(5), START);
    lifecycle.handle_heartbeat_response(
        RequestId(1),
        Ok(HeartbeatResponse::new(true, true, false)),
        START,
    );
    let incarnation_id = lifecycle.registration().incarnation_id;
    let mut values = records(1, 2);
    values.push(value(RegisterBrokerRecord { broker_id: 1, incarnation_id, ..Default::default() }));
    for name in ["group.version", "new.version"] {
        values.push(value(FeatureLevelRecord { name: name.into(), feature_level: 2 }));
    }
    let mut loader = MetadataLoader::new();
    loader.load_batches(&batch(0, 1, &values)).unwrap();
    let update = loader.publish().unwrap();
    let unsupported = lifecycle.registration().unsupported_features(update.image());
    assert_eq!(unsupported, [("group.version", 2), ("new.version", 2)]);
    // Broker 1 is the second replica of partition 0, whose directory is 101.
    let assignments = directory_assignments(&update, 1, |_| LogDirectoryId::from_u128(101));
    assert!(
        assignments
            .iter()
            .map(|it| (it.partition.topic_id, it.partition.partition))
            .eq([(topic_id(0), 1)])
    );
    lifecycle.handle_update(&update, START);
    assert_eq!(lifecycle.stats().registrations, 2);
}

#[test]
fn meta_properties_and_the_clean_shutdown_file_have_kafkas_format() {
    let file = "#\n#Thu Jan 01 00:00:00 UTC 2026\nnode.id=2\nversion=1\ncluster.id=q1Sh\n";
    let mut meta = MetaProperties::parse(file).unwrap();
    assert_eq!((meta.verify("q1Sh", 2), meta.directory_id), (Ok(()), None));
    assert!(meta.verify("q1Sh", 3).is_err() && meta.verify("other", 2).is_err());
    meta.directory_id = Some(DIRECTORY);
    let version_0 =
        meta.to_file().replace("node.id", "broker.id").replace("version=1", "version=0");
    assert_eq!(MetaProperties::parse(&version_0).as_ref(), Ok(&meta));
    assert_eq!(MetaProperties::parse(&meta.to_file()), Ok(meta));
    for line in ["version=0", "node.id=x", "directory.id=AAAAAAAAAAAAAAAAAAAAAQ"] {
        assert!(MetaProperties::parse(&format!("{file}{line}")).is_err(), "{line}");
    }

    let file = r#"{"version":0,"brokerEpoch":401}"#;
    let clean = CleanShutdown::parse(file);
    assert_eq!(clean.map(CleanShutdown::to_file).as_deref(), Some(file));
    assert!((0..file.len()).all(|length| CleanShutdown::parse(&file[..length]).is_none()));
    assert_eq!(CleanShutdown::previous_epoch([clean, clean]), Some(401));
    assert_eq!(CleanShutdown::previous_epoch([clean, None]), None);
    assert_eq!(
        CleanShutdown::previous_epoch([clean, Some(CleanShutdown { broker_epoch: 1 })]),
        None
    );
}

/// The id of the last request that the lifecycle sends by `now`, and whether it is a heartbeat.
fn request_at(lifecycle: &mut BrokerLifecycle, now: Monotonic) -> Option<(RequestId, bool)> {
    lifecycle.handle_timeout(now);
    let requests = std::iter::from_fn(|| lifecycle.poll_effect()).filter_map(|it| match it {
        LifecycleEffect::Register { request } => Some((request, false)),
        LifecycleEffect::Heartbeat { request, .. } => Some((request, true)),
        _ => None,
    });
    requests.last()
}

#[test]
fn after_any_error_of_the_controller_a_broker_keeps_its_state_and_repeats_the_request() {
    for error in ErrorCode::all().filter(|error| !error.is_none()) {
        let (mut lifecycle, mut now) = (BrokerLifecycle::start(config(), START).unwrap(), START);
        let mut states = Vec::new();
        while lifecycle.state() != BrokerState::ShuttingDown {
            let state = lifecycle.state();
            states.push(state);
            let (request, is_heartbeat) = request_at(&mut lifecycle, now).unwrap();
            if is_heartbeat {
                lifecycle.handle_heartbeat_response(request, Err(error), now);
            } else {
                lifecycle.handle_registration_response(request, Err(error), now);
            }
            assert_eq!(request_at(&mut lifecycle, now), None, "no backoff: {error}");
            now = now.saturating_add(2_000);
            let (request, is_retry_heartbeat) = request_at(&mut lifecycle, now).unwrap();
            assert_eq!((lifecycle.state(), is_retry_heartbeat), (state, is_heartbeat), "{error}");
            if is_heartbeat {
                let response = HeartbeatResponse::new(true, false, true);
                lifecycle.handle_heartbeat_response(request, Ok(response), now);
            } else {
                lifecycle.handle_registration_response(request, Ok(5), now);
            }
            now = now.saturating_add(2_000);
            if state == BrokerState::Running {
                lifecycle.shut_down(now);
            }
        }
        assert_eq!(states.len(), 5, "{states:?}");
    }
}

#[test]
fn no_error_of_the_controller_acknowledges_a_failed_directory() {
    for error in ErrorCode::all().filter(|error| !error.is_none()) {
        let mut lifecycle = BrokerLifecycle::start(config(), START).unwrap();
        let (request, _) = request_at(&mut lifecycle, START).unwrap();
        lifecycle.directory_failed(DIRECTORY, START);
        lifecycle.handle_registration_response(request, Ok(5), START);
        let (request, _) = request_at(&mut lifecycle, START).unwrap();
        lifecycle.handle_heartbeat_response(request, Err(error), START);
        lifecycle.handle_timeout(START.saturating_add(60_000));
        let mut effects = std::iter::from_fn(|| lifecycle.poll_effect());
        assert!(effects.any(|it| matches!(it, LifecycleEffect::Halt { .. })), "{error}");
    }
}
