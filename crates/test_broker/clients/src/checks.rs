//! What an application expects of Kafka. Each check needs a new broker that has the empty [`TOPIC`].

use crate::{Application, Result, TIMEOUT, TOPIC, await_deliveries, next, position, write};
use futures_executor::block_on;
use rdkafka::Offset;
use rdkafka::admin::{
    AdminClient, AdminOptions, AlterConfig, NewPartitions, NewTopic, ResourceSpecifier,
    TopicReplication,
};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer as _};
use rdkafka::producer::{FutureProducer, FutureRecord, Producer as _};
use std::fmt::Debug;

pub type Check = fn(&Application) -> Result;

pub const CHECKS: [(&str, Check); 13] = [
    ("an idempotent producer's records are read in order", reads_in_order),
    ("a classic group resumes at its committed offset", |it| resumes(it, "classic")),
    ("so does a group with `group.protocol=consumer`", |it| resumes(it, "consumer")),
    ("such a group subscribes to a regular expression", matches_pattern),
    ("aborted records are hidden", hides_aborted_records),
    ("a second producer fences the first", fences),
    ("a transaction commits a group's offset", commits_offset),
    ("an offset is found by its time", finds_time),
    ("a group is listed with its member", lists_group),
    ("a topic is created and deleted", creates_and_deletes),
    ("a topic gets more partitions", adds_partitions),
    ("records are deleted", deletes_records),
    ("a topic's config is altered", alters_config),
];

fn expect<A: PartialEq<B> + Debug, B: Debug>(found: &A, expected: &B) -> Result {
    if found == expected {
        Ok(())
    } else {
        Err(format!("{found:?} in place of {expected:?}").into())
    }
}

fn reads_in_order(application: &Application) -> Result {
    application.with("enable.idempotence", "true").write(&["a", "b", "c"])?;
    expect(&application.read_all()?, &["a", "b", "c"])
}

fn resumes(application: &Application, protocol: &str) -> Result {
    application.write(&["a", "b"])?;
    let mut application = application.with("group.protocol", protocol);
    if protocol == "classic" {
        // The mock cluster lets a second member wait for about this long.
        application = application.with("session.timeout.ms", "10000");
    }
    for value in ["a", "b"] {
        let member = application.subscribe(TOPIC)?;
        expect(&next(&member)?, &value)?;
        member.commit_consumer_state(CommitMode::Sync)?;
    }
    Ok(())
}

fn matches_pattern(application: &Application) -> Result {
    application.write(&["a"])?;
    expect(&next(&application.with("group.protocol", "consumer").subscribe("^ord.*")?)?, &"a")
}

/// A producer in an open transaction, which has written the value.
fn begin(application: &Application, value: &str) -> Result<FutureProducer> {
    let producer: FutureProducer = application.with("transactional.id", "copier").create()?;
    producer.init_transactions(TIMEOUT)?;
    producer.begin_transaction()?;
    write(&producer, &[value])?;
    Ok(producer)
}

fn hides_aborted_records(application: &Application) -> Result {
    begin(application, "aborted")?.abort_transaction(TIMEOUT)?;
    begin(application, "committed")?.commit_transaction(TIMEOUT)?;
    expect(&application.read_all()?, &["committed"])
}

fn fences(application: &Application) -> Result {
    let zombie = begin(application, "zombie")?;
    begin(application, "successor")?.commit_transaction(TIMEOUT)?;
    let error = zombie.commit_transaction(TIMEOUT).err().ok_or("the first has committed")?;
    expect(&error.to_string().contains("fenced"), &true).or(Err(error.into()))
}

fn commits_offset(application: &Application) -> Result {
    let consumer: BaseConsumer = application.create()?;
    let group = consumer.group_metadata().ok_or("the consumer has no group")?;
    let offsets = position(Offset::Offset(1))?;
    let producer = begin(application, "a")?;
    producer.send_offsets_to_transaction(&offsets, &group, TIMEOUT)?;
    producer.commit_transaction(TIMEOUT)?;
    let committed = consumer.committed_offsets(position(Offset::Invalid)?, TIMEOUT)?;
    expect(&committed.to_topic_map(), &offsets.to_topic_map())
}

fn finds_time(application: &Application) -> Result {
    let producer: FutureProducer = application.create()?;
    for time in [1_000, 2_000, 3_000] {
        let record = FutureRecord::<(), _>::to(TOPIC).payload("a").timestamp(time);
        await_deliveries(vec![producer.send_result(record).map_err(|(error, _)| error)?])?;
    }
    let consumer: BaseConsumer = application.create()?;
    let found = consumer.offsets_for_times(position(Offset::Offset(1_500))?, TIMEOUT)?;
    expect(&found.to_topic_map(), &position(Offset::Offset(1))?.to_topic_map())
}

fn lists_group(application: &Application) -> Result {
    application.write(&["a"])?;
    let member = application.subscribe(TOPIC)?;
    next(&member)?;
    let list = member.fetch_group_list(None, TIMEOUT)?;
    let groups: Vec<_> = list.groups().iter().map(|it| (it.name(), it.members().len())).collect();
    expect(&groups, &[("billing", 1)])
}

fn admin(application: &Application) -> Result<(AdminClient<DefaultClientContext>, AdminOptions)> {
    Ok((application.create()?, AdminOptions::new().request_timeout(Some(TIMEOUT))))
}

/// The partition count of each topic, in the order of their names.
fn partition_counts(admin: &AdminClient<DefaultClientContext>) -> Result<Vec<usize>> {
    let metadata = admin.inner().fetch_metadata(None, TIMEOUT)?;
    let mut topics: Vec<_> = metadata.topics().iter().collect();
    topics.sort_by_key(|it| it.name());
    Ok(topics.iter().map(|it| it.partitions().len()).collect())
}

fn creates_and_deletes(application: &Application) -> Result {
    let (admin, options) = admin(application)?;
    block_on(
        admin.create_topics(&[NewTopic::new("new", 3, TopicReplication::Fixed(1))], &options),
    )?;
    expect(&partition_counts(&admin)?, &[3, 1])?;
    block_on(admin.delete_topics(&["new"], &options))?;
    expect(&partition_counts(&admin)?, &[1])
}

fn adds_partitions(application: &Application) -> Result {
    let (admin, options) = admin(application)?;
    block_on(admin.create_partitions(&[NewPartitions::new(TOPIC, 4)], &options))?;
    expect(&partition_counts(&admin)?, &[4])
}

fn deletes_records(application: &Application) -> Result {
    application.write(&["a", "b", "c"])?;
    let (admin, options) = admin(application)?;
    block_on(admin.delete_records(&position(Offset::Offset(2))?, &options))?;
    expect(&application.read_all()?, &["c"])
}

fn alters_config(application: &Application) -> Result {
    let (admin, options) = admin(application)?;
    let topic = || ResourceSpecifier::Topic(TOPIC);
    let change = AlterConfig::new(topic()).set("retention.ms", "60000");
    block_on(admin.alter_configs(&[change], &options))?;
    let configs = block_on(admin.describe_configs(&[topic()], &options))?.remove(0)?;
    expect(&configs.get("retention.ms").and_then(|it| it.value.as_deref()), &Some("60000"))
}
