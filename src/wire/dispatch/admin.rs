//! Admin requests. Each covers many group ids or transactional ids, so it may span coordinators.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::any::Any;
use kafka_protocol::messages::consumer_group_describe_response::DescribedGroup as DescribedConsumerGroup;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::list_transactions_response::TransactionState as ListedTransaction;
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DeleteGroupsRequest,
    DeleteGroupsResponse, DescribeGroupsRequest, DescribeGroupsResponse,
    DescribeTransactionsRequest, DescribeTransactionsResponse, GroupId, ListGroupsRequest,
    ListGroupsResponse, ListTransactionsRequest, ListTransactionsResponse,
};
use kafka_protocol::protocol::StrBytes;

use super::call::ReplyKind;
use super::{Context, Exchange, GroupCall, Operation, Reply, Resource, ShardCall, TransactionCall};
use crate::broker::{GroupShard, Shard, TransactionShard};
use crate::error_code::ErrorCode;
use crate::group::{ClassicGroupError, DeleteGroupError, GroupResponse};
use crate::sort::sort_by_key;
use crate::wire::group::{
    deleted_groups, described_consumer_group, described_group, listed_group, named_groups,
    with_group_filter,
};
use crate::wire::pattern::{Budget, Pattern};
use crate::wire::str_bytes;
use crate::wire::transaction::{ListFilters, transaction_state};

/// The group ids or transactional ids of a request, grouped by coordinator partition. Unauthorized
/// ids are kept separately, and come first in the response. Clients do not depend on the order.
pub(super) struct IdsByPartition {
    unauthorized: Vec<(Box<str>, ErrorCode)>,
    by_partition: Vec<(u32, Arc<[Box<str>]>)>,
}

impl IdsByPartition {
    fn new<'a>(
        ids: impl IntoIterator<Item = &'a str>,
        partition_for: impl Fn(&str) -> Result<u32, ErrorCode>,
    ) -> Self {
        let (mut unauthorized, mut authorized) = (Vec::new(), Vec::new());
        for id in ids {
            match partition_for(id) {
                Ok(partition) => authorized.push((partition, id)),
                Err(code) => unauthorized.push((id.into(), code)),
            }
        }
        Self { unauthorized, by_partition: group_by_partition(authorized) }
    }

    pub(super) fn groups(ids: &[GroupId], operation: Operation, context: &Context<'_>) -> Self {
        Self::new(named_groups(ids), |id| {
            context.authorize(operation, Resource::Group(id))?;
            Ok(context.group_partition(id))
        })
    }

    /// Returns one call per partition. Each call applies `read` to every id of its partition.
    pub(super) fn query_calls<S: Shard, T: Any + Send + Sync>(
        &self,
        read: impl Fn(&mut S, &str, &S::Env<'_>) -> T + Copy + Send + Sync + 'static,
    ) -> Vec<ShardCall<S>> {
        let calls = self.by_partition.iter().cloned().map(|(partition, ids)| {
            ShardCall::query(partition, move |shard, env| {
                Ok(ids.iter().map(|id| read(shard, id, env)).collect::<Vec<T>>())
            })
        });
        calls.collect()
    }

    /// Merges the results of the calls into one result per id.
    pub(super) fn merge<T>(
        self,
        results: impl IntoIterator<Item = Result<Vec<T>, ErrorCode>>,
        error_result: impl Fn(&str, ErrorCode) -> T,
    ) -> Vec<T> {
        let mut merged: Vec<T> =
            self.unauthorized.iter().map(|it| error_result(&it.0, it.1)).collect();
        for ((_, ids), result) in self.by_partition.iter().zip(results) {
            match result {
                Ok(results) => merged.extend(results),
                Err(code) => merged.extend(ids.iter().map(|id| error_result(id, code))),
            }
        }
        merged
    }
}

/// Groups ids by ascending partition. The ids of one partition keep their order.
fn group_by_partition(mut ids: Vec<(u32, &str)>) -> Vec<(u32, Arc<[Box<str>]>)> {
    sort_by_key(&mut ids, |&(partition, _)| partition);
    let groups = ids.chunk_by(|one, next| one.0 == next.0).filter_map(|ids| {
        let &(partition, _) = ids.first()?;
        Some((partition, ids.iter().map(|&(_, id)| id.into()).collect()))
    });
    groups.collect()
}

