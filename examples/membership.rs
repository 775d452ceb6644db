//! Classic consumer groups for a broker that keeps committed offsets in a store of its own.
//!
//! Copy [`Membership`]. It drives a `GroupCoordinator` for membership alone: it runs the timer, keeps
//! the requests that wait for their response, and checks each offset commit against the group. It
//! stores no group, so after a restart the members join again. `main` plays two consumers.
//!
//! The broker must be the only coordinator of its groups. Groups of the consumer protocol (KIP-848)
//! are not served. This coordinator gets no topics, so your store must drop the offsets of a deleted
//! one, or consumers skip records when it is created again.
//!
//! This is the lower level. If your offsets can move, follow `docs/modules/group.md` instead:
//! `StoredGroups` imports them, and serves both protocols.
//!
//! `cargo run --example membership`

#![allow(
    clippy::panic,
    clippy::std_instead_of_core,
    clippy::unwrap_used,
    reason = "a program that may end by panicking"
)]

use bytes::Bytes;
use kafka_coordination::group::offsets::{Caller, CommitOffsets, OffsetToCommit};
use kafka_coordination::group::{
    ClassicGroupError, GroupConfig, GroupCoordinator, GroupEnv, GroupOutput, GroupProtocol,
    GroupResponse, Heartbeat, JoinAnswer, JoinGroup, MemberAssignment, SyncGroup,
};
use kafka_coordination::metadata::ClusterImage;
use kafka_coordination::{Clock, ErrorCode, Random, RequestId, SystemClock, TopicId};
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::num::NonZeroU32;
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Condvar, Mutex};
use std::thread;
use std::time::Duration;

/// The groups of a broker. All connections share one, and one thread runs its timer.
struct Membership {
    state: Mutex<State>,
    /// Wakes the timer, since any call may set an earlier deadline.
    timer: Condvar,
}

struct State {
    groups: GroupCoordinator,
    clock: SystemClock,
    /// Classic groups need no topics, so it stays empty.
    image: ClusterImage,
    random: KeyedCounter,
    /// The end offset of a log that drops all records.
    log_end_offset: i64,
    last_request: u64,
    /// The requests that have no response yet.
    waiting: HashMap<RequestId, Sender<GroupResponse>>,
    is_closed: bool,
}

impl Membership {
    fn new(config: GroupConfig) -> Self {
        let mut state = State {
            groups: GroupCoordinator::new(config),
            clock: SystemClock::new(),
            image: ClusterImage::new(),
            random: KeyedCounter(RandomState::new(), 0),
            log_end_offset: 0,
            last_request: 0,
            waiting: HashMap::new(),
            is_closed: false,
        };
        // There is nothing to replay, but requests are refused until the load is reported.
        state.call(|groups, env| groups.loaded_at(0, 0, env));
        Self { state: Mutex::new(state), timer: Condvar::new() }
    }

