//! The programs under test.

use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;

/// The command of an example of this package. Cargo has built it if it runs all tests; otherwise
/// it does now.
pub(crate) fn command(name: &str) -> Command {
    static EXAMPLES: LazyLock<PathBuf> = LazyLock::new(|| {
        let test = std::env::current_exe().unwrap();
        let profile = test.ancestors().nth(2).unwrap();
        let mut cargo = Command::new(env!("CARGO"));
        cargo.args(["build", "--locked", "--quiet", "--all-features"]);
        cargo.args(["--example=relay", "--example=codec"]);
        cargo.args(profile.ends_with("release").then_some("--release"));
        cargo.arg("--target-dir").arg(profile.parent().unwrap());
        // At the root, the dependencies get the features that they have in a run of all tests.
        cargo.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../.."));
        assert!(cargo.status().unwrap().success());
        profile.join("examples")
    });
    Command::new(EXAMPLES.join(name))
}
