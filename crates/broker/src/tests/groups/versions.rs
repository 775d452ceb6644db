//! `FindCoordinator` and the classic group APIs in each version, with unknown member ids.

use super::samples;
use crate::self_test::client::{Client, Failure};
use crate::self_test::{Checks, TestBroker};
use crate::tests::error_codes::{INVALID_GROUP_ID, INVALID_SESSION_TIMEOUT, UNKNOWN_MEMBER_ID};
use crate::tests::malformed::name;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::{
    FindCoordinatorRequest, HeartbeatRequest, LeaveGroupRequest, SyncGroupRequest,
};

pub(super) async fn check(checks: &mut Checks, test_broker: &TestBroker) -> Result<(), Failure> {
    let mut client = Client::connect(test_broker.address).await?;
    find_coordinator(checks, test_broker, &mut client).await?;
    for version in 0..=9 {
        for (timeout, error) in [
            (10_000, UNKNOWN_MEMBER_ID),
            (1, INVALID_SESSION_TIMEOUT),
            (i32::MAX, INVALID_SESSION_TIMEOUT),
        ] {
            let request = samples::join(version).with_session_timeout_ms(timeout);
            let response = client.call(version, &request).await?;
            checks.equal(
                response.error_code,
                error,
                format_args!(
                    "JoinGroup {version} of an unknown member with session timeout {timeout} ms"
                ),
            );
        }
        let without_group_id = samples::join(version)
            .with_session_timeout_ms(10_000)
            .with_group_id(kafka_protocol::messages::GroupId::default());
        let code = client.call(version, &without_group_id).await?.error_code;
        checks.equal(
            code,
            INVALID_GROUP_ID,
            format_args!("JoinGroup {version} with an empty group id"),
        );
    }
    for version in 0..=5 {
        let protocol = (version >= 5).then(name);
        let request = SyncGroupRequest::default()
            .with_group_id(name().into())
            .with_member_id(name())
            .with_protocol_type(protocol.clone())
            .with_protocol_name(protocol);
        let code = client.call(version, &request).await?.error_code;
        checks.equal(
            code,
            UNKNOWN_MEMBER_ID,
            format_args!("SyncGroup {version} of an unknown member"),
        );
    }
    for version in 0..=4 {
        let request =
            HeartbeatRequest::default().with_group_id(name().into()).with_member_id(name());
        let code = client.call(version, &request).await?.error_code;
        checks.equal(
            code,
            UNKNOWN_MEMBER_ID,
            format_args!("Heartbeat {version} of an unknown member"),
        );
    }
    for version in 0..=5 {
        let request = LeaveGroupRequest::default().with_group_id(name().into());
        let code = if version < 3 {
            client.call(version, &request.with_member_id(name())).await?.error_code
        } else {
            let member = MemberIdentity::default().with_member_id(name());
            let response = client.call(version, &request.with_members(vec![member; 2])).await?;
            match &*response.members {
                [one, other] if one.error_code == other.error_code => one.error_code,
                _ => -1,
            }
        };
        checks.equal(
            code,
            UNKNOWN_MEMBER_ID,
            format_args!("LeaveGroup {version} of unknown members"),
        );
    }
    Ok(())
}

async fn find_coordinator(
    checks: &mut Checks,
    test_broker: &TestBroker,
    client: &mut Client,
) -> Result<(), Failure> {
    let port = i32::from(test_broker.address.port());
    for version in 0..=6 {
        let request = FindCoordinatorRequest::default();
        let found = if version < 4 {
            let response = client.call(version, &request.with_key(name())).await?;
            vec![(response.error_code, *response.node_id, response.port)]
        } else {
            let request = request.with_coordinator_keys(vec![name(), name()]);
            let response = client.call(version, &request).await?;
            let found = response.coordinators.iter();
            found.map(|found| (found.error_code, *found.node_id, found.port)).collect()
        };
        let ok = !found.is_empty() && found.iter().all(|found| *found == (0, 1, port));
        checks.that(ok, format_args!("FindCoordinator {version} finds the broker"));
    }
    Ok(())
}
