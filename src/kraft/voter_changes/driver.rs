//! Admits the requests of voter changes, and queues their effects for a host to poll.

use super::CurrentLeader;
use super::config::ChangeConfig;
use super::decision::{
    PendingChange, Receiver, ReceiverRole, UpgradeMode, admit_add, admit_remove, admit_update,
};
use super::effect::{ChangeEffect, Connection, ProbeId, ProbeOutcome};
use super::error::{ChangeError, UpgradeError};
use super::pending::{ChangeHandler, EffectSink, LeaderView};
use super::stats::ChangeStats;
use crate::events::warn;
use crate::heap;
use crate::kraft::leader::Leader;
use crate::kraft::log::{ControlRecord, LogVoters};
use crate::kraft::message::{AddVoter, RemoveVoter, UpdateVoter};
use crate::kraft::voters::{Endpoint, KRaftVersion};
use crate::request_id::RequestId;
use crate::time::Monotonic;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::mem::{replace, take};

/// For how many request timeouts a queued voters record blocks requests without a warning.
const TIMEOUTS_BEFORE_WARNING: i64 = 5;

/// Whether requests have found the last voters record still queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Blocking {
    No,
    Since(Monotonic),
    Warned,
}

/// The effects that the host has not polled yet, and the outstanding probe and append.
#[derive(Clone, Debug, PartialEq, Eq)]
struct EffectQueue {
    effects: VecDeque<ChangeEffect>,
    next_id: u64,
    pending_probe: Option<ProbeId>,
    /// Whether the offset of the last voters record is not known yet.
    awaits_offset: bool,
    /// The leader's log end offset when it queued a voters record that its log has not shown yet.
    queued_at: Option<i64>,
    blocking: Blocking,
    /// Whether [`ChangeEffect::Resign`] was queued.
    has_resigned: bool,
    /// The counters of [`ChangeDriver::stats`]. `is_pending` is not maintained here.
    counters: ChangeStats,
}

impl EffectQueue {
    const fn new() -> Self {
        Self {
            effects: VecDeque::new(),
            next_id: 0,
            pending_probe: None,
            awaits_offset: false,
            queued_at: None,
            blocking: Blocking::No,
            has_resigned: false,
            counters: ChangeStats::ZERO,
        }
    }
}

impl EffectSink for EffectQueue {
    fn respond(
        &mut self,
        request: RequestId,
        result: Result<(), ChangeError>,
        leader: Option<CurrentLeader>,
    ) {
        self.counters.count_response(&result);
        self.effects.push_back(ChangeEffect::Answer { request, result, leader });
    }

    fn probe(&mut self, epoch: i32, voter_id: i32, endpoint: Endpoint) -> bool {
        let id = ProbeId { epoch, sequence: self.next_id };
        self.next_id = self.next_id.wrapping_add(1);
        self.pending_probe = Some(id);
        self.effects.push_back(ChangeEffect::Probe { id, voter_id, endpoint });
        true
    }

    fn append(&mut self, leader: &Leader, records: Vec<ControlRecord>) -> Option<i64> {
        if records.iter().any(|record| matches!(record, ControlRecord::Voters(_))) {
            self.awaits_offset = true;
            self.queued_at = Some(leader.log_end_offset());
            self.blocking = Blocking::No;
        }
        self.effects.push_back(ChangeEffect::Append { records });
        None
    }
}

/// The part of [`VoterChanges`](super::VoterChanges) without its [`Leader`]. The caller reports each
/// append to the leader before the next call, so that the leader and the log have the same voters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeDriver {
    config: ChangeConfig,
    role: ReceiverRole,
    change_handler: ChangeHandler,
    effect_queue: EffectQueue,
}

impl ChangeDriver {
    /// Creates the state for a new epoch, with no change in progress.
    pub const fn new(config: ChangeConfig) -> Self {
        let change_handler = ChangeHandler::new(config.request_timeout_ms, config.lag_max);
        Self {
            config,
            role: ReceiverRole::Leader,
            change_handler,
            effect_queue: EffectQueue::new(),
        }
    }

    /// Queues the append of the epoch's first batch. Its voters block changes like any others: data
    /// that overtakes it can be committed, and its record would then pass for that of a change.
    pub(super) fn start_epoch(&mut self, records: Vec<ControlRecord>, leader: &Leader) {
        self.change_handler.append(records, leader, &mut self.effect_queue);
    }

