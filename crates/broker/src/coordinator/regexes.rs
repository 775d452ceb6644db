//! Resolves the regular expressions that members subscribe to. The coordinator requests a
//! resolution, and the broker matches the regexes against the topic names without holding the
//! coordinator's lock.

use crate::console::RateLimitedWarning;
use crate::pattern::{Alphabet, Pattern, literal_prefix};
use crate::tasks::block_if_large;
use kafka_coordination::Timestamp;
use kafka_coordination::group::ResolvedExpressions;
use kafka_coordination::metadata::{ClusterImage, MetadataImage as _, TopicView};

/// The maximum number of match attempts (a topic name against a regex) in one resolution.
const MAX_MATCH_ATTEMPTS: usize = 10_000_000;

static UNRESOLVED_REGEX_WARNING: RateLimitedWarning = RateLimitedWarning::new();

/// Whether a string is a valid regular expression.
pub(crate) fn is_valid_regex(regex: &str) -> bool {
    Pattern::new(regex, Alphabet::Ascii).is_some()
}

/// Calls `report` with the visible topics that each regular expression of a group matches, or with `None`
/// if that needs more than `MAX_MATCH_ATTEMPTS` attempts.
pub(super) fn resolve(
    group_id: &str,
    regexes: &[Box<str>],
    image: &ClusterImage,
    is_visible: impl Fn(&str) -> bool,
    started: Timestamp,
    report: impl FnOnce(Option<&ResolvedExpressions<'_>>),
) {
    let names: Vec<&str> = image.topics().map(TopicView::name).collect();
    let estimated_cost = names.len().saturating_mul(regexes.len());
    let mut matched = match block_if_large(estimated_cost, || match_names(regexes, &names)) {
        Ok(matched) => matched,
        Err(attempts) => {
            UNRESOLVED_REGEX_WARNING.warn(format_args!(
                "group {group_id:?}: its {} regular expressions are not resolved, so their \
                 subscribers get no new topics: that takes {attempts} matches, and the limit is \
                 {MAX_MATCH_ATTEMPTS}; subscribe by name, or start the expressions with a literal \
                 prefix",
                regexes.len()
            ));
            return report(None);
        }
    };
    for names in &mut matched {
        names.retain(|name| is_visible(name));
    }
    let topics = regexes.iter().zip(&matched).map(|(regex, names)| (&**regex, &**names));
    let topics: Vec<(&str, &[&str])> = topics.collect();
    report(Some(&ResolvedExpressions { image_offset: image.offset(), started, topics: &topics }));
}

/// The names that each regex matches. `names` is sorted, so that a regex is tried only on the names
/// with its literal prefix. Fails with the number of attempts if that exceeds `MAX_MATCH_ATTEMPTS`.
fn match_names<'a>(regexes: &[Box<str>], names: &[&'a str]) -> Result<Vec<Vec<&'a str>>, usize> {
    let with_prefix = |prefix: &[u8]| {
        let (_, rest) = names.split_at(names.partition_point(|name| name.as_bytes() < prefix));
        rest.split_at(rest.partition_point(|name| name.as_bytes().starts_with(prefix))).0
    };
    let candidates: Vec<_> =
        regexes.iter().map(|regex| with_prefix(&literal_prefix(regex))).collect();
    let total = candidates.iter().map(|names| names.len()).sum();
    if total > MAX_MATCH_ATTEMPTS {
        return Err(total);
    }
    let matched = regexes.iter().zip(candidates).map(|(regex, names)| {
        let Some(pattern) = Pattern::new(regex, Alphabet::Ascii) else { return Vec::new() };
        names.iter().copied().filter(|name| pattern.matches(name)).collect()
    });
    Ok(matched.collect())
}

#[cfg(test)]
mod tests {
    use super::match_names;

    fn numbered_strings(count: usize, to_string: fn(usize) -> String) -> Vec<Box<str>> {
        (0..count).map(|number| to_string(number).into()).collect()
    }

    #[test]
    fn a_regex_is_tried_on_every_name_that_it_could_match() {
        let names = ["a", "ab", "abc", "b", "bab"];
        for (regex, expected) in [
            ("ab.*", &["ab", "abc"][..]),
            ("^ab?", &["a", "ab"]),
            ("a|b", &["a", "b"]),
            ("(?i)AB", &["ab"]),
            (".*ab", &["ab", "bab"]),
            ("c.*", &[]),
            ("a(", &[]),
        ] {
            assert_eq!(match_names(&[regex.into()], &names).unwrap(), [expected], "{regex}");
        }
    }

    #[test]
    fn only_regexes_without_a_prefix_reach_the_limit() {
        let names = numbered_strings(10_000, |number| format!("topic-{number:05}"));
        let names: Vec<&str> = names.iter().map(|name| &**name).collect();
        let with_prefix =
            match_names(&numbered_strings(1_100, |number| format!("topic-{number:05}")), &names);
        assert!(with_prefix.unwrap().iter().eq(names[..1_100].chunks(1)));
        let without_prefix =
            match_names(&numbered_strings(1_100, |number| format!(".*{number}")), &names);
        assert_eq!(without_prefix, Err(11_000_000));
    }
}
