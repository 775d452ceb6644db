//! The longest calls that a regular expression causes, for usual ones and for the worst ones known.

use crate::client::text;
use crate::coordinator_client::{consumer_join, init_producer_id};
use crate::host::{Host, config, frame};
use crate::timing::{is_measuring, print_median};
use kafka_coordination::group::GroupConfig;
use kafka_coordination::metadata::{ClusterImage, ImageDelta};
use kafka_coordination::wire::dispatch::RequestOrder;
use kafka_coordination::wire::kafka_protocol::messages::ListTransactionsRequest;
use kafka_coordination::wire::stored_groups::{StoredGroups, StoredGroupsOutput as Output};
use kafka_coordination::{
    Clock, ManualClock, RequestId, SeededRandom, Timestamp, TopicId, WriteOutcome,
};
use std::cell::LazyCell;
use std::time::{Duration, Instant};

/// A small cluster, a usual one, and ten times that.
const TOPICS: [usize; 3] = [100, 10_000, 100_000];
const SAMPLES: usize = 5;
/// The worst resolutions would take hours, and their later steps are like these.
const MAX_STEPS: usize = 100;
/// The pause between two turns of a resolution.
const PAUSE_MS: i64 = 5;

fn patterns() -> [(&'static str, String); 14] {
    let joined = |one: fn(usize) -> String| (0..1_000).map(one).collect::<Vec<_>>().join("|");
    let loops = ["a?", ".*", "b*", "(|a)", "[ab]*"];
    let mixed: String = (0..3_000_usize).map(|it| loops[it.pow(3) % 10_007 % 5]).collect();
    [
        ("a prefix", r"tenant-007\..*".into()),
        ("all names", ".*".into()),
        ("1,000 prefixes", joined(|it| format!(r"(^tenant-{it:03}\..*)"))),
        ("1,000 infixes", joined(|it| format!(r".*-{it:03}\..*"))),
        ("4,000 loops", "(?:(?:.*){1000}){4}x".into()),
        ("a million states", ".*a.{20}".into()),
        ("the most loops, a million states", "(?:(?:.*){1000}){21}a.{20}".into()),
        ("the most assertions, a million states", r"(?:(?:.*\B?){1000}){13}a.{20}".into()),
        ("unpredictable branches, a million states", format!("(?:{mixed}){{3}}.*a.{{20}}")),
        ("the most case folding", format!("(?i){}", r"\p{Lu}".repeat(140))),
        ("the most classes", format!("(?i){}", r"\W".repeat(30) + &"[k-s]?".repeat(5_400))),
        ("the most Unicode classes", format!("{}.*a.{{20}}", r"\PL*\pL*".repeat(190))),
        ("the largest class", format!("[{}]", r"\pL".repeat(380))),
        ("the longest", format!("(?i){}", "k".repeat(32_763))),
    ]
}

/// Letters without a short period.
fn irregular(seed: usize, len: usize, letters: [char; 2]) -> String {
    let bit = |at: usize| (seed + at).wrapping_pow(3) % 1_000_003 % 2;
    (0..len).map(|at| letters[bit(at)]).collect()
}

/// Each name has 249 bytes.
fn image(topics: usize) -> ClusterImage {
    let (mut image, mut delta) = (ClusterImage::new(), ImageDelta::new(0));
    for (number, id) in (0..topics).zip(1..) {
        let rest = irregular(number * 7, 235, ['a', 'b']);
        let name = format!("tenant-{:03}.{:02}.{rest}", number / 100, number % 100);
        delta.create_topic(TopicId::from_u128(id), name.as_str());
    }
    image.apply(&delta).unwrap();
    image
}

fn timed(call: impl FnOnce()) -> Duration {
    let start = Instant::now();
    call();
    start.elapsed()
}

/// Returns groups that serve requests. They load the rows of their import.
fn start(image: &ClusterImage, clock: &ManualClock) -> StoredGroups {
    let (config, mut rows) = (GroupConfig::default(), Vec::new());
    let mut groups =
        StoredGroups::new(config, image.clone(), 13, SeededRandom::new(1), clock).unwrap();
    while let Some(output) = groups.poll(clock) {
        match output {
            Output::Load => groups.loaded(rows.clone(), clock).unwrap(),
            Output::Import => _ = groups.import([], clock).unwrap(),
            Output::Write(write) => {
                let changes = write.changes().clone().into_iter();
                rows.extend(changes.filter_map(|(key, row)| Some((key, row?))));
                groups.written(write, WriteOutcome::Stored, clock);
            }
            other => panic!("{other:?}"),
        }
    }
    groups
}

/// Polls until there is no output.
fn step(groups: &mut StoredGroups, clock: &ManualClock) {
    while let Some(output) = groups.poll(clock) {
        if let Output::Write(write) = output {
            groups.written(write, WriteOutcome::Stored, clock);
        }
    }
}

/// Returns the time of the heartbeat, and that of the longest step of its resolution.
fn subscribe(image: &ClusterImage, regex: &str) -> (Duration, Duration) {
    let clock = &mut ManualClock::new(Timestamp::from_millis(0));
    let mut groups = start(image, clock);
    let join = frame(1, 0, consumer_join("g", &[]).with_subscribed_topic_regex(Some(text(regex))));
    let (client, connection) = ([127, 0, 0, 1].into(), RequestOrder::new(1).accept());
    let heartbeat =
        timed(|| groups.request(RequestId(0), join, client, &connection, |_, _| true, &*clock));
    let steps = (0..MAX_STEPS).map_while(|_| {
        clock.advance(PAUSE_MS);
        let is_due = groups.next_deadline().is_some_and(|it| it <= clock.monotonic());
        is_due.then(|| timed(|| step(&mut groups, clock)))
    });
    let longest = steps.max().unwrap();
    assert_eq!(groups.stats().members, 1, "{regex:.40}");
    (heartbeat, longest)
}

fn list(id: &str, regex: &str) -> Duration {
    let mut host = Host::new(config());
    assert_eq!(host.request(4, init_producer_id(Some(id))).error_code, 0);
    let request =
        ListTransactionsRequest::default().with_transactional_id_pattern(Some(text(regex)));
    timed(|| drop(host.request(2, request)))
}

pub(crate) fn longest_calls() {
    let images = LazyCell::new(|| TOPICS.map(|topics| (topics, image(topics))));
    let ids =
        [("ASCII", irregular(0, 32_000, ['a', 'b'])), ("other", irregular(0, 16_000, ['a', 'é']))];
    for (name, regex) in patterns() {
        if !is_measuring(&format!("patterns/{name}")) {
            continue;
        }
        for (topics, image) in &*images {
            let samples = [(); SAMPLES].map(|()| subscribe(image, &regex));
            let (heartbeats, steps) =
                (samples.iter().map(|it| it.0), samples.iter().map(|it| it.1));
            print_median(&format!("patterns/{name}/heartbeat/{topics}"), heartbeats, 1);
            print_median(&format!("patterns/{name}/longest step/{topics}"), steps, 1);
        }
        for (kind, id) in &ids {
            let samples = (0..SAMPLES).map(|_| list(id, &regex));
            print_median(&format!("patterns/{name}/{kind} id"), samples, 1);
        }
    }
}
