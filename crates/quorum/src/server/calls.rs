//! What the handles of a node share with its threads: the open calls, and what the node has reported.
//!
//! The thread of the host can hang in the disk or in the state machine. So it never holds this lock
//! while it calls them, and another thread keeps the time limits.

use super::super::host::error::{BoxError, Error, ErrorKind};
use super::pending::{Pending, Promise, lock};
use super::proposals::{Key, Proposals};
use kafka_coordination::kraft::format::DynamicVoter;
use kafka_coordination::kraft::voters::VoterSet;
use std::collections::BTreeMap;
use std::mem::take;
use std::sync::{Condvar, Mutex, PoisonError};
use std::task::Waker;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// A warning is repeated at this interval while its cause lasts.
pub(crate) const WARNING_INTERVAL: Duration = Duration::from_secs(10);
/// No time limit is longer, so that each deadline is an `Instant`.
const MAX_TIMEOUT: Duration = Duration::from_hours(30 * 365 * 24);

/// Lets a warning through once in each `WARNING_INTERVAL`.
#[derive(Default)]
pub(crate) struct Throttle(Mutex<Option<Instant>>);

impl Throttle {
    pub(crate) fn is_due(&self) -> bool {
        let mut warned_at = lock(&self.0);
        let is_due = warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL);
        if is_due {
            *warned_at = Some(Instant::now());
        }
        is_due
    }
}

type Job = Box<dyn FnOnce() + Send>;

pub(crate) struct Shared {
    calls: Mutex<Calls>,
    /// Wakes the thread of the time limits.
    timer: Condvar,
}

pub(crate) struct Calls {
    pub(crate) proposals: Proposals,
    pub(crate) progress: Progress,
    /// During a shutdown, when the node stops even if it knows no other leader.
    pub(crate) stop_at: Option<Instant>,
    /// How the node has ended.
    pub(crate) end: Option<Result<(), Error>>,
    /// When the turn of the host's thread has begun, unless that waits for an event.
    pub(crate) busy_since: Option<Instant>,
    waits: BTreeMap<Key, Wait>,
    /// What these calls do once the node has caught up.
    deferred: BTreeMap<Key, Job>,
    /// One of those runs at a time, since a request to a peer that hangs outlasts its call.
    is_job_running: bool,
    next_number: u64,
    /// When to warn, unless the node has reported by then.
    stuck_at: Instant,
    /// When the thread of the time limits wakes by itself.
    timer_at: Instant,
}

/// What the node reports after each turn.
pub(crate) struct Progress {
    pub(crate) leader_id: Option<i32>,
    pub(crate) epoch: i32,
    pub(crate) voters: VoterSet,
    pub(crate) silent_voters: Vec<DynamicVoter>,
    pub(crate) end_offset: i64,
    pub(crate) lag: i64,
    pub(crate) is_caught_up: bool,
}

/// What a call other than a proposal waits for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Goal {
    CaughtUp,
    VoterChange,
    /// The change of `become_voter`, which begins once the node has caught up.
    OwnVote,
    Stopped,
}

struct Wait {
    goal: Goal,
    /// The text of its error after a timeout.
    obstacle: String,
    promise: Promise<Result<(), Error>>,
}

impl Shared {
    pub(crate) fn new(progress: Progress) -> Self {
        let now = Instant::now();
        let calls = Calls {
            proposals: Proposals::new(),
            progress,
            stop_at: None,
            end: None,
            busy_since: None,
            waits: BTreeMap::new(),
            deferred: BTreeMap::new(),
            is_job_running: false,
            next_number: 0,
            stuck_at: now + WARNING_INTERVAL,
            timer_at: now,
        };
        Self { calls: Mutex::new(calls), timer: Condvar::new() }
    }

    /// Runs `access`, and then wakes the callers whose results follow from it.
    pub(crate) fn with<T>(&self, access: impl FnOnce(&mut Calls) -> T) -> T {
        let mut calls = lock(&self.calls);
        let result = access(&mut calls);
        let end_offset = calls.progress.end_offset;
        calls.proposals.respond_below(end_offset);
        if let Some(refusal) = calls.refusal() {
            calls.proposals.fail_queued(&refusal);
        }
        if calls.next_deadline() < calls.timer_at || calls.end.is_some() {
            self.timer.notify_one();
        }
        let wakers = take(&mut calls.proposals.wakers);
        let job = calls.next_job();
        drop(calls);
        wakers.into_iter().for_each(Waker::wake);
        if let Some(job) = job {
            job();
        }
        result
    }

    /// Runs `wait`, during which the host's thread has nothing to do.
    pub(crate) fn while_idle<T>(&self, wait: impl FnOnce() -> T) -> T {
        lock(&self.calls).busy_since = None;
        let result = wait();
        lock(&self.calls).busy_since = Some(Instant::now());
        result
    }

    /// Fails each call at its deadline, and warns while the node is stuck. Returns once it has ended.
    pub(crate) fn keep_time_limits(&self) {
        let mut warning: Option<JoinHandle<()>> = None;
        loop {
            let is_stuck = self.with(|calls| calls.expire(Instant::now()));
            // The host's log may hang on the same disk as the node, so another thread writes to it.
            if is_stuck && warning.as_ref().is_none_or(JoinHandle::is_finished) {
                let thread = thread::Builder::new().name("quorum-warning".into());
                warning = thread.spawn(warn_of_stuck_node).ok();
            }
            let mut calls = lock(&self.calls);
            if calls.end.is_some() {
                return;
            }
            calls.timer_at = calls.next_deadline();
            let timeout = calls.timer_at.saturating_duration_since(Instant::now());
            drop(self.timer.wait_timeout(calls, timeout).unwrap_or_else(PoisonError::into_inner));
        }
    }
}

