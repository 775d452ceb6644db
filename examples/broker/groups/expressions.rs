//! Regular expressions that members subscribe to. The coordinator says when they are due, and the broker looks up the topics
//! that they match, in time that is linear in the names and without the lock of the groups.

use crate::pattern::{Alphabet, compile};
use crate::server::aside;
use crate::topics::Topics;
use kafka_coordination::Timestamp;
use kafka_coordination::group::ResolvedExpressions;
use kafka_coordination::metadata::{MetadataImage, TopicView};

/// The most names that are compared in one look-up, each once for every expression of the group.
const MAX_NAMES: usize = 10_000_000;

/// Whether a text is a regular expression.
pub(crate) fn compiles(text: &str) -> bool {
    compile(text, Alphabet::Ascii).is_ok()
}

/// The expressions of a group whose topics are wanted.
#[derive(Debug)]
pub(super) struct LookUp {
    pub(super) group: Box<str>,
    pub(super) expressions: Vec<Box<str>>,
    /// The topics as they are for the coordinator.
    pub(super) topics: Topics,
    pub(super) started: Timestamp,
}

impl LookUp {
    /// Tells which topics each expression matches, or nothing if that would take too long.
    pub(super) fn run(self, tell: impl FnOnce(&str, Option<&ResolvedExpressions<'_>>)) {
        let names: Vec<&str> = self.topics.views().map(TopicView::name).collect();
        let compared = names.len().saturating_mul(self.expressions.len());
        if compared > MAX_NAMES {
            return tell(&self.group, None);
        }
        let matched = |text: &str| {
            let expression = compile(text, Alphabet::Ascii).ok();
            let is_match =
                |name: &&str| expression.as_ref().is_some_and(|it| it.is_match(name.as_bytes()));
            names.iter().copied().filter(is_match).collect::<Vec<_>>()
        };
        let found: Vec<_> =
            aside(compared, || self.expressions.iter().map(|text| matched(text)).collect());
        let found: Vec<(&str, &[&str])> =
            self.expressions.iter().zip(&found).map(|(text, names)| (&**text, &**names)).collect();
        let resolved = ResolvedExpressions {
            image_offset: self.topics.image().offset(),
            started: self.started,
            topics: &found,
        };
        tell(&self.group, Some(&resolved));
    }
}
