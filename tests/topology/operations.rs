//! Operations on a `TopologyManager`, decoded from arbitrary bytes. The host (the broker that
//! embeds the manager) violates the API contract: it polls at any time, reports any result, changes
//! groups without calling `observe`, and imports arbitrary states. Even so nothing panics, no
//! deadline stays in the past, the manager waits for no plugin call that was never made, and each
//! operation gets one response.

use kafka_coordination::topology::{
    Belief, ClassicJoin, Cleanup, DeleteCall, Description, Ending, Fencing, GetEnding, Groups,
    Heartbeat, Life, OperationId, Plugin, PushRequest, SetCall, StreamsGroup, Token,
    TopologyConfig, TopologyEffect, TopologyEpoch, TopologyManager, TopologyState,
};
use kafka_coordination::{ErrorCode, Monotonic, Random};
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;

const GROUP_IDS: [&str; 3] = ["a", "b", "c"];
const MAX_TIME: Monotonic = Monotonic::from_millis(i64::MAX);

/// Decodes values from the input bytes. Once they are exhausted, every byte reads as 0.
struct Input<'a>(&'a [u8]);

impl Input<'_> {
    fn byte(&mut self) -> u8 {
        let Some((&byte, rest)) = self.0.split_first() else {
            return 0;
        };
        self.0 = rest;
        byte
    }

    fn flag(&mut self) -> bool {
        self.byte() & 1 == 1
    }

    /// Returns a value below the small `bound`, or 0 if `bound` is 0.
    fn below(&mut self, bound: usize) -> usize {
        usize::from(self.byte()) % bound.max(1)
    }

    /// Returns mostly a small value, and sometimes an arbitrary one.
    fn int64(&mut self) -> i64 {
        match self.byte() {
            255 => i64::from_be_bytes(std::array::from_fn(|_| self.byte())),
            254 => i64::MAX - i64::from(self.byte()),
            253 => i64::from(i32::MAX) - i64::from(self.byte()),
            small => i64::from(small) - 2,
        }
    }

    #[allow(clippy::cast_possible_truncation, reason = "any value is acceptable")]
    fn int32(&mut self) -> i32 {
        self.int64() as i32
    }

    fn group_id(&mut self) -> &'static str {
        GROUP_IDS[self.below(GROUP_IDS.len())]
    }

    fn time(&mut self) -> Monotonic {
        Monotonic::from_millis(self.int64())
    }
}

impl Random for Input<'_> {
    fn below(&mut self, bound: NonZeroU32) -> u32 {
        u32::from(self.byte()) % bound
    }
}

