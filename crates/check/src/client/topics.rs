//! Creates, finds and deletes the topics of a check.

use super::{
    Client, Connection, FIRST_WITHOUT_CREATION, TIMEOUT_MS, Target, address_of, brokers,
    explanation, metadata, topic_name,
};
use crate::context::{Context, Event, Resource};
use crate::error::{Error, Result, entry, of_response, success};
use kafka_protocol::ResponseError::{TopicAlreadyExists, UnknownTopicOrPartition};
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{
    BrokerId, CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, MetadataRequest,
    MetadataResponse, TopicName,
};
use std::collections::{HashMap, HashSet};
use std::ops::RangeInclusive;
use uuid::Uuid;

/// The number of topics that a check creates at most, in search of partitions with one leader.
const MAX_TOPICS: usize = 16;

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Topic {
    pub(crate) name: String,
    /// It is nil if the broker has no topic ids.
    pub(crate) id: Uuid,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Partition {
    pub(crate) topic: Topic,
    pub(crate) index: i32,
}

impl Topic {
    pub(crate) fn new(context: &Context) -> Result<Self> {
        Self::missing(context).create(context)
    }

    /// A topic that does not exist yet, and so has no id.
    pub(crate) fn missing(context: &Context) -> Self {
        Self::named(context, context.new_name())
    }

    pub(crate) fn named(context: &Context, name: String) -> Self {
        // A broker may create it for any request that names it.
        context.notify(Event::Uses(Resource::Topic(name.clone())));
        Self { name, id: Uuid::nil() }
    }

    /// Creates it with one partition, or with as many as `Metadata` gives a new topic.
    pub(crate) fn create(&self, context: &Context) -> Result<Self> {
        self.create_with(context, 1)
    }

    pub(crate) fn create_with(&self, context: &Context, partitions: i32) -> Result<Self> {
        Ok(create(context, &self.name, partitions)?.0)
    }

    /// The topic as it is now, such as after a restart.
    pub(crate) fn find_again(&self, context: &Context) -> Result<Self> {
        Ok(find(context, &self.name, false)?.0)
    }

    pub(crate) fn partition(&self, index: i32) -> Partition {
        Partition { topic: self.clone(), index }
    }

    /// Whether an entry of a response is about this topic. Its version has the name or the id.
    pub(super) fn is(&self, name: &TopicName, id: Uuid) -> bool {
        name.0 == *self.name || (id == self.id && !id.is_nil())
    }

    pub(crate) fn delete(&self, context: &Context) -> Result {
        context.retry(|| delete(context, &self.name))
    }

    /// Deletes the topic, and creates another one with its name.
    pub(crate) fn recreate(&self, context: &Context) -> Result<Self> {
        self.delete_and_wait(context)?;
        self.create(context)
    }

    /// Deletes the topic, and waits until `Metadata` shows that.
    pub(crate) fn delete_and_wait(&self, context: &Context) -> Result {
        let mut client = Client::new(context, Target::Bootstrap);
        // An older version creates the topic again, and has no id that would show the deletion.
        client.retry(|it| it.version::<MetadataRequest>(FIRST_WITHOUT_CREATION..=i16::MAX))?;
        self.delete(context)?;
        let unused = Self::missing(context).name;
        context.until("the deleted topic in the response to Metadata", || {
            let response = client.retry(|it| metadata(it, Some(&self.name), false))?;
            // Some brokers create the topic again in any version. Only a new id shows that.
            if listed(&response, &self.name).is_err_and(|it| matches!(it, Error::Retriable(_)))
                || response.topics.iter().all(|it| it.topic_id != self.id)
            {
                return Ok(true);
            }
            if listed(&client.retry(|it| metadata(it, Some(&unused), false))?, &unused).is_ok() {
                let reason = "the broker's Metadata creates a topic despite \
                    allow_auto_topic_creation=false, so no deletion shows";
                return Err(Error::Skipped(reason.into()));
            }
            Ok(false)
        })
    }

    /// The first partition that it does not have. A broker may create all up to one that is named.
    pub(crate) fn missing_partition(&self, context: &Context) -> Result<Partition> {
        let index = find(context, &self.name, false)?.1.iter().map(|it| it.0).max().unwrap_or(0);
        Ok(self.partition(index.saturating_add(1)))
    }

    /// Adds a partition, and returns it.
    pub(crate) fn grow(&self, context: &Context) -> Result<Partition> {
        let added = self.missing_partition(context)?;
        let topic = CreatePartitionsTopic::default()
            .with_name(topic_name(&self.name))
            .with_count(added.index.saturating_add(1))
            .with_assignments(None);
        let request =
            CreatePartitionsRequest::default().with_topics(vec![topic]).with_timeout_ms(TIMEOUT_MS);
        Client::new(context, Target::Controller).retry(|connection| {
            let version = connection.any_version::<CreatePartitionsRequest>()?;
            let response = connection.call(version, &request)?;
            let named = response.results.iter().find(|it| it.name.0 == *self.name);
            success("CreatePartitions", entry("CreatePartitions", named)?.error_code)
        })?;
        Ok(added)
    }

    /// The versions of an API that can name this topic, if it has ids from `first_with_ids` on.
    pub(super) fn versions(&self, first_with_ids: i16) -> RangeInclusive<i16> {
        if self.id.is_nil() { 0..=first_with_ids - 1 } else { 0..=i16::MAX }
    }

    /// Requests for the result use the versions that have names.
    pub(crate) fn without_id(&self) -> Self {
        Self { name: self.name.clone(), id: Uuid::nil() }
    }

    /// Skips the check if the broker has no topic ids.
    pub(crate) fn with_id(self) -> Result<Self> {
        if self.id.is_nil() {
            return Err(Error::Skipped("the broker's Metadata has no topic ids".into()));
        }
        Ok(self)
    }
}

impl Partition {
    pub(crate) fn pair(context: &Context) -> Result<[Self; 2]> {
        Self::with_one_leader(context)
    }

    /// Creates partitions that one request can name. At most two are of one topic, as a rule.
    pub(super) fn with_one_leader<const N: usize>(context: &Context) -> Result<[Self; N]> {
        let count = i32::try_from(brokers(context)?.len() + 1).unwrap_or(i32::MAX);
        let mut found: HashMap<BrokerId, Vec<Self>> = HashMap::new();
        for _ in 0..MAX_TOPICS {
            let (topic, leaders) = create(context, &Topic::missing(context).name, count)?;
            for (index, leader) in leaders {
                let led = found.entry(leader).or_default();
                led.push(topic.partition(index));
                if let Ok(all) = led.clone().try_into() {
                    return Ok(all);
                }
            }
        }
        Err(Error::Skipped(format!("no {N} partitions of {MAX_TOPICS} topics share a leader")))
    }

    pub(super) fn leader(&self, connection: &mut Connection<'_>) -> Result<String> {
        let response = metadata(connection, Some(&self.topic.name), false)?;
        let leaders = leaders(&response, listed(&response, &self.topic.name)?)?;
        let leader = leaders.into_iter().find(|(index, _)| *index == self.index);
        leader.and_then(|(_, node)| address_of(&response, node)).ok_or_else(|| {
            Error::Retriable(format!("a response to Metadata without partition {}", self.index))
        })
    }
}

impl Connection<'_> {
    /// What `Metadata` says of the topic, and whether it names a broker as the controller.
    pub(crate) fn describe(&mut self, topic: &Topic) -> Result<(MetadataResponseTopic, bool)> {
        let response = metadata(self, Some(&topic.name), false)?;
        let has_controller = address_of(&response, response.controller_id).is_some();
        Ok((listed(&response, &topic.name)?.clone(), has_controller))
    }
}

