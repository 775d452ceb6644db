//! The options `--restart`, `--fail-writes` and `--resume-writes`.

use crate::proxy::{Hook, Proxy};
use crate::{Run, listed_names, program};
use std::io::{BufRead, BufReader};
use std::panic::{self, AssertUnwindSafe};
use std::path::Path;
use std::process::{self, Command, Stdio};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use std::{fs, thread};

/// Runs the program with commands that act on the broker. Each prints its name, and awaits its end.
pub(crate) fn run_with_commands(proxy: &Proxy, arguments: &[&str]) -> Run {
    let name = format!("check-{}-{}", process::id(), proxy.address);
    let pipe = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let commands = ["restart", "fail-writes", "resume-writes"];
    let mut child = program()
        .arg(&proxy.address)
        .args(arguments)
        .args(commands.map(|it| format!("--{it}=echo {it}; cat \"$PIPE\"")))
        .env("PIPE", &pipe)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
    let run = thread::scope(|scope| {
        let errors = scope.spawn(|| {
            let execute = |line: String| {
                if commands.contains(&&*line) {
                    // A panic must not leave the command waiting for ever.
                    let executed = panic::catch_unwind(AssertUnwindSafe(|| execute(proxy, &line)));
                    fs::write(&pipe, "").unwrap();
                    executed.unwrap();
                }
                line + "\n"
            };
            lines.map(execute).collect()
        });
        let run = child.wait_with_output().unwrap().into();
        Run { errors: errors.join().unwrap(), ..run }
    });
    fs::remove_file(&pipe).unwrap();
    run
}

fn execute(Proxy { broker, commands, has_hooks, .. }: &Proxy, command: &str) {
    match command {
        "restart" => {
            broker.restart();
            commands.restarts.fetch_add(1, Ordering::SeqCst);
        }
        // A hook stands in for the failed storage, so no write would reach the broker's.
        _ if *has_hooks => commands.writes_fail.store(command == "fail-writes", Ordering::SeqCst),
        "fail-writes" => broker.fail_storage(),
        _ => {
            // The test broker takes a failure that no request has met for a mistake of its test.
            let deadline = Instant::now() + Duration::from_secs(60);
            while broker.storage_failure_count() == 0 && Instant::now() < deadline {
                thread::sleep(Duration::from_millis(50));
            }
            broker.restore_storage();
        }
    }
}

#[test]
fn the_test_broker_passes_all_checks_that_apply_to_it() {
    let run = run_with_commands(&Proxy::start([]), &["--strict"]);
    // It has no configs for groups. `tests/clients` runs that check on the example broker.
    assert_eq!(run.names("skip"), ["group-config"], "{run:#?}");
    let mut others = listed_names();
    others.retain(|name| name != "group-config");
    assert_eq!(run.names("ok"), others, "{run:#?}");
    assert!(run.output.ends_with(&format!("\n{} passed, 0 failed, 1 skipped\n", others.len())));
    assert_eq!(run.status, Some(0));
    assert!(!run.errors.contains("note"), "{run:#?}");
}

#[test]
fn writes_resume_after_a_check_has_failed_without_them() {
    let garbage = Hook::on_frames(None, |call, frame| {
        if call.writes_fail() { Some(vec![0xff; 9].into()) } else { call.forward_frame(&frame) }
    });
    let run = run_with_commands(&Proxy::start([garbage]), &["--only=group-write-error"]);
    assert_eq!((run.status, &*run.errors), (Some(1), "fail-writes\nresume-writes\n"), "{run:#?}");
}

#[test]
fn a_command_that_fails_ends_the_run_but_resumes_writes() {
    let proxy = Proxy::start([]);
    let commands = ["--fail-writes=exit 3", "--resume-writes=echo resumed"];
    let checks = ["--only=producer-gap", "--only=producer-write-o", "--only=group-recreated"];
    let run = Run::of(&[&[&*proxy.address][..], &commands, &checks].concat());
    assert_eq!(run.status, Some(2));
    assert_eq!(run.errors, "resumed\nerror: --fail-writes has ended with exit status: 3\n");
    assert!(run.output.ends_with("1 passed, 0 failed, 2 skipped\n"), "{run:#?}");
}

#[test]
fn a_command_without_effect_lets_no_check_pass() {
    let proxy = Proxy::start([]);
    let commands = ["--restart=true", "--fail-writes=true", "--resume-writes=true"];
    let checks = ["--only=producer-write-order", "--only=producer-restart-ids"];
    let run = Run::of(&[&[&*proxy.address][..], &commands, &checks].concat());
    assert_eq!(
        run.output,
        "skip  producer-restart-ids: --restart has left a connection to the broker open\n\
         skip  producer-write-order: the broker has acknowledged a write after --fail-writes\n\
         0 passed, 0 failed, 2 skipped\n"
    );
    assert_eq!((run.status, &*run.errors), (Some(2), "error: no check ran\n"));
}
