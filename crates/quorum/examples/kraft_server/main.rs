//! A replicated set of topic names, and a tool for any quorum without a guard. The repository's
//! `crates/quorum/docs/guide.md` starts three nodes. Without arguments, the program lists its commands.
//!
//! `cargo run -p kafka-coordination-quorum --example kraft_server`

#![allow(
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    reason = "a program, which has the standard library"
)]

use std::process::ExitCode;

#[cfg(unix)]
mod commands;

#[cfg(not(unix))]
fn main() -> ExitCode {
    eprintln!("this program needs Unix or WSL");
    ExitCode::FAILURE
}

#[cfg(unix)]
fn main() -> ExitCode {
    commands::main()
}
