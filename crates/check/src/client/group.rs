//! A group as an admin client sees it: its offsets, its config and its deletion.

use super::connection::Pending;
use super::{
    Client, Connection, Target, Topic, address, address_of, coordinator, metadata, text, topic_name,
};
use crate::context::{Context, Event, Resource};
use crate::error::{Error, Result, entry, of_response, require, success};
use kafka_protocol::ResponseError::{self, GroupIdNotFound, UnstableOffsetCommit};
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::{
    DeleteGroupsRequest, GroupId, IncrementalAlterConfigsRequest, OffsetCommitRequest,
    OffsetFetchRequest,
};
use kafka_protocol::protocol::StrBytes;

const FIRST_WITH_TOPIC_IDS: i16 = 10;
const GROUP_RESOURCE: i8 = 32;
const SET: i8 = 0;
const DELETE: i8 = 1;

/// The member that a commit names.
#[derive(Clone)]
pub(crate) struct Committer {
    pub(crate) member_id: StrBytes,
    /// Its generation, or its member epoch.
    pub(crate) epoch: i32,
}

impl Committer {
    /// A consumer that assigns partitions to itself.
    pub(crate) const NO_MEMBER: Self = Self { member_id: StrBytes::new(), epoch: -1 };
}

/// The offset of a partition, its leader epoch, and its metadata.
pub(crate) type Committed = (i64, i32, StrBytes);

/// A single offset is that of a topic's partition 0, and a list begins with that partition.
pub(crate) struct Group<'a> {
    pub(super) context: &'a Context,
    name: String,
}

impl<'a> Group<'a> {
    pub(crate) fn new(context: &'a Context) -> Self {
        let name = context.new_name();
        context.notify(Event::Uses(Resource::Group(name.clone())));
        Self { context, name }
    }

    pub(super) fn id(&self) -> GroupId {
        text(&self.name).into()
    }

