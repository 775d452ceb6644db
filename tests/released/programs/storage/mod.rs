//! Programs that were written against commit `91446f24`, which added asynchronous storage, checkpoints as bytes and fetches
//! by sizes: an example, the examples in its docs, and the host of its tests.

mod docs;
mod exactly_once;
mod host;
mod writes;