/// The groups in the latest and in the committed state.
#[derive(Clone, Default)]
struct LatestAndCommitted([BTreeMap<&'static str, StreamsGroup>; 2]);

impl Groups for LatestAndCommitted {
    fn latest(&self, group_id: &str) -> Option<StreamsGroup> {
        self.0[0].get(group_id).copied()
    }

    fn committed(&self, group_id: &str) -> Option<StreamsGroup> {
        self.0[1].get(group_id).copied()
    }

    fn has_member(&self, _: &str, member_id: &str) -> bool {
        member_id == "m"
    }

    fn has_offsets(&self, group_id: &str) -> bool {
        group_id == "c"
    }
}

enum Call {
    Set(SetCall),
    Delete(DeleteCall),
}

struct Host<'a> {
    input: Input<'a>,
    manager: TopologyManager,
    groups: LatestAndCommitted,
    now: Monotonic,
    writes: Vec<OperationId>,
    calls: Vec<Call>,
    /// The fencing tokens of all plugin calls so far.
    issued_tokens: BTreeSet<Token>,
    /// Requests that wait for their response.
    awaiting_response: BTreeSet<OperationId>,
}

/// Runs the operations that the bytes encode, and then completes those still in progress.
pub(crate) fn run_input(bytes: &[u8]) {
    let mut input = Input(bytes);
    let plugin = match input.below(8) {
        0 => Plugin::Absent,
        1 | 2 => Plugin::Present(Fencing::Lifetime { lifetime_ms: input.byte().into() }),
        _ => Plugin::Present(Fencing::Tokens),
    };
    let mut config = TopologyConfig::default().with_plugin(plugin);
    if input.flag() {
        config = config.with_call_timeout_ms(u32::from(input.byte()));
    }
    let mut host = Host {
        input,
        manager: TopologyManager::new(config),
        groups: LatestAndCommitted::default(),
        now: Monotonic::from_millis(0),
        writes: Vec::new(),
        calls: Vec::new(),
        issued_tokens: BTreeSet::new(),
        awaiting_response: BTreeSet::new(),
    };
    while !host.input.0.is_empty() {
        host.step();
        host.check();
    }
    host.complete_all();
}

impl Host<'_> {
    fn step(&mut self) {
        match self.input.below(20) {
            0 | 1 => self.push(),
            2 => self.delete_groups(),
            3 => {
                let join = self.manager.classic_join(self.input.group_id(), &self.groups, self.now);
                if let ClassicJoin::Pending(operation) = join {
                    self.expect_response(operation);
                }
            }
            4 => {
                let cleanup = self.manager.start_cleanup(&self.groups, self.now);
                if let Cleanup::Started(operation) = cleanup {
                    self.expect_response(operation);
                }
            }
            5 => self.heartbeat(),
            6 => self.describe(),
            7 | 8 => self.change_group(),
            9 | 10 => {
                for _ in 0..=self.input.below(4) {
                    self.poll();
                }
            }
            11 | 12 => self.report_write(),
            13 | 14 => self.report_call(),
            15 => {
                self.now = self.now.saturating_add(self.input.int64());
                self.handle_timeouts();
            }
            16 => {
                let now = self.input.time();
                self.manager.handle_timeout(&self.groups, &mut self.input, now);
            }
            17 => self.manager.unloaded(),
            18 => drop(self.manager.loaded(self.input.int32(), self.now)),
            _ => self.export_and_import(),
        }
    }

    fn expect_response(&mut self, operation: OperationId) {
        assert!(self.awaiting_response.insert(operation), "{operation:?} is already in progress");
    }

    fn push(&mut self) {
        let group_id = self.input.group_id();
        let current = self.groups.latest(group_id).and_then(|group| group.current);
        let request = PushRequest {
            group_id,
            member_id: if self.input.byte() == 0 { "" } else { "m" },
            topology_epoch: match current {
                Some(epoch) if self.input.byte() != 0 => epoch.get(),
                _ => self.input.int32(),
            },
            description: Description::WellFormed,
        };
        let operation = self.manager.push(&request, &self.groups, &mut self.input, self.now);
        self.expect_response(operation);
    }

    fn delete_groups(&mut self) {
        let group_ids: Vec<_> = (0..self.input.below(4)).map(|_| self.input.group_id()).collect();
        let operation = self.manager.delete_groups(group_ids, &self.groups, self.now);
        self.expect_response(operation);
    }

    fn heartbeat(&mut self) {
        let group_id = self.input.group_id();
        let known = self.groups.latest(group_id);
        let heartbeat = Heartbeat {
            group_id,
            version: 1,
            member_epoch: 1,
            error: ErrorCode::None,
            statuses: &[],
            current: known.and_then(|group| group.current),
            belief: known.map(|group| group.belief).unwrap_or_default(),
        };
        self.manager.heartbeat(&heartbeat, &self.groups, &mut self.input, self.now);
    }

    fn describe(&mut self) {
        let call_results =
            [GetEnding::Found, GetEnding::Missing, GetEnding::Failed, GetEnding::Unreadable];
        let (group_id, call_result) = (self.input.group_id(), call_results[self.input.below(4)]);
        if let Some(epoch) = TopologyEpoch::new(self.input.int32()) {
            self.manager.described(group_id, epoch, call_result, &self.groups);
        }
    }

    /// Changes or removes a group, whether or not the manager would allow it.
    fn change_group(&mut self) {
        let group_id = self.input.group_id();
        if self.input.byte() < 32 {
            self.groups.0[0].remove(group_id);
        } else if let Ok(belief) = Belief::from_record(self.input.int32(), self.input.int32()) {
            let life = if self.input.flag() { Life::Live } else { Life::Empty };
            let current = TopologyEpoch::new(self.input.int32());
            self.groups.0[0].insert(group_id, StreamsGroup { current, belief, life });
        }
        if self.input.flag() {
            self.groups.0[1] = self.groups.0[0].clone();
        }
        if self.input.byte() != 0 {
            self.manager.observe(group_id, self.groups.latest(group_id).as_ref());
        }
    }

    fn poll(&mut self) {
        let completed = match self.manager.poll_effect() {
            None => return,
            Some(TopologyEffect::Write { operation, beliefs, .. }) => {
                for write in beliefs {
                    let known = GROUP_IDS
                        .iter()
                        .find(|id| ***id == *write.group_id)
                        .expect("a known group id");
                    if let Some(group) = self.groups.0[0].get_mut(known) {
                        group.belief = write.belief;
                    }
                    let latest = self.groups.latest(known);
                    self.manager.observe(known, latest.as_ref());
                }
                return self.writes.push(operation);
            }
            Some(TopologyEffect::AwaitCommit { operation }) => return self.writes.push(operation),
            Some(TopologyEffect::Set { call, .. }) => {
                self.issued_tokens.insert(call.token());
                return self.calls.push(Call::Set(call));
            }
            Some(TopologyEffect::Delete(call)) => {
                self.issued_tokens.insert(call.token());
                return self.calls.push(Call::Delete(call));
            }
            // A timer may have started the cleanup cycle, so it need not be in `awaiting_response`.
            Some(TopologyEffect::CleanupEnded { operation }) => {
                self.awaiting_response.remove(&operation);
                return;
            }
            Some(
                TopologyEffect::AnswerPush { operation, .. }
                | TopologyEffect::DeleteGroups { operation, .. }
                | TopologyEffect::RefuseDeleteGroups { operation, .. }
                | TopologyEffect::Join { operation, .. }
                | TopologyEffect::RefuseJoin { operation, .. },
            ) => operation,
            Some(other) => panic!("an effect that this host does not know: {other:?}"),
        };
        assert!(self.awaiting_response.remove(&completed), "{completed:?} has two responses");
    }

    fn report_write(&mut self) {
        if self.writes.is_empty() {
            return;
        }
        let index = self.input.below(self.writes.len());
        // Some writes are reported twice.
        let operation =
            if self.input.byte() == 0 { self.writes[index] } else { self.writes.remove(index) };
        let result = match self.input.below(4) {
            0 => Err(ErrorCode::NotEnoughReplicas),
            1 => Err(ErrorCode::GroupIdNotFound),
            _ => Ok(()),
        };
        if result.is_ok() {
            self.groups.0[1] = self.groups.0[0].clone();
        }
        self.manager.written(operation, result, &self.groups, &mut self.input, self.now);
    }

    fn report_call(&mut self) {
        if self.calls.is_empty() {
            return;
        }
        let index = self.input.below(self.calls.len());
        let call_result = match self.input.below(8) {
            0 => Ending::Refused(None),
            1 => Ending::Failed(Some("no".into())),
            2 => Ending::FailedWithoutCause,
            3 => Ending::NotCalled,
            _ => Ending::Done,
        };
        let is_reported_twice = self.input.byte() == 0;
        self.complete_call(index, call_result);
        if !is_reported_twice {
            self.calls.remove(index);
        }
    }

    fn complete_call(&mut self, index: usize, call_result: Ending) {
        let (groups, random, now) = (&self.groups, &mut self.input, self.now);
        match &self.calls[index] {
            Call::Set(call) => self.manager.set_ended(call, call_result, groups, random, now),
            Call::Delete(call) => self.manager.delete_ended(call, call_result, groups, random, now),
        }
    }

    fn handle_timeouts(&mut self) {
        self.manager.handle_timeout(&self.groups, &mut self.input, self.now);
        let next = self.manager.next_deadline();
        assert!(next.is_none_or(|next| next > self.now), "{next:?} at {:?}", self.now);
    }

    /// Exports and imports the manager, possibly with a mutated state.
    fn export_and_import(&mut self) {
        let Some(mut state) = self.manager.export() else { return };
        mutate_state(&mut state, &mut self.input);
        let config = self.manager.config().clone();
        if let Ok(manager) = TopologyManager::import(config, &state) {
            self.manager = manager;
            // An operation that the mutation has removed gets no response.
            let is_kept = |id: &OperationId| state.operations.iter().any(|it| it.0 == *id);
            self.awaiting_response.retain(is_kept);
            self.issued_tokens.extend(state.calls.iter().map(|call| call.token));
        }
    }

    fn check(&self) {
        if let Some(state) = self.manager.export() {
            let is_kept = |id: &OperationId| state.operations.iter().any(|it| it.0 == *id);
            assert!(
                self.awaiting_response.iter().all(is_kept),
                "{:?} is missing from the state",
                self.awaiting_response
            );
            let is_issued = state.calls.iter().all(|call| self.issued_tokens.contains(&call.token));
            assert!(is_issued, "a call is awaited that is never made: {:?}", state.calls);
            let config = self.manager.config().clone();
            let imported =
                TopologyManager::import(config, &state).expect("an exported state is valid");
            assert_eq!(imported.export(), Some(state));
        }
    }

    /// Completes all operations in progress.
    fn complete_all(&mut self) {
        self.now = MAX_TIME;
        for _ in 0..100 {
            while self.manager.has_effects() {
                self.poll();
            }
            for operation in std::mem::take(&mut self.writes) {
                self.manager.written(operation, Ok(()), &self.groups, &mut self.input, self.now);
            }
            while !self.calls.is_empty() {
                self.complete_call(0, Ending::Done);
                self.calls.remove(0);
            }
            self.handle_timeouts();
            if !self.manager.has_effects() && self.manager.operation_count() == 0 {
                assert!(
                    self.awaiting_response.is_empty(),
                    "no response: {:?}",
                    self.awaiting_response
                );
                assert!(GROUP_IDS.iter().all(|id| !self.manager.is_busy(id)));
                return;
            }
        }
        panic!("operations never complete");
    }
}

