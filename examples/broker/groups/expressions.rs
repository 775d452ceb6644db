//! Resolves the regular expressions that members subscribe to. The coordinator decides when; the
//! broker matches them against the topics, without holding the lock of the groups.

use crate::console::Trouble;
use crate::pattern::{Alphabet, Pattern, literal_prefix};
use crate::server::aside;
use crate::topics::Topics;
use kafka_coordination::Timestamp;
use kafka_coordination::group::ResolvedExpressions;
use kafka_coordination::metadata::{MetadataImage, TopicView};

/// The most matches of a name against an expression in one resolution.
const MAX_MATCHES: usize = 10_000_000;

static UNRESOLVED: Trouble = Trouble::new();

/// Whether a string is a valid regular expression.
pub(crate) fn compiles(text: &str) -> bool {
    Pattern::new(text, Alphabet::Ascii).is_some()
}

/// The expressions of a group that are to be resolved.
#[derive(Debug)]
pub(super) struct LookUp {
    pub(super) group: Box<str>,
    pub(super) expressions: Vec<Box<str>>,
    /// The topics as the coordinator knows them.
    pub(super) topics: Topics,
    pub(super) started: Timestamp,
}

impl LookUp {
    /// Reports the topics that each expression matches, or `None` if that would take too long.
    pub(super) fn run(self, report: impl FnOnce(&str, Option<&ResolvedExpressions<'_>>)) {
        let names: Vec<&str> = self.topics.views().map(TopicView::name).collect();
        let work = names.len().saturating_mul(self.expressions.len());
        let matched = match aside(work, || resolve(&self.expressions, &names)) {
            Ok(matched) => matched,
            Err(matches) => {
                UNRESOLVED.tell(format_args!(
                    "group {:?}: its {} regular expressions are not resolved, so their subscribers get \
                     no new topics: that takes {matches} matches, and the limit is {MAX_MATCHES}; \
                     subscribe by name, or start the expressions with a literal prefix",
                    self.group,
                    self.expressions.len()
                ));
                return report(&self.group, None);
            }
        };
        let topics = self.expressions.iter().zip(&matched);
        let topics: Vec<(&str, &[&str])> =
            topics.map(|(text, names)| (&**text, &**names)).collect();
        let image_offset = self.topics.image().offset();
        let resolved = ResolvedExpressions { image_offset, started: self.started, topics: &topics };
        report(&self.group, Some(&resolved));
    }
}

/// The names that each expression matches. `names` is sorted, so that an expression is tried only
/// on those with its literal prefix. The error is the number of matches that this would take.
fn resolve<'a>(expressions: &[Box<str>], names: &[&'a str]) -> Result<Vec<Vec<&'a str>>, usize> {
    let with_prefix = |prefix: &[u8]| {
        let (_, rest) = names.split_at(names.partition_point(|name| name.as_bytes() < prefix));
        rest.split_at(rest.partition_point(|name| name.as_bytes().starts_with(prefix))).0
    };
    let candidates: Vec<_> =
        expressions.iter().map(|text| with_prefix(&literal_prefix(text))).collect();
    let total = candidates.iter().map(|names| names.len()).sum();
    if total > MAX_MATCHES {
        return Err(total);
    }
    let matched = expressions.iter().zip(candidates).map(|(text, names)| {
        let Some(pattern) = Pattern::new(text, Alphabet::Ascii) else { return Vec::new() };
        names.iter().copied().filter(|name| pattern.matches(name)).collect()
    });
    Ok(matched.collect())
}

#[cfg(test)]
mod tests {
    use super::resolve;

    fn numbered(count: usize, text: fn(usize) -> String) -> Vec<Box<str>> {
        (0..count).map(|number| text(number).into()).collect()
    }

    #[test]
    fn an_expression_is_tried_on_every_name_that_it_could_match() {
        let names = ["a", "ab", "abc", "b", "bab"];
        for (text, expected) in [
            ("ab.*", &["ab", "abc"][..]),
            ("^ab?", &["a", "ab"]),
            ("a|b", &["a", "b"]),
            ("(?i)AB", &["ab"]),
            (".*ab", &["ab", "bab"]),
            ("c.*", &[]),
            ("a(", &[]),
        ] {
            assert_eq!(resolve(&[text.into()], &names).unwrap(), [expected], "{text}");
        }
    }

    #[test]
    fn only_expressions_without_a_prefix_reach_the_limit() {
        let names = numbered(10_000, |number| format!("topic-{number:05}"));
        let names: Vec<&str> = names.iter().map(|name| &**name).collect();
        let one_each = resolve(&numbered(1_100, |number| format!("topic-{number:05}")), &names);
        assert!(one_each.unwrap().iter().eq(names[..1_100].chunks(1)));
        let unanchored = resolve(&numbered(1_100, |number| format!(".*{number}")), &names);
        assert_eq!(unanchored, Err(11_000_000));
    }
}
