//! Finds the vectors of a folder, replays each scenario and counts the outcomes.

use crate::fields::Fields;
use crate::pins::{self, FilePin, Recording};
use serde_json::Value;
use std::cell::RefCell;
use std::error::Error;
use std::fmt;
use std::fs;
use std::io::Write;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

/// A component under test: its folder of vectors, and the function that replays one scenario.
pub(crate) struct VectorSuite {
    /// The folder's name.
    pub(crate) folder: &'static str,
    /// Files that the folder's `FORMAT.md` marks as documentation. They are not replayed. A
    /// final `*` stands for the rest of a name.
    pub(crate) excluded_files: &'static [&'static str],
    /// Replays one scenario from its start.
    pub(crate) replay: fn(&Fields<'_>) -> Result<Outcome, String>,
}

/// The outcome of a replay that found no unexpected difference.
#[derive(Clone, Copy)]
pub(crate) enum Outcome {
    /// All outputs equal Kafka's, apart from the deviations that were reported to [`pins`].
    MatchesKafka,
    /// All outputs are as expected, and the vector itself marks some of them as deviations.
    Deviated,
    /// The scenario needs a Cargo feature that this build lacks.
    FeatureDisabled,
}

/// The number of scenarios in a folder, in total and by outcome.
#[derive(Clone, Copy, Default)]
pub(crate) struct ScenarioCounts {
    found: usize,
    feature_disabled: usize,
    failed: usize,
    replayed: usize,
    deviated: usize,
}

impl ScenarioCounts {
    /// Scenarios that were found but neither replayed nor reported as failed.
    fn skipped(&self) -> usize {
        self.found - self.feature_disabled - self.replayed - self.failed
    }
}

impl fmt::Display for ScenarioCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "replayed {}, deviated {}, skipped {}",
            self.replayed,
            self.deviated,
            self.skipped()
        )?;
        if self.failed > 0 {
            write!(f, ", FAILED {}", self.failed)?;
        }
        Ok(())
    }
}

/// The environment variable that names a second root directory of vectors.
const EXTRA_VECTORS_ENV_VAR: &str = "CONFORMANCE_VECTORS";

/// The repository's own vectors.
const GOLDEN_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden");

/// The maximum number of failures that are printed.
const MAX_REPORTED_FAILURES: usize = 20;

/// The directories that contain folders of vectors.
fn vector_roots() -> impl Iterator<Item = PathBuf> {
    std::iter::once(PathBuf::from(GOLDEN_DIR))
        .chain(std::env::var_os(EXTRA_VECTORS_ENV_VAR).map(PathBuf::from))
}

/// The scenario with this name in a file of the repository's own vectors.
pub(crate) fn named_scenario(file: &str, name: &str) -> Result<Value, Box<dyn Error>> {
    let vectors = fs::read_to_string(Path::new(GOLDEN_DIR).join(file))?;
    let line = vectors.lines().find(|line| line.contains(&format!("\"{name}\"")));
    Ok(serde_json::from_str(line.ok_or("no such scenario")?)?)
}

/// The folders that have vectors, under all roots.
pub(crate) fn folders_with_vectors() -> impl Iterator<Item = PathBuf> {
    let folders = vector_roots().flat_map(|root| sorted_entries(&root));
    folders.filter(|folder| !vector_files_under(folder).is_empty())
}

