//! How a [`ProducerStates`](crate::producer::ProducerStates) is stored and loaded: checkpoints,
//! Kafka's snapshots, exports, and the replay of a log.

pub(in crate::producer) mod checkpoint;
pub(in crate::producer) mod checkpoint_rows;
#[cfg(any(feature = "cluster", test))]
pub(in crate::producer) mod earlier_batches;
pub(in crate::producer) mod export;
pub(in crate::producer) mod rebuild;
mod replay;
pub(in crate::producer) mod snapshot;
