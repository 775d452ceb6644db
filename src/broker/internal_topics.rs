//! Decides which internal topics of streams groups the host creates.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt::Write as _;

use crate::events::warn;
use crate::group::streams::{StatusCode, StreamsHeartbeatResponse};
use crate::group_record::InternalTopic;
use crate::time::Monotonic;

/// The maximum number of topics with a tracked backoff. Further topics are retried with each
/// heartbeat.
const MAX_TRACKED_TOPICS: usize = 1_000;
/// The maximum number of errors that one response lists.
const MAX_LISTED_ERRORS: usize = 3;

/// The attempts of one broker to create changelog and repartition topics. Kafka:
/// `AutoTopicCreationManager.createStreamsInternalTopics`.
///
/// Each heartbeat response lists the group's missing internal topics. This type allows one attempt
/// per topic every two heartbeat intervals, and reports the errors to the streams application.
#[doc(alias = "AutoTopicCreationManager")]
#[derive(Debug, Default)]
pub struct InternalTopics {
    attempts: BTreeMap<String, Attempt>,
}

/// The last `CreateTopics` attempt for a topic, kept until its retry backoff ends.
#[derive(Debug)]
struct Attempt {
    backoff_ms: i64,
    retry_at: Monotonic,
    error: Option<String>,
}

impl InternalTopics {
    /// Returns the topics to create now, as if the heartbeat's client had sent `CreateTopics`. The
    /// response can be sent before the topics exist. Recent creation errors are added to the
    /// response's status. O(missing topics + 1,000); O(1) if no topic is missing.
    #[must_use = "the group waits for these topics"]
    pub fn to_create(
        &mut self,
        response: &mut StreamsHeartbeatResponse,
        now: Monotonic,
    ) -> Vec<InternalTopic> {
        if response.topics_to_create.is_empty() {
            return Vec::new();
        }
        self.attempts.retain(|_, attempt| now < attempt.retry_at);
        let backoff_ms = 2 * i64::from(response.heartbeat_interval_ms);
        let (mut topics_to_create, mut errors) = (Vec::new(), Vec::new());
        for topic in &response.topics_to_create {
            if let Some(attempt) = self.attempts.get(&topic.name) {
                errors.extend(attempt.error.clone().map(|error| (&topic.name, error)));
                continue;
            }
            topics_to_create.push(topic.clone());
            if self.attempts.len() < MAX_TRACKED_TOPICS {
                let retry_at = now.saturating_add(backoff_ms);
                let attempt = Attempt { backoff_ms, retry_at, error: None };
                self.attempts.insert(topic.name.clone(), attempt);
            }
        }
        let mut statuses = response.status.iter_mut();
        if let Some(status) = statuses.find(|it| it.code == StatusCode::MissingInternalTopics)
            && !errors.is_empty()
        {
            for (index, (name, error)) in errors.iter().take(MAX_LISTED_ERRORS).enumerate() {
                let separator = if index == 0 { "; Creation failed: " } else { ", " };
                _ = write!(status.detail, "{separator}{name} ({error})");
            }
            if errors.len() > MAX_LISTED_ERRORS {
                _ = write!(status.detail, " and {} more", errors.len() - MAX_LISTED_ERRORS);
            }
            status.detail.push('.');
        }
        topics_to_create
    }

    /// Reports that a topic could not be created. Do not report a topic that already exists. O(log
    /// topics).
    pub fn failed(&mut self, topic: &str, message: &str, now: Monotonic) {
        warn!(topic, error = message, "internal topic of a streams group not created");
        if let Some(attempt) = self.attempts.get_mut(topic) {
            attempt.retry_at = now.saturating_add(attempt.backoff_ms);
            attempt.error = Some(message.into());
        }
    }
}
