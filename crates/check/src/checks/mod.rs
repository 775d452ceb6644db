//! The checks. To add one, add its entry to the list in the file of its subject.
//!
//! An error that a scenario returns with `?` is a failed set-up, which blames no step of a guide.
//! Only `require` and `blamed` report the mistake that the entry describes. For a mistake with
//! another harm or repair, a scenario returns `Error::OtherMistake`.

mod assignments;
mod fetches;
mod members;
mod offsets;
mod positions;
mod producer_storage;
mod producers;
mod records;
mod sessions;
mod transactions;

use crate::client;
use crate::context::Context;
use crate::error::{Blame, Error, Result};
use kafka_protocol::messages::ApiKey;
use std::fmt::{self, Display};
use std::time::{Duration, Instant};

pub(crate) struct Check {
    /// It begins with the module, whose guide has the repair. It is not the start of another name.
    pub(crate) name: &'static str,
    /// The commands, the deletions, and whatever else a broker may lack while the set-up works.
    pub(crate) needs: &'static [Need],
    pub(crate) sent: &'static str,
    pub(crate) expected: &'static str,
    /// A sentence on what the mistake does to a client.
    pub(crate) harm: &'static str,
    /// The place in the guide.
    pub(crate) repair: &'static str,
    pub(crate) run: fn(&Context) -> Result,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Need {
    /// An API, and its oldest version that will do.
    Api(ApiKey, i16),
    Restart,
    FailedWrites,
    /// Kafka fails the check. The text names the deviation.
    Strict(&'static str),
}

impl Display for Need {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Api(key, 0) => write!(formatter, "{key:?}"),
            Self::Api(key, oldest) => write!(formatter, "{key:?} {oldest}"),
            Self::Restart => write!(formatter, "--restart"),
            Self::FailedWrites => write!(formatter, "--fail-writes and --resume-writes"),
            Self::Strict(deviation) => write!(formatter, "--strict, since in Kafka {deviation}"),
        }
    }
}

/// The checks that run together, in the order of the run. All checks of a stage use the same
/// commands in the same order, though some may stop early.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    /// The position of the module.
    Plain(Option<usize>),
    Restart,
    /// A broker may stop at its first failed write, so each module has failures of its own.
    FailedWrites(Option<usize>),
    /// A young broker may delete too much, so each such check runs alone, and after all others.
    Deletion(&'static str),
}

impl Check {
    pub(crate) fn module(&self) -> &'static str {
        self.name.split('-').next().unwrap_or_default()
    }

    pub(crate) fn begins_with(&self, words: &[String]) -> bool {
        words.iter().any(|word| self.name.starts_with(word))
    }

    /// The page to which `repair` refers.
    pub(crate) fn guide(&self) -> String {
        match self.module() {
            "transaction" => "docs/broker-layer.md".to_owned(),
            module => format!("docs/modules/{module}.md"),
        }
    }

    pub(crate) fn stage(&self) -> Stage {
        use ApiKey::{DeleteGroups, DeleteRecords, DeleteTopics};
        let deletes =
            |it: &Need| matches!(it, Need::Api(DeleteGroups | DeleteRecords | DeleteTopics, _));
        let module = all().position(|check| check.module() == self.module());
        if self.needs.iter().any(deletes) {
            Stage::Deletion(self.name)
        } else if self.needs.contains(&Need::FailedWrites) {
            Stage::FailedWrites(module)
        } else if self.needs.contains(&Need::Restart) {
            Stage::Restart
        } else {
            Stage::Plain(module)
        }
    }
}

pub(crate) fn all() -> impl Iterator<Item = &'static Check> {
    let lists = [
        producers::CHECKS,
        producer_storage::CHECKS,
        records::CHECKS,
        fetches::CHECKS,
        positions::CHECKS,
        sessions::CHECKS,
        members::CHECKS,
        offsets::CHECKS,
        assignments::CHECKS,
        transactions::CHECKS,
    ];
    lists.into_iter().flatten()
}

/// A step that works in the newest versions must work in the oldest. Otherwise the broker lacks
/// what it needs, or has a fault that is the subject of another check.
fn require_in_oldest_too(context: &Context, mut step: impl FnMut() -> Result) -> Result {
    match step() {
        Ok(()) => context.in_oldest_versions(step).blamed(),
        Err(error @ (Error::NotChecked(_) | Error::Undecodable(_))) => Err(error),
        // The step may have stopped the broker, and its check must then be among the suspects.
        Err(error) if error.is_failure() && client::sign_of_a_stop(context).is_some() => Err(error),
        Err(_) => Ok(()),
    }
}

/// The result of a check that has seen no write fail, and so has shown nothing.
fn writes_did_not_fail() -> Error {
    let reason = "the broker has acknowledged a write after --fail-writes: either that command has \
        no effect, or the broker acknowledges what it could not store. If it stores batches and \
        commits apart, and the command hits only one of them, add --skip producer-write or --skip \
        group-write";
    Error::NotChecked(reason.into())
}

/// A broker may retry a failed write, and hold its response back. Returns the time after which a
/// response counts as held, which is well above that of this successful write.
fn hold_time<T>(write: impl FnOnce() -> Result<T>) -> Result<Duration> {
    let start = Instant::now();
    write()?;
    Ok(Duration::from_secs(2) + start.elapsed())
}
