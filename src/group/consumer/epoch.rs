//! When a group needs a new assignment: its epoch, and the hash of what it subscribes to.

use super::group::{Change, ConsumerGroup, Member};
use super::handle::ConsumerGroupMut;
use super::request::ConsumerGroupError;
use crate::group::coordinator::{Group, GroupCoordinator, GroupEnv, Kind};
use crate::group::topic_hash::MetadataHash;
use crate::metadata::{ImageChanges, MetadataImage};
use alloc::vec::Vec;
use tracing::info;

impl ConsumerGroupMut<'_> {
    /// Bumps the group epoch if the request has a reason for it, or if a metadata refresh is due
    /// and finds one.
    ///
    /// # Errors
    /// `Failed`, if there is no next epoch. Deviation: Kafka goes on with a negative one, and never
    /// computes a target again.
    pub(in crate::group) fn bump_epoch_if_due(
        &mut self,
        reason: Option<&'static str>,
    ) -> Result<(), ConsumerGroupError> {
        if reason.is_none() && !self.group.metadata.has_expired(self.now) {
            return Ok(());
        }
        self.bump(reason)?;
        self.group.metadata.refreshed(self.now);
        if self.group.has_legacy_record() {
            self.write(Change::Legacy(false));
        }
        Ok(())
    }

    /// The same after a resolution of regexes. The refresh deadline stays if nothing has changed.
    pub(super) fn refresh_after_resolution(
        &mut self,
        has_other_topics: bool,
    ) -> Result<(), ConsumerGroupError> {
        if self.bump(has_other_topics.then_some("regex matches other topics"))? {
            self.group.metadata.refreshed(self.now);
        }
        Ok(())
    }

    /// Writes a new group epoch if the caller has a reason, or the metadata hash or the target is
    /// out of date. Returns whether it did.
    pub(super) fn bump(
        &mut self,
        reason: Option<&'static str>,
    ) -> Result<bool, ConsumerGroupError> {
        let hash = self.metadata_hash();
        let reason = match reason {
            Some(reason) => reason,
            None if hash != self.group.metadata.metadata_hash() => "topic metadata changed",
            None if self.group.has_stale_target(self.image, false) => "regex matches other topics",
            None => return Ok(false),
        };
        let epoch = self.group.next_epoch()?;
        self.write(Change::Epoch(Some((epoch, hash))));
        self.stats.epochs += 1;
        info!(group = self.id, epoch, reason, "rebalance");
        Ok(true)
    }

    /// The hash of the topics that the group subscribes to now.
    pub(in crate::group) fn metadata_hash(&mut self) -> MetadataHash {
        self.sync_subscription();
        self.stats.comparisons += 1;
        self.subscriptions.metadata_hash(self.id, self.image)
    }
}

impl GroupCoordinator {
    /// The cluster's topics have changed; `env` has the image after the change. Consumer groups
    /// that subscribe to any of them find out with their next heartbeats whether they need a new
    /// assignment. To be called for each change. O(changed topics and the groups on them).
    pub fn image_changed(&mut self, changes: &ImageChanges, env: &mut GroupEnv<'_>) {
        self.new_topics.on_image(env.image.offset(), changes.created().len());
        self.last_write_before_image = self.journal.last_write();
        let concerned = self.subscriptions.on_image_changes(changes, env.image);
        let concerned: Vec<u32> = concerned.filter_map(|id| self.groups.find(id)).collect();
        for number in concerned {
            if let Some(Group { kind: Kind::Consumer(group), .. }) = self.groups.get_mut(number) {
                group.metadata.request_refresh();
            }
        }
        self.delete_topics(changes.deleted(), env);
    }
}

impl ConsumerGroup {
    /// The epoch after the present one. It is beyond that of the target, also if the record of the
    /// present one was damaged.
    ///
    /// # Errors
    /// `Failed`, if there is none.
    pub(super) fn next_epoch(&self) -> Result<i32, ConsumerGroupError> {
        self.epoch().max(self.assignment_epoch()).checked_add(1).ok_or(ConsumerGroupError::Failed)
    }

    /// Whether the present target assignment was made for an earlier epoch.
    pub(super) const fn needs_target(&self) -> bool {
        self.assignment_epoch() < self.epoch()
    }

    /// Whether the target gives a member a topic that its resolved regex does not match, and no new
    /// target is due. After a failed resolution, a regex that is not resolved matches nothing.
    /// O(members and partitions) in a group with regexes, else O(1).
    ///
    /// Deviation: Kafka bumps the epoch neither for a new regex nor for an empty resolution, so the
    /// partitions of a member whose new regex matches nothing have no consumer (KAFKA-21582).
    pub(super) fn has_stale_target(&self, image: &dyn MetadataImage, has_failed: bool) -> bool {
        let is_stale = |member: &Member| {
            let topics = member.target().chunk_by(|one, next| one.topic_id == next.topic_id);
            let mut topics = topics.filter_map(|topic| image.topic_by_id(topic.first()?.topic_id));
            (has_failed || self.matches(member.metadata()).is_some())
                && topics.any(|topic| !self.reads(member.metadata(), topic.name()))
        };
        self.subscribed_regexes() > 0
            && !self.needs_target()
            && self.members().any(|(_, member)| is_stale(member))
    }
}
