//! The code for voter changes in `docs/modules/kraft.md`. The tests are in a module of their own, so
//! that it compiles with only the imports that the page shows.

mod raft;

include!("host.rs");
