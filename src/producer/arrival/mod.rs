//! A client's batch on its way from the socket to a partition: its place on the connection, and
//! the checks that need no producer state.

pub(super) mod connection;
pub(super) mod log_error;
pub(super) mod log_validator;
pub(super) mod notes;
pub(super) mod record_codec;
pub(super) mod run;
