//! What the host reports of its metadata: topics, the matches of regexes, and the configs of groups.

use super::offsets::DeletedTopic;
use super::{GROUPS, Simulation};
use crate::mixed_protocols::client::{SUBSCRIPTIONS, matching_topics};
use kafka_coordination::group::{GroupSettings, ResolvedExpressions};
use kafka_coordination::metadata::{ImageDelta, MetadataImage};
use kafka_coordination::{Timestamp, TopicId};

const TOPIC_NAMES: [&str; 3] = ["a", "ab", "b"];

/// A finished lookup of the topics that match the regexes of a group. It may be out of date when
/// the coordinator gets it.
#[derive(Clone, Debug)]
pub(super) struct Resolution {
    group_id: Box<str>,
    topics: Vec<(Box<str>, Vec<String>)>,
    image_offset: i64,
    started: Timestamp,
}

fn topic_name(selector: u8) -> &'static str {
    TOPIC_NAMES[usize::from(selector) % TOPIC_NAMES.len()]
}

impl Simulation {
    pub(super) fn look_up(&self, group_id: Box<str>, regexes: Vec<Box<str>>) -> Resolution {
        let found = |regex: Box<str>| (regex.clone(), matching_topics(&regex, &self.image));
        let topics = regexes.into_iter().map(found).collect();
        Resolution {
            group_id,
            topics,
            image_offset: self.image.offset(),
            started: self.wall_time(),
        }
    }

    pub(super) fn resolve_regexes(&mut self, succeeds: bool) {
        if let Some(resolution) = self.regex_resolutions.pop_front() {
            self.report_resolution(&resolution, succeeds);
        }
    }

    /// Reports a lookup from before the creation of the topic "ab", and before all other lookups.
    pub(super) fn resolve_late(&mut self, group_id: &str, succeeds: bool) {
        let resolution = Resolution {
            group_id: group_id.into(),
            topics: vec![(SUBSCRIPTIONS[3].1.into(), vec!["a".into()])],
            image_offset: 1,
            started: Timestamp::from_millis(1),
        };
        self.report_resolution(&resolution, succeeds);
    }

    fn report_resolution(&mut self, resolution: &Resolution, succeeds: bool) {
        let Resolution { group_id, topics: found, image_offset, started } = resolution;
        let names = found.iter().map(|(_, names)| names.iter().map(String::as_str).collect());
        let names: Vec<Vec<&str>> = names.collect();
        let topics: Vec<_> =
            found.iter().zip(&names).map(|((regex, _), names)| (&**regex, &**names)).collect();
        let resolved =
            ResolvedExpressions { image_offset: *image_offset, started: *started, topics: &topics };
        self.call(|it, env| it.resolved(group_id, succeeds.then_some(&resolved), env));
    }

    fn change_image(&mut self, change: impl FnOnce(&mut ImageDelta)) {
        let mut delta = ImageDelta::new(self.image.offset() + 1);
        change(&mut delta);
        let changes = self.image.apply(&delta).unwrap();
        self.call(|it, env| it.image_changed(&changes, env));
    }

    pub(super) fn change_topic(&mut self, selector: u8) {
        let name = topic_name(selector);
        match self.image.topic_by_name(name).map(|topic| (topic.id(), topic.partition_count())) {
            None => {
                self.last_topic_id += 1;
                let id = TopicId::from_u128(self.last_topic_id);
                self.change_image(|delta| {
                    delta.create_topic(id, name);
                    delta.add_partition(id, 0, &[1]).add_partition(id, 1, &[1]);
                });
            }
            Some((_, 4..)) => self.delete_topic(selector),
            Some((id, count)) => {
                self.change_image(|delta| _ = delta.add_partition(id, count, &[1]))
            }
        }
    }

    pub(super) fn delete_topic(&mut self, selector: u8) {
        let name = topic_name(selector);
        let Some(id) = self.image.topic_by_name(name).map(|topic| topic.id()) else { return };
        // An offset of an earlier topic of this name that is still there protects its partition.
        if self.committed_topic_ids.iter().all(|((topic, _), it)| **topic != *name || *it == id) {
            self.deleted_topics.push(DeletedTopic { name, id, awaits_retry: false });
        }
        self.change_image(|delta| _ = delta.delete_topic(id));
    }

    pub(super) const fn heartbeat_interval_ms(&self) -> i32 {
        if self.has_overrides { 6_000 } else { 5_000 }
    }

    /// Passes the config overrides of all groups to the coordinator.
    pub(super) fn configure(&mut self) {
        let mut settings = GroupSettings::default();
        if self.has_overrides {
            settings.consumer_heartbeat_interval_ms = Some(self.heartbeat_interval_ms());
            settings.consumer_assignment_interval_ms = Some(0);
            // A consumer group ignores the overrides of a share group with its id.
            #[cfg(feature = "share")]
            {
                settings.share_heartbeat_interval_ms = Some(7_000);
                settings.share_session_timeout_ms = Some(1_000);
            }
        }
        self.call(|it, _| GROUPS.into_iter().for_each(|id| it.configure(id, settings)));
    }
}
