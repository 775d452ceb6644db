//! Regular expressions: who uses them, and when the host is asked for their topics.

use alloc::boxed::Box;
use alloc::vec::Vec;
use tracing::warn;

use super::group::{Change, ConsumerGroup};
use super::index::Resolution;
use super::records::sorted_topics;
use super::request::ConsumerGroupError;
use crate::group::coordinator::{GroupCoordinator, GroupEffect, GroupEnv};
use crate::group::regex::GroupRegexes;
use crate::group::write::RecordsSize;
use crate::request_id::RequestId;
use crate::time::Timestamp;
use crate::topic::TopicName;

/// The topics that match the regular expressions of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "all that decides")]
pub struct ResolvedExpressions<'a> {
    /// The [offset](crate::metadata::MetadataImage::offset) of the image in which they were looked up.
    pub image_offset: i64,
    /// When the look-up began.
    pub started: Timestamp,
    /// Every expression that was asked for, in any order, with its topics. One that matches nothing has an empty list.
    pub topics: &'a [(&'a str, &'a [&'a str])],
}

/// What a member's new expression means for its group.
pub(super) struct ExpressionChange {
    /// No member had it.
    pub(super) is_new: bool,
    /// The topics that the group subscribes to may be others at once.
    pub(super) has_other_topics: bool,
}

/// The expressions of a group that have topics, before a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct ExpressionsNow {
    resolved: usize,
    last_resolution: Option<(i64, Timestamp)>,
}

impl ConsumerGroup {
    pub(super) fn expressions_now(&self) -> ExpressionsNow {
        let (resolved, last_resolution) = (self.resolved(), self.last_resolution());
        ExpressionsNow { resolved, last_resolution }
    }

    /// Whether a member subscribes to any topic, existing or not.
    pub(super) fn is_subscribed(&self, member: &super::group::MemberMetadata) -> bool {
        !member.topics.is_empty() || self.matches(member).is_some_and(|topics| !topics.is_empty())
    }
}

impl GroupCoordinator {
    /// A member has taken another expression, or none, in place of `before`.
    ///
    /// # Errors
    /// `Expression`, if nobody had it and the host's engine does not take it.
    pub(super) fn follow_expression(
        &mut self,
        number: u32,
        member_id: &str,
        before: Option<&str>,
        compiles: bool,
    ) -> Result<ExpressionChange, ConsumerGroupError> {
        self.bury_unused_expressions(number, before);
        let mut change = ExpressionChange { is_new: false, has_other_topics: false };
        let Some(group) = self.consumer_group(number) else { return Ok(change) };
        let member = group.find(member_id).and_then(|member| group.member(member));
        match member.and_then(|member| member.metadata().expression()) {
            None => change.has_other_topics = before.is_some(),
            Some(now) => {
                let expression = group.expression(now);
                change.is_new = expression.is_none_or(|expression| expression.subscribers <= 1);
                if change.is_new && !compiles {
                    return Err(ConsumerGroupError::Expression);
                }
                change.has_other_topics =
                    !change.is_new && expression.is_some_and(|it| it.resolution.is_some());
            }
        }
        Ok(change)
    }

    /// Writes that these expressions are gone, those at least that no member uses any more.
    pub(super) fn bury_unused_expressions(
        &mut self,
        number: u32,
        expressions: impl IntoIterator<Item = impl AsRef<str>>,
    ) {
        for expression in expressions {
            let expression = expression.as_ref();
            let group = self.consumer_group(number);
            let entry = group.and_then(|group| group.expression(expression));
            if entry.is_none_or(|entry| entry.subscribers == 0) {
                self.write(number, Change::Expression(expression, None));
            }
        }
    }

