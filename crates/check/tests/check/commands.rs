//! The options `--restart`, `--fail-writes` and `--resume-writes`.

use crate::proxy::{Hook, Proxy};
use crate::{Run, listed_names, program, side_by_side};
use std::io::{BufRead, BufReader};
use std::panic::{self, AssertUnwindSafe};
use std::path::Path;
use std::process::{self, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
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
                if line.starts_with("info: ") { String::new() } else { line + "\n" }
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
    let mut skipped = vec!["group-config"];
    // It has codecs only if another package of the build asks for them.
    skipped.extend(run.output.contains("without compression codecs").then_some("producer-gzip"));
    assert_eq!(run.names("skip"), skipped, "{run:#?}");
    let mut others = listed_names();
    others.retain(|name| !skipped.contains(&&**name));
    assert_eq!(run.names("ok"), others, "{run:#?}");
    let counts = format!("\n{} passed, 0 failed, {} skipped\n", others.len(), skipped.len());
    assert!(run.output.ends_with(&counts));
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
fn a_command_without_effect_ends_the_run_with_2_though_other_checks_pass() {
    let commands = ["--restart=true", "--fail-writes=true", "--resume-writes=true"];
    let acknowledged = "either that command has no effect, or the broker acknowledges what it";
    let cases = [
        ("producer-restart-ids", "either that command has no effect, or a proxy keeps"),
        ("producer-write-order", acknowledged),
        ("group-write-error", acknowledged),
        ("group-write-error", "--skip producer-write or --skip group-write\n"),
    ];
    side_by_side(cases, |(name, reason)| {
        let proxy = Proxy::start([]);
        let checks = ["--only=producer-new-ids", "--only", name];
        let run = Run::of(&[&[&*proxy.address][..], &commands, &checks].concat());
        assert_eq!((run.names("ok"), run.names("skip")), (vec!["producer-new-ids"], vec![name]));
        assert!(run.output.contains(reason), "{run:#?}");
        assert!(run.errors.starts_with(&format!("error: {name} has no result: ")), "{run:#?}");
        assert_eq!(run.status, Some(2));
    });
}

#[test]
fn a_failure_outweighs_a_command_without_effect() {
    let proxy = Proxy::start([crate::report::repeats_ids()]);
    let checks = ["--only=producer-new-ids", "--only=group-restart-topic-id"];
    let run = Run::of(&[&[&*proxy.address, "--restart=true"][..], &checks].concat());
    assert!(run.output.ends_with("0 passed, 1 failed, 1 skipped\n"), "{run:#?}");
    assert_eq!(run.status, Some(1));
}

pub(crate) fn a_broker_that_stops_at_a_failed_write_gets_one_failure_with_the_remedy() {
    let has_stopped = AtomicBool::new(false);
    let stops = Hook::on_frames(None, move |call, frame| {
        let stops = call.writes_fail();
        let has_stopped = has_stopped.fetch_or(stops, Ordering::SeqCst) || stops;
        if has_stopped { None } else { call.forward_frame(&frame) }
    });
    let run = run_with_commands(&Proxy::start([stops]), &["--only=producer-write"]);
    assert_eq!(run.names("FAIL").len(), 1, "{run:#?}");
    assert!(run.output.contains("let --resume-writes start it again.\n"), "{run:#?}");
}

pub(crate) fn the_timeout_ends_a_command_and_writes_resume() {
    let proxy = Proxy::start([]);
    let commands =
        ["--fail-writes=exec sleep 3600", "--resume-writes=echo resumed", "--timeout=25"];
    let run = Run::of(&[&[&*proxy.address, "--only=group-write-error"][..], &commands].concat());
    assert!(run.status == Some(2) && run.errors.starts_with("resumed\n"), "{run:#?}");
    let error = "error: --fail-writes has not run to its end: the run had no time left";
    assert!(run.errors.contains(error), "{run:#?}");
}
