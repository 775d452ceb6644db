//! The output: one line for each check, the counts, and the exit status.

use crate::checks::{Check, Need};
use crate::error::{Error, Result};
use std::io::{self, Write};
use std::process::ExitCode;

/// A broker chooses some of the text of an error, so its length has a limit.
const MAX_CHARACTERS: usize = 300;
const NOT_CHECKED: u8 = 2;

#[derive(Default)]
pub(crate) struct Report {
    passed: usize,
    failed: usize,
    skipped: usize,
}

impl Report {
    pub(crate) fn add(&mut self, check: &Check, result: &Result) {
        let Check { name, sent, expected, harm, repair, .. } = check;
        match result {
            Ok(()) => {
                self.passed += 1;
                print(&format!("ok    {name}"));
            }
            Err(Error::Skipped(reason)) => {
                self.skipped += 1;
                print(&format!("skip  {name}: {}", escaped(reason)));
            }
            Err(Error::Mistake(came)) => {
                self.failed += 1;
                let deviation = check.needs.iter().find_map(|need| match need {
                    Need::Strict(deviation) => Some(format!(" Kafka fails too: {deviation}.")),
                    _ => None,
                });
                print(&format!(
                    "FAIL  {name}: Sent {sent}. Expected {expected}. Got {}. {harm}. \
                     See docs/modules/{}.md, {repair}.{}",
                    escaped(came),
                    check.module(),
                    deviation.unwrap_or_default(),
                ));
            }
            Err(Error::Retriable(came) | Error::Unexpected(came)) => {
                self.failed += 1;
                print(&format!("FAIL  {name}: Its set-up has failed. Got {}.", escaped(came)));
            }
            Err(Error::Gone(came)) => {
                self.failed += 1;
                print(&format!("FAIL  {name}: The broker has stopped. Got {}.", escaped(came)));
            }
            Err(Error::Undecodable(came)) => {
                self.failed += 1;
                print(&format!("FAIL  {name}: It could not go on. Got {}.", escaped(came)));
            }
        }
    }

    /// Prints the counts. `failed_command` describes a command that has ended the run.
    pub(crate) fn finish(&self, failed_command: Option<&str>) -> ExitCode {
        let Self { passed, failed, skipped } = self;
        print(&format!("{passed} passed, {failed} failed, {skipped} skipped"));
        match failed_command {
            Some(problem) => not_checked(problem),
            None if *failed > 0 => ExitCode::FAILURE,
            None if *passed > 0 => ExitCode::SUCCESS,
            None => not_checked("no check ran"),
        }
    }
}

/// Ends a run that has no verdict on the broker.
pub(crate) fn not_checked(problem: &str) -> ExitCode {
    note("error", problem);
    ExitCode::from(NOT_CHECKED)
}

pub(crate) fn note(level: &str, text: &str) {
    _ = writeln!(io::stderr(), "{level}: {}", escaped(text));
}

pub(crate) fn list(checks: &[&Check]) -> ExitCode {
    let width = checks.iter().map(|check| check.name.len()).max().unwrap_or_default();
    for Check { name, sent, expected, needs, .. } in checks {
        let needs: Vec<String> = needs.iter().map(|need| format!(" Needs {need}.")).collect();
        print(&format!("{name:width$}  Sends {sent}. Expects {expected}.{}", needs.concat()));
    }
    ExitCode::SUCCESS
}

fn print(line: &str) {
    // If the reader has gone, the run must still resume the broker's writes and remove its topics.
    _ = writeln!(io::stdout(), "{line}");
}

/// Keeps a broker's text from breaking a line, or from controlling the terminal.
fn escaped(text: &str) -> String {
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
