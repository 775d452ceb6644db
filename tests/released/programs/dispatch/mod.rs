//! Programs that were written against commit `72c2ba45`, which added `log`, `access`, `quota`, share groups, and Produce
//! and Fetch to `wire::dispatch`: two of its examples, and the examples in its docs.

mod docs;
mod exactly_once;
mod replication;
