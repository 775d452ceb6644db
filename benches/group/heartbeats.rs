//! Members that send heartbeats on a moving clock, so that a case pays for their session timers.

use criterion::Criterion;

use crate::consumer::next_index;
use crate::timing::measure;

/// Kafka's defaults. Consumer, streams and share groups have the same interval.
pub(crate) const CLASSIC_INTERVAL_MS: usize = 3_000;
pub(crate) const INTERVAL_MS: usize = 5_000;
const SESSION_TIMEOUT_MS: usize = 45_000;

/// Measures one heartbeat, and the timers that became due since the previous one. Each member sends
/// one in each interval. `heartbeat` gets the member, and the milliseconds that pass before it.
pub(crate) fn measure_heartbeats(
    criterion: &mut Criterion,
    name: &str,
    members: usize,
    interval_ms: usize,
    mut heartbeat: impl FnMut(usize, i64),
) {
    let mut now = 0;
    let mut send = |member, turn: usize| {
        let previous = std::mem::replace(&mut now, turn * interval_ms / members);
        heartbeat(member, (now - previous) as i64);
    };
    // The sessions began together, so their timers would be due together, in a few samples that the
    // median leaves out. To spread them, each member uses only one interval of its first session.
    let intervals = SESSION_TIMEOUT_MS / interval_ms;
    let mut cursor = 0;
    for turn in 0..intervals * members {
        let member = next_index(&mut cursor, members);
        if turn / members == 1 + member % (intervals - 1) {
            send(member, turn);
        }
    }
    let mut turn = intervals * members;
    measure(criterion, name, || {
        send(next_index(&mut cursor, members), turn);
        turn += 1;
    });
}
