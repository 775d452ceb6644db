//! The regular expressions of subscriptions and of `ListTransactions`.

use kafka_coordination::broker::GroupShard;
use kafka_coordination::group::{GroupEnv, ResolvedExpressions};
use kafka_coordination::metadata::{ClusterImage, MetadataImage, TopicView};
use kafka_coordination::wire::dispatch::IdMatcher;
use regex::bytes::RegexBuilder;

/// Compiles a client's regular expression, so that it matches only whole names.
pub(crate) fn compile(regex: &str) -> Option<IdMatcher> {
    // The limits bound the memory. A match still takes O(compiled size * length of the name).
    let build = |it: &str| RegexBuilder::new(it).unicode(false).size_limit(1 << 20).build().ok();
    // Without this check, `a)|(b` would escape from the parentheses.
    let is_valid = regex.len() < 1 << 15 && build(regex).is_some();
    let regex = is_valid.then(|| build(&format!("^(?:{regex})$")))??;
    Some(Box::new(move |name| regex.is_match(name.as_bytes())))
}

/// Tells a group which topics its regular expressions match.
pub(crate) fn resolve(
    shard: &mut GroupShard,
    group_id: &str,
    regexes: &[Box<str>],
    image: &ClusterImage,
    env: &mut GroupEnv<'_>,
) {
    let matching = |regex: &str| -> Vec<&str> {
        let Some(matches) = compile(regex) else { return Vec::new() };
        image.topics().map(TopicView::name).filter(|name| matches(name)).collect()
    };
    let names: Vec<_> = regexes.iter().map(|regex| matching(regex)).collect();
    let topics: Vec<_> = regexes.iter().zip(&names).map(|(regex, it)| (&**regex, &**it)).collect();
    let (image_offset, started) = (image.offset(), env.time);
    let resolved = ResolvedExpressions { image_offset, started, topics: &topics };
    shard.resolved(group_id, Some(&resolved), env);
}
