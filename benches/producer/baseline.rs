//! The baseline: producer states in a hash map and arrays, with only the validation that the
//! response needs, no transactions and no transaction verification.

use foldhash::fast::FixedState;
use hashbrown::HashMap;

const SEED: u64 = 0x5eed;

/// Kafka's `BatchMetadata`: the fields of a batch that the producer state retains.
#[derive(Clone, Copy, Default)]
pub(crate) struct BatchMetadata {
    pub(crate) last_offset: i64,
    pub(crate) timestamp: i64,
    pub(crate) last_sequence: i32,
    pub(crate) offset_delta: i32,
}

/// A producer with its last five batches.
#[derive(Clone, Copy)]
pub(crate) struct State {
    pub(crate) batches: [BatchMetadata; 5],
    pub(crate) producer_id: i64,
    pub(crate) timestamp: i64,
    pub(crate) current_txn_first_offset: i64,
    pub(crate) coordinator_epoch: i32,
    pub(crate) epoch: i16,
    pub(crate) newest_index: u8,
    pub(crate) batch_count: u8,
}

/// Producer states in a vector, indexed by producer id.
pub(crate) struct BaselineStates {
    index: HashMap<i64, u32, FixedState>,
    states: Vec<State>,
}

impl BaselineStates {
    pub(crate) fn new() -> Self {
        Self { index: HashMap::with_hasher(FixedState::with_seed(SEED)), states: Vec::new() }
    }

    /// Appends a batch of epoch 0. Returns `None` if it was appended, otherwise the duplicate batch
    /// or a placeholder for an error.
    pub(crate) fn append(
        &mut self,
        producer_id: i64,
        sequence: i32,
        batch: BatchMetadata,
    ) -> Option<BatchMetadata> {
        let states = &mut self.states;
        let slot = *self.index.entry(producer_id).or_insert_with(|| {
            states.push(State {
                batches: [BatchMetadata::default(); 5],
                producer_id,
                timestamp: -1,
                current_txn_first_offset: -1,
                coordinator_epoch: -1,
                epoch: 0,
                newest_index: 4,
                batch_count: 0,
            });
            states.len() as u32 - 1
        });
        let state = &mut states[slot as usize];
        let newest = state.batches[usize::from(state.newest_index)];
        if state.batch_count > 0 && newest.last_sequence.wrapping_add(1) & i32::MAX != sequence {
            let is_match = |retained: &&BatchMetadata| {
                retained.last_sequence == batch.last_sequence
                    && retained.offset_delta == batch.offset_delta
            };
            return state
                .batches
                .iter()
                .find(is_match)
                .copied()
                .or_else(|| Some(BatchMetadata::default()));
        }
        state.newest_index = if state.newest_index == 4 { 0 } else { state.newest_index + 1 };
        state.batches[usize::from(state.newest_index)] = batch;
        state.batch_count = (state.batch_count + 1).min(5);
        state.timestamp = batch.timestamp;
        None
    }
}
