//! The order of the lines, the summaries, the exit status, and the report for CI.

use crate::proxy::{Hook, Proxy};
use crate::{Run, program};
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::kafka_protocol::messages::{
    ApiKey, CreateTopicsRequest, FetchRequest, InitProducerIdRequest, MetadataRequest,
    ProduceRequest,
};
use quick_xml::events::Event;
use quick_xml::{Reader, XmlVersion};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{self, Stdio};
use std::sync::{Mutex, mpsc};
use std::time::Duration;
use std::{fs, thread};

pub(crate) fn repeats_ids() -> Hook {
    Hook::after(|_, _: &InitProducerIdRequest, response| response.producer_id = 7.into())
}

fn no_sessions() -> Hook {
    Hook::after(|_, _: &FetchRequest, response| response.session_id = 0)
}

fn run(hooks: impl Into<Vec<Hook>>, arguments: &str) -> Run {
    let proxy = Proxy::start(hooks);
    Run::of(&[&*proxy.address].into_iter().chain(arguments.split(' ')).collect::<Vec<_>>())
}

#[test]
fn a_slow_first_check_keeps_its_place() {
    let slow_ids = Hook::before(|_, _: &mut InitProducerIdRequest| {
        thread::sleep(Duration::from_millis(300));
    });
    let run = run([slow_ids], "--only=producer-new-ids --only=producer-late-topic");
    assert!(
        run.output.starts_with("ok    producer-new-ids\nskip  producer-late-topic"),
        "{run:#?}"
    );
}

#[test]
fn each_module_has_a_summary_before_the_counts() {
    let proxy = Proxy::start([repeats_ids(), no_sessions()]);
    let checks = "producer-new-ids producer-late-topic producer-restart-ids fetch-large-batch \
                  fetch-session-idle fetch-session-waits group-stale-generation";
    let only = checks.split_whitespace().map(|it| format!("--only={it}"));
    let output = program().arg(&proxy.address).args(only).output().unwrap().stdout;
    let output = String::from_utf8(output).unwrap();
    assert_eq!(
        output.lines().skip(7).collect::<Vec<_>>(),
        [
            "producer: 0 of 3 passed. Failed: producer-new-ids. \
             Skipped: it needs --strict (1); it needs --restart (1).",
            "fetch: 1 of 3 passed. Skipped: the broker opens no session (2).",
            "group: 1 of 1 passed.",
            "2 passed, 1 failed, 4 skipped",
        ]
    );
}

#[test]
fn a_required_check_fails_in_place_of_a_skip_unless_it_only_lacks_strict() {
    let checks = "--only=fetch-session-idle --only=producer-late-topic --only=producer-restart-five \
                  --only=group-restart-topic-id";
    let run = run([no_sessions()], &format!("{checks} --require=fetch --require=producer"));
    assert_eq!(
        run.names("FAIL"),
        ["fetch-session-idle", "producer-restart-five-batches"],
        "{run:#?}"
    );
    assert_eq!(run.names("skip"), ["group-restart-topic-id", "producer-late-topic"]);
    assert!(run.output.contains("It is required, but was skipped: the broker opens no session"));
    assert!(run.output.contains("It is required, but was skipped: it needs --restart"), "{run:#?}");
    assert_eq!(run.status, Some(1));
}

pub(crate) fn a_check_that_runs_out_of_time_ends_the_run_with_2() {
    let slow = Hook::before(|_, _: &mut ProduceRequest| thread::sleep(Duration::from_secs(60)));
    let run = run([slow], "--only=producer-new-ids --only=producer-gap --timeout=25");
    assert!(run.output.contains("skip  producer-gap: the run had no time left"), "{run:#?}");
    assert_eq!((run.names("ok"), run.status), (vec!["producer-new-ids"], Some(2)));
}

#[test]
fn a_broker_without_records_gets_one_failure() {
    let cut = Hook::on_frames(Some(ApiKey::Produce as i16), |call, frame| {
        Some(call.forward_frame(&frame)?.slice(..10))
    });
    let refuses = Hook::after(|_, _: &FetchRequest, response| {
        response.responses[0].partitions[0].error_code = ErrorCode::UnknownServerError.code();
    });
    crate::side_by_side([cut, refuses], |hook| {
        let run = run(
            [hook],
            "--only=producer --only=fetch --only=group-commit --require=producer-r --skip=producer-restart",
        );
        assert_eq!(run.names("FAIL").len(), 1, "{run:#?}");
        assert!(run.output.contains("when it wrote and read a first record."), "{run:#?}");
        assert!(run.names("ok").contains(&"group-commit") && run.status == Some(1), "{run:#?}");
    });
}

