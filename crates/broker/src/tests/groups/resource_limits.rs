//! Pending `JoinGroup` requests must not keep their buffers alive. If they do, the test exceeds the
//! memory limit of `assert_passes_in_bounded_memory`.

use crate::args::Args;
use crate::self_test::client::Failure;
use crate::self_test::member::Member;
use crate::self_test::{Checks, TestBroker};
use bytes::Bytes;

/// The number of members that each send a megabyte in an unknown tagged field. The total exceeds
/// the test's memory limit.
const MEMBERS: usize = 24;
const MEGABYTE: usize = 1_000_000;
/// The initial rebalance delay.
const REBALANCE_DELAY_MS: i32 = 500;

pub(super) async fn check(checks: &mut Checks) -> Result<(), Failure> {
    let args = Args { rebalance_delay_ms: REBALANCE_DELAY_MS, ..Args::default() };
    let (test_broker, server) = TestBroker::start(args).await?;
    let mut joining = Vec::new();
    for _ in 0..MEMBERS {
        let mut member = Member::connect(test_broker.address, "waiting").await?;
        member.id = member.client.call(9, &member.join_request()).await?.member_id;
        let tagged_field = Bytes::from(vec![b'r'; MEGABYTE]);
        let request = member.join_request().with_unknown_tagged_field(99, tagged_field);
        let bytes = crate::self_test::client::encode(9, 1, &request)?;
        drop(request);
        member.client.send(&bytes).await?;
        joining.push(member);
    }
    let mut responses = 0;
    for member in &mut joining {
        responses += usize::from(member.client.receive().await?.is_some());
    }
    checks.equal(responses, MEMBERS, "every large pending JoinGroup gets a response");
    server.abort();
    Ok(())
}