pub(super) fn describe_groups(request: &DescribeGroupsRequest, context: &Context<'_>) -> Exchange {
    let (version, include_operations) = (context.version(), request.include_authorized_operations);
    let partitioned_ids = IdsByPartition::groups(&request.groups, Operation::Describe, context);
    let calls = partitioned_ids.query_calls(move |shard: &mut GroupShard, id, _| {
        described_group(id, shard.coordinator().describe(id), version)
    });
    Exchange::from_calls(calls, move |replies, context| {
        let mut groups = partitioned_ids
            .merge(replies.into_iter().map(Reply::into_value), |id, code| {
                described_group(id, Err(ClassicGroupError::Coordinator { code }), version)
            });
        for group in groups.iter_mut().filter(|group| include_operations && group.error_code == 0) {
            group.authorized_operations = context.authorized_group_operations(&group.group_id);
        }
        DescribeGroupsResponse::default().with_groups(groups)
    })
}

pub(super) fn describe_consumer_groups(
    request: &ConsumerGroupDescribeRequest,
    context: &Context<'_>,
) -> Exchange {
    const UNAUTHORIZED_TOPICS: &str =
        "The group has described topic(s) that the client is not authorized to describe.";
    let include_operations = request.include_authorized_operations;
    let partitioned_ids = IdsByPartition::groups(&request.group_ids, Operation::Describe, context);
    let calls = partitioned_ids.query_calls(|shard: &mut GroupShard, id, env| {
        let group = shard.coordinator().describe_consumer_group(id, env.image);
        described_consumer_group(id, group, env.image)
    });
    let error_result = |id: &str, code: ErrorCode| {
        let group = DescribedConsumerGroup::default().with_group_id(str_bytes(id).into());
        group.with_error_code(code.code())
    };
    Exchange::from_calls(calls, move |replies, context| {
        let mut groups =
            partitioned_ids.merge(replies.into_iter().map(Reply::into_value), error_result);
        for group in groups.iter_mut().filter(|group| group.error_code == 0) {
            let assignments =
                group.members.iter().flat_map(|it| [&it.assignment, &it.target_assignment]);
            let topics = assignments.flat_map(|it| &it.topic_partitions);
            let topics: BTreeSet<&str> = topics.map(|it| it.topic_name.as_str()).collect();
            let describe = |topic| context.authorize(Operation::Describe, Resource::Topic(topic));
            let authorization = topics.into_iter().try_for_each(describe);
            if let Err(code) = authorization {
                *group = error_result(&group.group_id, code)
                    .with_error_message(Some(StrBytes::from_static_str(UNAUTHORIZED_TOPICS)));
            } else if include_operations {
                group.authorized_operations = context.authorized_group_operations(&group.group_id);
            }
        }
        ConsumerGroupDescribeResponse::default().with_groups(groups)
    })
}

pub(super) fn delete_groups(request: &DeleteGroupsRequest, context: &Context<'_>) -> Exchange {
    let partitioned_ids = IdsByPartition::groups(&request.groups_names, Operation::Delete, context);
    let calls = partitioned_ids.by_partition.iter().cloned().map(|(partition, ids)| {
        GroupCall::deferred(partition, move |shard, request, env| {
            let ids: Vec<&str> = ids.iter().map(|id| &**id).collect();
            shard.coordinator().delete_groups(request, &ids, env);
        })
    });
    Exchange::from_calls(calls.collect::<Vec<_>>(), |replies, context| {
        /// The first version with `GROUP_DELETION_FAILED`.
        const DELETION_FAILED_VERSION: i16 = 3;
        let results = replies.into_iter().map(|reply| match reply.0 {
            ReplyKind::Group(GroupResponse::DeleteGroups(results)) => Ok(results),
            other => Err(other.into_error_code()),
        });
        let mut results = partitioned_ids
            .merge(results, |id, code| (id.into(), Err(DeleteGroupError::Coordinator { code })));
        for (_, result) in
            results.iter_mut().filter(|_| context.version() < DELETION_FAILED_VERSION)
        {
            if *result == Err(DeleteGroupError::DescriptionStored) {
                *result =
                    Err(DeleteGroupError::Coordinator { code: ErrorCode::UnknownServerError });
            }
        }
        DeleteGroupsResponse::default().with_results(deleted_groups(results).collect())
    })
}

/// Concatenates the lists of all coordinator partitions that this broker leads. Fails if a
/// coordinator is loading.
fn concat_listings<T: Any>(replies: Vec<Reply>) -> Result<Vec<T>, ErrorCode> {
    let mut all = Vec::new();
    for reply in replies {
        match reply.into_value::<Vec<T>>() {
            Ok(listed) => all.extend(listed),
            Err(ErrorCode::NotCoordinator) => {}
            Err(code) => return Err(code),
        }
    }
    Ok(all)
}

