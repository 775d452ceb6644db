//! Consumer groups on the wire.

mod consumer;
mod consumer_protocol;
mod full_log;
mod offsets;
pub(super) mod persistence;
mod resource_limits;
mod samples;
mod share;
pub(super) mod streams;
mod versions;

pub(super) use samples::SAMPLES;

use super::client::Failure;
use super::{Checks, TestBroker};
use crate::args::Args;

pub(super) async fn check(checks: &mut Checks) -> Result<(), Failure> {
    let args = Args { rebalance_delay_ms: 0, ..Args::default() };
    let (test_broker, server) = TestBroker::start(args).await?;
    versions::check(checks, &test_broker).await?;
    offsets::check(checks, &test_broker).await?;
    consumer_protocol::check(checks, &test_broker).await?;
    streams::check(checks, &test_broker).await?;
    server.abort();
    persistence::check(checks).await?;
    resource_limits::check(checks).await
}
