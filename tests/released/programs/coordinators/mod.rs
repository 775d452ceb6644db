//! Programs that were written against the coordinators of commit `5678956`: two of its examples,
//! and the examples in its docs.

mod docs;
mod group;
mod transaction;
