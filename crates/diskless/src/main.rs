//! The program `diskless`. Its code starts in `lib.rs`.

fn main() -> std::process::ExitCode {
    kafka_coordination_diskless::main()
}
