//! The host's topics, and what has changed in them.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::mem;

use super::StoredGroups;
use crate::events::warn;
use crate::metadata::{
    ChangedTopic, ClusterImage, ImageChanges, ImageDelta, MetadataImage as _, TopicView,
};
use crate::time::{Clock, Timestamp};

impl StoredGroups {
    /// Replaces the image: all topics with their partitions, and the racks of the brokers. Call it for
    /// each change, once that is durable, and before clients learn of it. O(partitions).
    ///
    /// Offsets are stored with the id of their topic. So a topic must keep its id across restarts, and
    /// a topic that is created again needs a new one. The image's offset does not matter, so a host may
    /// build each image anew.
    ///
    /// Only the topics in `deleted` lose their offsets. If any other topic is missing, or has another id,
    /// its offsets stay and a warning says so. [`ImageChanges::deleted`] has such a list.
    ///
    /// After a crash or a failed write, the offsets of a topic that was just deleted can stay until
    /// they expire. A new topic of that name does not get them, with [two
    /// exceptions](crate::group#topics-that-are-deleted).
    pub fn set_image(&mut self, image: ClusterImage, deleted: &[ChangedTopic], clock: &impl Clock) {
        let image = with_later_offset(image, self.inputs.image.offset(), clock.timestamp());
        let old = mem::replace(&mut self.inputs.image, image);
        let changes = changes(&old, &self.inputs.image, deleted);
        self.shard.image_changed(&changes, &mut self.inputs.env(clock));
        self.drain(clock);
    }
}

/// Regular expressions are resolved again only for an image with a higher offset than the stored one.
/// The wall clock rises across restarts, so the host needs no counter.
pub(super) fn with_later_offset(
    mut image: ClusterImage,
    last: i64,
    time: Timestamp,
) -> ClusterImage {
    let offset = image.offset().max(last.saturating_add(1)).max(time.as_millis());
    let result = image.apply(&ImageDelta::new(offset));
    debug_assert!(result.is_ok(), "an empty delta fails only for a lower offset");
    image
}

fn changes(old: &ClusterImage, new: &ClusterImage, deleted: &[ChangedTopic]) -> ImageChanges {
    let mut topics = Vec::new();
    for ChangedTopic { id, name } in deleted {
        if new.topic_by_id(*id).is_some() {
            warn!(
                host_must = "remove a deleted topic from the image, and never use its id again",
                topic = name.as_str(),
                "a deleted topic is still in the image, so it keeps its offsets"
            );
        // A repeated deletion would remove those offsets of the topic's successor that have no id.
        } else if old.topic_by_name(name.as_str()).is_none_or(|it| it.id() == *id) {
            topics.push((name.as_str(), Some(*id), None));
        }
    }
    let deleted: BTreeSet<_> = deleted.iter().map(|it| (it.name.as_str(), it.id)).collect();
    for before in old.topics() {
        let (name, id) = (before.name(), before.id());
        let after = same_topic(new, before);
        if after.is_none() && !deleted.contains(&(name, id)) {
            warn!(
                host_must =
                    "pass each deleted topic to StoredGroups::set_image, and keep the others",
                topic = name,
                "a topic has left the image or has another id: it is not read, but keeps its offsets"
            );
        }
        // A missing topic counts as changed, so that its groups rebalance and lose nothing.
        if after.is_none_or(|after| !replicas(before).eq(replicas(after))) {
            topics.push((name, Some(id), Some(id)));
        }
    }
    let created = new.topics().filter(|&it| same_topic(old, it).is_none());
    topics.extend(created.map(|it| (it.name(), None, Some(it.id()))));
    let brokers = old.brokers().chain(new.brokers()).map(|(id, _)| id);
    let racks: Vec<_> = brokers.filter(|&id| old.rack(id) != new.rack(id)).collect();
    ImageChanges::new(topics, &racks)
}

fn same_topic<'a>(image: &'a ClusterImage, topic: TopicView<'_>) -> Option<TopicView<'a>> {
    image.topic_by_name(topic.name()).filter(|it| it.id() == topic.id())
}

fn replicas(topic: TopicView<'_>) -> impl Iterator<Item = Option<&[i32]>> {
    (0..topic.partition_count()).map(move |partition| topic.replicas(partition))
}
