//! Regular expressions that clients send: subscriptions, and filters of `ListTransactions`.
//!
//! Kafka compiles them with RE2J. RE2J and the `regex` crate each accept syntax that the other
//! rejects: in RE2J, `\Q…\E` and `[\w-.]` are valid, and `a**` and `(?x)` are not. So [`parser`]
//! parses RE2J's syntax, and the `regex` engine matches the parsed regex in linear time.

mod classes;
mod parser;
#[cfg(test)]
mod tests;

use regex_automata::meta::Regex;
use regex_syntax::hir::{Hir, HirKind, Literal, Look};

/// The size limit of a compiled regex, in bytes.
const MAX_COMPILED_BYTES: usize = 1 << 20;

/// The character set of the strings that a regex is matched against.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Alphabet {
    /// For topic names.
    Ascii,
    /// For transactional ids.
    Unicode,
}

/// A compiled regex.
#[derive(Debug)]
pub(crate) struct Pattern(Regex);

impl Pattern {
    /// Compiles a regex; `None` if it is invalid or too large.
    pub(crate) fn new(regex: &str, alphabet: Alphabet) -> Option<Self> {
        let parsed = parser::parse(regex, alphabet)?;
        let anchored = Hir::concat(vec![Hir::look(Look::Start), parsed, Hir::look(Look::End)]);
        let config = Regex::config().nfa_size_limit(Some(MAX_COMPILED_BYTES));
        Regex::builder().configure(config).build_from_hir(&anchored).ok().map(Self)
    }

    /// Whether the regex matches the whole string.
    pub(crate) fn matches(&self, name: &str) -> bool {
        self.0.is_match(name)
    }
}

/// Returns a literal prefix of every topic name that the regex matches.
pub(crate) fn literal_prefix(regex: &str) -> Vec<u8> {
    let parsed = parser::parse(regex, Alphabet::Ascii).unwrap_or_else(Hir::fail);
    let first = match parsed.kind() {
        HirKind::Concat(parts) => parts.iter().find(|it| !matches!(it.kind(), HirKind::Look(_))),
        _ => Some(&parsed),
    };
    match first.map(Hir::kind) {
        Some(HirKind::Literal(Literal(bytes))) => bytes.to_vec(),
        _ => Vec::new(),
    }
}
