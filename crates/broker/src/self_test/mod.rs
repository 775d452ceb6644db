//! `--self-test`: a scripted client that checks the broker's main paths over TCP. The broker's
//! tests use the same client for all other scenarios.

pub(crate) mod client;
pub(crate) mod error_codes;
pub(crate) mod fetcher;
mod groups;
pub(crate) mod member;
pub(crate) mod producers;
mod records;
mod sessions;
pub(crate) mod transactional;
pub(crate) mod transactions;

use crate::args::Args;
use crate::broker::Broker;
use crate::console;
use client::Failure;
use std::fmt::{Debug, Display};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

/// A `Fetch` version that uses topic ids, and the last version that uses topic names.
pub(crate) const FETCH_VERSION_BY_ID: i16 = 18;
pub(crate) const FETCH_VERSION_BY_NAME: i16 = 12;

/// A broker under test.
#[derive(Clone, Debug)]
pub(crate) struct TestBroker {
    pub(crate) address: SocketAddr,
    /// Direct access, for state and operations that no client request exposes.
    pub(crate) broker: Arc<Broker>,
}

/// Counts and prints the results of checks.
#[derive(Debug, Default)]
pub(crate) struct Checks {
    passed: usize,
    pub(crate) failed: usize,
}

impl Checks {
    pub(crate) fn that(&mut self, has_passed: bool, what: impl Display) {
        if has_passed {
            self.passed += 1;
            console::print(format_args!("ok  {what}"));
        } else {
            self.failed += 1;
            console::print(format_args!("FAILED  {what}"));
        }
    }

    #[allow(clippy::needless_pass_by_value, reason = "reads better with literals")]
    pub(crate) fn equal<T: PartialEq + Debug>(
        &mut self,
        found: T,
        expected: T,
        what: impl Display,
    ) {
        if found == expected {
            self.that(true, what);
        } else {
            self.that(false, format_args!("{what}: {found:?} instead of {expected:?}"));
        }
    }

    /// Counts a scenario that ended with an error as a failed check.
    pub(crate) fn record_outcome(&mut self, scenario: &str, outcome: Result<(), Failure>) {
        if let Err(failure) = outcome {
            self.that(false, format_args!("{scenario} ended with an error: {failure}"));
        }
    }
}

impl TestBroker {
    /// Starts a broker on a free port.
    pub(crate) async fn start(args: Args) -> Result<(Self, JoinHandle<()>), Failure> {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await?;
        let address = listener.local_addr()?;
        let broker = Arc::new(Broker::new(args)?);
        let server = tokio::spawn(Arc::clone(&broker).run(listener));
        Ok((Self { address, broker }, server))
    }
}

/// Starts a broker on a free port and checks it. Returns whether all checks have passed.
pub(crate) async fn run() -> Result<bool, Failure> {
    let (test_broker, server) =
        TestBroker::start(Args { rebalance_delay_ms: 0, ..Args::default() }).await?;
    let mut checks = Checks::default();

    let outcome = records::check(&mut checks, &test_broker).await;
    checks.record_outcome("producing", outcome);
    let outcome = producers::check(&mut checks, &test_broker).await;
    checks.record_outcome("producing idempotently", outcome);
    let outcome = transactions::check(&mut checks, &test_broker).await;
    checks.record_outcome("transactions", outcome);
    for version in [FETCH_VERSION_BY_NAME, FETCH_VERSION_BY_ID] {
        let outcome = sessions::check(&mut checks, &test_broker, version).await;
        checks.record_outcome("fetching in sessions", outcome);
    }
    let outcome = groups::check(&mut checks, &test_broker).await;
    checks.record_outcome("consuming in a group", outcome);

    server.abort();
    console::print(format_args!("{} passed, {} failed", checks.passed, checks.failed));
    Ok(checks.failed == 0)
}