pub(super) fn list_groups(request: ListGroupsRequest, context: &Context<'_>) -> Exchange {
    let request = Arc::new(request);
    let calls = (0..context.group_partitions).map(|partition| {
        let request = Arc::clone(&request);
        GroupCall::query(partition, move |shard, _| {
            with_group_filter(&request, |filter| {
                Ok(shard.coordinator().list(filter)?.map(listed_group).collect::<Vec<_>>())
            })
        })
    });
    Exchange::from_calls(calls, |replies, context| match concat_listings::<ListedGroup>(replies) {
        Ok(mut groups) => {
            if !context.allows(Operation::Describe, Resource::Cluster) {
                groups.retain(|it| {
                    context.allows(Operation::Describe, Resource::Group(&it.group_id))
                });
            }
            ListGroupsResponse::default().with_groups(groups)
        }
        Err(code) => ListGroupsResponse::default().with_error_code(code.code()),
    })
}

/// Deviation: Kafka describes a transactional id once per occurrence in the request, so a small
/// request could get a response of any size.
pub(super) fn describe_transactions(
    request: &DescribeTransactionsRequest,
    context: &Context<'_>,
) -> Exchange {
    let mut seen = BTreeSet::new();
    let ids = request.transactional_ids.iter().map(|id| id.as_str());
    let partitioned_ids = IdsByPartition::new(ids.filter(|id| seen.insert(*id)), |id| {
        context.authorize_transaction(Operation::Describe, id)
    });
    let calls = partitioned_ids.query_calls(|shard: &mut TransactionShard, id, _| {
        transaction_state(id, shard.coordinator().describe(id).map_err(|error| error.code()))
    });
    Exchange::from_calls(calls, |replies, context| {
        let results = replies.into_iter().map(Reply::into_value);
        let mut states =
            partitioned_ids.merge(results, |id, code| transaction_state(id, Err(code)));
        for state in &mut states {
            state.topics.retain(|it| context.may_describe(&it.topic));
        }
        DescribeTransactionsResponse::default().with_transaction_states(states)
    })
}

/// The pattern is matched last, so only against the ids that the client may describe, and not under
/// the lock of a shard.
///
/// Deviation: if that exceeds the budget of a request, the response is `INVALID_REGULAR_EXPRESSION`.
/// Kafka matches for as long as it takes.
pub(super) fn list_transactions(
    request: &ListTransactionsRequest,
    context: &Context<'_>,
) -> Exchange {
    let error_result =
        |code: ErrorCode| ListTransactionsResponse::default().with_error_code(code.code());
    let filters = ListFilters::new(request);
    let pattern = match filters.pattern().map(Pattern::new) {
        Some(None) => {
            return Exchange::from_response(error_result(ErrorCode::InvalidRegularExpression));
        }
        pattern => pattern.flatten(),
    };
    let (response, shared_filters) = (filters.response([]), Arc::new(filters.into_shared()));
    let calls = (0..context.transaction_partitions).map(|partition| {
        let filters = Arc::clone(&shared_filters);
        TransactionCall::query(partition, move |shard, env| {
            let filter = filters.filter(&|_| true);
            let listed = shard.coordinator().list(&filter, env.time).map_err(|it| it.code())?;
            Ok(filters.response(listed).transaction_states)
        })
    });
    Exchange::from_calls(calls, move |replies, context| {
        visible_matches(replies, pattern, context)
            .map_or_else(error_result, |listed| response.with_transaction_states(listed))
    })
}

fn visible_matches(
    replies: Vec<Reply>,
    mut pattern: Option<Pattern>,
    context: &Context<'_>,
) -> Result<Vec<ListedTransaction>, ErrorCode> {
    let (mut listed, mut budget) = (Vec::new(), Budget::REQUEST);
    for transaction in concat_listings::<ListedTransaction>(replies)? {
        let id = transaction.transactional_id.as_str();
        if !context.allows(Operation::Describe, Resource::TransactionalId(id)) {
            continue;
        }
        let matches = pattern.as_mut().map_or(Some(true), |it| it.matches_within(id, &mut budget));
        listed.extend(matches.ok_or(ErrorCode::InvalidRegularExpression)?.then_some(transaction));
    }
    Ok(listed)
}
