//! With librdkafka, which retries by itself.

use kafka_coordination_test_broker::{ApiKey, ErrorCode, Fault, TestBroker};
use kafka_coordination_test_broker_clients::checks::CHECKS;
use kafka_coordination_test_broker_clients::{
    Application, Result, TIMEOUT, TOPIC, await_deliveries, next, position, send, write,
};
use rdkafka::Offset;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer as _};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::producer::{FutureProducer, Producer as _};
use std::time::{Duration, Instant};

const VALUES: [&str; 5] = ["a", "b", "c", "d", "e"];
const HOUR: Duration = Duration::from_secs(3_600);

fn start() -> (TestBroker, Application) {
    let broker = TestBroker::start();
    broker.create_topic(TOPIC, 1);
    let application = Application::new(&broker.bootstrap_servers());
    (broker, application)
}

/// Each record is a batch, and up to five are in flight.
fn idempotent(application: &Application) -> Application {
    application.with("enable.idempotence", "true").with("batch.num.messages", "1")
}

#[track_caller]
fn wait_until(condition: impl Fn() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < TIMEOUT, "the condition was not met in time");
        std::thread::sleep(Duration::from_millis(1));
    }
}

fn error_code<T: std::fmt::Debug>(result: Result<T>) -> Option<RDKafkaErrorCode> {
    result.unwrap_err().downcast::<KafkaError>().unwrap().rdkafka_error_code()
}

#[test]
fn the_checks_of_an_application_pass() {
    std::thread::scope(|threads| {
        for (name, check) in CHECKS {
            threads.spawn(move || {
                let (_broker, application) = start();
                check(&application).expect(name);
            });
        }
    });
}

#[test]
fn an_idempotent_producer_whose_first_batch_fails_has_each_record_stored_once() -> Result {
    let (broker, application) = start();
    let producer = idempotent(&application).create()?;
    // The delay lets the other batches get in flight behind the first. A request gets one fault, so a
    // condition holds this one back.
    let fault = Fault::fail(ApiKey::Produce, ErrorCode::NotEnoughReplicas);
    broker.inject(fault.when(|_, _| {
        std::thread::sleep(Duration::from_millis(200));
        true
    }));
    write(&producer, &VALUES)?;
    assert_eq!(application.read_all()?, VALUES);
    assert!(broker.request_count(ApiKey::Produce) > VALUES.len() + 1, "no later batch was retried");
    Ok(())
}

#[test]
fn an_idempotent_producer_has_each_record_stored_once_through_any_fault_of_any_batch() -> Result {
    for skipped in [0, 2, 4] {
        for fault in [
            Fault::fail(ApiKey::Produce, ErrorCode::NotLeaderOrFollower),
            Fault::delay(ApiKey::Produce, Duration::from_millis(50)),
            Fault::lose_request(ApiKey::Produce),
            Fault::lose_response(ApiKey::Produce),
        ] {
            let (broker, application) = start();
            let name = format!("{fault:?}, after {skipped}");
            broker.inject(fault.skip(skipped));
            idempotent(&application).write(&VALUES)?;
            assert_eq!(application.read_all()?, VALUES, "{name}");
        }
    }
    Ok(())
}

#[test]
fn a_fatal_error_fails_its_record_and_no_later_one() -> Result {
    let (broker, application) = start();
    let producer = idempotent(&application).create()?;
    broker.inject(Fault::fail(ApiKey::Produce, ErrorCode::MessageTooLarge));
    assert_eq!(error_code(write(&producer, &["a"])), Some(RDKafkaErrorCode::MessageSizeTooLarge));
    write(&producer, &["b"])?;
    assert_eq!(application.read_all()?, ["b"]);
    Ok(())
}

#[test]
fn a_lost_response_duplicates_a_record_without_idempotence() -> Result {
    let (broker, application) = start();
    broker.inject(Fault::lose_response(ApiKey::Produce));
    application.write(&["a"])?;
    assert_eq!(application.read_all()?, ["a", "a"]);
    Ok(())
}

