//! When a group needs a new assignment: its epoch, and the hash of what it subscribes to.

use super::group::{Change, ConsumerGroup, Member};
use super::request::ConsumerGroupError;
use crate::group::coordinator::{GroupCoordinator, GroupEnv};
use crate::group::topic_hash::MetadataHash;
use crate::metadata::{ImageChanges, MetadataImage};
use crate::time::Monotonic;
use alloc::vec::Vec;

impl GroupCoordinator {
    /// Raises the epoch of a group whose members have asked for other topics or another assignor (`bumps`), or whose topics are others in
    /// the cluster than when that was last compared.
    ///
    /// # Errors
    /// `Failed`, if there is no epoch after the present one. Deviation: Kafka goes on with a negative one, and never assigns anything
    /// again.
    pub(in crate::group) fn raise_epoch(
        &mut self,
        number: u32,
        bumps: bool,
        env: &GroupEnv<'_>,
    ) -> Result<(), ConsumerGroupError> {
        let Some(group) = self.consumer_group(number) else { return Ok(()) };
        if !bumps && !group.metadata.has_expired(env.now) {
            return Ok(());
        }
        let bumps = bumps || group.has_stale_target(env.image);
        let hash = self.hash_of_topics(number, env);
        self.bump(number, bumps, hash)?;
        let Some(group) = self.consumer_group_mut(number) else { return Ok(()) };
        group.metadata.refreshed(env.now);
        if group.has_legacy_record() {
            self.write(number, Change::Legacy(false));
        }
        Ok(())
    }

    /// The same after expressions were resolved. The time of the next comparison stays if nothing has changed.
    pub(super) fn refresh_after_resolution(
        &mut self,
        number: u32,
        bumps: bool,
        env: &GroupEnv<'_>,
    ) -> Result<(), ConsumerGroupError> {
        let is_stale = |group: &ConsumerGroup| group.has_stale_target(env.image);
        let bumps = bumps || self.consumer_group(number).is_some_and(is_stale);
        let hash = self.hash_of_topics(number, env);
        if self.bump(number, bumps, hash)?
            && let Some(group) = self.consumer_group_mut(number)
        {
            group.metadata.refreshed(env.now);
        }
        Ok(())
    }

    /// Raises the epoch because members have gone: always, even if they subscribed to nothing. Returns the new one.
    pub(super) fn bump_after_farewell(
        &mut self,
        number: u32,
        env: &GroupEnv<'_>,
    ) -> Result<(), ConsumerGroupError> {
        let hash = self.hash_of_topics(number, env);
        self.bump(number, true, hash).map(drop)
    }

    /// Writes a new epoch if there is a reason. Returns whether there is.
    fn bump(
        &mut self,
        number: u32,
        bumps: bool,
        hash: MetadataHash,
    ) -> Result<bool, ConsumerGroupError> {
        let Some(group) = self.consumer_group(number) else { return Ok(false) };
        let bumps = bumps || hash != group.metadata.metadata_hash();
        if bumps {
            let epoch = group.next_epoch()?;
            self.write(number, Change::Epoch(Some((epoch, hash))));
            self.stats.epochs += 1;
        }
        Ok(bumps)
    }

    pub(in crate::group) fn hash_of_topics(
        &mut self,
        number: u32,
        env: &GroupEnv<'_>,
    ) -> MetadataHash {
        self.follow_topics(number);
        let Self { groups, subscriptions, stats, .. } = self;
        stats.comparisons += 1;
        let group = groups.get(number);
        group.map_or(MetadataHash::NONE, |group| subscriptions.metadata_hash(&group.id, env.image))
    }

    /// The cluster's topics have changed; `env` has the image after the change. Consumer groups that subscribe to any of them find out
    /// with their next heartbeats whether they need a new assignment. To be called for each change. O(changed topics and the groups
    /// on them).
    pub fn image_changed(&mut self, changes: &ImageChanges, env: &mut GroupEnv<'_>) {
        self.new_topics.on_image(env.image.offset(), changes.created().len());
        self.last_write_before_image = self.journal.last_write();
        let concerned = self.subscriptions.on_image_changes(changes, env.image);
        let concerned: Vec<u32> = concerned.filter_map(|id| self.groups.find(id)).collect();
        for number in concerned {
            if let Some(group) = self.consumer_group_mut(number) {
                group.metadata.request_refresh();
            }
        }
        self.delete_topics(changes.deleted(), env);
    }
}

impl ConsumerGroup {
    /// The epoch after the present one. It is beyond that of the target, also if the record of the present one was damaged.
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
    /// target is due. O(members and partitions) in a group with regexes, else O(1).
    ///
    /// Deviation: Kafka bumps the epoch neither for a new regex nor for an empty resolution, so the
    /// partitions of a member whose new regex matches nothing have no consumer (KAFKA-21582).
    fn has_stale_target(&self, image: &dyn MetadataImage) -> bool {
        let is_stale = |member: &Member| {
            let topics = member.target().chunk_by(|one, next| one.topic_id == next.topic_id);
            let mut topics = topics.filter_map(|topic| image.topic_by_id(topic.first()?.topic_id));
            self.matches(member.metadata()).is_some()
                && topics.any(|topic| !self.reads(member.metadata(), topic.name()))
        };
        self.used_expressions() > 0
            && !self.needs_target()
            && self.members().any(|(_, member)| is_stale(member))
    }

    /// Whether there is nothing to find out for the group: what its topics are, what its expressions match, who shall own what.
    pub(super) fn is_steady(&self, now: Monotonic) -> bool {
        !self.needs_target() && self.used_expressions() == 0 && !self.metadata.has_expired(now)
    }
}
