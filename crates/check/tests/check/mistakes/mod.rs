//! Each check fails on a broker with its mistake, and names its guide.

mod blames;
mod fetch;
mod group;
mod producer;
mod transaction;

use crate::commands::run_with_commands;
use crate::proxy::{Hook, Proxy};
use crate::{listed_names, side_by_side};
use kafka_coordination::wire::bytes::Bytes;
use kafka_coordination::wire::kafka_protocol::messages::FetchRequest;
use std::thread;
use std::time::Duration;

/// A check, the mistake, and a part of what the check then says has come.
type Case = (&'static str, Hook, &'static str);

fn cases() -> impl Iterator<Item = Case> {
    [producer::cases(), fetch::cases(), group::cases(), transaction::cases()].into_iter().flatten()
}

#[test]
fn each_check_has_a_mistake() {
    let mut names: Vec<&str> = cases().map(|(name, ..)| name).collect();
    names.sort_unstable();
    names.dedup();
    assert_eq!(names, listed_names());
}

#[test]
fn each_mistake_fails_its_check() {
    // If all began at once, their requests could be too slow for a missing wait or lock to show.
    let staggered = cases().inspect(|_| thread::sleep(Duration::from_millis(200)));
    side_by_side(staggered, |(name, mistake, came)| {
        let run = run_with_commands(&Proxy::start([mistake]), &["--strict", "--only", name]);
        let guide = match name.split('-').next().unwrap() {
            "transaction" => " See docs/broker-layer.md, ".to_owned(),
            module => format!(" See docs/modules/{module}.md, "),
        };
        let mut rest = &*run.output;
        for part in [&format!("FAIL  {name}: Sent "), ". Expected ", ". Got ", came, &guide] {
            rest = rest.split_once(part).unwrap_or_else(|| panic!("no {part:?} in {run:#?}")).1;
        }
        assert!(rest.ends_with(".\n0 passed, 1 failed, 0 skipped\n"), "{run:#?}");
        assert_eq!(run.status, Some(1));
    });
}

#[test]
fn a_fault_that_many_checks_meet_gives_one_failure() {
    let null_records = fetch::each_part(|it| _ = it.records.take_if(|it| it.is_empty()));
    let no_list = fetch::each_part(|it| it.aborted_transactions = None);
    let unreadable = Hook::after(|call, _: &FetchRequest, response| {
        if call.restarts() > 0 {
            response.responses[0].partitions[0].records = Some(Bytes::new());
        }
    });
    let restarts = ["producer-restart", "transaction-restart", "fetch-log-start"];
    let cases: [(Hook, &[&str], &str); 3] = [
        (null_records, &["fetch-max-wait", "fetch-high-watermark"], "null for the records"),
        (no_list, &["transaction"], "no list of aborted transactions"),
        (unreadable, &restarts, "when it wrote and read a log after a restart"),
    ];
    side_by_side(cases, |(hook, checks, came)| {
        let only: Vec<&str> = checks.iter().flat_map(|check| ["--only", check]).collect();
        let run = run_with_commands(&Proxy::start([hook]), &only);
        assert_eq!((run.names("FAIL").len(), run.status), (1, Some(1)), "{run:#?}");
        assert!(run.output.contains(came) && !run.output.contains("no time left"), "{run:#?}");
    });
}
