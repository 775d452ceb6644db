//! What one batch means for one producer: plain values and functions, without a log or a
//! connection.

pub(super) mod attempt;
pub(super) mod batch;
pub(super) mod entry;
pub(super) mod judge;
pub(super) mod stored_entry;
pub(super) mod transaction_support;
pub(super) mod verification;
