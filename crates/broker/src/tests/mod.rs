//! End-to-end tests of brokers over TCP, with the client of the [self-test](crate::self_test).

mod capacity;
mod configs;
mod coordinators;
pub(crate) mod crash;
mod directories;
mod disk;
mod error_codes;
mod failed_disk;
pub(crate) mod fake_controller;
mod fetch_results;
pub(crate) mod flushes;
mod full_disk;
mod groups;
mod half_close;
mod locks;
mod malformed;
mod malformed_configs;
mod malformed_transactions;
mod markers;
mod operations;
mod parity;
mod replication;
mod resource_exhaustion;
mod resource_limits;
mod restart;
mod retention;
pub(crate) mod security;
mod share_fetch;
mod share_state;
mod shared_syncs;
mod small_limits;
mod topics;
mod transaction_v2;
mod versions;
mod waiting_fetches;

use crate::args::Args;
use crate::self_test::client::{self, Failure};
use crate::self_test::{
    self, Checks, FETCH_VERSION_BY_ID, FETCH_VERSION_BY_NAME, TestBroker, fetcher, producers,
    transactional, transactions,
};
use allocation_counter::measure;

/// The limit on the peak memory of broker and client together. Their largest messages, of a
/// megabyte each, exist in several copies.
const MAX_PEAK_MEMORY_BYTES: u64 = 16 << 20;

/// Runs checks on one thread and measures its peak memory: no client may make the broker allocate a
/// size that a request merely claims.
fn assert_passes_in_bounded_memory(checks: impl Future<Output = Result<bool, Failure>>) {
    let mut has_passed = false;
    let used = measure(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        has_passed = runtime.block_on(checks).unwrap();
    });
    assert!(has_passed);
    assert!(used.bytes_max < MAX_PEAK_MEMORY_BYTES, "{} bytes", used.bytes_max);
}

#[test]
fn the_self_test_passes_in_bounded_memory() {
    assert_passes_in_bounded_memory(self_test::run());
}

#[test]
fn the_scenarios_pass_in_bounded_memory() {
    assert_passes_in_bounded_memory(scenarios());
}

async fn scenarios() -> Result<bool, Failure> {
    let (test_broker, server) = TestBroker::start(Args::default()).await?;
    let mut checks = Checks::default();
    let outcome = versions::check(&mut checks, &test_broker).await;
    checks.record_outcome("version negotiation", outcome);
    let outcome = transaction_v2::check(&mut checks, &test_broker).await;
    checks.record_outcome("transaction version 2", outcome);
    let outcome = markers::check(&mut checks, &test_broker).await;
    checks.record_outcome("markers of other coordinators", outcome);
    let outcome = topics::check(&mut checks, &test_broker).await;
    checks.record_outcome("changing topics", outcome);
    let outcome = configs::check(&mut checks, &test_broker).await;
    checks.record_outcome("changing configs", outcome);
    let outcome = retention::check(&mut checks, &test_broker).await;
    checks.record_outcome("retention and compaction", outcome);
    let outcome = restart::check(&mut checks).await;
    checks.record_outcome("restarting", outcome);
    let outcome = groups::check(&mut checks).await;
    checks.record_outcome("consuming in groups", outcome);
    let outcome = small_limits::check(&mut checks).await;
    checks.record_outcome("small limits", outcome);
    let outcome = capacity::check(&mut checks).await;
    checks.record_outcome("a full broker", outcome);
    let outcome = resource_limits::check(&mut checks, &test_broker).await;
    checks.record_outcome("expensive requests", outcome);
    let outcome = malformed::check(&mut checks, &test_broker).await;
    checks.record_outcome("malformed requests", outcome);
    server.abort();
    Ok(checks.failed == 0)
}
