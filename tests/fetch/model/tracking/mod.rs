//! Invariant FS-25: a cache with change tracking gives the same responses as one that visits
//! (reads) all partitions in each fetch.

mod broker_state;
mod cache_pair;
#[cfg(test)]
mod disabled_rules;
#[cfg(test)]
mod equality;
pub(crate) mod fetcher;
mod log;
mod progress;
mod read;
mod rule;
#[cfg(test)]
mod skipped_partitions;

pub(crate) use broker_state::{FEW_TOPICS, TOPICS};
pub(crate) use cache_pair::CachePair;
#[cfg(test)]
pub(crate) use fetcher::operations;