#[test]
fn a_delayed_batch_is_not_overtaken() -> Result {
    let (broker, application) = start();
    let producer = application.with("batch.num.messages", "1").create()?;
    broker.inject(Fault::delay(ApiKey::Produce, HOUR));
    let deliveries = send(&producer, &VALUES)?;
    wait_until(|| broker.request_count(ApiKey::Produce) == 1);
    assert_eq!(application.read_all()?, [""; 0]);
    broker.advance_clock(HOUR);
    await_deliveries(deliveries)?;
    assert_eq!(application.read_all()?, VALUES);
    Ok(())
}

#[test]
fn a_consumer_gets_the_errors_of_a_fetch_and_a_commit() -> Result {
    let (broker, application) = start();
    application.write(&["a"])?;
    broker.inject(Fault::fail(ApiKey::Fetch, ErrorCode::TopicAuthorizationFailed));
    broker.inject(Fault::fail(ApiKey::OffsetCommit, ErrorCode::OffsetMetadataTooLarge));
    let member = application.subscribe(TOPIC)?;
    let error = next(&member).unwrap_err().rdkafka_error_code();
    assert_eq!(error, Some(RDKafkaErrorCode::TopicAuthorizationFailed));
    assert_eq!(next(&member)?, "a");

    let error = member.commit_consumer_state(CommitMode::Sync).unwrap_err().rdkafka_error_code();
    assert_eq!(error, Some(RDKafkaErrorCode::OffsetMetadataTooLarge));
    assert_eq!(
        member.committed(TIMEOUT)?.to_topic_map(),
        position(Offset::Invalid)?.to_topic_map()
    );
    Ok(())
}

#[test]
fn a_group_and_a_transaction_retry_each_of_their_requests() -> Result {
    use ApiKey::{
        AddOffsetsToTxn, AddPartitionsToTxn, EndTxn, FindCoordinator, InitProducerId, JoinGroup,
        OffsetFetch, SyncGroup, TxnOffsetCommit,
    };
    let (broker, application) = start();
    application.write(&["a"])?;
    let of_groups = [FindCoordinator, JoinGroup, SyncGroup, OffsetFetch, TxnOffsetCommit];
    for api in
        of_groups.into_iter().chain([InitProducerId, AddPartitionsToTxn, AddOffsetsToTxn, EndTxn])
    {
        broker.inject(Fault::fail(api, ErrorCode::CoordinatorLoadInProgress));
    }
    broker.inject(Fault::fail(ApiKey::ListOffsets, ErrorCode::NotLeaderOrFollower));
    let member = application.subscribe(TOPIC)?;
    assert_eq!(next(&member)?, "a");

    let producer: FutureProducer = application.with("transactional.id", "copier").create()?;
    producer.init_transactions(TIMEOUT)?;
    producer.begin_transaction()?;
    write(&producer, &["b"])?;
    let offsets = position(Offset::Offset(1))?;
    producer.send_offsets_to_transaction(&offsets, &member.group_metadata().unwrap(), TIMEOUT)?;
    producer.commit_transaction(TIMEOUT)?;
    assert_eq!(application.read_all()?, ["a", "b"]);
    assert_eq!(member.committed(TIMEOUT)?.to_topic_map(), offsets.to_topic_map());
    Ok(())
}

#[test]
fn a_producer_and_a_group_go_on_after_a_restart() -> Result {
    let (broker, application) = start();
    let producer = idempotent(&application).create()?;
    write(&producer, &["a"])?;
    let member = application.subscribe(TOPIC)?;
    assert_eq!(next(&member)?, "a");
    member.commit_consumer_state(CommitMode::Sync)?;
    drop(member);

    broker.stop();
    let deliveries = send(&producer, &["b"])?;
    assert!(producer.flush(Duration::from_millis(200)).is_err());
    broker.restart();
    await_deliveries(deliveries)?;
    assert_eq!(next(&application.subscribe(TOPIC)?)?, "b");
    assert_eq!(application.read_all()?, ["a", "b"]);
    Ok(())
}

#[test]
fn a_moved_clock_aborts_a_transaction() -> Result {
    let (broker, application) = start();
    let producer: FutureProducer = application.with("transactional.id", "copier").create()?;
    producer.init_transactions(TIMEOUT)?;
    producer.begin_transaction()?;
    write(&producer, &["open"])?;
    application.write(&["behind"])?;
    assert_eq!(application.read_all()?, [""; 0]);
    broker.advance_clock(HOUR);
    assert_eq!(application.read_all()?, ["behind"]);
    assert!(producer.commit_transaction(TIMEOUT).is_err());
    Ok(())
}