    /// Asks the host for the topics of all expressions of a group, if it is time for that.
    pub(super) fn resolve_if_due(
        &mut self,
        request: RequestId,
        number: u32,
        before: ExpressionsNow,
        has_new: bool,
        env: &GroupEnv<'_>,
    ) {
        let Some(group) = self.groups.get(number) else { return };
        let Some(entry) = self.consumer_group(number) else { return };
        if entry.used_expressions() == 0 || !group.backoff.may_resolve(env.now) {
            return;
        }
        let expressions = GroupRegexes {
            subscribed: entry.used_expressions(),
            resolved: before.resolved,
            last_resolution: before.last_resolution,
            has_new,
            is_running: self.resolving.contains(&*group.id),
        };
        let refresh = self.config.consumer.expression_refresh;
        if !refresh.is_due(expressions, self.new_topics, env.time) {
            return;
        }
        let used = entry.expressions().filter(|(_, expression)| expression.subscribers > 0);
        let expressions = used.map(|(text, _)| text.into()).collect();
        let group = Box::<str>::from(&*group.id);
        self.resolving.insert(group.clone());
        self.effects.push_back(GroupEffect::Resolve { request, group, expressions });
    }

    /// What became of a [look-up](GroupEffect::Resolve) of topics: which topics match each expression; `None` if that is not known.
    /// Members get the result with their next heartbeats. After a failure, here or in the log, the
    /// group asks again in 10 seconds at the earliest.
    ///
    /// O(topics found), and O(names log names) for those that are new.
    pub fn resolved(
        &mut self,
        group_id: &str,
        resolved: Option<&ResolvedExpressions<'_>>,
        env: &mut GroupEnv<'_>,
    ) {
        self.resolving.remove(group_id);
        if self.serve().is_err() {
            return;
        }
        let Some(number) = self.groups.find(group_id) else { return };
        let result = resolved.map(|resolved| self.take_up_topics(number, resolved, env));
        if matches!(result, Some(Err(_))) {
            self.abandon();
        }
        let has_failed = result != Some(Ok(())) || resolved.is_some_and(|it| it.topics.is_empty());
        if let Some(group) = self.groups.get_mut(number).filter(|_| has_failed) {
            let error = result.and_then(Result::err).map(tracing::field::display);
            warn!(group = group_id, error, "regular expressions were not resolved");
            group.backoff.resolution_failed(env.now);
        }
        self.decided(None, env);
    }

    fn take_up_topics(
        &mut self,
        number: u32,
        resolved: &ResolvedExpressions<'_>,
        env: &mut GroupEnv<'_>,
    ) -> Result<(), ConsumerGroupError> {
        let mut found: Vec<&(&str, &[&str])> = resolved.topics.iter().collect();
        found.sort_unstable_by_key(|&&(expression, _)| expression);
        let Some(group) = self.consumer_group(number) else { return Ok(()) };
        let group_id = self.groups.get(number).map_or(0, |group| group.id.len());
        let (mut has_other_topics, mut size) = (false, RecordsSize::record(32 + group_id));
        let mut resolutions = Vec::new();
        for &&(text, topics) in &found {
            let Some(expression) = group.expression(text).filter(|it| it.subscribers > 0) else {
                continue;
            };
            let topics = sorted_topics(topics.iter().copied().map(TopicName::from).collect());
            let before = expression.resolution.as_ref().map(|resolution| &resolution.topics);
            has_other_topics |= before.map_or(!topics.is_empty(), |before| *before != topics);
            let names = topics.iter().map(|topic| 3 + topic.len()).sum::<usize>();
            size = size.plus(RecordsSize::record(32 + group_id + text.len() + names));
            let (version, time) = (resolved.image_offset, resolved.started);
            resolutions.push((text, Resolution { topics, version, time }));
        }
        if has_other_topics && !self.journal.fits_batch(size) {
            // The write will be split, and a log that ends within it needs the new epoch too.
            self.refresh_after_resolution(number, true, env)?;
        }
        for (text, resolution) in resolutions {
            let growth =
                self.consumer_group(number).map(|it| it.resolution_growth(text, &resolution));
            self.quota().check(growth.unwrap_or_default())?;
            self.write(number, Change::Expression(text, Some(resolution)));
            self.journal.split_point();
        }
        self.refresh_after_resolution(number, has_other_topics, env)
    }
}
