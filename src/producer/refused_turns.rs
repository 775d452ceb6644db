//! What a partition remembers of the refused batches of each connection.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::batch::ProducerBatch;
use super::connection::Turn;
use super::refusals::{BatchSequence, MAX_REFUSALS, Refusal, leaves_gap};
use super::states::ProducerStates;
use super::table::ProducerTable;
use super::validation::ProducerAppendError;
use crate::sort::sort_by_key;
use crate::time::Timestamp;

/// The last batch that a partition has refused for each producer of each connection, with any error.
/// The producer state keeps only retriable refusals, and only until the log has their batch, which a
/// truncation can take away again. If the partition is dropped, these turns leave their gaps.
///
/// `wire::dispatch::ProduceOrder` has the same rule, and keeps it in the connection, since it reads
/// each batch's partition from the request. A `ProducerConnection` sees only a batch's bytes, and needs
/// no `wire`, so here the partition keeps it. `tests/producer/guide/overtaking.rs` drives both.
#[derive(Debug, Default)]
pub(super) struct RefusedTurns {
    /// By their address and their producer id.
    turns: BTreeMap<(usize, i64), RefusedTurn>,
    /// The length at which closed connections are removed.
    prune_at: usize,
}

#[derive(Debug)]
struct RefusedTurn {
    turn: Turn,
    refusal: Refusal,
    /// When nothing is in flight behind the batch any more. Its refusal can end earlier, but an unknown
    /// producer's next batch must not overtake it then.
    forget_at: Timestamp,
}

impl RefusedTurns {
    /// Whether a batch may have been sent behind a failed one of which only its connection knows.
    pub(super) fn may_overtake(
        &self,
        turn: &Turn,
        batch: &ProducerBatch,
        sequence: BatchSequence,
        table: &ProducerTable,
        now: Timestamp,
    ) -> bool {
        let entry = || table.get(batch.producer_id);
        match self.previous(turn, batch.producer_id) {
            // Clients retry from their oldest batch.
            Some(previous) if !sequence.follows(previous.batch) => false,
            // For a known producer's gap, `OUT_OF_ORDER_SEQUENCE_NUMBER` would start a new epoch, which
            // repeats the batches that may be stored.
            _ if turn.may_follow_missed(sequence) => {
                entry().is_none_or(|it| leaves_gap(Some(it), batch))
            }
            // The producer state takes a late copy from another connection for the client's retry, and
            // forgets the batches that it has held back. This batch would then get that error too. Once
            // the refusal has ended, the client has given the earlier batch up, and needs that error.
            Some(previous) if previous.is_retried() && !previous.batch.is_settled_in(entry()) => {
                entry().is_none_or(|it| !previous.has_ended(now) && leaves_gap(Some(it), batch))
            }
            // An unknown producer may begin at any sequence. Its client may split the refused batch, or
            // repeat this one in a new epoch.
            previous => previous.is_some() && entry().is_none(),
        }
    }

    /// Remembers that a batch has got `error`. Amortised O(log turns), and O(turns of the connection) for
    /// a further producer.
    pub(super) fn insert(
        &mut self,
        turn: Turn,
        batch: BatchSequence,
        error: &ProducerAppendError,
        states: &ProducerStates,
        now: Timestamp,
    ) {
        let Some(address) = turn.address() else { return };
        let mut refusal = Refusal::of_any_error(batch, error.code(), now);
        let forget_at = refusal.deadline;
        // A held batch ends with the refusal that holds it back. A time of its own would extend the
        // wait of a client that has given the earlier batch up, again and again.
        if let Some(deadline) = states.held_until(error) {
            refusal.deadline = deadline;
        } else if matches!(error, ProducerAppendError::AfterRefusal { .. })
            && let Some(mut cause) = self.previous(&turn, batch.producer_id)
        {
            cause.holds_at(now);
            refusal.deadline = cause.deadline;
        }
        if self.turns.len() >= self.prune_at {
            self.turns.retain(|_, it| !it.turn.has_gap());
            self.prune_at = 2 * self.turns.len();
        }
        let key = (address, batch.producer_id);
        if let Some(earlier) = self.turns.insert(key, RefusedTurn { turn, refusal, forget_at }) {
            earlier.turn.end();
        } else if self.turns.range((address, 0)..=(address, i64::MAX)).count() > MAX_REFUSALS {
            // A client chooses its producer ids. The turn leaves a gap, which closes its connection.
            self.turns.remove(&key);
        }
    }

    /// The refusal of the producer's last batch on the connection of `turn`, if that was refused.
    fn previous(&self, turn: &Turn, producer_id: i64) -> Option<Refusal> {
        self.turns.get(&(turn.address()?, producer_id)).map(|it| it.refusal)
    }

    /// Forgets a producer's refusal once a further batch on that connection is in order. The refusal
    /// would otherwise hold the producer back after retention has deleted its batches.
    pub(super) fn remove(&mut self, next: &Turn, producer_id: i64) {
        if let Some(address) = next.address()
            && let Some(refused) = self.turns.remove(&(address, producer_id))
        {
            refused.turn.end();
        }
    }

    /// Ends the turns whose clients have nothing in flight any more.
    pub(super) fn expire(&mut self, now: Timestamp) {
        self.turns.retain(|_, it| {
            let is_kept = now < it.forget_at;
            if !is_kept {
                it.turn.take().end();
            }
            is_kept
        });
    }

    /// The retriable refusals of the open connections whose batches `table` has, sorted so that no result
    /// depends on an address. The producer state has the others with their true deadlines, or has ended
    /// them, so a copy would renew their hold.
    pub(super) fn settled_refusals(&self, table: &ProducerTable, now: Timestamp) -> Vec<Refusal> {
        let open = self.turns.values().filter(|it| !it.turn.has_gap()).map(|it| it.refusal);
        let is_settled = |it: &Refusal| it.batch.is_settled_in(table.get(it.batch.producer_id));
        let mut refusals: Vec<_> =
            open.filter(|it| it.is_retried() && !it.has_ended(now) && is_settled(it)).collect();
        sort_by_key(&mut refusals, |it| (it.deadline, it.batch, it.code.code()));
        refusals
    }
}
