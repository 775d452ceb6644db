//! The programs under test.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

/// The command of an example of this package. Cargo has built it if it runs all tests; otherwise
/// it does now.
pub(crate) fn command(name: &str) -> Command {
    static EXAMPLES: LazyLock<PathBuf> = LazyLock::new(|| {
        let name = if cfg!(debug_assertions) { "debug" } else { "release" };
        let profile = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name(name);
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
