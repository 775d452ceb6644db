//! Runs the program on the test broker, behind a proxy that plants mistakes.
#![allow(
    clippy::indexing_slicing,
    clippy::panic,
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    clippy::unwrap_used,
    reason = "a test has the standard library, and may fail by panicking"
)]

mod bad_input;
// Their commands need `sh` and a named pipe.
#[cfg(unix)]
mod commands;
#[cfg(unix)]
mod mistakes;
#[cfg_attr(not(unix), allow(dead_code, reason = "those two modules use the rest"))]
mod proxy;
mod report;
mod right_brokers;
mod sweep;
mod versions;

use std::process::{Command, Output};
use std::thread;

const MODULES: [&str; 4] = ["producer", "fetch", "group", "transaction"];

fn program() -> Command {
    Command::new(env!("CARGO_BIN_EXE_kafka-coordination-check"))
}

#[derive(Debug)]
struct Run {
    status: Option<i32>,
    /// Standard output, without the summaries of the modules.
    output: String,
    /// Standard error, without the notes that each run begins with.
    errors: String,
}

impl Run {
    fn of(arguments: &[&str]) -> Self {
        program().args(arguments).output().unwrap().into()
    }

    /// The names of the checks with this outcome, in order of the alphabet.
    fn names(&self, outcome: &str) -> Vec<&str> {
        let lines = self.output.lines().filter_map(|line| line.strip_prefix(outcome));
        let mut names: Vec<&str> = lines.map(|it| it.trim().split(':').next().unwrap()).collect();
        names.sort_unstable();
        names
    }
}

impl From<Output> for Run {
    fn from(output: Output) -> Self {
        let text = |bytes| String::from_utf8(bytes).unwrap();
        let (lines, errors) = (text(output.stdout), text(output.stderr));
        let is_summary = |line: &&str| MODULES.contains(&line.split(':').next().unwrap());
        Self {
            status: output.status.code(),
            output: lines.split_inclusive('\n').filter(|it| !is_summary(it)).collect(),
            errors: errors.split_inclusive('\n').filter(|it| !it.starts_with("info: ")).collect(),
        }
    }
}

fn listed_names() -> Vec<String> {
    let list = Run::of(&["--list"]).output;
    let mut names: Vec<String> =
        list.lines().map(|it| it.split(' ').next().unwrap().into()).collect();
    names.sort();
    names
}

/// Runs all cases at once, since each mostly waits.
fn side_by_side<T: Send>(cases: impl IntoIterator<Item = T>, test: impl Fn(T) + Sync) {
    thread::scope(|scope| {
        for case in cases {
            scope.spawn(|| test(case));
        }
    });
}

#[test]
fn each_check_can_be_selected_alone_and_has_a_guide() {
    let names = listed_names();
    for name in &names {
        assert_eq!(names.iter().filter(|it| it.starts_with(name)).count(), 1, "{name}");
        let module = name.split('-').next().unwrap();
        assert!(MODULES.contains(&module), "{name}");
    }
    let selected = Run::of(&["--list", "--only", "fetch", "--only=group-join", "--skip=fetch-s"]);
    let is_selected = |name: &&String| {
        (name.starts_with("fetch") && !name.starts_with("fetch-s")) || *name == "group-join"
    };
    assert_eq!(selected.output.lines().count(), names.iter().filter(is_selected).count());
}

/// Each of these waits for about 30 seconds, and Cargo would run only one for each core.
#[test]
fn faults_that_outlast_a_timeout() {
    let tests: &[fn()] = &[
        bad_input::a_peer_that_is_no_broker_ends_the_run_with_2,
        bad_input::a_broker_that_stops_gets_no_step_blamed_and_ends_the_run,
        bad_input::a_broker_that_stops_gets_each_running_check_named,
        bad_input::a_broker_that_stops_at_an_optional_step_fails_that_check,
        bad_input::lasting_faults_end_a_check_with_one_escaped_line,
        report::a_check_that_runs_out_of_time_ends_the_run_with_2,
        report::the_junit_report_has_each_line_and_keeps_text_from_the_broker_as_text,
        right_brokers::a_group_that_stays_does_not_keep_the_topics,
        #[cfg(unix)]
        commands::a_broker_that_stops_at_a_failed_write_gets_one_failure_with_the_remedy,
        #[cfg(unix)]
        commands::the_timeout_ends_a_command_and_writes_resume,
    ];
    side_by_side(tests, |test| test());
}