pub(crate) fn warn_of_stuck_node() {
    tracing::warn!("this node is stuck: its disk or its state machine does not return");
}

impl Calls {
    pub(crate) fn new_key(&mut self, timeout: Duration) -> Key {
        self.next_number += 1;
        (Instant::now() + timeout.min(MAX_TIMEOUT), self.next_number)
    }

    /// Why the node takes no more work.
    pub(crate) fn refusal(&self) -> Option<Error> {
        let message = match &self.end {
            Some(Err(error)) => format!("the node has stopped: {error}"),
            Some(Ok(())) => "the node has shut down".into(),
            None => self.stop_at.map(|_| "the node is shutting down".into())?,
        };
        Some(Error::new(ErrorKind::Stopped, message))
    }

    pub(crate) fn wait_for(
        &mut self,
        goal: Goal,
        key: Key,
        obstacle: &str,
    ) -> Pending<Result<(), Error>> {
        let result = match goal {
            Goal::Stopped => self.end.clone(),
            Goal::CaughtUp | Goal::VoterChange | Goal::OwnVote => self.refusal().map(Err),
        };
        let is_reached = goal == Goal::CaughtUp && self.progress.is_caught_up;
        if let Some(result) = result.or_else(|| is_reached.then_some(Ok(()))) {
            return Pending::ready(result);
        }
        // A loop around `select!` drops a call each time. A change of the voters goes on anyway.
        if self.waits.len().is_power_of_two() {
            let is_change = |it: &Wait| matches!(it.goal, Goal::VoterChange | Goal::OwnVote);
            self.waits.retain(|_, it| is_change(it) || !it.promise.is_abandoned());
        }
        // This call does the same as those, and for at least as long.
        if goal == Goal::OwnVote {
            self.waits
                .retain(|&other, it| it.goal != goal || other > key || !it.promise.is_abandoned());
            self.deferred.retain(|other, _| self.waits.contains_key(other));
        }
        let (promise, pending) = Pending::new();
        self.waits.insert(key, Wait { goal, obstacle: obstacle.into(), promise });
        pending
    }

    /// Runs `job` without the lock once the node has caught up, unless this call has ended by then.
    /// It has to end with `finish_change`.
    pub(crate) fn defer(&mut self, key: Key, job: Job) {
        if self.waits.contains_key(&key) {
            self.deferred.insert(key, job);
        }
    }

    fn next_job(&mut self) -> Option<Job> {
        if self.is_job_running || !self.progress.is_caught_up {
            return None;
        }
        let (_, job) = self.deferred.pop_first()?;
        self.is_job_running = true;
        Some(job)
    }

    pub(crate) fn finish_change(&mut self, goal: Goal, key: Key, result: Result<(), BoxError>) {
        self.is_job_running &= goal != Goal::OwnVote;
        self.finish(key, result.map_err(Error::from_boxed));
    }

    pub(crate) fn is_awaited(&self, goal: Goal) -> bool {
        self.waits.values().any(|wait| wait.goal == goal && !wait.promise.is_abandoned())
    }

    /// Replaces the text for the timeout of a call. Returns whether that call is still open.
    pub(crate) fn explain(&mut self, key: Key, obstacle: String) -> bool {
        self.waits.get_mut(&key).map(|wait| wait.obstacle = obstacle).is_some()
    }

    pub(crate) fn finish(&mut self, key: Key, result: Result<(), Error>) {
        self.deferred.remove(&key);
        if let Some(wait) = self.waits.remove(&key) {
            self.proposals.wakers.extend(wait.promise.keep(result));
        }
    }

    pub(crate) fn report(&mut self, progress: Progress) {
        if progress.is_caught_up && !self.progress.is_caught_up {
            self.finish_all(Goal::CaughtUp, &Ok(()));
        }
        self.progress = progress;
        self.stuck_at = Instant::now() + WARNING_INTERVAL;
    }

    /// Call it once the node has freed all that it had.
    pub(crate) fn report_end(&mut self, result: Result<(), Error>) {
        self.finish_all(Goal::Stopped, &result);
        self.end = Some(result);
        self.progress.leader_id = None;
        self.progress.silent_voters.clear();
        self.busy_since = None;
        if let Some(refusal) = self.refusal() {
            self.proposals.fail_all(&refusal);
            for goal in [Goal::CaughtUp, Goal::VoterChange, Goal::OwnVote] {
                self.finish_all(goal, &Err(refusal.clone()));
            }
        }
    }

    fn finish_all(&mut self, goal: Goal, result: &Result<(), Error>) {
        let keys = self.waits.iter().filter(|(_, wait)| wait.goal == goal).map(|(&key, _)| key);
        for key in keys.collect::<Vec<_>>() {
            self.finish(key, result.clone());
        }
    }

    fn next_deadline(&self) -> Instant {
        let deadlines = [self.proposals.next_deadline(), self.waits.keys().next().map(|key| key.0)];
        deadlines.into_iter().flatten().fold(self.stuck_at, Instant::min)
    }

    /// Returns whether to warn that the node is stuck.
    fn expire(&mut self, now: Instant) -> bool {
        self.proposals.expire(now);
        while let Some((&key, wait)) = self.waits.first_key_value()
            && key.0 <= now
        {
            self.finish(key, Err(Error::new(ErrorKind::TimedOut, &wait.obstacle)));
        }
        let is_stuck = self.stuck_at <= now;
        if is_stuck {
            self.stuck_at = now + WARNING_INTERVAL;
        }
        is_stuck
    }
}
