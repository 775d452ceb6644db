//! The code for topic hashes in `docs/five-modules.md`. The tests are in a module of their own, so
//! that it compiles with only the imports that the page shows.

mod broker;

include!("host.rs");
