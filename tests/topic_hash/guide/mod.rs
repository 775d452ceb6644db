//! The code of `docs/modules/topic_hash.md`. The tests are in a module of their own, so
//! that it compiles with only the imports that the page shows.

mod broker;

include!("host.rs");
