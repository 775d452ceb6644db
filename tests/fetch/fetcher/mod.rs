//! The fetcher's side of a session: `FetcherSession`, which is Kafka's `FetchSessionHandler`.

mod allocations;
mod fixture;
mod model;
mod operation;
mod properties;
mod requests;
mod responses;
mod restore;
mod update;
