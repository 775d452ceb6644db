//! A consumer group that rebalances when its topics change, and only then.
//!
//! Copy [`Shard`]. The numbers are the steps of `docs/modules/topic_hash.md`. This broker keeps its
//! metadata in the crate's `ClusterImage`. Yours may implement `MetadataImage` instead (step 1). The
//! guide's listing adds changes of a subscription, and writes that fail.
//!
//! `cargo run -p kafka-coordination-tour --bin topic_hash`

#![allow(clippy::std_instead_of_alloc, reason = "a program, which has the standard library")]

use core::error::Error;
use kafka_coordination::metadata::{ClusterImage, ImageChanges, ImageDelta};
use kafka_coordination::topic_hash::{GroupChange, GroupMetadata, MetadataHash, Subscriptions};
use kafka_coordination::{Monotonic, TopicId};
use std::collections::BTreeMap;

/// Step 2. Stands for a group's record in `__consumer_offsets`.
struct Record {
    topics: Vec<&'static str>,
    epoch: i32,
    hash: MetadataHash,
}

struct Shard {
    groups: BTreeMap<String, (Record, GroupMetadata)>,
    subscriptions: Subscriptions,
}

impl Shard {
    /// Call this after the replay, with the latest image.
    fn load(records: impl IntoIterator<Item = (String, Record)>, image: &ClusterImage) -> Self {
        let (mut groups, mut subscriptions) = (BTreeMap::new(), Subscriptions::default());
        // Only with this call does it recognise an older image before the next update.
        _ = subscriptions.refresh_all(image);
        for (id, record) in records {
            subscriptions.subscribe(&id, &record.topics);
            let metadata = GroupMetadata::new(record.epoch, record.hash);
            groups.insert(id, (record, metadata));
        }
        Self { groups, subscriptions }
    }

    /// Step 3. It only marks the affected groups, which refresh with their next heartbeat.
    fn on_image(&mut self, changes: &ImageChanges, image: &ClusterImage) {
        for id in self.subscriptions.on_image_changes(changes, image) {
            if let Some((_, metadata)) = self.groups.get_mut(id) {
                metadata.request_refresh();
            }
        }
    }

    /// Call this for each heartbeat. Returns the group's epoch.
    fn heartbeat(
        &mut self,
        id: &str,
        image: &ClusterImage,
        now: Monotonic,
    ) -> Result<i32, Box<dyn Error>> {
        let (record, metadata) = self.groups.get_mut(id).ok_or("no such group")?;
        if metadata.has_expired(now) {
            let hash = self.subscriptions.metadata_hash(id, image);
            let update = metadata.decide_refresh(hash, GroupChange::Unchanged, now)?;
            if update.is_bump() {
                // Step 4. Write the record here, and assign the partitions of this same `image`.
                (record.epoch, record.hash) = (update.epoch(), update.metadata_hash());
            }
            metadata.commit(update)?;
        }
        Ok(metadata.epoch())
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    // A broker reads the time from its one `SystemClock`.
    let now = Monotonic::from_millis(0);
    let (orders, other) = (TopicId::from_u128(7), TopicId::from_u128(8));
    let mut image = ClusterImage::new();
    let mut brokers = ImageDelta::new(1);
    for (broker, rack) in [(1, "a"), (2, "a"), (3, "b")] {
        brokers.register_broker(broker, Some(rack));
    }
    image.apply(&brokers)?;
    let record = Record { topics: vec!["orders"], epoch: 1, hash: MetadataHash::NONE };
    let mut shard = Shard::load([("billing".to_owned(), record)], &image);

    let mut show = |event: &str, delta: &ImageDelta, expected| -> Result<(), Box<dyn Error>> {
        shard.on_image(&image.apply(delta)?, &image);
        let epoch = shard.heartbeat("billing", &image, now)?;
        println!("{event:<36} epoch {epoch}");
        assert_eq!(epoch, expected);
        Ok(())
    };
    let mut created = ImageDelta::new(2);
    created.create_topic(orders, "orders").add_partition(orders, 0, &[1]);
    show("the group's topic is created", &created, 2)?;
    show("another topic is created", ImageDelta::new(3).create_topic(other, "other"), 2)?;
    show("a replica moves within its rack", ImageDelta::new(4).set_replicas(orders, 0, &[2]), 2)?;
    show("it moves to another rack", ImageDelta::new(5).set_replicas(orders, 0, &[3]), 3)?;
    show("the topic gets a partition", ImageDelta::new(6).add_partition(orders, 1, &[1]), 4)?;

    // The next coordinator has only the records. It computes the same hash, so nothing rebalances.
    let records = shard.groups.into_iter().map(|(id, (record, _))| (id, record));
    let epoch = Shard::load(records, &image).heartbeat("billing", &image, now)?;
    println!("{:<36} epoch {epoch}", "another broker loads the group");
    assert_eq!(epoch, 4);
    Ok(())
}
