//! The open proposals of this node's own process.
//!
//! A proposal is *queued* while no leader can have its command: before it is sent, and after a
//! rejection. Only a queued proposal is sent, and only a queued one fails as not applied.

use super::super::host::Outcome;
use super::super::host::error::{Error, ErrorKind, ProposeError};
use super::pending::Promise;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::task::Waker;
use std::time::Instant;

pub(crate) const MAX_COMMAND_BYTES: usize = 1 << 20;
/// The commands that are sent together are at most this many, and have `MAX_COMMAND_BYTES` in all.
pub(crate) const MAX_BATCH_COMMANDS: usize = 1_000;

const SLOW: &str = "this node or its leader is slow, or hangs";

/// The deadline of a call, and its number.
pub(crate) type Key = (Instant, u64);

pub(crate) struct Proposals {
    open: BTreeMap<Key, Proposal>,
    /// By their numbers.
    queued: BTreeMap<u64, Key>,
    /// By the offsets of their commands, which the local state does not have yet.
    committed: BTreeSet<(i64, Key)>,
    /// Why the queued ones are not sent.
    pub(crate) obstacle: String,
    /// The most commands of the next forwarded batch. A sent one that times out is unknown, even if
    /// the leader rejects it, so those that the leader would reject have to wait here.
    forward_limit: usize,
    /// The callers whose results are there.
    pub(crate) wakers: Vec<Waker>,
}

struct Proposal {
    command: Bytes,
    promise: Promise<Result<Vec<u8>, ProposeError>>,
    /// The offset and the response of a committed command.
    commit: Option<(i64, Bytes)>,
}

impl Proposals {
    pub(crate) fn new() -> Self {
        Self {
            open: BTreeMap::new(),
            queued: BTreeMap::new(),
            committed: BTreeSet::new(),
            obstacle: SLOW.into(),
            forward_limit: MAX_BATCH_COMMANDS,
            wakers: Vec::new(),
        }
    }

    pub(crate) fn open_count(&self) -> usize {
        self.open.len()
    }

    pub(crate) fn has_queued(&self) -> bool {
        !self.queued.is_empty()
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.open.keys().next().map(|key| key.0)
    }

    pub(crate) fn add(
        &mut self,
        key: Key,
        command: Bytes,
        promise: Promise<Result<Vec<u8>, ProposeError>>,
    ) {
        self.open.insert(key, Proposal { command, promise, commit: None });
        self.queued.insert(key.1, key);
    }

    /// The oldest queued commands, which count as sent from now on. Pass their outcomes to `finish`.
    pub(crate) fn take_batch(&mut self, limit: usize) -> (Vec<Key>, Vec<Bytes>) {
        self.expire(Instant::now());
        SLOW.clone_into(&mut self.obstacle);
        let (mut keys, mut commands, mut bytes) = (Vec::new(), Vec::new(), 0);
        while keys.len() < limit.min(MAX_BATCH_COMMANDS)
            && let Some(first) = self.queued.first_entry()
            && let Some(Proposal { command, .. }) = self.open.get(first.get())
            && bytes + command.len() <= MAX_COMMAND_BYTES
        {
            bytes += command.len();
            commands.push(command.clone());
            keys.push(first.remove());
        }
        (keys, commands)
    }

    /// Like `take_batch`. Pass the outcomes to `finish_forwarded`.
    pub(crate) fn take_forwarded(&mut self) -> (Vec<Key>, Vec<Bytes>) {
        self.take_batch(self.forward_limit)
    }

    /// Like `finish`, but returns whether all were rejected.
    pub(crate) fn finish_forwarded(&mut self, keys: &[Key], outcomes: Vec<(Outcome, i64)>) -> bool {
        let taken_count = outcomes.iter().filter(|it| it.0 != Outcome::Rejected).count();
        let limit = if taken_count < keys.len() { taken_count } else { self.forward_limit * 2 };
        self.forward_limit = limit.clamp(1, MAX_BATCH_COMMANDS);
        self.finish(keys, outcomes) && taken_count == 0
    }

    /// Takes the outcome and the offset of each sent command. Returns whether one was rejected.
    pub(crate) fn finish(&mut self, keys: &[Key], outcomes: Vec<(Outcome, i64)>) -> bool {
        let mut has_rejection = false;
        for (&key, (outcome, offset)) in keys.iter().zip(outcomes) {
            // It may have timed out.
            let Some(proposal) = self.open.get_mut(&key) else { continue };
            match outcome {
                Outcome::Applied(response) => {
                    proposal.commit = Some((offset, response));
                    self.committed.insert((offset, key));
                }
                Outcome::Rejected => {
                    self.queued.insert(key.1, key);
                    self.obstacle = "the leader is busy, or has resigned".into();
                    has_rejection = true;
                }
                Outcome::Unknown => {
                    self.fail(key, Error::new(ErrorKind::Other, "the leader has changed"));
                }
            }
        }
        has_rejection
    }

    /// Responds to the proposals whose commands are below the end offset of the local state.
    pub(crate) fn respond_below(&mut self, end_offset: i64) {
        while let Some(&(offset, key)) = self.committed.first()
            && offset < end_offset
        {
            self.committed.pop_first();
            if let Some(Proposal { promise, commit: Some((_, response)), .. }) =
                self.open.remove(&key)
            {
                self.wakers.extend(promise.keep(Ok(response.into())));
            }
        }
    }

    pub(crate) fn expire(&mut self, now: Instant) {
        while let Some((&key, proposal)) = self.open.first_key_value()
            && key.0 <= now
        {
            let reason = if self.queued.contains_key(&key.1) {
                &self.obstacle
            } else if proposal.commit.is_some() {
                "it is committed, but the state of this node does not have it yet"
            } else {
                "the leader has not committed it yet, or its response has not arrived"
            };
            self.fail(key, Error::new(ErrorKind::TimedOut, format!("it has timed out: {reason}")));
        }
    }

    pub(crate) fn fail_queued(&mut self, error: &Error) {
        while let Some(&key) = self.queued.values().next() {
            self.fail(key, error.clone());
        }
    }

    pub(crate) fn fail_all(&mut self, error: &Error) {
        while let Some(&key) = self.open.keys().next() {
            self.fail(key, error.clone());
        }
    }

    pub(crate) fn fail(&mut self, key: Key, error: Error) {
        let is_queued = self.queued.remove(&key.1).is_some();
        let Some(Proposal { promise, commit, .. }) = self.open.remove(&key) else { return };
        if let Some((offset, _)) = commit {
            self.committed.remove(&(offset, key));
        }
        let error =
            if is_queued { ProposeError::NotApplied(error) } else { ProposeError::Unknown(error) };
        self.wakers.extend(promise.keep(Err(error)));
    }
}