#[test]
fn a_moved_clock_expires_only_the_records_that_were_written_before() -> Result {
    let broker = TestBroker::start();
    broker.create_topic_with_configs(TOPIC, 1, &[("retention.ms", "3600000")]);
    let application = Application::new(&broker.bootstrap_servers());
    application.write(&["old"])?;
    broker.advance_clock(2 * HOUR);
    assert_eq!(application.read_all()?, [""; 0]);
    // Its timestamp is two hours behind the broker's clock, but retention counts from its write too.
    application.write(&["new"])?;
    broker.advance_clock(Duration::from_secs(1));
    assert_eq!(application.read_all()?, ["new"]);
    Ok(())
}

#[test]
fn a_moved_clock_lets_a_regular_expression_find_a_new_topic() -> Result {
    let broker = TestBroker::start();
    broker.create_topic("older", 1);
    let application = Application::new(&broker.bootstrap_servers());
    let member = application.with("group.protocol", "consumer").subscribe("^o.*")?;
    wait_until(|| {
        assert!(member.poll(Duration::ZERO).is_none());
        member.assignment().unwrap().count() == 1
    });
    broker.create_topic(TOPIC, 1);
    application.write(&["a"])?;
    broker.advance_clock(Duration::from_secs(11));
    assert_eq!(next(&member)?, "a");
    Ok(())
}

#[test]
fn a_write_waits_while_the_storage_fails() -> Result {
    let (broker, application) = start();
    let producer: FutureProducer =
        idempotent(&application).with("request.timeout.ms", "100").create()?;
    write(&producer, &["a"])?;
    broker.fail_storage();
    let deliveries = send(&producer, &["b"])?;
    wait_until(|| broker.storage_failure_count() > 0);
    // The request times out, and the producer sends it again.
    let requests = broker.request_count(ApiKey::Produce);
    wait_until(|| broker.request_count(ApiKey::Produce) > requests);
    assert!(producer.in_flight_count() > 0);
    broker.restore_storage();
    await_deliveries(deliveries)?;
    assert_eq!(application.read_all()?, ["a", "b"]);
    Ok(())
}

#[test]
fn a_client_that_has_not_logged_in_reads_and_writes_nothing() -> Result {
    let broker = TestBroker::builder().user("alice", "secret").start();
    broker.create_topic(TOPIC, 1);
    let anonymous = Application::new(&broker.bootstrap_servers());
    let sasl =
        anonymous.with("security.protocol", "SASL_PLAINTEXT").with("sasl.mechanism", "PLAIN");
    let alice = sasl.with("sasl.username", "alice").with("sasl.password", "secret");
    alice.write(&["a"])?;

    let guessing = alice.with("sasl.password", "guess");
    let error = next(&guessing.assign()?).unwrap_err().rdkafka_error_code();
    assert_eq!(error, Some(RDKafkaErrorCode::Authentication));
    for intruder in [anonymous, guessing] {
        let written = intruder.with("message.timeout.ms", "1000").write(&["intruder"]);
        assert_eq!(error_code(written), Some(RDKafkaErrorCode::MessageTimedOut));
        let consumer = intruder.assign()?;
        assert!(consumer.fetch_metadata(None, Duration::from_secs(1)).is_err());
        assert!(!matches!(consumer.poll(Duration::from_millis(200)), Some(Ok(_))));
    }
    assert_eq!(alice.read_all()?, ["a"]);
    Ok(())
}

#[test]
fn a_client_of_the_second_listener_stays_there() -> Result {
    let (mut broker, first) = start();
    let address = broker.add_listener("127.0.0.1:0", ("127.0.0.1", 0));
    first.write(&["a"])?;
    let member: BaseConsumer = Application::new(&address.to_string()).subscribe(TOPIC)?;
    assert_eq!(next(&member)?, "a");
    assert_eq!(
        member.fetch_metadata(None, TIMEOUT)?.brokers()[0].port(),
        i32::from(address.port())
    );
    Ok(())
}
