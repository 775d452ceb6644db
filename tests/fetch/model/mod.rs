//! What the properties compare a cache with.
//!
//! - [`reference`]: a plain model of a cache. [`twin`] does with it what a cache does, and
//!   compares.
//! - [`tracking`]: a cache with change tracking beside one that visits everything, on one simulated
//!   broker.
//!
//! [`driver`] makes random [operations](operation) concrete and carries them out.

pub(crate) mod driver;
pub(crate) mod encoding;
pub(crate) mod operation;
pub(crate) mod reading;
pub(crate) mod reference;
pub(crate) mod request;
pub(crate) mod tracking;
pub(crate) mod twin;
pub(crate) mod universe;
