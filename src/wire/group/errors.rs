//! Error responses to requests that the broker rejects without calling a coordinator.

use kafka_protocol::messages::consumer_group_describe_response::DescribedGroup as DescribedConsumerGroup;
use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::{
    ConsumerGroupDescribeResponse, DeleteGroupsResponse, DescribeGroupsResponse,
    ListGroupsResponse, RequestKind, ResponseKind,
};

use super::classic::join_error_response;
use super::fetch::fetch_error_response;
use super::{
    PendingCommit, PendingDelete, PendingTxnCommit, consumer_heartbeat_response, described_group,
    heartbeat_response, leave_group_response, sync_group_response,
};
use crate::error_code::ErrorCode;
use crate::group::{ClassicGroupError, ConsumerGroupError};

/// The response to a request that the host rejects without calling a coordinator: this broker is
/// not the group's coordinator, or authorization failed. `None` if the request is not of a group or
/// offset API. With the feature `share`, the five APIs of share groups and their offsets count too.
///
/// As in Kafka, a classic `Heartbeat` gets no error while the coordinator is loading.
///
/// ```
/// use kafka_coordination::wire::group::error_response;
/// use kafka_coordination::wire::kafka_protocol::messages::{
///     HeartbeatRequest, RequestKind, ResponseKind,
/// };
/// use kafka_coordination::{CoordinatorError, Coordinators, ErrorCode};
///
/// let mut coordinators: Coordinators<()> = Coordinators::new(50);
/// let request = HeartbeatRequest::default();
/// if let Err(error) = coordinators.find(&request.group_id) {
///     let response = error_response(&RequestKind::Heartbeat(request), 4, error.code());
///     let Some(ResponseKind::Heartbeat(response)) = response else { unreachable!() };
///     assert_eq!(response.error_code, ErrorCode::NotCoordinator.code());
/// }
/// ```
pub fn error_response(
    request: &RequestKind,
    version: i16,
    error: ErrorCode,
) -> Option<ResponseKind> {
    let classic_error = ClassicGroupError::Coordinator { code: error };
    let code = error.code();
    Some(match request {
        RequestKind::JoinGroup(_) => join_error_response(error, version).into(),
        RequestKind::SyncGroup(_) => sync_group_response(Err(classic_error)).into(),
        RequestKind::Heartbeat(_) if error == ErrorCode::CoordinatorLoadInProgress => {
            heartbeat_response(Ok(())).into()
        }
        RequestKind::Heartbeat(_) => heartbeat_response(Err(classic_error)).into(),
        RequestKind::LeaveGroup(_) => leave_group_response(Err(classic_error), version).into(),
        RequestKind::ConsumerGroupHeartbeat(_) => {
            let error = ConsumerGroupError::Unavailable { code: error };
            consumer_heartbeat_response("", Err(error)).into()
        }
        RequestKind::OffsetCommit(request) => {
            PendingCommit::error_response(request.clone(), version, error).into()
        }
        RequestKind::TxnOffsetCommit(request) => {
            PendingTxnCommit::error_response(request.clone(), version, error).into()
        }
        RequestKind::OffsetFetch(request) => {
            fetch_error_response(request.clone(), version, error).into()
        }
        RequestKind::OffsetDelete(_) => PendingDelete::error_response(error).into(),
        RequestKind::DescribeGroups(request) => {
            let groups =
                request.groups.iter().map(|id| described_group(id, Err(classic_error), version));
            DescribeGroupsResponse::default().with_groups(groups.collect()).into()
        }
        RequestKind::ConsumerGroupDescribe(request) => {
            let groups = request.group_ids.iter().map(|id| {
                DescribedConsumerGroup::default().with_group_id(id.clone()).with_error_code(code)
            });
            ConsumerGroupDescribeResponse::default().with_groups(groups.collect()).into()
        }
        RequestKind::ListGroups(_) => ListGroupsResponse::default().with_error_code(code).into(),
        RequestKind::DeleteGroups(request) => {
            let results = request.groups_names.iter().map(|id| {
                DeletableGroupResult::default().with_group_id(id.clone()).with_error_code(code)
            });
            DeleteGroupsResponse::default().with_results(results.collect()).into()
        }
        #[cfg(feature = "share")]
        other => return super::share::error_response(other, error),
        #[cfg(not(feature = "share"))]
        _ => return None,
    })
}
