//! Checks a Kafka broker from the outside, as a client. `docs/check.md` is its manual.
//!
//! `checks` has the scenarios, `client` speaks the protocol for them, and `runner` runs them.

#![allow(clippy::std_instead_of_alloc, clippy::std_instead_of_core, reason = "a program")]

mod checks;
mod client;
mod context;
mod error;
mod report;
mod runner;

use checks::{Check, Need};
use clap::builder::NonEmptyStringValueParser;
use clap::{Parser, error::ErrorKind};
use std::process::ExitCode;

/// Checks as a client whether a Kafka broker gets idempotent producers, fetch sessions and groups
/// right. For each mistake it names the step of a guide that repairs it.
///
/// Use a broker whose data may be lost. The checks send invalid requests, and create and delete
/// topics and groups, whose names begin with `check-`. There is no TLS and no SASL.
///
/// The exit status is 0 if no check has failed, and 1 if one has. It is 2 for a wrong call, for no
/// broker, for a command that fails, or if no check ran.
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
    /// Also run the checks that Apache Kafka 4.4.0 fails
    #[arg(long)]
    strict: bool,
    /// Print the selected checks and what each needs, and run none
    #[arg(long)]
    list: bool,
    /// A shell command that restarts the broker on its data, and returns when it runs again
    #[arg(long, value_name = "COMMAND", value_parser = NonEmptyStringValueParser::new())]
    restart: Option<String>,
    /// A shell command after which the broker's writes to its storage fail
    #[arg(long, value_name = "COMMAND", value_parser = NonEmptyStringValueParser::new())]
    #[arg(requires = "resume_writes")]
    fail_writes: Option<String>,
    /// A shell command that ends those failures, and starts the broker if it has stopped
    #[arg(long, value_name = "COMMAND", value_parser = NonEmptyStringValueParser::new())]
    #[arg(requires = "fail_writes")]
    resume_writes: Option<String>,
}

impl Options {
    fn selects(&self, check: &Check) -> bool {
        let matches = |words: &[String]| words.iter().any(|word| check.name.starts_with(word));
        (self.only.is_empty() || matches(&self.only)) && !matches(&self.skip)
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
    match &options.address {
        Some(address) if !options.list => runner::run(address, &selected, &options),
        _ => report::list(&selected),
    }
}
