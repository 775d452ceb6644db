//! Programs that were written against `broker`, `wire::dispatch` and the feature `cluster` of commit
//! `a37e4295`: two of its examples, and the examples in its docs.

mod docs;
mod exactly_once;
mod replication;
