//! A mistake in a test makes it panic, with the reason.

use crate::client::Client;
use kafka_coordination_test_broker::{ApiKey, ErrorCode, Fault, TestBroker};
use std::cell::Cell;
use std::panic;

#[test]
#[should_panic = "LoseRequest for 1 more Metadata, created at"]
fn a_fault_that_fires_too_seldom() {
    let broker = TestBroker::start();
    broker.inject(Fault::lose_request(ApiKey::Metadata).times(2));
    assert_eq!(Client::new(broker.address()).topics(), None);
}

#[test]
#[should_panic = "these faults have not fired"]
fn a_repeated_fault_that_is_cleared_before_it_fires() {
    let broker = TestBroker::start();
    broker.inject(Fault::lose_response(ApiKey::Produce).repeat());
    broker.clear_faults();
}

#[test]
#[should_panic = "the test's own failure"]
fn a_fault_that_has_not_fired_does_not_hide_the_failure_of_its_test() {
    let broker = TestBroker::start();
    broker.inject(Fault::lose_response(ApiKey::Produce));
    panic!("the test's own failure");
}

#[test]
#[should_panic = "If the test has returned early through `?`"]
fn a_fault_that_has_not_fired_points_to_an_early_return() {
    TestBroker::start().inject(Fault::lose_response(ApiKey::Produce));
}

#[test]
#[should_panic = "If the test has returned early through `?`"]
fn a_storage_failure_that_nothing_has_met_points_to_an_early_return() {
    TestBroker::start().fail_storage();
}

#[test]
fn a_panic_names_the_line_of_the_test() {
    thread_local!(static FILE: Cell<String> = Cell::default());
    let report = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        FILE.set(info.location().unwrap().file().into());
        report(info);
    }));
    let mistakes: [fn(&mut TestBroker); 4] = [
        |it| it.restart(),
        |it| it.create_topic("orders", 1),
        |it| it.restore_storage(),
        |it| _ = it.add_listener("127.0.0.1:0", ("", 0)),
    ];
    for (index, mistake) in mistakes.into_iter().enumerate() {
        let result = panic::catch_unwind(|| {
            let mut broker = TestBroker::start();
            broker.fail_storage();
            mistake(&mut broker);
        });
        assert!(result.is_err());
        assert_eq!(FILE.take(), file!(), "{index}");
    }
}

#[test]
#[should_panic = "Metadata cannot fail with an error code"]
fn an_api_that_cannot_fail() {
    drop(Fault::fail(ApiKey::Metadata, ErrorCode::LeaderNotAvailable));
}

#[test]
#[should_panic = "cannot fail with the error code NONE"]
fn a_failure_without_an_error() {
    drop(Fault::fail(ApiKey::Produce, ErrorCode::None));
}

#[test]
#[should_panic = "at least once"]
fn a_fault_for_no_request() {
    drop(Fault::lose_request(ApiKey::Produce).times(0));
}

#[test]
#[should_panic = "a thread of the test broker has panicked"]
fn a_condition_that_panics() {
    let broker = TestBroker::start();
    broker.inject(Fault::lose_request(ApiKey::Metadata).when(|_, _| panic!("in a condition")));
    assert_eq!(Client::new(broker.address()).topics(), None);
}

#[test]
#[should_panic = "no request to the storage has failed"]
fn a_storage_failure_that_nothing_meets() {
    TestBroker::start().fail_storage();
}

#[test]
#[should_panic = "cannot start while its storage fails"]
fn a_restart_on_a_failing_storage() {
    let broker = TestBroker::start();
    broker.fail_storage();
    broker.restart();
}

#[test]
#[should_panic = "storage is failing"]
fn a_topic_on_a_failing_storage() {
    let broker = TestBroker::start();
    broker.fail_storage();
    broker.create_topic("orders", 1);
}

#[test]
#[should_panic = "the test broker is stopped"]
fn a_topic_on_a_stopped_broker() {
    let broker = TestBroker::start();
    broker.stop();
    broker.create_topic("orders", 1);
}

#[test]
#[should_panic = "the topic orders cannot be created: Unknown topic config name: retention"]
fn a_topic_with_an_unknown_config() {
    TestBroker::start().create_topic_with_configs("orders", 1, &[("retention", "1")]);
}

#[test]
#[should_panic = "the config default_partitions is invalid"]
fn an_invalid_config() {
    drop(TestBroker::builder().config(|it| it.default_partitions = 0).start());
}

#[test]
#[should_panic = "the advertised address is invalid"]
fn a_listener_without_a_host() {
    TestBroker::start().add_listener("127.0.0.1:0", ("", 0));
}
