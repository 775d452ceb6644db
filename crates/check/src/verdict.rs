//! What the result of a scenario means for the broker, and the text of its line.

use crate::checks::{Check, Need};
use crate::error::{Error, Result};
use std::time::Duration;

/// A broker chooses some of the text of an error, so its length has a limit.
const MAX_CHARACTERS: usize = 300;
pub(crate) const REMEDY_FOR_A_STOP: &str =
    "If the broker stops at a failed write, as Kafka does, let --resume-writes start it again";

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Outcome {
    Passed,
    Failed,
    /// The check does not apply, or another one has reported its failure.
    Skipped,
    /// The check applies, but has no result. Its line is that of a skip.
    NotChecked,
}

pub(crate) struct Verdict {
    pub(crate) check: &'static Check,
    pub(crate) outcome: Outcome,
    /// Printable ASCII. It is empty if the check has passed.
    pub(crate) text: String,
    pub(crate) time: Duration,
}

impl Verdict {
    /// `suspects` are the checks that were running when the broker stopped, if it has.
    pub(crate) fn new(
        check: &'static Check,
        result: &Result,
        time: Duration,
        suspects: &[&str],
    ) -> Self {
        let Err(error) = result else {
            return Self { check, outcome: Outcome::Passed, text: String::new(), time };
        };
        let came = escaped(&error.to_string());
        let failed = |text| (Outcome::Failed, text);
        let (outcome, text) = match error {
            Error::Skipped(_) => (Outcome::Skipped, came),
            Error::NotChecked(_) => (Outcome::NotChecked, came),
            Error::Mistake(_) => failed(mistake(check, &came)),
            Error::OtherMistake(_, advice) => failed(format!("Got {came}. {advice}.")),
            Error::Retriable(_) | Error::Unexpected(_) => {
                failed(format!("Its set-up has failed. Got {came}."))
            }
            Error::Gone(_) if check.needs.contains(&Need::FailedWrites) => {
                failed(format!("The broker has stopped. Got {came}. {REMEDY_FOR_A_STOP}."))
            }
            Error::Gone(_) if suspects.len() > 1 => failed(format!(
                "The broker has stopped. Got {came}. Each of these checks was running, and may \
                 have caused that, so try each with --only: {}.",
                suspects.join(", ")
            )),
            Error::Gone(_) => failed(format!("The broker has stopped. Got {came}.")),
            Error::Undecodable(_) => failed(format!("It could not go on. Got {came}.")),
        };
        Self { check, outcome, text, time }
    }

    pub(crate) fn line(&self) -> String {
        let (name, text) = (self.check.name, &self.text);
        match self.outcome {
            Outcome::Passed => format!("ok    {name}"),
            Outcome::Failed => format!("FAIL  {name}: {text}"),
            Outcome::Skipped | Outcome::NotChecked => format!("skip  {name}: {text}"),
        }
    }
}

fn mistake(check: &Check, came: &str) -> String {
    let Check { sent, expected, harm, repair, .. } = check;
    let deviation = check.needs.iter().find_map(|need| match need {
        Need::Strict(deviation) => Some(format!(" Kafka fails too: {deviation}.")),
        _ => None,
    });
    format!(
        "Sent {sent}. Expected {expected}. Got {came}. {harm}. See {}, {repair}.{}",
        check.guide(),
        deviation.unwrap_or_default(),
    )
}

/// Keeps a broker's text from breaking a line, or from controlling the terminal.
pub(crate) fn escaped(text: &str) -> String {
    let mut line = String::new();
    for (count, character) in text.chars().enumerate() {
        match character {
            _ if count == MAX_CHARACTERS => return line + "...",
            ' '..='~' => line.push(character),
            _ => line.extend(character.escape_default()),
        }
    }
    line
}