/// The index of each partition, and its leader.
type Leaders = Vec<(i32, BrokerId)>;

fn create(context: &Context, name: &str, partitions: i32) -> Result<(Topic, Leaders)> {
    let topic = CreatableTopic::default()
        .with_name(topic_name(name))
        .with_num_partitions(partitions)
        .with_replication_factor(brokers(context)?.len().min(3).try_into().unwrap_or(1));
    let request =
        CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(TIMEOUT_MS);
    let created = Client::new(context, Target::Controller).retry(|connection| {
        let response =
            connection.call(connection.any_version::<CreateTopicsRequest>()?, &request)?;
        let created = entry("CreateTopics", response.topics.iter().find(|it| it.name.0 == *name))?;
        let api = format!("CreateTopics{}", explanation(created.error_message.as_deref()));
        if created.error_code != TopicAlreadyExists.code() {
            return success(&api, created.error_code);
        }
        // Either an earlier attempt has created it, or a deleted topic still holds its name.
        let refusal = of_response(&api, TopicAlreadyExists);
        match listed(&metadata(connection, Some(name), false)?, name) {
            Err(Error::Retriable(came)) => Err(Error::Retriable(format!("{refusal}, and {came}"))),
            found => found.map(drop),
        }
    });
    match created {
        Ok(()) => find(context, name, false),
        // Without that API, the broker must create the topics that a client asks for.
        Err(Error::Skipped(_)) => find(context, name, true),
        Err(error) => Err(error),
    }
}

/// Waits until each partition of the topic has a leader.
fn find(context: &Context, name: &str, creates: bool) -> Result<(Topic, Leaders)> {
    Client::new(context, Target::Bootstrap).retry(|connection| {
        let response = metadata(connection, Some(name), creates)?;
        let topic = listed(&response, name)?;
        Ok((Topic { name: name.to_owned(), id: topic.topic_id }, leaders(&response, topic)?))
    })
}

fn listed<'a>(response: &'a MetadataResponse, name: &str) -> Result<&'a MetadataResponseTopic> {
    let named = response.topics.iter().find(|it| it.name.as_ref().is_some_and(|it| it.0 == *name));
    let topic =
        named.ok_or_else(|| Error::Retriable("a response to Metadata without the topic".into()))?;
    success("Metadata", topic.error_code)?;
    Ok(topic)
}

fn leaders(response: &MetadataResponse, topic: &MetadataResponseTopic) -> Result<Leaders> {
    let brokers: HashSet<BrokerId> = response.brokers.iter().map(|it| it.node_id).collect();
    let leaders =
        topic.partitions.iter().map(|it| Some((it.partition_index, *brokers.get(&it.leader_id)?)));
    let leaders = leaders.collect::<Option<Leaders>>().filter(|it| !it.is_empty());
    leaders.ok_or_else(|| Error::Retriable("a response to Metadata without a leader".into()))
}

/// Makes one attempt. A topic that is missing counts as deleted.
pub(super) fn delete(context: &Context, name: &str) -> Result {
    Client::new(context, Target::Controller).attempt(|connection| {
        let version = connection.any_version::<DeleteTopicsRequest>()?;
        let request = DeleteTopicsRequest::default().with_timeout_ms(TIMEOUT_MS);
        let request = if version < 6 {
            request.with_topic_names(vec![topic_name(name)])
        } else {
            request.with_topics(vec![DeleteTopicState::default().with_name(Some(topic_name(name)))])
        };
        let mut entries = connection.call(version, &request)?.responses;
        entries.retain(|it| it.name == Some(topic_name(name)));
        match entry("DeleteTopics", entries)?.error_code {
            code if code == UnknownTopicOrPartition.code() => Ok(()),
            code => success("DeleteTopics", code),
        }
    })
}
