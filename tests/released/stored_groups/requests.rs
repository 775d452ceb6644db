//! Turns the requests of the group APIs into calls of the coordinator, and its results into responses.
//!
//! Every client may do everything. The docs of `wire::group` list the checks of a broker with ACLs.

use kafka_coordination::RequestId;
use kafka_coordination::group::offsets::OffsetsAnswer;
use kafka_coordination::group::{GroupCoordinator, GroupEnv, GroupResponse};
use kafka_coordination::wire::group::{
    self as wire, GroupClient, PendingCommit, PendingDelete, PendingFetch,
};
use kafka_coordination::wire::kafka_protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use kafka_coordination::wire::kafka_protocol::messages::{
    ApiKey, ConsumerGroupDescribeResponse, DeleteGroupsResponse, DescribeGroupsResponse,
    ListGroupsResponse, RequestHeader, RequestKind, ResponseKind,
};
use regex::bytes::{Regex, RegexBuilder};
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::vec;

/// The APIs that [`start`] serves.
pub(crate) const APIS: [(ApiKey, RangeInclusive<i16>); 12] = [
    (ApiKey::JoinGroup, 0..=9),
    (ApiKey::SyncGroup, 0..=5),
    (ApiKey::Heartbeat, 0..=4),
    (ApiKey::LeaveGroup, 0..=5),
    (ApiKey::ConsumerGroupHeartbeat, 0..=1),
    (ApiKey::OffsetCommit, 2..=10),
    (ApiKey::OffsetFetch, 1..=10),
    (ApiKey::OffsetDelete, 0..=0),
    (ApiKey::DeleteGroups, 0..=3),
    (ApiKey::DescribeGroups, 0..=6),
    (ApiKey::ConsumerGroupDescribe, 0..=1),
    (ApiKey::ListGroups, 0..=5),
];

/// A decoded request, and the address of its client.
pub(crate) struct Request {
    pub(crate) header: RequestHeader,
    pub(crate) body: RequestKind,
    pub(crate) client: IpAddr,
}

/// What the host does next with a request.
pub(crate) enum Step {
    /// Keep this until the coordinator responds, and then call [`resume`].
    Wait(Pending),
    Respond(ResponseKind),
    Disconnect,
}

/// What a response needs of its request.
pub(crate) enum Pending {
    Version(i16),
    MemberId(String),
    Commit(PendingCommit),
    Delete(PendingDelete),
    Fetch(PendingFetch, Box<Fetches>),
}

/// An `OffsetFetch` can name several groups. They go to the coordinator one after the other.
pub(crate) struct Fetches {
    version: i16,
    remaining: vec::IntoIter<PendingFetch>,
    done: Vec<OffsetFetchResponseGroup>,
}

pub(crate) fn start(
    id: RequestId,
    Request { header, body, client }: Request,
    groups: &mut GroupCoordinator,
    env: &mut GroupEnv<'_>,
) -> Step {
    let version = header.request_api_version;
    // Unlike Kafka, this would shorten an IPv6 address.
    let host = &format!("/{client}");
    let client = GroupClient { id: header.client_id.as_deref().unwrap_or_default(), host };
    match body {
        RequestKind::JoinGroup(it) => {
            wire::with_join_group(&it, version, client, |join| groups.join(id, join, env));
        }
        RequestKind::SyncGroup(it) => {
            let result = wire::with_sync_group(&it, version, |sync| groups.sync(id, sync, env));
            if let Err(error) = result {
                return Step::Respond(wire::sync_group_response(Err(error)).into());
            }
        }
        RequestKind::Heartbeat(it) => groups.heartbeat(id, &wire::heartbeat(&it), env),
        RequestKind::LeaveGroup(it) => {
            wire::with_leave_group(&it, version, |leave| groups.leave(id, leave, env));
        }
        RequestKind::DeleteGroups(it) => {
            groups.delete_groups(id, &wire::named_groups(&it.groups_names), env);
        }
        RequestKind::ConsumerGroupHeartbeat(it) => {
            let compiles = |regex: &str| compile(regex).is_some();
            wire::with_consumer_heartbeat(&it, version, client, compiles, |heartbeat| {
                groups.consumer_heartbeat(id, heartbeat, env);
            });
            return Step::Wait(Pending::MemberId(it.member_id.to_string()));
        }
        RequestKind::OffsetCommit(it) => match PendingCommit::new(it, version, env.image, |_| true)
        {
            Ok(pending) => {
                pending.ask(|commit| groups.commit_offsets(id, commit, env));
                return Step::Wait(Pending::Commit(pending));
            }
            Err(response) => return Step::Respond(response.into()),
        },
        RequestKind::OffsetDelete(it) => match PendingDelete::new(it, env.image, |_| true) {
            Ok(pending) => {
                pending.ask(|group, partitions| groups.delete_offsets(id, group, partitions, env));
                return Step::Wait(Pending::Delete(pending));
            }
            Err(response) => return Step::Respond(response.into()),
        },
        RequestKind::OffsetFetch(it) => {
            let remaining = PendingFetch::each(it, version, env.image, |_| true).into_iter();
            let fetches = Box::new(Fetches { version, remaining, done: Vec::new() });
            return fetch_next(id, fetches, groups, env);
        }
        other => return query(&other, version, groups, env),
    }
    Step::Wait(Pending::Version(version))
}

