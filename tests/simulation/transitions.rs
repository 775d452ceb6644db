//! Records the state transitions that replicas report as `tracing` events.
//!
//! One call may make several transitions. The states before and after the call are public. The
//! intermediate states are read from the crate's `tracing` events, and checked against the public
//! state.

use kafka_coordination::kraft::ReplicaRole;
use kafka_coordination::kraft::inside::EpochState;
use std::cell::RefCell;
use std::fmt::{Debug, Write};
use std::sync::OnceLock;
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber};

/// The role, epoch and leader of a replica, at startup or after a transition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct State {
    pub(crate) role: ReplicaRole,
    pub(crate) epoch: i32,
    pub(crate) leader: Option<i32>,
}

impl State {
    /// Extracts the role, epoch and leader.
    pub(crate) const fn of(state: &EpochState) -> Self {
        Self { role: state.kind(), epoch: state.epoch(), leader: state.leader_id() }
    }
}

thread_local! {
    static ENTERED_STATES: RefCell<Vec<State>> = const { RefCell::new(Vec::new()) };
    static DAMAGE: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

/// The target of the warnings of damage to the quorum.
const DAMAGE_TARGET: &str = "kafka_coordination::kraft::replica::damage";

/// A subscriber that records only transitions and warnings of damage. The simulated hosts make all calls
/// that they must, so it panics if the crate reports a mistake of a host.
struct TransitionSubscriber;

impl Subscriber for TransitionSubscriber {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target().starts_with("kafka_coordination::kraft::replica")
            && ["state", "host_must"].iter().any(|name| metadata.fields().field(name).is_some())
            || metadata.target() == DAMAGE_TARGET
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        let mut fields = EventFields::default();
        event.record(&mut fields);
        if event.metadata().target() == DAMAGE_TARGET {
            return DAMAGE.with_borrow_mut(|warnings| warnings.push(fields.message));
        }
        assert_eq!(fields.host_must, "", "a mistake of the host");
        ENTERED_STATES.with_borrow_mut(|entered| entered.push(fields.state()));
    }

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

#[derive(Default)]
struct EventFields {
    state: String,
    leader: String,
    host_must: String,
    message: String,
    epoch: i32,
}

impl EventFields {
    fn state(&self) -> State {
        use ReplicaRole::{Candidate, Follower, Leader, Prospective, Resigned, Unattached};
        let roles = [Unattached, Prospective, Candidate, Follower, Leader, Resigned];
        let role = roles.into_iter().find(|role| format!("{role:?}") == self.state);
        let leader = self.leader.strip_prefix("Some(").and_then(|string| string.strip_suffix(')'));
        State {
            role: role.expect("a state"),
            epoch: self.epoch,
            leader: leader.map(|leader| leader.parse().expect("a leader's id")),
        }
    }
}

impl Visit for EventFields {
    fn record_i64(&mut self, field: &Field, value: i64) {
        if field.name() == "epoch" {
            self.epoch = i32::try_from(value).expect("an epoch");
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        let string = match field.name() {
            "state" => &mut self.state,
            "leader" => &mut self.leader,
            "host_must" => &mut self.host_must,
            "message" | "api" => &mut self.message,
            _ => return,
        };
        write!(string, "{value:?}").expect("writing to a string cannot fail");
    }
}

/// Records the transitions of this thread from now on.
pub(crate) fn start_recording() {
    static SUBSCRIBER_INSTALLED: OnceLock<()> = OnceLock::new();
    SUBSCRIBER_INSTALLED.get_or_init(|| {
        tracing::subscriber::set_global_default(TransitionSubscriber)
            .expect("there is no other subscriber");
    });
    let _ = (take(), take_damage());
}

/// Returns the transitions since the last call.
pub(crate) fn take() -> Vec<State> {
    ENTERED_STATES.with_borrow_mut(std::mem::take)
}

/// Returns the messages of the warnings of damage since the last call.
pub(crate) fn take_damage() -> Vec<String> {
    DAMAGE.take()
}
