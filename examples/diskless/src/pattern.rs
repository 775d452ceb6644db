//! The regular expressions of subscriptions and of `ListTransactions`.

use kafka_coordination::wire::dispatch::IdMatcher;
use regex_automata::meta::Regex;
use regex_syntax::ParserBuilder;
use regex_syntax::hir::{Hir, Look};

const MAX_PATTERN_BYTES: usize = 4096;
const MAX_COMPILED_BYTES: usize = 1 << 20;

/// Returns a function that matches whole strings. `None` if the pattern is invalid or too large.
pub(crate) fn compile(pattern: &str) -> Option<IdMatcher> {
    if pattern.len() > MAX_PATTERN_BYTES {
        return None;
    }
    // In RE2, too, `\w` and `\d` match only ASCII.
    let parsed = ParserBuilder::new().unicode(false).utf8(false).build().parse(pattern).ok()?;
    let anchored = Hir::concat(vec![Hir::look(Look::Start), parsed, Hir::look(Look::End)]);
    let config = Regex::config().nfa_size_limit(Some(MAX_COMPILED_BYTES)).utf8_empty(false);
    let regex = Regex::builder().configure(config).build_from_hir(&anchored).ok()?;
    Some(Box::new(move |name| regex.is_match(name)))
}
