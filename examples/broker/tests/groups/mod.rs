//! Consumer groups on the wire.

mod consumer;
mod next;
mod offsets;
mod resource_limits;
mod samples;
mod stored;
mod streams;
mod versions;

pub(super) use samples::SAMPLES;

use super::client::Failure;
use super::{Checks, Subject};
use crate::args::Args;

pub(super) async fn check(checks: &mut Checks) -> Result<(), Failure> {
    let args = Args { rebalance_delay_ms: 0, ..Args::default() };
    let (subject, server) = Subject::start(args).await?;
    versions::check(checks, &subject).await?;
    offsets::check(checks, &subject).await?;
    next::check(checks, &subject).await?;
    streams::check(checks, &subject).await?;
    server.abort();
    stored::check(checks).await?;
    resource_limits::check(checks).await
}