    /// A client of the coordinator that the broker at this address names.
    pub(super) fn client_asking(&self, address: &str) -> Client<'a> {
        let target = Target::Coordinator { group: self.name.clone(), asking: address.to_owned() };
        Client::new(self.context, target)
    }

    pub(super) fn client(&self) -> Client<'a> {
        self.client_asking(&self.context.address)
    }

    pub(crate) fn connect(&self) -> Result<Connection<'a>> {
        self.context.retry(|| self.client().connect())
    }

    /// Fails the check for a field of `FindCoordinator` that only some clients read.
    pub(crate) fn require_coordinator(&self) -> Result {
        Client::new(self.context, Target::Bootstrap).retry(|connection| {
            let (node, found, has_key) = coordinator(connection, 0, &self.name)?;
            require(has_key, "a coordinator for another key")?;
            // librdkafka adds a node that it does not know, and moves one that it knows.
            let cluster = metadata(connection, None, false)?;
            let is_listed = cluster.brokers.iter().any(|it| address(&it.host, it.port) == found);
            let is_other = is_listed && address_of(&cluster, node).is_some_and(|it| it != found);
            require(node.0 >= 0 && !is_other, format!("the node id {} for {found}", node.0))
        })
    }

    pub(crate) fn send_commit(
        &self,
        connection: &mut Connection<'_>,
        committer: &Committer,
        topic: &Topic,
        values: &[Committed],
    ) -> Result<Pending<OffsetCommitRequest>> {
        let version =
            connection.version::<OffsetCommitRequest>(topic.versions(FIRST_WITH_TOPIC_IDS))?;
        let partitions = values.iter().zip(0..).map(|((offset, epoch, metadata), index)| {
            OffsetCommitRequestPartition::default()
                .with_partition_index(index)
                .with_committed_offset(*offset)
                .with_committed_leader_epoch(*epoch)
                .with_committed_metadata(Some(metadata.clone()))
        });
        let topic = OffsetCommitRequestTopic::default()
            .with_name(topic_name(&topic.name))
            .with_topic_id(topic.id)
            .with_partitions(partitions.collect());
        let request = OffsetCommitRequest::default()
            .with_group_id(self.id())
            .with_member_id(committer.member_id.clone())
            .with_generation_id_or_member_epoch(committer.epoch)
            .with_topics(vec![topic]);
        connection.send(version, &request)
    }

    /// Commits, and retries after retriable errors. Returns any other error of the response.
    pub(crate) fn try_commit(
        &self,
        committer: &Committer,
        topic: &Topic,
        offset: i64,
    ) -> Result<Option<ResponseError>> {
        self.client().retry(|connection| {
            let pending =
                self.send_commit(connection, committer, topic, &[(offset, -1, "".into())])?;
            match connection.commit_error(&pending)? {
                Some(error) if error.is_retriable() => Err(of_response("OffsetCommit", error)),
                error => Ok(error),
            }
        })
    }

    pub(crate) fn commit(&self, committer: &Committer, topic: &Topic, offset: i64) -> Result {
        let error = self.try_commit(committer, topic, offset)?;
        error.map_or(Ok(()), |error| Err(of_response("OffsetCommit", error)))
    }

    /// Commits in one request, whose response must name each partition.
    pub(crate) fn commit_all(&self, topic: &Topic, values: &[Committed]) -> Result {
        self.client().retry(|connection| {
            let pending = self.send_commit(connection, &Committer::NO_MEMBER, topic, values)?;
            let topics = connection.receive(&pending)?.topics;
            (0..).take(values.len()).try_for_each(|index| {
                let named = topics.iter().filter(|it| topic.is(&it.name, it.topic_id));
                let found =
                    named.flat_map(|it| &it.partitions).filter(|it| it.partition_index == index);
                let api = format!("OffsetCommit for partition {index}");
                success(&api, entry(&api, found)?.error_code)
            })
        })
    }

    /// The committed offset, or -1 if there is none.
    pub(crate) fn offset(&self, topic: &Topic) -> Result<i64> {
        Ok(self.committed(topic, 1)?.iter().flatten().next().map_or(-1, |it| it.0))
    }

    /// What the group has for that many partitions, or `None` after `GROUP_ID_NOT_FOUND`.
    pub(crate) fn committed(&self, topic: &Topic, count: i32) -> Result<Option<Vec<Committed>>> {
        self.context.retry(|| self.fetch_offsets(topic, count, false))
    }

    /// The offset for a reader that requires a stable one, unless a transaction has staged another.
    pub(crate) fn stable_offset(&self, topic: &Topic) -> Result<Option<i64>> {
        self.context.retry(|| match self.fetch_offsets(topic, 1, true) {
            Err(error) if error.is(UnstableOffsetCommit) => Ok(None),
            committed => Ok(Some(committed?.iter().flatten().next().map_or(-1, |it| it.0))),
        })
    }

    fn fetch_offsets(
        &self,
        topic: &Topic,
        count: i32,
        requires_stable: bool,
    ) -> Result<Option<Vec<Committed>>> {
        self.client().attempt(|connection| {
            let version =
                connection.version::<OffsetFetchRequest>(topic.versions(FIRST_WITH_TOPIC_IDS))?;
            let request = self.offset_request(topic, count, version);
            let response =
                connection.call(version, &request.with_require_stable(requires_stable))?;
            let group_errors = response.groups.iter().map(|group| group.error_code);
            match group_errors.chain([response.error_code]).find(|&code| code != 0) {
                Some(code) if code == GroupIdNotFound.code() => return Ok(None),
                code => success("OffsetFetch", code.unwrap_or(0))?,
            }
            let old = response.topics.iter().filter(|it| it.name.0 == *topic.name);
            let old = old.flat_map(|it| &it.partitions).map(|it| {
                let value = (it.committed_offset, it.committed_leader_epoch, &it.metadata);
                (it.partition_index, it.error_code, value)
            });
            let new = response.groups.iter().filter(|it| it.group_id == self.id());
            let new = new.flat_map(|it| &it.topics).filter(|it| topic.is(&it.name, it.topic_id));
            let new = new.flat_map(|it| &it.partitions).map(|it| {
                let value = (it.committed_offset, it.committed_leader_epoch, &it.metadata);
                (it.partition_index, it.error_code, value)
            });
            let values = (0..count).map(|index| {
                // Java's consumer takes a partition that is left out for one without an offset.
                let found = old.clone().chain(new.clone()).find(|it| it.0 == index);
                let (_, code, (offset, epoch, metadata)) = found.unwrap_or((0, 0, (-1, -1, &None)));
                success("OffsetFetch", code)?;
                Ok((offset.max(-1), epoch, metadata.clone().unwrap_or_default()))
            });
            values.collect::<Result<_>>().map(Some)
        })
    }

    fn offset_request(&self, topic: &Topic, count: i32, version: i16) -> OffsetFetchRequest {
        let request = OffsetFetchRequest::default();
        if version < 8 {
            let topic = OffsetFetchRequestTopic::default()
                .with_name(topic_name(&topic.name))
                .with_partition_indexes((0..count).collect());
            return request.with_group_id(self.id()).with_topics(Some(vec![topic]));
        }
        let topic = OffsetFetchRequestTopics::default()
            .with_name(topic_name(&topic.name))
            .with_topic_id(topic.id)
            .with_partition_indexes((0..count).collect());
        let group = OffsetFetchRequestGroup::default().with_group_id(self.id());
        request.with_groups(vec![group.with_topics(Some(vec![topic]))])
    }

    /// Sets a config of the group, or with `None` removes it. Skips the check if the broker refuses.
    pub(crate) fn configure(&self, name: &str, value: Option<&str>) -> Result {
        let config = AlterableConfig::default()
            .with_name(text(name))
            .with_config_operation(if value.is_some() { SET } else { DELETE })
            .with_value(value.map(text));
        let resource = AlterConfigsResource::default()
            .with_resource_type(GROUP_RESOURCE)
            .with_resource_name(text(&self.name))
            .with_configs(vec![config]);
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        Client::new(self.context, Target::Controller).retry(|connection| {
            let api = "IncrementalAlterConfigs";
            let version = connection.any_version::<IncrementalAlterConfigsRequest>()?;
            let mut entries = connection.call(version, &request)?.responses;
            entries
                .retain(|it| it.resource_type == GROUP_RESOURCE && it.resource_name == *self.name);
            success(api, entry(api, entries)?.error_code).map_err(|error| match error {
                Error::Unexpected(_) => Error::Skipped(format!("the broker refuses to set {name}")),
                other => other,
            })
        })
    }

    pub(crate) fn delete(&self) -> Result {
        self.context.retry(|| delete(self.context, &self.name))
    }
}

impl Connection<'_> {
    pub(crate) fn commit_error(
        &mut self,
        pending: &Pending<OffsetCommitRequest>,
    ) -> Result<Option<ResponseError>> {
        let partitions = self.receive(pending)?.topics.into_iter().flat_map(|it| it.partitions);
        Ok(ResponseError::try_from_code(entry("OffsetCommit", partitions)?.error_code))
    }
}

/// Makes one attempt. A group that is missing counts as deleted.
pub(super) fn delete(context: &Context, name: &str) -> Result {
    let group = Group { context, name: name.to_owned() };
    group.client().attempt(|connection| {
        let request = DeleteGroupsRequest::default().with_groups_names(vec![group.id()]);
        let response =
            connection.call(connection.any_version::<DeleteGroupsRequest>()?, &request)?;
        match entry("DeleteGroups", response.results.iter().find(|it| it.group_id.0 == *name))?
            .error_code
        {
            code if code == GroupIdNotFound.code() => Ok(()),
            code => success("DeleteGroups", code),
        }
    })
}