#[test]
fn a_run_prints_its_names_before_it_creates_any() {
    let (printed, is_printed) = mpsc::channel::<String>();
    let is_printed = Mutex::new(is_printed);
    let creates = Hook::before(move |_, request: &mut CreateTopicsRequest| {
        let prefix = is_printed.lock().unwrap().recv_timeout(Duration::from_secs(20)).unwrap();
        assert!(request.topics[0].name.starts_with(&prefix));
    });
    let proxy = Proxy::start([creates]);
    let mut child = program();
    child.args([&proxy.address, "--only=group-commit"]).stdout(Stdio::null());
    let mut child = child.stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
    let guides = lines.next().unwrap();
    let checkout = Path::new(guides.split_once(" are in ").unwrap().1);
    assert!(checkout.join("docs/broker-layer.md").is_file());
    let names = lines.next().unwrap();
    let prefix = names.rsplit(' ').next().unwrap().trim_end_matches('*');
    (0..10).for_each(|_| printed.send(prefix.to_owned()).unwrap());
    assert_eq!(lines.count(), 0);
    assert!(child.wait().unwrap().success());
}

/// Runs with `--junit`. Returns each element of the report with its attributes, apart from times.
fn with_junit(address: &str, arguments: &[&str]) -> (Run, Vec<String>) {
    let name = format!("junit-{}-{}.xml", process::id(), address.rsplit(':').next().unwrap());
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    fs::write(&path, "an earlier report".repeat(1000)).unwrap();
    let run = Run::of(&[&[address, "--junit", path.to_str().unwrap()], arguments].concat());
    let text = fs::read_to_string(&path).unwrap();
    fs::remove_file(path).unwrap();
    assert!(text.ends_with("</testsuites>"), "{text}");
    let (mut reader, mut elements) = (Reader::from_str(&text), Vec::new());
    loop {
        match reader.read_event().unwrap() {
            Event::Start(element) | Event::Empty(element) => {
                let mut words = vec![element.name().0.to_owned()];
                let mut time = None;
                for attribute in element.attributes().map(Result::unwrap) {
                    let value = attribute.normalized_value(XmlVersion::Explicit1_0).unwrap();
                    match attribute.key.0 {
                        "time" => time = Some(value.parse::<f64>().unwrap()),
                        _ => words.push(value.into()),
                    }
                }
                assert_eq!(time.is_some(), words[0].starts_with("test"), "{text}");
                // That check waits for 30 seconds.
                let is_slow = words.last().unwrap() == "producer-gap";
                assert!(!is_slow || time > Some(25.0), "{text}");
                elements.push(words.join(" "));
            }
            Event::Eof => return (run, elements),
            _ => {}
        }
    }
}

pub(crate) fn the_junit_report_has_each_line_and_keeps_text_from_the_broker_as_text() {
    // No resolver is asked for a name with a zero byte.
    let markup = Hook::after(|_, request: &MetadataRequest, response| {
        if request.topics.as_ref().is_some_and(|it| !it.is_empty()) {
            response.brokers[0].host = "\0\"/><a b='&amp;'>]]>".into();
        }
    });
    let proxy = Proxy::start([markup]);
    let checks = ["--only=producer-new-ids", "--only=producer-gap", "--only=producer-restart-ids"];
    let (run, elements) = with_junit(&proxy.address, &checks);
    let failure =
        run.output.lines().find_map(|it| it.strip_prefix("FAIL  producer-gap: ")).unwrap();
    assert!(failure.contains("\"/><a b='&amp;'>]]>"), "{failure}");
    assert_eq!(
        elements,
        [
            "testsuites",
            "testsuite kafka-coordination-check 3 1 0 1",
            "testcase producer producer-new-ids",
            "testcase producer producer-gap",
            &format!("failure {failure}"),
            "testcase producer producer-restart-ids",
            "skipped it needs --restart",
        ]
    );
}

#[test]
fn the_junit_report_of_a_run_without_a_verdict_has_an_error() {
    let proxy = Proxy::start([Hook::on_frames(None, |_, _| None)]);
    let (run, elements) = with_junit(&proxy.address, &[]);
    assert_eq!(run.status, Some(2));
    assert_eq!(elements[1], "testsuite kafka-coordination-check 1 0 1 0");
    assert!(elements[3].starts_with("error no broker at "), "{elements:?}");
}

#[test]
#[cfg(target_os = "linux")] // `script` of util-linux provides the terminal.
fn only_a_terminal_gets_wrapped_lines() {
    let proxy = Proxy::start([repeats_ids()]);
    let plain = Run::of(&[&proxy.address, "--only=producer-new-ids"]);
    let line = plain.output.lines().next().unwrap();
    let mut script = process::Command::new("script");
    script.args([
        "-qc",
        "\"$CHECK\" \"$ADDRESS\" --only=producer-new-ids 2>/dev/null",
        "/dev/null",
    ]);
    script
        .env("CHECK", program().get_program())
        .env("ADDRESS", &proxy.address)
        .env("COLUMNS", "60");
    let wrapped = String::from_utf8(script.output().unwrap().stdout).unwrap();
    assert!(line.len() > 60 && wrapped.lines().all(|it| it.len() <= 60), "{wrapped}");
    assert_eq!(wrapped.replace("\r\n      ", " ").lines().next(), Some(line));
}
