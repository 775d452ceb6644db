use kafka_coordination::Monotonic;
use kafka_coordination::topic_hash::{GroupChange, GroupMetadata, GroupUpdate, Subscriptions};
use kafka_coordination::metadata::MetadataImage;
use std::collections::BTreeMap;
use std::error::Error;

/// Your own group.
struct Group {
    /// The topics of all its members, whether they exist or not.
    topics: Vec<String>,
    /// `GroupMetadata::new` with the epoch and hash of its record. A new group has the epoch 1 and
    /// `MetadataHash::NONE`.
    metadata: GroupMetadata,
}

struct Shard {
    groups: BTreeMap<String, Group>,
    subscriptions: Subscriptions,
}

impl Shard {
    /// Call this after the replay, with the latest image.
    fn load(groups: BTreeMap<String, Group>, image: &impl MetadataImage) -> Self {
        let mut subscriptions = Subscriptions::default();
        // Only with this call does it recognise an older image before the next update.
        _ = subscriptions.refresh_all(image);
        for (id, group) in &groups {
            subscriptions.subscribe(id, &group.topics);
        }
        Self { groups, subscriptions }
    }

    /// Call this for each new image, with the topics that were created, changed or deleted, and
    /// the brokers whose rack has changed or that were unregistered.
    fn on_image(&mut self, image: &impl MetadataImage, topics: &[&str], brokers: &[i32]) {
        for id in self.subscriptions.on_metadata_update(topics.iter().copied(), brokers, image) {
            if let Some(group) = self.groups.get_mut(id) {
                group.metadata.request_refresh();
            }
        }
    }

    /// Call this for each heartbeat. Pass the group's new topics if a member joins, leaves or
    /// changes its subscription. `rebalance` writes the update's epoch and hash, and assigns the
    /// partitions of the same `image`.
    fn refresh(
        &mut self,
        id: &str,
        new_topics: Option<Vec<String>>,
        image: &impl MetadataImage,
        now: Monotonic,
        rebalance: impl FnOnce(&GroupUpdate, &[String]) -> Result<(), Box<dyn Error>>,
    ) -> Result<(), Box<dyn Error>> {
        let group = self.groups.get_mut(id).ok_or("no such group")?;
        let (topics, change) = match &new_topics {
            Some(topics) => (topics, GroupChange::Changed),
            None if group.metadata.has_expired(now) => (&group.topics, GroupChange::Unchanged),
            None => return Ok(()),
        };
        self.subscriptions.subscribe(id, topics);
        let hash = self.subscriptions.metadata_hash(id, image);
        let written = group.metadata.decide_refresh(hash, change, now).map_err(Box::from);
        let written = written.and_then(|update| {
            if update.is_bump() { rebalance(&update, topics).map(|()| update) } else { Ok(update) }
        });
        let update = written.inspect_err(|_| self.subscriptions.roll_back(id, &group.topics))?;
        if let Some(topics) = new_topics {
            group.topics = topics;
        }
        Ok(group.metadata.commit(update)?)
    }

    fn remove(&mut self, id: &str) {
        self.groups.remove(id);
        self.subscriptions.remove(id);
    }
}
