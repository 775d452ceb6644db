//! The output: one line for each check and each module, the counts, and the exit status.

use crate::checks::{self, Check};
use crate::error::{Error, Result};
use crate::junit;
use crate::verdict::{Outcome, Verdict, escaped};
use std::env;
use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

const NOT_CHECKED: u8 = 2;
/// The width of a terminal that does not set `COLUMNS`.
const DEFAULT_COLUMNS: usize = 80;

/// A check that has ended.
pub(crate) struct Ended {
    pub(crate) check: &'static Check,
    pub(crate) result: Result,
    pub(crate) time: Duration,
    pub(crate) is_required: bool,
}

pub(crate) struct Report {
    verdicts: Vec<Verdict>,
    /// The failures that blame no step: what has come, and the first check that has met it.
    causes: Vec<(String, &'static str)>,
    junit: Option<File>,
    start: Instant,
}

impl Report {
    /// Empties the file at once, so that an interrupted run leaves no earlier report.
    pub(crate) fn new(junit: Option<&Path>) -> io::Result<Self> {
        let junit = junit.map(File::create).transpose()?;
        Ok(Self { verdicts: Vec::new(), causes: Vec::new(), junit, start: Instant::now() })
    }

    /// Prints the lines of checks that have run side by side.
    pub(crate) fn add_stage(&mut self, stage: Vec<Ended>) {
        let suspects = stage.iter().filter(|it| matches!(it.result, Err(Error::Gone(_))));
        let suspects: Vec<&str> = suspects.map(|it| it.check.name).collect();
        for ended in stage {
            self.add(ended, &suspects);
        }
    }

    /// A required check fails in place of a skip.
    fn add(&mut self, Ended { check, result, time, is_required }: Ended, suspects: &[&str]) {
        // Any other skip leaves a status that is not 0 already.
        let is_missing = is_required && matches!(result, Err(Error::Skipped(_)));
        let result = result.map_err(|error| self.unless_repeated(check, error));
        let mut verdict = Verdict::new(check, &result, time, suspects);
        if is_missing {
            verdict.outcome = Outcome::Failed;
            verdict.text = format!("It is required, but was skipped: {}.", verdict.text);
        }
        print(&verdict.line());
        self.verdicts.push(verdict);
    }

    /// One defect can break the set-up of many checks. Only the first of them fails.
    fn unless_repeated(&mut self, check: &Check, error: Error) -> Error {
        if !error.is_failure() || matches!(error, Error::Mistake(_)) {
            return error;
        }
        // Offsets, checksums and the like differ between the checks that meet one defect.
        let came = error.to_string().replace(|it: char| it.is_ascii_digit(), "");
        if let Some((_, first)) = self.causes.iter().find(|it| it.0 == came) {
            return Error::Skipped(format!("it meets the same fault as {first}"));
        }
        self.causes.push((came, check.name));
        error
    }

    /// Prints the summary. `problem` describes what has ended the run early.
    pub(crate) fn finish(self, problem: Option<&str>) -> ExitCode {
        let count = |outcome| self.verdicts.iter().filter(|it| it.outcome == outcome).count();
        let (passed, failed) = (count(Outcome::Passed), count(Outcome::Failed));
        if !self.verdicts.is_empty() {
            let mut modules: Vec<&str> = checks::all().map(Check::module).collect();
            modules.dedup();
            modules.iter().filter_map(|it| self.summary(it)).for_each(|it| print(&it));
            let skipped = self.verdicts.len() - passed - failed;
            print(&format!("{passed} passed, {failed} failed, {skipped} skipped"));
        }
        let unchecked = self.verdicts.iter().find(|it| it.outcome == Outcome::NotChecked);
        let problem = match (problem, unchecked) {
            (Some(problem), _) => Some(escaped(problem)),
            _ if failed > 0 => None,
            (_, Some(it)) => Some(format!("{} has no result: {}", it.check.name, it.text)),
            _ => (passed == 0).then(|| "no check ran".to_owned()),
        };
        if let Some(file) = &self.junit
            && let Err(error) =
                junit::write(file, &self.verdicts, problem.as_deref(), self.start.elapsed())
        {
            return not_checked(&format!("--junit cannot write its file: {error}"));
        }
        match problem {
            Some(problem) => not_checked(&problem),
            None if failed > 0 => ExitCode::FAILURE,
            None => ExitCode::SUCCESS,
        }
    }

