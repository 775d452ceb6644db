//! Decides which member of a share group holds which record of the partitions that this broker
//! leads (KIP-932). `wire::dispatch::SharePartitionManager` is its public level.
//!
//! | module | contains |
//! | --- | --- |
//! | `partition` | one share partition: its locks, acknowledgements and delivery counts |
//! | `table` | the share partitions of a broker: their loads, writes and lock timeouts |
//! | `dead_letter` | the way of rejected records to a dead-letter queue |
//! | `sessions` | the share sessions, and the connections that have opened them |
//! | `manager` | a request, from its checks to its response |
//! | `fetch` | when a fetch reads, waits and acquires |

mod config;
mod dead_letter;
mod fetch;
mod manager;
mod partition;
mod sessions;
mod table;

pub use config::{ShareEnv, ShareManagerConfig, ShareOffsetReset, SharePartitionConfig};
pub(crate) use dead_letter::DeadLetterTask;
pub(crate) use fetch::{Interruption, LogRead, Reads};
pub use manager::ShareManagerStats;
pub(crate) use manager::{FetchParams, Manager, Output, PartitionResult, Request, Response};
pub(crate) use partition::{AcknowledgementBatch, LogBatch};
