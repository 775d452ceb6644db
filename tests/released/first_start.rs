//! The controller's released first start, which formatted a voter's directory, and the step that replaces it.

use crate::program::{Directory, Program, output};
use std::fs;

const START: [&str; 4] = ["--id", "1", "--listen", "127.0.0.1:0"];
const NEW_QUORUMS: [&[&str]; 3] = [
    &["--standalone"],
    &["--initial-controllers", "1@127.0.0.1:1:AAAAAAAAAAAAAAAAAAAAAg"],
    &["--voters", "1@127.0.0.1:1"],
];

fn empty_directory() -> Directory {
    let directory = Directory::copy("controller/1");
    fs::remove_dir_all(directory.path()).unwrap();
    directory
}

/// The lines that a node prints until it leads. `None` if it exits before.
fn lines_until_leader(directory: &Directory, arguments: &[&str]) -> Option<String> {
    let mut program = Program::start("controller", directory, &[&START, arguments].concat());
    let mut lines = String::new();
    while !lines.contains("leader 1 in epoch") {
        lines += &program.wait_for(|line| Some(line.to_owned()))?;
    }
    Some(lines)
}

#[test]
fn a_start_formats_no_voter_but_takes_a_formatted_directory() {
    for quorum in NEW_QUORUMS {
        let (directory, arguments) = (empty_directory(), [quorum, &["--cluster-id", "a"]].concat());
        assert_eq!(lines_until_leader(&directory, &arguments), None);
        assert!(!directory.path().exists());

        let format = ["--format", "--id", "1", "--data-dir", directory.path().to_str().unwrap()];
        assert!(output("controller", &[&format, &arguments[..]].concat()).starts_with("formatted"));
        let lines = lines_until_leader(&directory, &arguments).unwrap();
        assert!(!lines.contains("warning"), "{lines}");
    }
}

#[test]
fn a_voter_that_was_formatted_does_not_start_without_its_directory() {
    for quorum in NEW_QUORUMS {
        let directory = empty_directory();
        let path = directory.path().to_str().unwrap();
        let format =
            [&["--format", "--id", "1", "--cluster-id", "a", "--data-dir", path], quorum].concat();
        assert!(output("controller", &format).starts_with("formatted"));
        let meta = || fs::read(directory.path().join("meta.properties")).unwrap();
        let formatted = meta();
        assert!(output("controller", &format).is_empty() && meta() == formatted);

        let lines = lines_until_leader(&directory, quorum).unwrap();
        assert!(!lines.contains("warning"), "{lines}");
        fs::remove_dir_all(path).unwrap();
        assert_eq!(lines_until_leader(&directory, quorum), None);
    }
}
