//! The sweep: each wrong field of a response fails a check, or `survivors` has the reason why not.
//!
//! It takes minutes, so it is a step of a release. `SWEEP=Fetch,Metadata` selects APIs.
//! The runs have no `--strict` and no commands, so a catch needs none of them.

mod fields;
mod responses;
mod survivors;

use crate::proxy::{Hook, Proxy};
use crate::{listed_names, program, side_by_side};
use fields::{Api, Change};
use kafka_coordination::wire::bytes::{Buf, Bytes};
use kafka_coordination::wire::kafka_protocol::messages::{ApiKey, ApiVersionsRequest};
use std::env;
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::sync::{Arc, LazyLock, Mutex};
use std::time::{Duration, Instant};

static APIS: LazyLock<Vec<Api>> = LazyLock::new(responses::apis);

/// The newest version of some APIs.
type Limits = &'static [(ApiKey, i16)];

/// A field is changed in the first of these brokers, unless far more checks get it from the second.
const BROKERS: [Limits; 2] = [
    &[],
    &[
        // KIP-848 needs a later `Metadata`.
        (ApiKey::ConsumerGroupHeartbeat, -1),
        (ApiKey::Fetch, 12),
        (ApiKey::FindCoordinator, 2),
        (ApiKey::Metadata, 10),
        (ApiKey::OffsetFetch, 7),
        (ApiKey::Produce, 12),
    ],
];

struct Case {
    /// Such as `Fetch.responses.topic_id wrong`.
    name: String,
    api: &'static Api,
    change: &'static Change,
    /// The checks with a response in which the change shows.
    seen_by: Mutex<Vec<Sighting>>,
}

#[derive(Clone)]
struct Sighting {
    broker: usize,
    time: Duration,
    check: String,
}

#[derive(Debug, PartialEq)]
enum Outcome {
    Caught(String),
    Survived,
    /// No response has the field.
    NeverSent,
    /// The field always has its default, or is never sent. Its wrong value tells which.
    Void,
}

