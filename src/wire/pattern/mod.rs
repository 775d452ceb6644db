//! The regular expressions that clients send: subscriptions, and filters of `ListTransactions`.
//!
//! Kafka compiles them with RE2J, and this module has that syntax and those results. The `regex`
//! crate has others: in RE2J, `\Q…\E` and `[\w-.]` are valid, `(?x)` is not, and classes do not nest.
//!
//! Clients choose the patterns, so all work is counted, and no call matches for long. A host of a
//! [`GroupShard`](crate::broker::GroupShard) passes each
//! [`ResolveRegexes`](crate::group::GroupOutput::ResolveRegexes) output to a [`Resolver`].
//! [`standalone`](super::standalone) and [`stored_groups`](super::stored_groups) do that themselves.

mod classes;
mod matcher;
mod paced;
mod parser;
mod program;
mod resolver;
#[cfg(test)]
mod tests;

pub(super) use matcher::Budget;
pub(super) use paced::PacedResolver;
pub use resolver::Resolver;

use core::fmt;

use matcher::Matcher;
use program::Program;

/// What compiling costs for each byte of the regex, and for each unit of the work on its classes.
const COMPILE_WORK: (usize, usize) = (64, 8);

impl Budget {
    /// For one turn of a resolution.
    const TURN: Self = Self(1_000_000);
    /// For matching that cannot go on in a later call.
    pub(super) const REQUEST: Self = Self(4_000_000);
}

/// A compiled regular expression in RE2J's syntax, which matches whole strings.
///
/// ```
/// use kafka_coordination::wire::pattern::Pattern;
///
/// let mut pattern = Pattern::new(r"\Qorders.\E[\w-.]+").unwrap();
/// assert_eq!(pattern.matches("orders.eu-1"), Some(true));
/// assert_eq!(pattern.matches("old.orders.eu-1"), Some(false));
/// assert!(Pattern::new("(?!__).*").is_none());
/// ```
///
/// Deviation: the Unicode tables are those of `regex-syntax`, which also knows other spellings of a
/// script's name, such as `\p{Grek}`. RE2J has Unicode 6.0.
///
/// Deviation: if two alternatives begin with one letter, and only one of them ignores its case, RE2J
/// can treat the second like the first. There `A|(?i:a).` misses `ab`, and here it matches.
pub struct Pattern {
    matcher: Matcher,
    compile_work: usize,
}

impl Pattern {
    /// Compiles a regex. Returns `None` if it is invalid or too large. O(length + compiled size).
    ///
    /// Deviation: Kafka has no limit but the length of 32,767 bytes. Here a regex is also too large
    /// if its groups nest deeper than 100, if counted repetitions expand it to over 65,535
    /// instructions, as in `(a{1000}){1000}`, or if it has hundreds of large Unicode classes such as
    /// `\pL`. With the flag `i`, dozens of those are too many.
    pub fn new(regex: &str) -> Option<Self> {
        let (parsed, class_work) = parser::parse(regex)?;
        let program = Program::compile(&parsed)?;
        let compile_work =
            regex.len() * COMPILE_WORK.0 + class_work * COMPILE_WORK.1 + program.len();
        Some(Self { matcher: Matcher::new(program), compile_work })
    }

    /// Whether the whole text matches. Returns `None` if the answer needs more work than a request
    /// may cause, which is some tens of milliseconds, apart from one pass over the text. The pattern
    /// keeps a cache of about 4 MiB at most.
    pub fn matches(&mut self, text: &str) -> Option<bool> {
        self.matches_within(text, &mut { Budget::REQUEST })
    }

    /// Like [`matches`](Self::matches), for texts that share a budget.
    pub(super) fn matches_within(&mut self, text: &str, budget: &mut Budget) -> Option<bool> {
        self.matcher.matches(text, None, budget).ok()
    }
}

impl fmt::Debug for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pattern")
            .field("instructions", &self.matcher.program.len())
            .finish_non_exhaustive()
    }
}