    /// Warns once of each voters record that requests keep finding queued. The record may only be
    /// late, so the leader must not forget it.
    pub(super) fn check_append(&mut self, log: LogVoters<'_>, now: Monotonic) {
        let EffectQueue { queued_at, blocking, .. } = &mut self.effect_queue;
        if queued_at.is_none_or(|end| log.offset >= Some(end)) {
            return;
        }
        let limit_ms = TIMEOUTS_BEFORE_WARNING * i64::from(self.config.request_timeout_ms);
        match *blocking {
            Blocking::No => *blocking = Blocking::Since(now),
            Blocking::Since(first) if now.millis_since(first) > limit_ms => {
                *blocking = Blocking::Warned;
                warn!(
                    waits_for = "ChangeEffect::Append",
                    "a voters record has not reached the log, and blocks each change of this \
                     epoch: either that write is slow, or the host has dropped it"
                );
            }
            Blocking::Since(_) | Blocking::Warned => {}
        }
    }

    /// Queues [`ChangeEffect::Resign`], once.
    pub(super) fn resign(&mut self) {
        if !replace(&mut self.effect_queue.has_resigned, true) {
            self.effect_queue.effects.push_back(ChangeEffect::Resign);
        }
    }

    /// The next effect to execute.
    #[must_use = "the effect is returned only once, and must be executed"]
    pub fn poll_effect(&mut self) -> Option<ChangeEffect> {
        heap::trim(&mut self.effect_queue.effects);
        self.effect_queue.effects.pop_front()
    }

    /// See [`VoterChanges::add_voter`](super::VoterChanges::add_voter).
    pub fn add_voter(
        &mut self,
        request: RequestId,
        add: &AddVoter<'_>,
        leader: &Leader,
        log: LogVoters<'_>,
        now: Monotonic,
    ) {
        let role = self.role;
        let Self { config, change_handler, effect_queue, .. } = self;
        change_handler.expire(leader, now, effect_queue);
        match admit_add(add, &config.receiver(leader, role)) {
            Ok(endpoint) => {
                change_handler.add(
                    request,
                    add,
                    endpoint.clone(),
                    LeaderView { leader, log, now },
                    effect_queue,
                );
            }
            Err(error) => effect_queue.respond(request, Err(error), None),
        }
    }

    /// See [`VoterChanges::remove_voter`](super::VoterChanges::remove_voter).
    pub fn remove_voter(
        &mut self,
        request: RequestId,
        remove: &RemoveVoter<'_>,
        leader: &Leader,
        log: LogVoters<'_>,
        now: Monotonic,
    ) {
        let role = self.role;
        let Self { config, change_handler, effect_queue, .. } = self;
        change_handler.expire(leader, now, effect_queue);
        match admit_remove(remove, &config.receiver(leader, role)) {
            Ok(()) => {
                change_handler.remove(
                    request,
                    &remove.voter,
                    LeaderView { leader, log, now },
                    effect_queue,
                );
            }
            Err(error) => effect_queue.respond(request, Err(error), None),
        }
    }

    /// See [`VoterChanges::update_voter`](super::VoterChanges::update_voter).
    pub fn update_voter(
        &mut self,
        request: RequestId,
        update: &UpdateVoter<'_>,
        leader: &Leader,
        log: LogVoters<'_>,
        now: Monotonic,
    ) {
        let role = self.role;
        let Self { config, change_handler, effect_queue, .. } = self;
        change_handler.expire(leader, now, effect_queue);
        match admit_update(update, &config.receiver(leader, role)) {
            Ok(supported) => {
                let (listener, view) = (&config.default_listener, LeaderView { leader, log, now });
                let sink = effect_queue;
                if let Some(endpoint) =
                    change_handler.begin_update(request, update, supported, listener, view, sink)
                {
                    change_handler.probe(update.voter.id, endpoint, leader, sink);
                }
            }
            Err(error) => {
                let current = || CurrentLeader::of(leader, &update.listener);
                effect_queue.respond(
                    request,
                    Err(error),
                    (role != ReceiverRole::Other).then(current),
                );
            }
        }
    }

