//! Pins what the crate does where it deviates (differs on purpose) from Kafka. A pin is a stored
//! copy of the crate's own output, which later runs must reproduce, as in a snapshot test.
//!
//! The replay code recognises a deviation by a rule, a named condition on the vector, so that any
//! vector can be replayed. A rule alone would still pass if the crate lost its fix, or gave a wrong
//! result afterwards. So for the vectors in `tests/golden`, `pins/FOLDER.txt` records which
//! scenarios each rule applies to, and the crate's own output wherever it is not compared with the
//! vector: the first output as plain text, and a checksum of all outputs.
//!
//! A pin applies only to the exact contents of a vector file. Other files are checked by the rules
//! alone.
//!
//! | `CONFORMANCE_PINS` | effect |
//! | --- | --- |
//! | not set | compares the files that are pinned |
//! | `require` | also fails if a file in `tests/golden` has no pin, or a pin has no file |
//! | `write` | rewrites the pins of the folders that replay without failure |
//!
//! Each run writes all outputs in full to `target/tmp/pins/FOLDER.txt`. To see what a change did,
//! compare that file before and after it.

use crate::fields::{self, Fields};
use serde_json::Value;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{Debug, Display};
use std::fs;
use std::path::Path;

/// What the replay of one scenario reported.
#[derive(Default)]
pub(crate) struct Recording {
    rules: BTreeSet<String>,
    has_diverged: bool,
    outputs: Vec<String>,
}

thread_local! {
    /// The recording of the scenario that this thread is replaying.
    static CURRENT: RefCell<Recording> = RefCell::default();
}

/// Reports that `rule` applies to the current scenario. The comparison with the vector continues.
pub(crate) fn report_deviation(rule: &str) {
    CURRENT.with_borrow_mut(|current| current.rules.insert(rule.to_owned()));
}

/// Reports the rules in the field `deviation` of a step. Returns whether it has that field.
pub(crate) fn report_labelled_deviations(step: &Fields<'_>) -> bool {
    let labels = step.find("deviation").and_then(Value::as_str);
    labels.inspect(|labels| labels.split(", ").for_each(report_deviation)).is_some()
}

/// Reports that `rule` applies, and that the vector cannot be compared from here to its end.
pub(crate) fn report_divergence(rule: &str) {
    report_deviation(rule);
    CURRENT.with_borrow_mut(|current| current.has_diverged = true);
}

/// Whether [`report_divergence`] was called in the current scenario.
pub(crate) fn has_diverged() -> bool {
    CURRENT.with_borrow(|current| current.has_diverged)
}

/// Pins an output of the crate that is not compared with the vector. It must be deterministic.
pub(crate) fn record_output(what: &str, actual: impl Display) {
    let output = format!("{what}: {actual}").replace('\n', " ");
    CURRENT.with_borrow_mut(|current| current.outputs.push(output));
}

/// Acts like [`fields::check_eq`] until the scenario diverges, and pins `actual` from then on.
pub(crate) fn check_eq<T: PartialEq + Debug>(
    what: &str,
    expected: &T,
    actual: &T,
) -> Result<(), String> {
    if has_diverged() {
        record_output(what, format_args!("{actual:?}"));
        return Ok(());
    }
    fields::check_eq(what, expected, actual)
}

/// Returns the error of a step, or pins the error if the scenario has diverged. Kafka's next step
/// may then be impossible, such as the response to a request that the crate did not send.
pub(crate) fn step_error(error: String) -> Result<(), String> {
    if has_diverged() {
        record_output("step not possible", error);
        return Ok(());
    }
    Err(error)
}

impl Recording {
    /// Takes the recording of this thread, and resets it.
    pub(crate) fn take() -> Self {
        CURRENT.take()
    }

    /// Counts the scenario under `rule` if its replay has reported no rule.
    pub(crate) fn set_default_rule(&mut self, rule: &str) {
        if self.rules.is_empty() {
            self.rules.insert(rule.to_owned());
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rules.is_empty() && self.outputs.is_empty()
    }
}

/// The number of characters of a scenario's first output that the pin includes.
const EXCERPT_CHARS: usize = 120;

/// The recordings of one file of vectors.
pub(crate) struct FilePin {
    /// The name of the file and the checksum of its contents.
    heading: String,
    /// The line number, name and recording of each scenario.
    scenarios: Vec<(usize, String, Recording)>,
}

impl FilePin {
    pub(crate) fn new(name: &Path, contents: &str) -> Self {
        let checksum = crc32c::crc32c(contents.as_bytes());
        Self { heading: format!("file {} {checksum:08x}", name.display()), scenarios: Vec::new() }
    }

    pub(crate) fn push(&mut self, line: usize, name: String, recording: Recording) {
        self.scenarios.push((line, name, recording));
    }

