//! The test broker as a program, with which `tests/clients` drives clients of other languages.
//!
//! Its arguments are a user and a password, or none. It prints its two addresses, executes one command
//! a line, and prints `done` after each. At its end it fails if a fault has not fired.

#![allow(clippy::std_instead_of_core, reason = "a program")]

use kafka_coordination_test_broker::{ApiKey, ErrorCode, Fault, TestBroker};
use std::time::Duration;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

fn main() -> Result<()> {
    let mut broker = match &std::env::args().skip(1).collect::<Vec<_>>()[..] {
        [] => TestBroker::start(),
        [user, password] => TestBroker::builder().user(user, password).start(),
        _ => return Err("usage: test_broker [USER PASSWORD]".into()),
    };
    let second = broker.add_listener("127.0.0.1:0", ("127.0.0.1", 0));
    println!("{} {second}", broker.address());
    for line in std::io::stdin().lines() {
        match line?.split(' ').collect::<Vec<_>>()[..] {
            ["create", topic, partitions] => broker.create_topic(topic, partitions.parse()?),
            ["fail", key, error] => {
                let error = ErrorCode::from_name(error).ok_or("no such error")?;
                broker.inject(Fault::fail(api(key)?, error));
            }
            ["delay", key, ms] => broker.inject(Fault::delay(api(key)?, duration(ms)?)),
            ["lose-request", key] => broker.inject(Fault::lose_request(api(key)?)),
            ["lose-response", key] => broker.inject(Fault::lose_response(api(key)?)),
            ["fail-storage"] => broker.fail_storage(),
            ["restore-storage"] => broker.restore_storage(),
            ["storage-failures"] => println!("{}", broker.storage_failure_count()),
            ["advance", ms] => broker.advance_clock(duration(ms)?),
            ["restart"] => broker.restart(),
            ["quit"] => break,
            _ => return Err("no such command".into()),
        }
        println!("done");
    }
    Ok(())
}

fn api(name: &str) -> Result<ApiKey> {
    Ok(ApiKey::iter().find(|key| format!("{key:?}") == name).ok_or("no such API")?)
}

fn duration(ms: &str) -> Result<Duration> {
    Ok(Duration::from_millis(ms.parse()?))
}
