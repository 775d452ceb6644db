//! Turns, their work, and what the queue holds.

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::sync::atomic::{AtomicUsize, Ordering};

use super::super::tests::irregular;
use super::{Budget, MAX_KEPT_PATTERNS, Resolver};
use crate::authorization::Resource;
use crate::broker::GroupShard;
use crate::group::{ConsumerHeartbeat, GroupConfig, GroupEnv, GroupOutput, TopicExpression};
use crate::metadata::{ClusterImage, ImageDelta};
use crate::{Monotonic, RequestId, SeededRandom, Timestamp, TopicId};

/// It matches each name that has at least 21 characters, and keeps 2,000 instructions busy.
const COSTLY: &str = "(?:.*){700}(?:1.{20}|0.{20})";

struct Host {
    shard: GroupShard,
    resolver: Resolver,
    image: ClusterImage,
    /// The number of names that have reached an authorizer.
    matches: Arc<AtomicUsize>,
}

impl Host {
    fn new(names: impl Iterator<Item = String>) -> Self {
        let (mut image, mut delta) = (ClusterImage::new(), ImageDelta::new(0));
        for (name, id) in names.zip(1..) {
            delta.create_topic(TopicId::from_u128(id), name.as_str());
        }
        image.apply(&delta).unwrap();
        let shard = GroupShard::new(GroupConfig::default(), 0);
        let mut host =
            Self { shard, resolver: Resolver::default(), image, matches: Arc::default() };
        host.call(|_, shard, env| shard.coordinator().loaded_at(0, 0, env));
        host
    }

    fn with_long_names(count: usize) -> Self {
        Self::new((0..count).map(|it| irregular(1_000 + it * 249, 249)))
    }

    /// No write completes. The resolver reads the state that is not committed.
    fn call(&mut self, call: impl FnOnce(&mut Resolver, &mut GroupShard, &mut GroupEnv<'_>)) {
        let (now, time) = (Monotonic::from_millis(0), Timestamp::from_millis(0));
        let env =
            &mut GroupEnv { now, time, image: &self.image, random: &mut SeededRandom::new(1) };
        call(&mut self.resolver, &mut self.shard, env);
        while let Some(output) = self.shard.coordinator().poll() {
            if let GroupOutput::ResolveRegexes { group_id, regexes, .. } = output {
                let matches = Arc::clone(&self.matches);
                let allows = move |_, _: Resource<'_>| {
                    matches.fetch_add(1, Ordering::Relaxed);
                    true
                };
                self.resolver.start(group_id, regexes, self.image.clone(), allows, time);
            }
        }
    }

    fn subscribe(&mut self, group_id: &str, text: &str) {
        let heartbeat = ConsumerHeartbeat {
            group_id,
            member_id: "member",
            member_epoch: 0,
            instance_id: None,
            rack_id: None,
            rebalance_timeout_ms: 1_000,
            topics: Some(&[]),
            expression: Some(TopicExpression { text, compiles: true }),
            assignor: None,
            owned: Some(&[]),
            client_id: "",
            client_host: "",
            version: 1,
        };
        self.call(|_, shard, env| {
            shard.coordinator().consumer_heartbeat(RequestId(0), &heartbeat, env);
        });
    }

    /// Returns the number of names that have matched in the turn.
    fn turn(&mut self, budget: usize) -> usize {
        self.resolver.advance_within(&mut Budget(budget));
        self.call(Resolver::report);
        self.matches.swap(0, Ordering::Relaxed)
    }

    /// Returns the result of each turn.
    fn finish(&mut self, budget: usize) -> Vec<usize> {
        let turns =
            (0..10_000).map_while(|_| (!self.resolver.is_idle()).then(|| self.turn(budget)));
        let turns = turns.collect();
        assert_eq!((self.resolver.is_idle(), self.resolver.held_bytes), (true, 0));
        turns
    }

    fn topic_count(&self, group_id: &str, regex: &str) -> usize {
        self.shard.as_ref().subscribed_regex_topics(group_id, regex).unwrap().len()
    }
}

