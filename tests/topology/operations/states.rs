//! Arbitrary changes of an exported state, and whether a manager can have the result.

use super::input::Input;
use super::model::Operation;
use kafka_coordination::Monotonic;
use kafka_coordination::topology::{BackoffWindow, OperationId, Token, TopologyState};

/// The highest sequence number that an import accepts.
const SEQUENCE_MAX: u64 = (1 << 63) - 1;

/// Mutates one part of the state, or none.
pub(super) fn mutate_state(state: &mut TopologyState, input: &mut Input<'_>, now: Monotonic) {
    let near_operation = number_near(state.next_operation, input);
    let near_token = token_near(state.next_token, input);
    let time = input.time_near(now);
    let index = input.below(2);
    let call = state.calls.get_mut(index);
    match (input.below(24), call) {
        (1, _) => state.next_operation = near_operation,
        (2, _) => state.next_token = near_token,
        (3, _) => {
            state.counters.sets = u64::MAX;
            state.counters.cleanup_eligible = u64::MAX - 1;
        }
        (4, _) => state.cycle = input.one_in(2).then_some(OperationId::from_number(near_operation)),
        (5, _) => {
            if let Some(shard) = &mut state.shard {
                shard.cleanup_due = time;
                shard.calls_from = input.time_near(now);
            }
        }
        (6, Some(call)) => call.ends = time,
        (7, Some(call)) => call.token = near_token,
        (8, Some(call)) => call.index = input.below(4),
        (9, Some(call)) => call.operation = OperationId::from_number(near_operation),
        (10, Some(_)) => drop(state.calls.drain(index..=index)),
        (11 | 12, _) => {
            let window =
                BackoffWindow { epoch: input.int32(), attempts: input.int32(), ends: time };
            let windows =
                if index == 0 { &mut state.push_windows } else { &mut state.conversion_windows };
            windows.push((input.group_id().into(), window));
        }
        (13, _) => state.uncleaned.push(input.group_id().into()),
        (14, _) if index < state.operations.len() => drop(state.operations.swap_remove(index)),
        (15, _) => state.shard = None,
        _ => {}
    }
}

/// Returns a number that the import rejects, or that is too small for any run to overflow.
fn number_near(number: u64, input: &mut Input<'_>) -> u64 {
    let near = number.wrapping_add_signed(input.int64().wrapping_neg());
    if near > SEQUENCE_MAX { near } else { near.min(1 << 62) }
}

fn token_near(token: Token, input: &mut Input<'_>) -> Token {
    let leader_epoch = if input.one_in(4) { input.int32() } else { token.leader_epoch() };
    Token::new(leader_epoch, number_near(token.number(), input))
}

/// Whether a manager can have this state. `known` has the model of each of its operations.
pub(super) fn is_valid(state: &TopologyState, known: &[Operation]) -> bool {
    let is_kept = |operation: &&Operation| state.operations.iter().any(|it| it.0 == operation.id);
    let operations: Vec<_> = known.iter().filter(is_kept).collect();
    let are_windows_valid = |windows: &[(Box<str>, BackoffWindow)]| {
        windows.is_sorted_by(|one, other| one.0 < other.0)
            && windows.iter().all(|it| it.1.attempts >= 0)
    };
    let fits_its_shard = if state.shard.is_some() {
        state.next_token.leader_epoch() >= 0
    } else {
        state.push_windows.len() + state.conversion_windows.len() + state.uncleaned.len() == 0
            && operations.iter().all(|it| it.is_unloaded)
    };
    let mut awaited_calls = Vec::new();
    for operation in &operations {
        awaited_calls.extend(operation.awaited_calls().into_iter().map(|it| (operation.id, it)));
    }
    let has_call = |&(id, index): &(OperationId, usize)| {
        state.calls.iter().any(|call| call.operation == id && call.index == index)
    };
    fits_its_shard
        && are_windows_valid(&state.push_windows)
        && are_windows_valid(&state.conversion_windows)
        && state.uncleaned.is_sorted_by(|one, other| one < other)
        && state.operations.is_sorted_by(|one, other| one.0 < other.0)
        && state.calls.is_sorted_by(|one, other| one.token < other.token)
        && state.next_operation.max(state.next_token.number()) <= SEQUENCE_MAX
        && operations.iter().all(|it| it.id.number() < state.next_operation)
        && state.calls.iter().all(|it| it.token < state.next_token)
        && state.cycle == operations.iter().find(|it| it.is_running_cleanup()).map(|it| it.id)
        && awaited_calls.len() == state.calls.len()
        && awaited_calls.iter().all(has_call)
}