/// Mutates one field of the state, or none.
fn mutate_state(state: &mut TopologyState, input: &mut Input<'_>) {
    let kind = input.below(16);
    let index = input.below(4);
    match kind {
        0 => state.next_operation = arbitrary_counter(input),
        1 => state.next_token = Token::new(input.int32(), arbitrary_counter(input)),
        2 => state.counters.sets = u64::MAX - u64::from(input.byte()),
        3 => state.counters.cleanup_eligible = u64::MAX,
        4 => state.cycle = None,
        5 => {
            if let Some(shard) = &mut state.shard {
                shard.cleanup_due = input.time();
                shard.calls_from = input.time();
            }
        }
        6 => {
            if let Some(call) = state.calls.get_mut(index) {
                call.ends = input.time();
            }
        }
        7 => {
            if let Some(call) = state.calls.get_mut(index) {
                call.token = Token::new(input.int32(), arbitrary_counter(input));
            }
        }
        8 => {
            if let Some(call) = state.calls.get_mut(index) {
                call.index = input.below(8);
            }
        }
        9 => {
            if let Some((_, window)) = state.push_windows.get_mut(index) {
                (window.attempts, window.epoch, window.ends) =
                    (input.int32(), input.int32(), input.time());
            }
        }
        10 if index < state.operations.len() => drop(state.operations.swap_remove(index)),
        11 if index < state.calls.len() => drop(state.calls.drain(index..=index)),
        12 => state.shard = None,
        _ => {}
    }
}

/// Returns a counter value that the import rejects, or that is too small for any run to overflow.
#[allow(clippy::cast_sign_loss, reason = "negative values become large counters")]
fn arbitrary_counter(input: &mut Input<'_>) -> u64 {
    let number = input.int64();
    if number < 0 { number as u64 } else { number.min(1 << 62) as u64 }
}