    /// Returns this file's section of the pin file.
    fn lines(&self) -> Vec<String> {
        let mut lines_by_rule = BTreeMap::<&str, Vec<String>>::new();
        let mut outputs = Vec::new();
        for (line, name, recording) in &self.scenarios {
            for rule in &recording.rules {
                lines_by_rule.entry(rule).or_default().push(line.to_string());
            }
            if let Some(first) = recording.outputs.first() {
                let count = recording.outputs.len();
                let checksum = crc32c::crc32c(recording.outputs.join("\n").as_bytes());
                let first: String = first.chars().take(EXCERPT_CHARS).collect();
                let first = first.trim_end();
                outputs
                    .push(format!("line {line} {name}: {count} outputs {checksum:08x}: {first}"));
            }
        }
        let rules = lines_by_rule.iter().map(|(rule, lines)| {
            format!("rule {rule}: {} scenarios, lines {}", lines.len(), lines.join(" "))
        });
        std::iter::once(self.heading.clone()).chain(rules).chain(outputs).collect()
    }

    /// All outputs, in full.
    fn transcript(&self) -> impl Iterator<Item = String> {
        let outputs = self.scenarios.iter().flat_map(|(line, _, recording)| {
            recording.outputs.iter().map(move |output| format!("line {line}: {output}"))
        });
        std::iter::once(self.heading.clone()).chain(outputs)
    }
}

const MODE_ENV_VAR: &str = "CONFORMANCE_PINS";

/// Compares the recordings of a folder with its pins, or rewrites the pins if that is requested.
pub(crate) fn check(folder: &str, files: &[FilePin]) -> Result<(), String> {
    let name = format!("{folder}.txt");
    let transcript = Path::new(env!("CARGO_TARGET_TMPDIR")).join("pins").join(&name);
    write(&transcript, files.iter().flat_map(FilePin::transcript));
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/conformance/pins").join(name);
    let is_required = match std::env::var(MODE_ENV_VAR).ok().as_deref() {
        None => false,
        Some("require") => true,
        Some("write") => {
            write(&path, files.iter().flat_map(FilePin::lines));
            return Ok(());
        }
        Some(mode) => {
            return Err(format!("{MODE_ENV_VAR} must be `require` or `write`, not `{mode}`"));
        }
    };
    let differences =
        differences(&fs::read_to_string(&path).unwrap_or_default(), files, is_required);
    if differences.is_empty() {
        return Ok(());
    }
    Err(format!(
        "the crate differs from {}:\n{}\nAll outputs are in {}. If the change is intended, run again with {MODE_ENV_VAR}=write.",
        path.display(),
        differences.join("\n"),
        transcript.display()
    ))
}

/// The lines that only the pins have (`-`) and that only the recordings have (`+`).
/// With `is_required`, a file without a pin and a pin without a file count too.
fn differences(pins: &str, files: &[FilePin], is_required: bool) -> Vec<String> {
    let pins: Vec<String> = pins.lines().map(str::to_owned).collect();
    let sections = pins.chunk_by(|_, next| !next.starts_with("file "));
    let mut sections: BTreeMap<_, _> = sections.map(|lines| (&lines[0], lines)).collect();
    let mut found = Vec::new();
    for file in files {
        let Some(pinned) = sections.remove(&file.heading) else {
            found.extend(is_required.then(|| format!("+ {}", file.heading)));
            continue;
        };
        let actual = file.lines();
        if pinned != actual {
            found.push(format!("  {}", file.heading));
            let removed = pinned.iter().filter(|line| !actual.contains(line));
            found.extend(removed.map(|line| format!("- {line}")));
            let new = actual.iter().filter(|line| !pinned.contains(line));
            found.extend(new.map(|line| format!("+ {line}")));
        }
    }
    found.extend(sections.keys().filter(|_| is_required).map(|heading| format!("- {heading}")));
    found
}

fn write(path: &Path, lines: impl Iterator<Item = String>) {
    let string: String = lines.map(|line| line + "\n").collect();
    fs::create_dir_all(path.parent().expect("it is in a folder"))
        .and_then(|()| fs::write(path, string))
        .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
}

#[test]
fn a_pin_detects_a_lost_fix_or_a_changed_output_only_for_the_pinned_vector_file() {
    let replay = |contents: &str, last_output: Option<i32>| {
        let mut file = FilePin::new(Path::new("cases.jsonl"), contents);
        if let Some(last_output) = last_output {
            assert!(check_eq("epoch", &1, &2).is_err());
            report_divergence("repair");
            assert_eq!(check_eq("epoch", &1, &2), Ok(()));
            assert_eq!(check_eq("epoch", &1, &last_output), Ok(()));
            file.push(1, "scenario".to_owned(), Recording::take());
        }
        [file]
    };
    let pins = replay("vectors", Some(3))[0].lines().join("\n");
    let differs =
        |files: [FilePin; 1], is_required| !differences(&pins, &files, is_required).is_empty();
    assert!(!differs(replay("vectors", Some(3)), true));
    assert!(differs(replay("vectors", Some(4)), false));
    assert!(differs(replay("vectors", None), false));
    assert!(!differs(replay("other vectors", Some(4)), false));
    assert!(differs(replay("other vectors", Some(3)), true));
}
