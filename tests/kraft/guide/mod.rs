//! The code for voter changes in `docs/five-modules.md`. The tests are in a module of their own, so
//! that it compiles with only the imports that the page shows.

mod raft;

include!("host.rs");
