//! Finds the topics of the groups' regular expressions, in turns of bounded work.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::{fmt, mem};

use super::matcher::Pause;
use super::{Budget, Pattern};
use crate::authorization::{Operation, Resource};
use crate::broker::GroupShard;
use crate::events::warn;
use crate::group::{GroupEnv, RegexMatches};
use crate::metadata::{ClusterImage, MetadataImage as _};
use crate::time::Timestamp;
use crate::topic::TopicName;

/// What it costs to begin with a regex, apart from compiling it.
const REGEX_WORK: usize = 2_000;
/// What a name costs, apart from one unit for each of its bytes.
const NAME_WORK: usize = 20;
/// What a name that matches costs in the authorizer and in the report.
const MATCH_WORK: usize = 100;
/// How many resolutions keep their compiled regex between turns. With its cache, one can take about
/// 10 MiB. The others compile it again in each turn, until one of these has ended.
const MAX_KEPT_PATTERNS: usize = 8;
/// The limit on the partial results of all resolutions.
const MAX_HELD_BYTES: usize = 256 << 20;
/// A resolution that takes this long causes a warning, and another one after each such interval.
const SLOW_MS: i64 = 30_000;

type Authorizer = Box<dyn Fn(Operation, Resource<'_>) -> bool + Send + Sync>;

/// Executes the [`ResolveRegexes`](crate::group::GroupOutput::ResolveRegexes) outputs of one
/// [`GroupShard`]. Keep it for as long as that shard.
///
/// [Start](Self::start) a resolution for each output. Until the resolver [is idle](Self::is_idle), call
/// [`advance`](Self::advance) and then [`report`](Self::report), and serve other requests in between.
/// If those need the same lock, pause for a millisecond, or they may never get it.
/// The groups take turns, so a costly regex delays only its own group by more than a turn. The worst
/// ones take hours on 100,000 topics. A warning names such a group and its regex every 30 seconds.
///
/// A stored regex that does not compile keeps the topics that it has, with a warning.
///
/// Deviation: if the unfinished resolutions hold over 256 MiB, the largest one fails with a warning,
/// and its group tries again. Kafka has no limit.
#[derive(Default)]
pub struct Resolver {
    /// The first one has the turn.
    queue: VecDeque<Resolution>,
    /// The sum of `Resolution::held_bytes`.
    held_bytes: usize,
}

struct Resolution {
    group_id: Box<str>,
    regexes: Vec<Box<str>>,
    image: ClusterImage,
    authorizer: Authorizer,
    started: Timestamp,
    /// When it has started, or has last warned that it is slow.
    silent_since: Timestamp,
    /// For the first of `regexes`. The next one is the current regex.
    outcomes: Vec<Outcome>,
    scan: Scan,
    /// The number of names in `outcomes` and `scan`.
    matches: usize,
}

enum Outcome {
    Matched(Vec<TopicName>),
    Invalid,
    /// The regex has lost its subscribers during the resolution.
    Abandoned,
}

/// The progress of the current regex through the sorted names.
#[derive(Default)]
struct Scan {
    pattern: Option<Pattern>,
    /// The name at which the last turn has ended, and the position within it.
    next: Option<TopicName>,
    pause: Option<Pause>,
    matched: Vec<TopicName>,
}

impl Resolver {
    /// Queues the resolution that an output asks for. It keeps `image`, which is the current one at
    /// `time`. The regexes match only the topics that `authorizer` lets the client of the output's
    /// request describe. O(1).
    pub fn start(
        &mut self,
        group_id: Box<str>,
        regexes: Vec<Box<str>>,
        image: ClusterImage,
        authorizer: impl Fn(Operation, Resource<'_>) -> bool + Send + Sync + 'static,
        time: Timestamp,
    ) {
        self.queue.push_back(Resolution {
            group_id,
            regexes,
            image,
            authorizer: Box::new(authorizer),
            started: time,
            silent_since: time,
            outcomes: Vec::new(),
            scan: Scan::default(),
            matches: 0,
        });
    }

    /// Whether each resolution has been reported.
    pub fn is_idle(&self) -> bool {
        self.queue.is_empty()
    }

    /// Matches names for the group that has the turn, for a few milliseconds, and may compile one
    /// large regex beyond that. It calls the authorizer, and needs no lock of the shard.
    pub fn advance(&mut self) {
        self.advance_within(&mut { Budget::TURN });
    }

    pub(super) fn advance_within(&mut self, budget: &mut Budget) {
        let Some(resolution) = self.queue.front_mut() else { return };
        self.held_bytes -= resolution.held_bytes();
        resolution.advance(budget);
        self.held_bytes += resolution.held_bytes();
        // A resolution that still has a pattern has spent the budget, so a turn searches the queue once.
        if resolution.scan.pattern.is_some()
            && self
                .queue
                .iter()
                .filter(|it| it.scan.pattern.is_some())
                .nth(MAX_KEPT_PATTERNS)
                .is_some()
            && let Some(resolution) = self.queue.front_mut()
        {
            resolution.scan.pattern = None;
        }
    }

    /// Passes a finished resolution to the shard, and gives the turn to the next group. It skips the
    /// regexes to which no member subscribes any more. Poll the shard afterwards. It costs what
    /// [`resolved`](GroupShard::resolved) costs.
    pub fn report(&mut self, shard: &mut GroupShard, env: &mut GroupEnv<'_>) {
        self.report_within(MAX_HELD_BYTES, shard, env);
    }

    fn report_within(&mut self, bytes_max: usize, shard: &mut GroupShard, env: &mut GroupEnv<'_>) {
        if let Some(mut resolution) = self.pop_unfinished(shard, env) {
            resolution.warn_if_slow(env.time);
            self.queue.push_back(resolution);
        }
        // Groups that have gone take no turn, so they cannot fill the queue.
        while self.queue.front().is_some_and(|it| it.is_abandoned(shard)) {
            if let Some(resolution) = self.pop_unfinished(shard, env) {
                self.queue.push_front(resolution);
            }
        }
        while self.held_bytes > bytes_max
            && let Some((index, _)) =
                self.queue.iter().enumerate().max_by_key(|it| it.1.held_bytes())
            && let Some(largest) = self.queue.remove(index)
        {
            warn!(
                group = &*largest.group_id,
                bytes_max, "regular expressions match too many topics"
            );
            self.held_bytes -= largest.held_bytes();
            shard.resolved(&largest.group_id, None, env);
        }
    }

    /// Removes the first resolution. Reports it if it is finished, and else returns it.
    fn pop_unfinished(
        &mut self,
        shard: &mut GroupShard,
        env: &mut GroupEnv<'_>,
    ) -> Option<Resolution> {
        let mut resolution = self.queue.pop_front()?;
        self.held_bytes -= resolution.held_bytes();
        while resolution.is_abandoned(shard) {
            resolution.matches -= mem::take(&mut resolution.scan).matched.len();
            resolution.outcomes.push(Outcome::Abandoned);
        }
        if resolution.current_regex().is_none() {
            resolution.report(shard, env);
            return None;
        }
        self.held_bytes += resolution.held_bytes();
        Some(resolution)
    }
}

impl Resolution {
    fn current_regex(&self) -> Option<&str> {
        self.regexes.get(self.outcomes.len()).map(|it| &**it)
    }

    /// Whether the current regex has no subscriber.
    fn is_abandoned(&self, shard: &GroupShard) -> bool {
        let topics = |regex| shard.as_ref().subscribed_regex_topics(&self.group_id, regex);
        self.current_regex().is_some_and(|regex| topics(regex).is_none())
    }

    fn warn_if_slow(&mut self, time: Timestamp) {
        if time.millis_since(self.silent_since) >= SLOW_MS {
            self.silent_since = time;
            warn!(
                group = &*self.group_id,
                regex = self.current_regex().map(shortened),
                elapsed_ms = time.millis_since(self.started),
                "a group waits for the topics of a costly regular expression: simplify it, or begin \
                 it with a literal prefix"
            );
        }
    }

    fn held_bytes(&self) -> usize {
        self.matches * size_of::<TopicName>()
            + self.scan.pause.as_ref().map_or(0, Pause::size_bytes)
    }

    fn advance(&mut self, budget: &mut Budget) {
        while !budget.is_spent()
            && let Some(regex) = self.regexes.get(self.outcomes.len())
        {
            let kept = self.scan.pattern.take();
            let is_new = kept.is_none();
            let Some(mut pattern) = kept.or_else(|| Pattern::new(regex)) else {
                warn!(
                    group = &*self.group_id,
                    regex = shortened(regex),
                    "a stored regular expression does not compile, so it gets no new topics"
                );
                self.outcomes.push(Outcome::Invalid);
                // It may have failed at any of the limits.
                return budget.spend(usize::MAX);
            };
            let is_finished = self.scan_names(&mut pattern, budget);
            // Compiling is paid afterwards, so that each turn makes progress.
            budget.spend(REGEX_WORK + if is_new { pattern.compile_work } else { 0 });
            if is_finished {
                self.outcomes.push(Outcome::Matched(mem::take(&mut self.scan).matched));
            } else {
                self.scan.pattern = Some(pattern);
            }
        }
    }

    /// Matches the remaining names with the regex's literal prefix. Returns whether none is left.
    fn scan_names(&mut self, pattern: &mut Pattern, budget: &mut Budget) -> bool {
        let (scan, prefix) = (&mut self.scan, pattern.matcher.program.literal_prefix());
        let first = scan.next.take().unwrap_or_else(|| prefix.as_str().into());
        for name in self.image.shared_names_from(first).take_while(|it| it.starts_with(&prefix)) {
            let result = (!budget.is_spent())
                .then(|| pattern.matcher.matches(name, scan.pause.take(), budget));
            let Some(Ok(matches)) = result else {
                (scan.next, scan.pause) = (Some(name.clone()), result.and_then(Result::err));
                return false;
            };
            budget.spend(NAME_WORK + name.len() + if matches { MATCH_WORK } else { 0 });
            if matches && (self.authorizer)(Operation::Describe, Resource::Topic(name)) {
                scan.matched.push(name.clone());
                self.matches += 1;
            }
        }
        true
    }

    fn report(self, shard: &mut GroupShard, env: &mut GroupEnv<'_>) {
        let stored = |regex| shard.as_ref().subscribed_regex_topics(&self.group_id, regex);
        let mut topics = Vec::new();
        for (regex, outcome) in self.regexes.iter().zip(self.outcomes) {
            let names = match (outcome, stored(regex)) {
                (Outcome::Matched(names), _) => names,
                (Outcome::Invalid, Some(names)) => names.to_vec(),
                // It has a subscriber again. Without a result, the group asks for another resolution.
                (Outcome::Abandoned, Some(_)) => continue,
                // The group ignores this result, whereas a report without any is a failure.
                (_, None) => Vec::new(),
            };
            topics.push((&**regex, names));
        }
        let matches =
            RegexMatches { image_offset: self.image.offset(), started: self.started, topics };
        shard.coordinator().matched(&self.group_id, Some(matches), env);
    }
}

/// The start of a regex, for the log.
fn shortened(regex: &str) -> &str {
    regex.char_indices().nth(200).map_or(regex, |(end, _)| regex.split_at(end).0)
}

impl fmt::Debug for Resolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Resolver")
            .field("resolutions", &self.queue.len())
            .field("held_bytes", &self.held_bytes)
            .finish()
    }
}

#[cfg(test)]
mod tests;
