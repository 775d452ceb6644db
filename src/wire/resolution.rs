//! Finds the topics of a group's regular expressions.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::dispatch::{IdMatcher, Operation, Resource};
use crate::broker::GroupShard;
use crate::events::warn;
use crate::group::{GroupEnv, ResolvedExpressions};
use crate::metadata::{ClusterImage, TopicView};

/// The limit on the regular expressions of a group times the topics. Matching them stops all else.
const MAX_REGEX_MATCHES: usize = 10_000_000;

/// The result for a [`ResolveRegexes`](crate::group::GroupOutput::ResolveRegexes) output.
pub(super) struct Resolution<'a> {
    group_id: &'a str,
    regexes: &'a [Box<str>],
    /// The topics of each regular expression. `None` if the resolution has failed.
    names: Option<Vec<Vec<&'a str>>>,
}

impl<'a> Resolution<'a> {
    /// `allows` is the client's authorizer. Without the client it is not known which topics may be
    /// seen, and the group tries again.
    pub(super) fn new(
        group_id: &'a str,
        regexes: &'a [Box<str>],
        image: &'a ClusterImage,
        compile: impl Fn(&str) -> Option<IdMatcher>,
        allows: Option<impl Fn(Operation, Resource<'_>) -> bool>,
    ) -> Self {
        let is_affordable = regexes.len().saturating_mul(image.topic_count()) <= MAX_REGEX_MATCHES;
        let Some(allows) = allows.filter(|_| is_affordable) else {
            warn!(group = group_id, is_affordable, "regular expressions cannot be resolved");
            return Self { group_id, regexes, names: None };
        };
        let matching = |regex: &str| {
            let Some(matches) = compile(regex) else { return Vec::new() };
            let names = image.topics().map(TopicView::name).filter(|name| matches(name));
            names.filter(|name| allows(Operation::Describe, Resource::Topic(name))).collect()
        };
        Self { group_id, regexes, names: Some(regexes.iter().map(|it| matching(it)).collect()) }
    }

    /// `env` has the image that was searched.
    pub(super) fn report(self, shard: &mut GroupShard, env: &mut GroupEnv<'_>) {
        let Some(names) = self.names else { return shard.resolved(self.group_id, None, env) };
        let topics: Vec<_> =
            self.regexes.iter().zip(&names).map(|(regex, it)| (&**regex, &**it)).collect();
        let (image_offset, started) = (env.image.offset(), env.time);
        let resolved = ResolvedExpressions { image_offset, started, topics: &topics };
        shard.resolved(self.group_id, Some(&resolved), env);
    }
}
