//! Programs that were written against commit `d5cd30ce`, which added `wire::standalone`, `codecs`, combined writes and the
//! admin APIs of topics: an example, the examples in its docs, and hosts of what these leave out.

mod admin;
mod docs;
mod exactly_once;
mod host;
