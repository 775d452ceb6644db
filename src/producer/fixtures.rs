//! Batches and appends for the unit tests.

use super::rules::batch::{Content, Origin, ProducerBatch};
use super::rules::judge::ProducerVerdict;
use super::state::states::ProducerStates;
use crate::time::Timestamp;

pub(super) const NOW: Timestamp = Timestamp::from_millis(1_000);

/// A batch of one record, of epoch 0 and outside of a transaction.
pub(super) const fn batch(producer_id: i64, base_sequence: i32, offset: i64) -> ProducerBatch {
    ProducerBatch {
        producer_id,
        producer_epoch: 0,
        base_offset: offset,
        last_offset: offset,
        content: Content::Data { base_sequence, max_timestamp: NOW, is_transactional: false },
        position: None,
    }
}

/// The state of a follower that has these batches.
pub(super) fn replicated(batches: &[ProducerBatch]) -> ProducerStates {
    let mut states = ProducerStates::default();
    let mut append = states.append(Origin::Replication);
    for batch in batches {
        assert_eq!(append.push(batch), Ok(ProducerVerdict::New));
    }
    append.commit(NOW);
    states
}
