//! The programs under test.

use std::process::Command;

/// The command of one of this package's examples. `cargo test` builds them, unless it is given a
/// target.
pub(crate) fn command(name: &str) -> Command {
    let test = std::env::current_exe().unwrap();
    Command::new(test.ancestors().nth(2).unwrap().join("examples").join(name))
}
