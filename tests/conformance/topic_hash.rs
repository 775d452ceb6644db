//! Topic hashes and group metadata hashes, computed from metadata images.

use crate::fields::{Fields, check_eq, integer};
use crate::image::{Image, Topic, replicas, topic_id};
use crate::runner::{Outcome, VectorSuite};
use kafka_coordination::metadata::MetadataImage;
use kafka_coordination::topic_hash::{MetadataHash, Subscriptions, TopicHash, TopicHasher};
use serde_json::Value;
use std::collections::BTreeMap;

/// Vectors of metadata images with their hashes.
pub(crate) const SUITE: VectorSuite =
    VectorSuite { folder: "topic_hash", excluded_files: &[], replay };

fn replay(scenario: &Fields<'_>) -> Result<Outcome, String> {
    let image = image(scenario)?;
    let expect = scenario.object("expect")?;
    let mut outcome = Outcome::MatchesKafka;
    let mut hasher = TopicHasher::new();
    for value in expect.list("topics")? {
        let expect = Fields::of(value)?;
        if check_topic_hash(&image, &mut hasher, &expect)? {
            outcome = Outcome::Deviated;
        }
        expect.check_all_read()?;
    }
    for value in expect.list("groups")? {
        let expect = Fields::of(value)?;
        check_metadata_hash(&image, &mut hasher, &expect)?;
        expect.check_all_read()?;
    }
    expect.check_all_read()?;
    Ok(outcome)
}

fn image(scenario: &Fields<'_>) -> Result<Image, String> {
    let mut image = Image::default();
    for broker in scenario.list("brokers")? {
        let broker = Fields::of(broker)?;
        image.register(&broker)?;
        broker.boolean("in_controlled_shutdown")?;
        broker.check_all_read()?;
    }
    for topic in scenario.list("topics")? {
        let topic = Fields::of(topic)?;
        let mut replicas_by_partition = BTreeMap::new();
        for partition in topic.list("partitions")? {
            let partition = Fields::of(partition)?;
            replicas_by_partition
                .insert(partition.integer("partition")?, replicas(partition.value("replicas")?)?);
            partition.check_all_read()?;
        }
        let id = topic_id(topic.string("id")?)?;
        let image_topic = Topic { id, replicas: replicas_by_partition };
        image.topics.insert(topic.string("name")?.to_owned(), image_topic);
        topic.check_all_read()?;
    }
    Ok(image)
}

/// Compares a topic hash. Returns whether the crate deviates: it computes a hash for a topic on
/// which Kafka fails.
fn check_topic_hash(
    image: &Image,
    hasher: &mut TopicHasher,
    expect: &Fields<'_>,
) -> Result<bool, String> {
    let name = expect.string("name")?;
    let topic = image.topic_by_name(name);
    check_eq("exists", &expect.boolean("exists")?, &topic.is_some())?;
    let error = expect.string("error")?;
    let hash = expect.value("topic_hash")?;
    // The hash if a missing partition counts as a partition without racks. It is not from Kafka's
    // classes, so a vector may lack it.
    let fallback_hash = expect.find("topic_hash_missing_partition_as_no_racks");
    let racks = expect.value("partition_racks")?;
    let Some(topic) = topic else {
        check_eq("error", &error, &"NONE")?;
        check_eq("racks", racks, &Value::Null)?;
        check_eq("hash of Kafka", &0, &integer(hash)?)?;
        check_eq("hash", &None, &TopicHash::of(image, name))?;
        return Ok(false);
    };
    let racks_of = |partition| {
        let replicas = topic.replicas(partition)?;
        Some(replicas.iter().filter_map(|&broker| image.rack(broker)).collect::<Vec<_>>())
    };
    let actual: Vec<_> = (0..topic.partition_count()).map(racks_of).collect();
    check_eq("racks", racks, &serde_json::json!(actual))?;
    let is_deviation = error != "NONE";
    let expected = if is_deviation { fallback_hash } else { Some(hash) };
    let actual = hasher.topic_hash(image, topic);
    if let Some(expected) = expected {
        check_eq("hash", &integer(expected)?, &actual.as_i64())?;
    }
    check_eq("hash by name", &Some(actual), &TopicHash::of(image, name))?;
    Ok(is_deviation)
}

fn check_metadata_hash(
    image: &Image,
    hasher: &mut TopicHasher,
    expect: &Fields<'_>,
) -> Result<(), String> {
    let names = expect.list("subscribed_topic_names")?.iter();
    let names: Vec<_> = names.filter_map(Value::as_str).collect();
    let expected = integer(expect.value("metadata_hash")?)?;
    let cache_before = cache(&expect.object("topic_hash_cache_before")?)?;
    let cache_after = cache(&expect.object("topic_hash_cache_after")?)?;

    // First with a topic hash cache that the caller keeps.
    let mut cached = cache_before.clone();
    let mut existing = Vec::new();
    for &name in &names {
        if let Some(topic) = image.topic_by_name(name) {
            let compute = || hasher.topic_hash(image, topic);
            existing.push((name, *cached.entry(name.to_owned()).or_insert_with(compute)));
        }
    }
    check_eq("hash", &expected, &MetadataHash::of(existing).as_i64())?;
    check_eq("cache", &cache_after, &cached)?;

    // Then with the crate's cache, which only holds hashes that it computed for existing topics.
    if cache_before.is_empty() {
        let mut subscriptions = Subscriptions::new(1);
        subscriptions.subscribe("group", &names);
        let hash = subscriptions.metadata_hash("group", image);
        check_eq("hash of the subscription", &expected, &hash.as_i64())?;
        let cached = subscriptions.topic_hashes().map(|(name, hash)| (name.to_string(), hash));
        check_eq("hashes of the subscription", &cache_after, &cached.collect())?;
    }
    Ok(())
}

/// Topic hashes by name.
pub(crate) fn cache(entries: &Fields<'_>) -> Result<BTreeMap<String, TopicHash>, String> {
    let hashes = entries.entries();
    hashes.map(|(name, hash)| Ok((name.to_owned(), TopicHash::from_i64(integer(hash)?)))).collect()
}
