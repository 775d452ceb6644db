//! Checks a Kafka broker from the outside, as a client. The package's README is its manual.
//!
//! `checks` has the scenarios, `client` speaks the protocol for them, and `runner` runs them.

#![allow(clippy::std_instead_of_alloc, clippy::std_instead_of_core, reason = "a program")]

mod checks;
mod client;
mod context;
mod error;
mod junit;
mod report;
mod runner;
mod verdict;

use checks::{Check, Need};
use clap::builder::NonEmptyStringValueParser;
use clap::{Parser, error::ErrorKind};
use report::Report;
use std::path::PathBuf;
use std::process::ExitCode;

/// Checks as a client whether a Kafka broker gets idempotent producers, fetches, groups and
/// transactions right. For each mistake it names the step of a guide that repairs it.
///
/// Use a broker whose data may be lost. The checks send invalid requests, and create and delete
/// topics and groups, whose names begin with `check-`. There is no TLS and no SASL.
///
/// The exit status is 0 if no check has failed, and 1 if one has. It is 2 for a wrong call, for no
/// broker, and for a command that fails. If no check has failed, it is also 2 for a command without
/// effect, for a check that has run out of time, and if no check ran.
#[derive(Parser)]
#[command(version, verbatim_doc_comment)]
struct Options {
    /// The broker, as HOST:PORT
    #[arg(required_unless_present = "list", value_parser = address)]
    address: Option<String>,
    /// Run only the checks whose names begin with this word; may be repeated
    #[arg(long, value_name = "WORD", value_parser = start_of_name)]
    only: Vec<String>,
    /// Leave out the checks whose names begin with this word; may be repeated
    #[arg(long, value_name = "WORD", value_parser = start_of_name)]
    skip: Vec<String>,
    /// Fail a skipped check whose name begins with this word, unless it only lacks --strict; may be repeated
    #[arg(long, value_name = "WORD", value_parser = start_of_name)]
    require: Vec<String>,
    /// Also run the checks that Apache Kafka 4.4.0 fails
    #[arg(long)]
    strict: bool,
    /// Print the selected checks and what each needs, and run none
    #[arg(long)]
    list: bool,
    /// The time for the whole run, with its commands, though --resume-writes always gets 30 seconds
    /// [default: 175, and the time of the commands]
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(1..))]
    timeout: Option<u32>,
    #[allow(clippy::doc_markdown, reason = "the terminal shows this text")]
    /// Also write the results to this file, in the XML format of JUnit
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// A shell command that restarts the broker on its data, and returns when it runs again
    #[arg(long, value_name = "COMMAND", value_parser = NonEmptyStringValueParser::new())]
    restart: Option<String>,
    /// A shell command after which the broker's writes of batches and commits fail. If it reaches only
    /// one kind, skip producer-write or group-write
    #[arg(long, value_name = "COMMAND", value_parser = NonEmptyStringValueParser::new())]
    #[arg(requires = "resume_writes")]
    fail_writes: Option<String>,
    /// A shell command that ends those failures, starts the broker if it has stopped, and returns when
    /// it runs again. It also follows a failed check
    #[arg(long, value_name = "COMMAND", value_parser = NonEmptyStringValueParser::new())]
    #[arg(requires = "fail_writes")]
    resume_writes: Option<String>,
}

impl Options {
    fn selects(&self, check: &Check) -> bool {
        (self.only.is_empty() || check.begins_with(&self.only)) && !check.begins_with(&self.skip)
    }

    /// Whether the call lacks the option for this need.
    fn lacks(&self, need: Need) -> bool {
        match need {
            Need::Strict(_) => !self.strict,
            Need::Restart => self.restart.is_none(),
            Need::FailedWrites => self.fail_writes.is_none(),
            Need::Api(..) => false,
        }
    }
}

fn address(text: &str) -> Result<String, &'static str> {
    match text.rsplit_once(':') {
        Some((host, port))
            if !host.is_empty() && !host.contains(['/', ',']) && port.parse::<u16>().is_ok() =>
        {
            Ok(text.to_owned())
        }
        _ => Err("expected one HOST:PORT, such as 127.0.0.1:9092"),
    }
}

fn start_of_name(word: &str) -> Result<String, &'static str> {
    if !word.is_empty() && checks::all().any(|check| check.name.starts_with(word)) {
        Ok(word.to_owned())
    } else {
        Err("no name of a check begins with that word; --list prints the names")
    }
}

fn main() -> ExitCode {
    let options = Options::parse();
    let selected: Vec<&Check> = checks::all().filter(|check| options.selects(check)).collect();
    if selected.is_empty() {
        clap::Error::raw(ErrorKind::ArgumentConflict, "--skip leaves no check\n").exit();
    }
    // Such a run would pass without any of the checks that it requires.
    let is_left_out = |word: &&String| !selected.iter().any(|check| check.name.starts_with(*word));
    if let Some(word) = options.require.iter().find(is_left_out) {
        let message = format!("--only and --skip leave no check for --require {word}\n");
        clap::Error::raw(ErrorKind::ArgumentConflict, message).exit();
    }
    let Some(address) = options.address.as_ref().filter(|_| !options.list) else {
        return report::list(&selected);
    };
    match Report::new(options.junit.as_deref()) {
        Ok(report) => runner::run(address, &selected, &options, report),
        Err(error) => report::not_checked(&format!("--junit cannot create its file: {error}")),
    }
}
