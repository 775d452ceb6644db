//! Programs that were written against commit `4efabbd0`, which let a host take part in the requests of
//! `wire::standalone`, and added `ProducerStates::replay` and three admin APIs: the examples in its docs,
//! and hosts of what these leave out.

mod docs;
mod replicas;
mod requests;
