//! The problems of a config, which are reported together.

use std::collections::BTreeSet;
use std::fmt::{self, Display};
use std::mem;

/// One or more keys that stop the start. A message must not quote a value: after a stray backslash,
/// any value includes the next line, which may have a password.
#[derive(Clone, Debug)]
pub(crate) struct ConfigError(Vec<Problem>);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Problem {
    key: String,
    message: String,
}

/// Collects the errors of steps that do not depend on each other.
#[derive(Debug, Default)]
#[must_use]
pub(crate) struct Problems(Vec<Problem>);

impl ConfigError {
    pub(crate) fn new(key: &str, message: impl Display) -> Self {
        Self(vec![Problem { key: key.to_owned(), message: message.to_string() }])
    }

    /// Both values, or the problems of both.
    pub(crate) fn both<A, B>(a: Result<A, Self>, b: Result<B, Self>) -> Result<(A, B), Self> {
        let mut problems = Problems::default();
        problems.note(a).zip(problems.note(b)).ok_or(Self(problems.0))
    }

    /// All values, or the problems of all.
    pub(crate) fn all<T>(
        results: impl IntoIterator<Item = Result<T, Self>>,
    ) -> Result<Vec<T>, Self> {
        let mut problems = Problems::default();
        let values = results.into_iter().filter_map(|it| problems.note(it)).collect();
        problems.finish().map(|()| values)
    }

    pub(crate) fn concerns(&self, key: &str) -> bool {
        self.0.iter().any(|it| it.key == key)
    }

    /// Each problem once, although several listeners may have it.
    pub(crate) fn lines(&self) -> impl Iterator<Item = String> {
        let mut seen = BTreeSet::new();
        let distinct = self.0.iter().filter(move |it| seen.insert(*it));
        distinct.map(|Problem { key, message }| format!("{key}: {message}"))
    }
}

impl Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.lines().collect::<Vec<_>>().join("\n"))
    }
}

impl std::error::Error for ConfigError {}

impl Problems {
    pub(crate) fn add(&mut self, error: ConfigError) {
        self.0.extend(error.0);
    }

    /// Returns the value, or keeps the error.
    pub(crate) fn note<T>(&mut self, result: Result<T, ConfigError>) -> Option<T> {
        result.map_err(|error| self.add(error)).ok()
    }

    /// Returns a value that the next steps need, or else all problems so far.
    pub(crate) fn require<T>(&mut self, result: Result<T, ConfigError>) -> Result<T, ConfigError> {
        self.note(result).ok_or_else(|| ConfigError(mem::take(&mut self.0)))
    }

    pub(crate) fn concerns(&self, key: &str) -> bool {
        self.0.iter().any(|it| it.key == key)
    }

    /// Replaces the problems of a key with their cause.
    pub(crate) fn replace(&mut self, key: &str, cause: ConfigError) {
        self.0.retain(|it| it.key != key);
        self.add(cause);
    }

    pub(crate) fn finish(self) -> Result<(), ConfigError> {
        if self.0.is_empty() { Ok(()) } else { Err(ConfigError(self.0)) }
    }
}