#[test]
#[ignore = "it takes minutes, and is a step of a release"]
fn each_wrong_field_is_caught_or_has_a_reason() {
    let selection = env::var("SWEEP").ok();
    let cases: &[Case] = cases(selection.as_deref()).leak();
    let checks = listed_names();
    let runs = (0..BROKERS.len()).flat_map(|broker| checks.iter().map(move |it| (broker, it)));
    in_parallel(runs, |(broker, check)| run_unchanged(broker, check, cases));

    let outcomes = in_parallel(cases.iter(), |case| {
        let outcome = case.run();
        if outcome != Outcome::Void {
            println!("{}: {outcome:?}", case.name);
        }
        (&*case.name, outcome)
    });
    let count = |is: fn(&Outcome) -> bool| outcomes.iter().filter(|it| is(&it.1)).count();
    println!(
        "{} changes were caught, {} have survived, and {} are of fields that were never sent",
        count(|it| matches!(it, Outcome::Caught(_))),
        count(|it| *it == Outcome::Survived),
        count(|it| *it == Outcome::NeverSent),
    );
    let problems = survivors::compare(&outcomes, selection.is_none());
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

fn cases(selection: Option<&str>) -> Vec<Case> {
    let named = |name| {
        let api = APIS.iter().find(|it| format!("{:?}", it.key) == name);
        api.unwrap_or_else(|| panic!("the program uses no API {name:?}"))
    };
    let apis: Vec<&Api> =
        selection.map_or_else(|| APIS.iter().collect(), |it| it.split(',').map(named).collect());
    let changes = apis.into_iter().flat_map(|api| api.changes.iter().map(move |it| (api, it)));
    let cases = changes.map(|(api, change)| {
        let kind = if change.unsets { "unset" } else { "wrong" };
        let name = format!("{:?}.{} {kind}", api.key, change.path.join("."));
        Case { name, api, change, seen_by: Mutex::default() }
    });
    cases.collect()
}

/// Requires the check not to fail, and notes which changes would show in its responses.
fn run_unchanged(broker: usize, check: &str, cases: &'static [Case]) {
    let unseen = Arc::new(Mutex::new((0..cases.len()).collect::<Vec<_>>()));
    let shared = Arc::clone(&unseen);
    let start = Instant::now();
    let failure = first_failure(broker, &[check], move |key, version, frame| {
        shared.lock().unwrap().retain(|&index| cases[index].apply(key, version, frame).is_none());
        None
    });
    assert_eq!(failure, None, "without any change");
    let sighting = Sighting { broker, time: start.elapsed(), check: check.to_owned() };
    let unseen = unseen.lock().unwrap();
    for (_, case) in cases.iter().enumerate().filter(|(index, _)| !unseen.contains(index)) {
        case.seen_by.lock().unwrap().push(sighting.clone());
    }
}

impl Case {
    fn apply(&self, key: ApiKey, version: i16, frame: &Bytes) -> Option<Bytes> {
        // The proxy cannot decode the response to an `ApiVersions` of a newer client.
        (key == self.api.key && version <= self.api.newest)
            .then(|| (self.api.apply)(self.change, version, frame))?
    }

    fn run(&'static self) -> Outcome {
        let mut seen_by = self.seen_by.lock().unwrap().clone();
        // The quickest checks go first.
        seen_by.sort_by_key(|it| it.time);
        if seen_by.is_empty() {
            return if self.change.unsets { Outcome::Void } else { Outcome::NeverSent };
        }
        // The first broker sends the fields of old versions only to the checks of those versions.
        let count = |broker| seen_by.iter().filter(|it| it.broker == broker).count();
        let broker = usize::from(count(1) > 2 * count(0));
        let checks: Vec<&str> =
            seen_by.iter().filter(|it| it.broker == broker).map(|it| &*it.check).collect();
        // The cost of a request to the test broker grows with its topics and connections.
        let caught_by = checks.chunks(6).find_map(|it| self.caught_by(broker, it));
        caught_by.map_or(Outcome::Survived, Outcome::Caught)
    }

    /// Load can fail a check too. So it must fail twice more, beside two unchanged runs that pass.
    fn caught_by(&'static self, broker: usize, checks: &[&str]) -> Option<String> {
        let changed = |checks: &[&str]| {
            first_failure(broker, checks, |key, version, frame| self.apply(key, version, frame))
        };
        for _ in 0..3 {
            let line = changed(checks)?;
            let check = line.split([' ', ':']).nth(2).unwrap();
            let repeats = in_parallel([true, false, true, false].into_iter(), |is_changed| {
                if is_changed {
                    changed(&[check]).is_some()
                } else {
                    first_failure(broker, &[check], |_, _, _| None).is_none()
                }
            });
            if !repeats.contains(&false) {
                return Some(check.to_owned());
            }
            println!("{}: not confirmed: {line}", self.name);
        }
        panic!("{} has no steady result", self.name);
    }
}

/// Runs the checks on a new broker, whose responses `change` may replace, until one of them fails.
fn first_failure(
    broker: usize,
    checks: &[&str],
    change: impl Fn(ApiKey, i16, &Bytes) -> Option<Bytes> + Send + Sync + 'static,
) -> Option<String> {
    let versions = Hook::after(move |_, _: &ApiVersionsRequest, response| {
        let limits = APIS.iter().map(|it| (it.key, it.newest)).chain(BROKERS[broker].to_vec());
        for (key, newest) in limits {
            for api in response.api_keys.iter_mut().filter(|it| it.api_key == key as i16) {
                api.max_version = api.max_version.min(newest);
            }
        }
    });
    let proxy = Proxy::start([Hook::on_frames(None, move |call, request| {
        let key = ApiKey::try_from((&request[..]).get_i16()).unwrap();
        assert!(APIS.iter().any(|it| it.key == key), "the sweep lacks {key:?}");
        let response = versions.serve(call, request)?;
        Some(change(key, call.version, &response).unwrap_or(response))
    })]);
    let mut child = program()
        .args([&proxy.address, "--timeout=3600"])
        .args(checks.iter().map(|it| format!("--only={it}")))
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap);
    // The counts are the last line.
    let last = lines.find(|it| it.starts_with("FAIL  ") || it.contains(" passed, 0 failed, "));
    _ = child.kill();
    child.wait().unwrap();
    let last = last.unwrap_or_else(|| format!("FAIL  {}: The run has no result.", checks[0]));
    last.starts_with("FAIL  ").then_some(last)
}

/// Runs mostly wait, so there are many more of them at a time than cores.
fn in_parallel<T, R: Send>(
    jobs: impl Iterator<Item = T> + Send,
    run: impl Fn(T) -> R + Sync,
) -> Vec<R> {
    let (jobs, results) = (Mutex::new(jobs), Mutex::new(Vec::new()));
    let next = || jobs.lock().unwrap().next();
    side_by_side(0..32, |_| {
        while let Some(job) = next() {
            let result = run(job);
            results.lock().unwrap().push(result);
        }
    });
    results.into_inner().unwrap()
}
