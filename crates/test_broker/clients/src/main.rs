//! Prints the README's table of the test broker and librdkafka's mock cluster, and adds rows of times.
//! The reason for each failed check goes to the standard error.

use kafka_coordination_test_broker::TestBroker;
use kafka_coordination_test_broker_clients::checks::CHECKS;
use kafka_coordination_test_broker_clients::{Application, Result, TOPIC, next};
use rdkafka::mocking::MockCluster;
use std::any::Any;
use std::time::{Duration, Instant};

const ROUNDS: usize = 11;

/// Starts a broker with the topic. It runs until the first value is dropped.
type Start = fn() -> Result<(Box<dyn Any>, Application)>;

const BROKERS: [Start; 2] = [
    || {
        let broker = TestBroker::start();
        broker.create_topic(TOPIC, 1);
        let application = Application::new(&broker.bootstrap_servers());
        Ok((Box::new(broker), application))
    },
    || {
        let cluster = MockCluster::new(1)?;
        cluster.create_topic(TOPIC, 1, 1)?;
        let application = Application::new(&cluster.bootstrap_servers());
        Ok((Box::new(cluster), application))
    },
];

fn main() -> Result {
    let (_, version) = rdkafka::util::get_rdkafka_version();
    println!(
        "| | the test broker | the mock cluster of librdkafka {version} |\n| --- | --- | --- |"
    );
    for (name, check) in CHECKS {
        row(name, |start| {
            let (_broker, application) = start()?;
            let result = check(&application).inspect_err(|error| eprintln!("{name}: {error}"));
            Ok(if result.is_ok() { "yes" } else { "no" }.into())
        })?;
    }
    row("the start, with one topic", |start| {
        median(|| {
            let began = Instant::now();
            let _broker = start()?;
            Ok(began.elapsed())
        })
    })?;
    for protocol in ["classic", "consumer"] {
        let name = format!("a new group's first record, `group.protocol={protocol}`");
        row(&name, |start| median(|| first_record(start, protocol)))?;
    }
    Ok(())
}

fn row(name: &str, cell: impl Fn(Start) -> Result<String>) -> Result {
    let [ours, theirs] = BROKERS.map(cell);
    println!("| {name} | {} | {} |", ours?, theirs?);
    Ok(())
}

/// From the creation of a consumer until it has a record that was stored before.
fn first_record(start: Start, protocol: &str) -> Result<Duration> {
    let (_broker, application) = start()?;
    application.write(&["a"])?;
    let began = Instant::now();
    let member = application.with("group.protocol", protocol).subscribe(TOPIC)?;
    next(&member)?;
    Ok(began.elapsed())
}

fn median(measure: impl Fn() -> Result<Duration>) -> Result<String> {
    let mut times = (0..ROUNDS).map(|_| measure()).collect::<Result<Vec<_>>>()?;
    times.sort();
    Ok(format!("{:.1} ms", times[ROUNDS / 2].as_secs_f64() * 1_000.0))
}