pub(crate) fn resume(
    id: RequestId,
    pending: Pending,
    response: GroupResponse,
    groups: &mut GroupCoordinator,
    env: &mut GroupEnv<'_>,
) -> Step {
    use GroupResponse as Response;
    Step::Respond(match (response, pending) {
        (Response::JoinGroup(it), Pending::Version(version)) => {
            wire::join_group_response(it, version).into()
        }
        (Response::SyncGroup(it), _) => wire::sync_group_response(it).into(),
        (Response::Heartbeat(it), _) => wire::heartbeat_response(it).into(),
        (Response::LeaveGroup(it), Pending::Version(version)) => {
            wire::leave_group_response(it, version).into()
        }
        (Response::DeleteGroups(it), _) => {
            DeleteGroupsResponse::default().with_results(wire::deleted_groups(it).collect()).into()
        }
        (Response::ConsumerGroupHeartbeat(it), Pending::MemberId(member_id)) => {
            wire::consumer_heartbeat_response(&member_id, it).into()
        }
        (Response::Offsets(OffsetsAnswer::Commit(it)), Pending::Commit(pending)) => {
            pending.response(it).into()
        }
        (Response::Offsets(OffsetsAnswer::Delete(it)), Pending::Delete(pending)) => {
            pending.response(it).into()
        }
        (Response::Offsets(OffsetsAnswer::Fetch(it)), Pending::Fetch(pending, mut fetches)) => {
            fetches.done.push(pending.response_for(it, env.image, |_| true));
            return fetch_next(id, fetches, groups, env);
        }
        _ => return Step::Disconnect,
    })
}

fn fetch_next(
    id: RequestId,
    mut fetches: Box<Fetches>,
    groups: &mut GroupCoordinator,
    env: &mut GroupEnv<'_>,
) -> Step {
    let Some(pending) = fetches.remaining.next() else {
        return Step::Respond(wire::offset_fetch_response(fetches.done, fetches.version).into());
    };
    pending.ask(|fetch| groups.fetch_offsets(id, fetch, env));
    Step::Wait(Pending::Fetch(pending, fetches))
}

/// The requests that only read, and so never wait.
fn query(body: &RequestKind, version: i16, groups: &GroupCoordinator, env: &GroupEnv<'_>) -> Step {
    Step::Respond(match body {
        RequestKind::DescribeGroups(it) => {
            let describe = |id| wire::described_group(id, groups.describe(id), version);
            let described = wire::named_groups(&it.groups).into_iter().map(describe);
            DescribeGroupsResponse::default().with_groups(described.collect()).into()
        }
        RequestKind::ConsumerGroupDescribe(it) => {
            let described = wire::named_groups(&it.group_ids).into_iter().map(|id| {
                let group = groups.describe_consumer_group(id, env.image);
                wire::described_consumer_group(id, group, env.image)
            });
            ConsumerGroupDescribeResponse::default().with_groups(described.collect()).into()
        }
        RequestKind::ListGroups(it) => wire::with_group_filter(it, |filter| {
            let response = ListGroupsResponse::default();
            match groups.list(filter) {
                Ok(listed) => response.with_groups(listed.map(wire::listed_group).collect()).into(),
                Err(error) => response.with_error_code(error.code()).into(),
            }
        }),
        _ => return Step::Disconnect,
    })
}

/// Compiles a client's regular expression, so that it matches only whole names.
pub(crate) fn compile(regex: &str) -> Option<Regex> {
    // Topic names are ASCII. The limits bound the time and the memory that a client can take.
    let build = |it: &str| RegexBuilder::new(it).unicode(false).size_limit(1 << 20).build().ok();
    // Without this check, `a)|(b` would escape from the parentheses.
    let is_valid = regex.len() < 1 << 15 && build(regex).is_some();
    is_valid.then(|| build(&format!("^(?:{regex})$")))?
}
