//! `DeleteTopics`.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse, TopicName};

use super::{TopicAdmin, distinct, duplicate_name};
use crate::error_code::ErrorCode;
use crate::sort::sorted_distinct;
use crate::topic::TopicId;
use crate::wire::dispatch::api_error::{ApiError, denied, message_field};
use crate::wire::dispatch::{Context, Operation, Resource};
use crate::wire::str_bytes;

/// A topic of the request. It gains the name or the id that it lacks, if the client may know it.
struct Entry {
    name: Option<TopicName>,
    id: TopicId,
}

/// What the client may do with topics.
struct Permissions<'a> {
    context: &'a Context<'a>,
    may_delete_all: bool,
}

impl Permissions<'_> {
    fn authorize(&self, operation: Operation, name: &str) -> Result<(), ApiError> {
        if self.may_delete_all {
            return Ok(());
        }
        self.context.authorize(operation, Resource::Topic(name)).map_err(denied)
    }
}

pub(super) fn respond(
    host: &mut (impl TopicAdmin + ?Sized),
    request: &DeleteTopicsRequest,
    context: &Context<'_>,
) -> DeleteTopicsResponse {
    let may_delete_all = context.allows(Operation::Delete, Resource::Cluster);
    let permissions = Permissions { context, may_delete_all };
    let names = request.topic_names.iter().map(|name| (Some(name), TopicId::ZERO));
    let topics = request.topics.iter().map(|it| (it.name.as_ref(), TopicId::from(it.topic_id)));
    let requested = distinct(names.chain(topics), |key| *key);
    let ids = requested.iter().filter_map(|&((name, id), _)| name.is_none().then_some(id));
    let ids = sorted_distinct(ids);

    // All topics are looked up before the first is deleted.
    let mut given_twice = BTreeSet::new();
    let resolve = |((name, id), is_repeated): ((Option<&TopicName>, TopicId), bool)| {
        let mut entry = Entry { name: name.cloned(), id };
        let invalid = |message: &str| Err((ErrorCode::InvalidRequest, message.into()));
        let resolved = match (name, id.is_zero()) {
            (None, true) => invalid("Neither topic name nor id were specified."),
            (Some(_), false) => invalid("You may not specify both topic name and topic id."),
            (None, false) if is_repeated => invalid("Duplicate topic id."),
            (Some(_), true) if is_repeated => Err(duplicate_name()),
            (None, false) => resolve_id(host, &mut entry, &permissions),
            (Some(name), true) => resolve_name(host, name, &permissions).and_then(|id| {
                entry.id = id;
                if ids.binary_search(&id).is_err() {
                    return Ok(());
                }
                given_twice.insert(id);
                invalid("The provided topic name maps to an ID that was already supplied.")
            }),
        };
        (entry, resolved)
    };
    let mut entries: Vec<_> = requested.into_iter().map(resolve).collect();
    // A topic that is given by its name and by its id stays, and has only the name's error.
    entries.retain(|(entry, resolved)| resolved.is_err() || !given_twice.contains(&entry.id));

    let results = entries.into_iter().map(|(Entry { name, id }, resolved)| {
        let deleted = resolved.and_then(|()| host.remove_topic(id));
        let (code, message) = deleted.err().unwrap_or((ErrorCode::None, String::new()));
        DeletableTopicResult::default()
            .with_name(name)
            .with_topic_id(id.into())
            .with_error_code(code.code())
            .with_error_message(message_field(message))
    });
    DeleteTopicsResponse::default().with_responses(results.collect())
}

fn resolve_id(
    host: &(impl TopicAdmin + ?Sized),
    entry: &mut Entry,
    permissions: &Permissions<'_>,
) -> Result<(), ApiError> {
    let unknown = || (ErrorCode::UnknownTopicId, "This server does not host this topic ID.".into());
    let name = host.topic_name(entry.id).ok_or_else(unknown)?;
    let authorized = permissions.authorize(Operation::Delete, &name);
    if authorized.is_ok() || permissions.context.may_describe(&name) {
        entry.name = Some(str_bytes(&name).into());
    }
    authorized
}

fn resolve_name(
    host: &(impl TopicAdmin + ?Sized),
    name: &str,
    permissions: &Permissions<'_>,
) -> Result<TopicId, ApiError> {
    // Only a client that may describe the topic learns whether it exists.
    permissions.authorize(Operation::Describe, name)?;
    let message = "This server does not host this topic-partition.";
    let unknown = || (ErrorCode::UnknownTopicOrPartition, message.into());
    let (id, _) = host.find_topic(name).ok_or_else(unknown)?;
    permissions.authorize(Operation::Delete, name).map(|()| id)
}