    /// What has failed in the module, and why checks were skipped.
    fn summary(&self, module: &str) -> Option<String> {
        let (mut passed, mut failed) = (0, Vec::new());
        let mut reasons: Vec<(&str, usize)> = Vec::new();
        let verdicts: Vec<_> =
            self.verdicts.iter().filter(|it| it.check.module() == module).collect();
        for verdict in &verdicts {
            // What follows the first clause differs between checks that lack the same thing.
            let reason = [", ", ": ", ". "].iter().fold(&*verdict.text, |text, end| {
                text.split_once(end).map_or(text, |(clause, _)| clause)
            });
            match (verdict.outcome, reasons.iter_mut().find(|it| it.0 == reason)) {
                (Outcome::Passed, _) => passed += 1,
                (Outcome::Failed, _) => failed.push(verdict.check.name),
                (_, Some((_, count))) => *count += 1,
                (_, None) => reasons.push((reason, 1)),
            }
        }
        let mut sentences = vec![format!("{module}: {passed} of {} passed.", verdicts.len())];
        if !failed.is_empty() {
            sentences.push(format!("Failed: {}.", failed.join(", ")));
        }
        if !reasons.is_empty() {
            let reasons: Vec<_> =
                reasons.iter().map(|(it, count)| format!("{it} ({count})")).collect();
            sentences.push(format!("Skipped: {}.", reasons.join("; ")));
        }
        (!verdicts.is_empty()).then(|| sentences.join(" "))
    }
}

/// Says where the guides are, and what a user must remove after Ctrl-C. `id` begins all names.
pub(crate) fn introduce(id: &str) {
    // `cargo install --git` keeps its checkout.
    let checkout = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2);
    let place = match checkout.filter(|it| it.join("docs").is_dir()) {
        Some(checkout) => checkout.display().to_string(),
        None => format!("the repository of kafka-coordination {}", env!("CARGO_PKG_VERSION")),
    };
    note("info", &format!("the guides (docs/...) are in {place}"));
    note("info", &format!("the topics, groups and transactional ids of this run are named {id}-*"));
}

/// Ends a run that has no verdict on the broker.
pub(crate) fn not_checked(problem: &str) -> ExitCode {
    note("error", problem);
    ExitCode::from(NOT_CHECKED)
}

/// Text from the broker must be escaped.
pub(crate) fn note(level: &str, text: &str) {
    _ = writeln!(io::stderr(), "{level}: {text}");
}

pub(crate) fn list(checks: &[&Check]) -> ExitCode {
    let width = checks.iter().map(|check| check.name.len()).max().unwrap_or_default();
    for Check { name, sent, expected, needs, .. } in checks {
        let needs: Vec<String> = needs.iter().map(|need| format!(" Needs {need}.")).collect();
        print(&format!("{name:width$}  Sends {sent}. Expects {expected}.{}", needs.concat()));
    }
    ExitCode::SUCCESS
}

/// Scripts read one line for each check, so only a terminal gets it wrapped.
fn print(line: &str) {
    let mut output = io::stdout();
    let text = if output.is_terminal() {
        let columns = env::var("COLUMNS").ok().and_then(|it| it.parse().ok());
        let options = textwrap::Options::new(columns.unwrap_or(DEFAULT_COLUMNS))
            .subsequent_indent("      ")
            .break_words(false)
            .word_splitter(textwrap::WordSplitter::NoHyphenation);
        textwrap::fill(line, options)
    } else {
        line.to_owned()
    };
    // If the reader has gone, the run must still resume the broker's writes and remove its topics.
    _ = writeln!(output, "{text}");
}