    /// See [`VoterChanges::probed`](super::VoterChanges::probed).
    pub fn probed(
        &mut self,
        id: ProbeId,
        outcome: ProbeOutcome,
        leader: &mut Leader,
        log: LogVoters<'_>,
        now: Monotonic,
    ) -> Connection {
        if self.effect_queue.pending_probe != Some(id) {
            self.handle_timeout(leader, now);
            return Connection::Free;
        }
        self.change_handler.handle_probe_outcome(outcome, leader, log, now, &mut self.effect_queue)
    }

    /// Reports the offset of the last voters record, which may still be queued. A replica knows it
    /// that early, and the tests of its order of calls use this. Only the first report counts.
    pub fn appended(&mut self, offset: i64, leader: &Leader) {
        if take(&mut self.effect_queue.awaits_offset) {
            self.change_handler.appended(offset, leader, &mut self.effect_queue);
        }
    }

    /// Continues the change in progress after an append or a new high watermark. It is harmless at
    /// any other time.
    pub fn high_watermark_moved(&mut self, leader: &mut Leader, log: LogVoters<'_>) {
        let Self { change_handler, effect_queue, .. } = self;
        // Only the log says where the record is, and that it is in effect.
        if let Some(offset) = log.offset
            && effect_queue.queued_at.take_if(|end| offset >= *end).is_some()
        {
            effect_queue.awaits_offset = false;
            change_handler.appended(offset, leader, effect_queue);
        }
        if effect_queue.queued_at.is_none() {
            change_handler.on_high_watermark(leader, log, effect_queue);
        }
        if leader.is_resignation_requested() {
            self.resign();
        }
    }

    /// See [`VoterChanges::pending`](super::VoterChanges::pending).
    pub const fn pending(&self) -> PendingChange {
        self.change_handler.pending()
    }

    /// See [`VoterChanges::stats`](super::VoterChanges::stats).
    pub fn stats(&self) -> ChangeStats {
        ChangeStats {
            is_pending: self.pending() == PendingChange::Yes,
            ..self.effect_queue.counters
        }
    }

    /// See [`VoterChanges::next_deadline`](super::VoterChanges::next_deadline).
    #[must_use = "`handle_timeout` must be called at this time"]
    pub fn next_deadline(&self) -> Option<Monotonic> {
        self.change_handler.deadline()
    }

    /// See [`VoterChanges::handle_timeout`](super::VoterChanges::handle_timeout).
    pub fn handle_timeout(&mut self, leader: &Leader, now: Monotonic) {
        self.change_handler.expire(leader, now, &mut self.effect_queue);
    }

    /// See [`VoterChanges::upgrade_version`](super::VoterChanges::upgrade_version).
    ///
    /// # Errors
    /// [`UpgradeError`].
    pub fn upgrade_version(
        &mut self,
        epoch: i32,
        level: KRaftVersion,
        mode: UpgradeMode,
        leader: &mut Leader,
        log: LogVoters<'_>,
    ) -> Result<bool, UpgradeError> {
        self.change_handler.upgrade(epoch, level, mode, leader, log, &mut self.effect_queue)
    }

    /// See [`VoterChanges::shut_down`](super::VoterChanges::shut_down).
    pub fn shut_down(&mut self) {
        if self.is_leading() {
            self.role = ReceiverRole::LeaderShuttingDown;
        }
    }

    /// See [`VoterChanges::close`](super::VoterChanges::close).
    pub fn close(&mut self, leader: &Leader) {
        self.change_handler.close(leader, &mut self.effect_queue);
    }

    /// Closes for good. An append of a node that no longer leads would be no part of the new leader's
    /// log, so it is withdrawn, and later requests are rejected.
    pub(super) fn step_down(&mut self, leader: &Leader) {
        self.close(leader);
        self.role = ReceiverRole::Other;
        let effects = &mut self.effect_queue.effects;
        effects.retain(|it| matches!(it, ChangeEffect::Answer { .. } | ChangeEffect::Resign));
    }

    pub(super) fn is_leading(&self) -> bool {
        self.role != ReceiverRole::Other
    }
}

impl ChangeConfig {
    fn receiver(&self, leader: &Leader, role: ReceiverRole) -> Receiver<'_> {
        Receiver {
            cluster_id: &self.cluster_id,
            default_listener: &self.default_listener,
            epoch: leader.epoch(),
            role,
        }
    }
}
