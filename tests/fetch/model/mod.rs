//! The models that the properties compare a cache with.
//!
//! - [`reference`]: a plain model of a cache. [`differential`] runs the same operations on it and
//!   compares.
//! - [`tracking`]: a cache with change tracking and a cache that visits all partitions, on one
//!   simulated broker.
//!
//! [`driver`] makes random [operations](operation) concrete and runs them.

pub(crate) mod differential;
pub(crate) mod driver;
pub(crate) mod encoding;
pub(crate) mod operation;
pub(crate) mod reading;
pub(crate) mod reference;
pub(crate) mod request;
pub(crate) mod tracking;
pub(crate) mod universe;