#[test]
fn a_turn_takes_only_the_names_that_its_budget_pays_for() {
    // A name of the first kind visits 249 times 2,000 instructions.
    let short_names = (0..20_000).map(|it| format!("{it:05}"));
    for (mut host, regex, most) in
        [(Host::with_long_names(12), COSTLY, 2), (Host::new(short_names), ".*", 10_000)]
    {
        host.subscribe("g", regex);
        let turns = host.finish(Budget::TURN.0);
        assert!(turns.iter().all(|&names| names <= most), "{turns:?}");
        assert_eq!(turns.iter().sum::<usize>(), host.image.topic_count());
        assert_eq!(host.topic_count("g", regex), host.image.topic_count());
    }
}

#[test]
fn only_the_names_with_the_literal_prefix_are_visited() {
    let mut host = Host::new((0..5_000).map(|it| format!("topic-{it:04}")));
    host.subscribe("g", "^topic-123.");
    assert_eq!(host.finish(10_000), [10]);
}

#[test]
fn a_cheap_regex_waits_for_one_turn_of_each_costly_one() {
    let mut host = Host::with_long_names(3);
    for (group, regex) in [("a", COSTLY), ("b", COSTLY), ("cheap", ".*")] {
        host.subscribe(group, regex);
    }
    assert_eq!([(); 3].map(|()| host.turn(10_000)), [0, 0, 3]);
    assert_eq!(host.topic_count("cheap", ".*"), 3);
}

#[test]
fn many_resolutions_keep_few_patterns_and_still_end() {
    let mut host = Host::new((0..2).map(|it| irregular(1_000 * (it + 1), 25)));
    let groups: Vec<_> = (0..=MAX_KEPT_PATTERNS).map(|it| format!("group-{it}")).collect();
    for group in &groups {
        host.subscribe(group, COSTLY);
    }
    for _ in &groups {
        host.turn(1);
    }
    let queue = &host.resolver.queue;
    assert_eq!(queue.iter().filter(|it| it.scan.pattern.is_some()).count(), MAX_KEPT_PATTERNS);
    assert!(queue.iter().all(|it| it.scan.pause.is_some()));
    host.finish(1);
    assert!(groups.iter().all(|group| host.topic_count(group, COSTLY) == 2));
}

#[test]
fn a_resolution_beyond_the_kept_patterns_does_not_slow_the_others() {
    let regex: Vec<_> = (0..1_000).map(|it| format!(r".*\.table{it:03}")).collect();
    let [within, beyond] = [MAX_KEPT_PATTERNS, MAX_KEPT_PATTERNS + 1].map(|groups| {
        let name = |it| format!("tenant-{:04}.production.table{:03}", it / 100, it % 100);
        let mut host = Host::new((0..2_000).map(name));
        (0..groups).for_each(|it| host.subscribe(&format!("group-{it}"), &regex.join("|")));
        let turns = host.finish(Budget::TURN.0);
        assert_eq!(turns.iter().sum::<usize>(), groups * 2_000);
        turns.len()
    });
    assert!(within > MAX_KEPT_PATTERNS && beyond <= 2 * within, "{within} and {beyond} turns");
}

#[test]
fn a_regex_without_subscribers_takes_no_further_turn() {
    let mut host = Host::with_long_names(3);
    for group in ["a", "b", "c"] {
        host.subscribe(group, COSTLY);
    }
    host.turn(10_000);
    for group in ["a", "b", "c"] {
        host.subscribe(group, "1.*|0.*");
    }
    assert_eq!(host.finish(10_000).len(), 1);
    // That was no failure, so the next heartbeat asks for the new regex.
    host.subscribe("a", "1.*|0.*");
    assert_eq!(host.finish(10_000), [3]);
}

#[test]
fn the_largest_resolution_fails_at_the_memory_limit() {
    let mut host = Host::new((0..1_000).map(|it| format!("{it:03}")));
    host.subscribe("large", ".*");
    host.subscribe("small", ".*00");
    while !host.resolver.is_idle() {
        host.resolver.advance_within(&mut Budget(5_000));
        host.call(|resolver, shard, env| resolver.report_within(1_000, shard, env));
        assert!(host.resolver.held_bytes <= 1_000);
    }
    assert_eq!([host.topic_count("large", ".*"), host.topic_count("small", ".*00")], [0, 10]);
}