    /// Passes in a `JoinGroup`, `SyncGroup`, `Heartbeat` or `LeaveGroup`. The response may come with
    /// another member's request, or from the timer. An async broker uses a oneshot channel here.
    fn request(
        &self,
        call: impl FnOnce(&mut GroupCoordinator, RequestId, &mut GroupEnv<'_>),
    ) -> Receiver<GroupResponse> {
        let (sender, receiver) = mpsc::channel();
        let mut state = self.state.lock().unwrap();
        state.last_request += 1;
        let request = RequestId(state.last_request);
        state.waiting.insert(request, sender);
        state.call(|groups, env| call(groups, request, env));
        self.timer.notify_one();
        receiver
    }

    /// Handles an `OffsetCommit`: calls `store` if the client may commit. `store` writes the offsets,
    /// or queues them in order. Storing them after it has returned could overwrite the offsets of
    /// the partition's next owner.
    fn commit_offsets<T>(
        &self,
        commit: &CommitOffsets<'_>,
        store: impl FnOnce() -> T,
    ) -> Result<T, ErrorCode> {
        let state = self.state.lock().unwrap();
        state.groups.validate_offset_commit(commit, false).map_err(|error| error.code())?;
        Ok(store())
    }

    /// Ends rebalances and expires sessions, until [`close`](Self::close) is called.
    fn run_timer(&self) {
        let mut state = self.state.lock().unwrap();
        while !state.is_closed {
            let now = state.clock.monotonic();
            match state.groups.next_deadline().map(|deadline| deadline.millis_since(now)) {
                Some(0) => state.call(GroupCoordinator::handle_timeout),
                Some(ms) => {
                    let timeout = Duration::from_millis(ms.unsigned_abs());
                    state = self.timer.wait_timeout(state, timeout).unwrap().0;
                }
                None => state = self.timer.wait(state).unwrap(),
            }
        }
    }

    /// Stops the timer. Waiting and later requests get `NOT_COORDINATOR`.
    fn close(&self) {
        let mut state = self.state.lock().unwrap();
        state.call(GroupCoordinator::close);
        state.is_closed = true;
        self.timer.notify_one();
    }
}

impl State {
    /// Calls the coordinator, and executes its outputs.
    fn call(&mut self, call: impl FnOnce(&mut GroupCoordinator, &mut GroupEnv<'_>)) {
        let env = &mut GroupEnv {
            now: self.clock.monotonic(),
            time: self.clock.timestamp(),
            image: &self.image,
            random: &mut self.random,
        };
        call(&mut self.groups, env);
        while let Some(output) = self.groups.poll() {
            match output {
                // Responses wait until a write is both appended and committed.
                GroupOutput::Append(write) => {
                    self.groups.appended(write.id(), Ok(self.log_end_offset), env);
                    self.log_end_offset += i64::try_from(write.records().count()).unwrap();
                    self.groups.committed(self.log_end_offset, env);
                }
                GroupOutput::Respond { request, response } => {
                    if let Some(sender) = self.waiting.remove(&request) {
                        // The client may have disconnected. Its session then expires.
                        _ = sender.send(response);
                    }
                }
                other => unreachable!("classic groups have no such output: {other:?}"),
            }
        }
    }
}

/// The source of member ids. With a fixed seed, a new member could get the id of a member from before
/// a restart. With the crate `rand`, use `rand::make_rng::<StdRng>()` instead.
struct KeyedCounter(RandomState, u64);

impl Random for KeyedCounter {
    fn below(&mut self, bound: NonZeroU32) -> u32 {
        self.1 += 1;
        u32::try_from(self.0.hash_one(self.1) % u64::from(bound.get())).unwrap()
    }
}

// The rest of this file stands in for the consumers.

const GROUP: &str = "billing";

/// Runs `clients` while the timer runs.
fn serve(clients: impl FnOnce(&Membership) + Send) {
    let config = GroupConfig::default().with_initial_rebalance_delay_ms(50);
    let membership = Membership::new(config.with_session_timeouts_ms(1, 60_000));
    thread::scope(|scope| {
        scope.spawn(|| membership.run_timer());
        let result = scope.spawn(|| clients(&membership)).join();
        membership.close();
        result.unwrap();
    });
}

fn receive(response: &Receiver<GroupResponse>) -> GroupResponse {
    response.recv_timeout(Duration::from_secs(30)).unwrap()
}

fn join(groups: &Membership, member_id: &str, session_timeout_ms: i32) -> Receiver<GroupResponse> {
    let join = JoinGroup {
        // From version 4 on, a new member first gets its id, and then joins again.
        version: 3,
        group_id: GROUP,
        member_id,
        instance_id: None,
        client_id: "worker",
        client_host: "/10.0.0.1",
        session_timeout_ms,
        rebalance_timeout_ms: 300_000,
        protocol_type: "consumer",
        protocols: &[GroupProtocol { name: "range", metadata: &Bytes::new() }],
    };
    groups.request(|groups, request, env| groups.join(request, &join, env))
}

/// Waits for a `JoinGroup` response. Returns the member id and the generation.
fn joined(response: &Receiver<GroupResponse>) -> (String, i32) {
    match receive(response) {
        GroupResponse::JoinGroup(JoinAnswer {
            result: Ok(()),
            member_id: Some(id),
            generation,
            ..
        }) => (id.to_string(), generation),
        other => panic!("{other:?}"),
    }
}

/// The group leader sends `SyncGroup`, and assigns all partitions to `owner`.
fn assign(groups: &Membership, leader: &str, generation: i32, owner: &str) {
    let assignment = &Bytes::from_static(b"all partitions");
    let sync = SyncGroup {
        group_id: GROUP,
        member_id: leader,
        instance_id: None,
        generation,
        protocol_type: None,
        protocol: None,
        assignments: &[MemberAssignment { member_id: owner, assignment }],
    };
    let response =
        receive(&groups.request(|groups, request, env| groups.sync(request, &sync, env)));
    assert!(matches!(response, GroupResponse::SyncGroup(Ok(_))), "{response:?}");
}

fn main() {
    // The crate reports the mistakes of a host only in this log.
    tracing_subscriber::fmt().with_writer(std::io::stderr).log_internal_errors(false).init();
    serve(|groups| {
        let mut stored_offset = None;
        let mut commit = |member_id: &str, epoch, offset| {
            let offsets = &[OffsetToCommit {
                topic: "orders",
                topic_id: TopicId::ZERO,
                partition: 0,
                offset,
                leader_epoch: None,
                metadata: "",
            }];
            let caller = Caller { version: 9, member_id, instance_id: None, epoch };
            let commit = CommitOffsets { group_id: GROUP, caller, retention_ms: None, offsets };
            let result = groups.commit_offsets(&commit, || stored_offset = Some(offset));
            println!("{member_id} commits offset {offset} in generation {epoch}: {result:?}");
            result
        };

        // The timer ends the first rebalance, after the initial delay.
        let (first, generation) = joined(&join(groups, "", 45_000));
        assign(groups, &first, generation, &first);
        assert_eq!(commit(&first, generation, 10), Ok(()));

        // A second consumer waits until the first has learnt of the rebalance, and has joined again.
        let waiting = join(groups, "", 45_000);
        let alive = Heartbeat { group_id: GROUP, member_id: &first, instance_id: None, generation };
        let response =
            groups.request(|groups, request, env| groups.heartbeat(request, &alive, env));
        assert_eq!(
            receive(&response),
            GroupResponse::Heartbeat(Err(ClassicGroupError::Rebalancing))
        );
        joined(&join(groups, &first, 45_000));
        let (second, next_generation) = joined(&waiting);
        assign(groups, &first, next_generation, &second);

        // A late commit of the former owner does not overwrite the offset of its successor.
        assert_eq!(commit(&second, next_generation, 20), Ok(()));
        assert_eq!(commit(&first, generation, 11), Err(ErrorCode::IllegalGeneration));
        assert_eq!(stored_offset, Some(20));
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_current_generation_commits_offsets() {
        main();
    }

    #[test]
    fn the_timer_removes_a_dead_member_for_which_a_join_waits() {
        serve(|groups| {
            joined(&join(groups, "", 100));
            let response = receive(&join(groups, "", 45_000));
            let GroupResponse::JoinGroup(response) = response else { panic!("{response:?}") };
            assert_eq!((response.result, response.members.len()), (Ok(()), 1));
            assert!(groups.state.lock().unwrap().waiting.is_empty());
        });
    }

    #[test]
    fn waiting_and_later_requests_get_a_response_after_the_close() {
        let groups = Membership::new(GroupConfig::default());
        let waiting = join(&groups, "", 45_000);
        groups.close();
        for response in [waiting, join(&groups, "", 45_000)].iter().map(receive) {
            let GroupResponse::JoinGroup(response) = response else { panic!("{response:?}") };
            assert_eq!(response.result.map_err(|it| it.code()), Err(ErrorCode::NotCoordinator));
        }
    }

    #[test]
    fn member_ids_differ_after_a_restart() {
        let mut ids = [String::new(), String::new()];
        for id in &mut ids {
            serve(|groups| *id = joined(&join(groups, "", 45_000)).0);
        }
        assert_ne!(ids[0], ids[1]);
    }
}
