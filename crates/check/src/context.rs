//! What a scenario gets from the run: the broker's address, names, time, and the user's commands.

use crate::error::{Error, Result};
use std::cell::Cell;
use std::hash::{BuildHasher, RandomState};
use std::sync::mpsc::{self, Sender};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

/// How long a check waits for one response or condition: the `request.timeout.ms` of Kafka's clients.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);
/// How long a step waits if no verdict depends on its response, such as the close of a session.
const MOMENT: Duration = Duration::from_secs(3);
/// The `retry.backoff.ms` of Kafka's clients.
const BACKOFF: Duration = Duration::from_millis(100);
pub(crate) const NO_TIME: &str = "the run had no time left, so raise --timeout";

#[derive(Clone, Copy)]
pub(crate) enum Command {
    Restart,
    FailWrites,
    ResumeWrites,
}

/// Something that the run removes at its end. It may never have been created.
pub(crate) enum Resource {
    Group(String),
    Topic(String),
}

/// A message from a scenario to the runner.
pub(crate) enum Event {
    Uses(Resource),
    /// The reply is the new end of the scenario's time, or the reason why its check has no result.
    Awaits(Command, Sender<std::result::Result<Instant, &'static str>>),
    /// The position of the check in its stage, and its result.
    Ended(usize, Result),
}

pub(crate) type FirstRecord = Arc<Probe>;

/// The log that shows for the whole run whether records can be written and read.
#[derive(Default)]
pub(crate) struct Probe {
    /// Its topic, and the offset of its first record.
    pub(crate) place: OnceLock<(String, i64)>,
    /// What has come in place of that record, once a scenario has needed records.
    pub(crate) problem: OnceLock<Option<String>>,
    pub(crate) problem_after_restart: OnceLock<Option<String>>,
}

pub(crate) struct Context {
    pub(crate) address: String,
    prefix: String,
    names: Cell<u32>,
    /// No wait lasts beyond this.
    end: Cell<Instant>,
    events: Sender<Event>,
    pub(crate) first_record: FirstRecord,
    pub(crate) has_restarted: Cell<bool>,
    uses_oldest_versions: Cell<bool>,
}

impl Context {
    pub(crate) fn new(
        address: &str,
        prefix: String,
        end: Instant,
        events: Sender<Event>,
        first_record: FirstRecord,
    ) -> Self {
        let address = address.to_owned();
        Self {
            address,
            prefix,
            names: Cell::new(0),
            end: Cell::new(end),
            events,
            first_record,
            has_restarted: Cell::new(false),
            uses_oldest_versions: Cell::new(false),
        }
    }

    #[cfg(test)]
    pub(crate) fn without_a_run(end: Instant) -> Self {
        Self::new("", String::new(), end, mpsc::channel().0, FirstRecord::default())
    }

    /// A name for a topic or a group, which no other check and no other run has.
    pub(crate) fn new_name(&self) -> String {
        self.names.set(self.names.get() + 1);
        format!("{}-{}", self.prefix, self.names.get())
    }

    pub(crate) fn notify(&self, event: Event) {
        // The runner outlives its scenarios.
        _ = self.events.send(event);
    }

    /// Runs a command, once all other checks of the stage wait for it too, or have ended.
    pub(crate) fn run(&self, command: Command) -> Result {
        let (reply, end) = mpsc::channel();
        self.notify(Event::Awaits(command, reply));
        let end = end.recv().unwrap_or(Err("the run has ended"));
        self.end.set(end.map_err(|reason| Error::NotChecked(reason.into()))?);
        self.has_restarted.update(|it| it || matches!(command, Command::Restart));
        Ok(())
    }

    /// The end of a wait that begins now.
    pub(crate) fn deadline(&self) -> Instant {
        self.at_latest(Instant::now() + PATIENCE)
    }

    /// This time, or the end of the scenario's time if that is earlier.
    pub(crate) fn at_latest(&self, time: Instant) -> Instant {
        self.end.get().min(time)
    }

    /// The error of a wait that has reached its deadline.
    pub(crate) fn timed_out(&self, deadline: Instant, came: &str) -> Error {
        if deadline < self.end.get() {
            Error::Unexpected(format!("{came}, for {} s", PATIENCE.as_secs()))
        } else {
            // A longer wait might have succeeded, and a slow broker is no wrong one.
            Error::NotChecked(format!("{NO_TIME}. Got {came}"))
        }
    }

    /// Repeats the attempt while it fails with a retriable error.
    pub(crate) fn retry<T>(&self, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
        self.wait(|| match attempt() {
            Err(Error::Retriable(came)) => Ok(Err(came)),
            result => result.map(Ok),
        })
    }

    /// Waits for a condition. `came` describes the broker while the condition does not hold.
    pub(crate) fn until(&self, came: &str, mut holds: impl FnMut() -> Result<bool>) -> Result {
        self.wait(|| Ok(if holds()? { Ok(()) } else { Err(came.to_owned()) }))
    }

    /// Polls until there is a value. In its place, `poll` returns what has come.
    fn wait<T>(
        &self,
        mut poll: impl FnMut() -> Result<std::result::Result<T, String>>,
    ) -> Result<T> {
        let deadline = self.deadline();
        loop {
            match poll()? {
                Ok(value) => return Ok(value),
                Err(came) if Instant::now() + 2 * BACKOFF > deadline => {
                    return Err(self.timed_out(deadline, &came));
                }
                Err(_) => thread::sleep(BACKOFF),
            }
        }
    }

    /// Sends each request of the step in the oldest version that will do, and not in the newest.
    pub(crate) fn in_oldest_versions<T>(&self, step: impl FnOnce() -> Result<T>) -> Result<T> {
        let before = self.uses_oldest_versions.replace(true);
        let result = step();
        self.uses_oldest_versions.set(before);
        result.map_err(|it| it.with("in the oldest versions"))
    }

    pub(crate) fn uses_oldest_versions(&self) -> bool {
        self.uses_oldest_versions.get()
    }

    /// Gives the step only a moment for all its waits.
    pub(crate) fn briefly<T>(&self, step: impl FnOnce() -> Result<T>) -> Result<T> {
        let end = self.end.get();
        self.end.set(self.at_latest(Instant::now() + MOMENT));
        let result = step();
        self.end.set(end);
        result
    }
}

/// A number that differs between calls and runs. The standard library seeds it from the system.
pub(crate) fn random() -> u64 {
    RandomState::new().hash_one(())
}