/// Replays every `*.jsonl` file of the suite's folder, under all roots. Panics if a scenario
/// fails, or if there is none.
pub(crate) fn replay_folder(suite: &VectorSuite) {
    let is_documentation = |file: &PathBuf| {
        let name = file.file_name().and_then(|name| name.to_str());
        let matches = |name: &str, it: &str| {
            it.strip_suffix('*').map_or_else(|| name == it, |prefix| name.starts_with(prefix))
        };
        name.is_some_and(|name| suite.excluded_files.iter().any(|it| matches(name, it)))
    };
    let mut counts = ScenarioCounts::default();
    let mut failures = Vec::new();
    let mut pinned = Vec::new();
    for (index, root) in vector_roots().enumerate() {
        let folder = root.join(suite.folder);
        for file in vector_files_under(&folder).into_iter().filter(|file| !is_documentation(file)) {
            let pin = replay_file(&folder, &file, suite, &mut counts, &mut failures);
            // Only the vectors in `tests/golden` have pins (snapshots of their deviations).
            pinned.extend((index == 0).then_some(pin));
        }
    }

    // Bypass the test harness, which captures the output of a passing test.
    writeln!(std::io::stderr(), "conformance: {}: {counts}", suite.folder).expect("stderr is open");
    let reported: Vec<_> =
        failures.iter().take(MAX_REPORTED_FAILURES).map(String::as_str).collect();
    assert!(
        failures.is_empty(),
        "{} failures, among them\n{}",
        failures.len(),
        reported.join("\n")
    );
    assert!(counts.replayed > 0, "no vectors of {}", suite.folder);
    assert_eq!(counts.skipped(), 0);
    // Pins apply only to a build that replays every scenario.
    if counts.feature_disabled == 0 {
        pins::check(suite.folder, &pinned).unwrap_or_else(|difference| panic!("{difference}"));
    }
}

fn replay_file(
    folder: &Path,
    file: &Path,
    suite: &VectorSuite,
    counts: &mut ScenarioCounts,
    failures: &mut Vec<String>,
) -> FilePin {
    let jsonl =
        fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    let mut pin = FilePin::new(file.strip_prefix(folder).expect("it is below its folder"), &jsonl);
    for (number, line) in jsonl.lines().enumerate() {
        if line.trim().is_empty() {
            continue;
        }
        counts.found += 1;
        let (name, result) = replay_line(line, suite);
        let mut recording = Recording::take();
        match result {
            Ok(Outcome::FeatureDisabled) => counts.feature_disabled += 1,
            Ok(outcome) => {
                counts.replayed += 1;
                if !matches!(outcome, Outcome::MatchesKafka) {
                    recording.set_default_rule("marked in the vector");
                }
                if !recording.is_empty() {
                    counts.deviated += 1;
                    pin.push(number + 1, name, recording);
                }
            }
            Err(difference) => {
                counts.failed += 1;
                failures.push(format!("{}:{}: {name}: {difference}", file.display(), number + 1));
            }
        }
    }
    pin
}

thread_local! {
    /// The text of the scenario that this thread is replaying. Its `Value` has lost the order of
    /// members.
    pub(crate) static LINE: RefCell<String> = RefCell::default();
}

fn replay_line(line: &str, suite: &VectorSuite) -> (String, Result<Outcome, String>) {
    LINE.with_borrow_mut(|text| line.clone_into(text));
    let value: Value = match serde_json::from_str(line) {
        Ok(value) => value,
        Err(error) => return (String::from("?"), Err(error.to_string())),
    };
    // If `name` is an input of the scenario, the scenario's own name is in `case`.
    let key = if value.get("case").is_some() { "case" } else { "name" };
    let name = value[key].as_str().unwrap_or("?").to_owned();
    let replay = AssertUnwindSafe(|| {
        let scenario = Fields::of(&value)?;
        // Single-step scenarios have no name.
        scenario.find(key);
        let outcome = (suite.replay)(&scenario)?;
        if !matches!(outcome, Outcome::FeatureDisabled) {
            scenario.check_all_read()?;
        }
        Ok(outcome)
    });
    let result = catch_unwind(replay).unwrap_or_else(|_| Err(String::from("panicked")));
    (name, result)
}

fn vector_files_under(path: &Path) -> Vec<PathBuf> {
    if path.is_dir() {
        let entries = sorted_entries(path);
        return entries.iter().flat_map(|entry| vector_files_under(entry)).collect();
    }
    if path.extension().is_some_and(|extension| extension == "jsonl") {
        return vec![path.to_owned()];
    }
    Vec::new()
}

fn sorted_entries(folder: &Path) -> Vec<PathBuf> {
    let entries =
        fs::read_dir(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let mut paths: Vec<PathBuf> =
        entries.map(|entry| entry.expect("the folder can be listed").path()).collect();
    paths.sort();
    paths
}
