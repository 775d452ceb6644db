//! The models that the properties compare a cache with.
//!
//! - [`reference`]: a reference model of a cache. [`differential`] runs the same operations on the
//!   model and on a cache, and compares the results.
//! - [`tracking`]: a cache with change tracking and a cache that visits all partitions, on one
//!   simulated broker.
//!
//! [`driver`] resolves random [operations](operation) against the cache's state, and runs them.

pub(crate) mod differential;
pub(crate) mod driver;
pub(crate) mod encoding;
pub(crate) mod operation;
pub(crate) mod read_result;
pub(crate) mod reference;
pub(crate) mod request;
pub(crate) mod topic_set;
pub(crate) mod tracking;
