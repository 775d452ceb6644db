//! `producer` against a plain model that remembers every batch ever written.
//!
//! - [`equality`]: random operations on a state and on the model, compared step by step.
//! - [`invariants`]: what must hold after each step, one test per invariant, by its number.
//! - [`recovery`]: followers, snapshots and replays end in the state that was never lost.
//!
//! The invariants. Each test has the number of the one that it holds:
//!
//! - PS-1: a window has at most five batches, of its producer's epoch, with rising offsets if the
//!   log's rise.
//! - PS-2: if only clients wrote, the batches of a window follow one another.
//! - PS-3: each ongoing transaction is the current one of its producer, or ended and not confirmed;
//!   each current one is ongoing.
//! - PS-4: no unreplicated transaction starts where an ongoing one does; after
//!   `on_high_watermark(hw)` no marker is below hw.
//! - PS-5: what is refused, a duplicate or dropped changes nothing, verifications included.
//! - PS-6: any of the last five batches of a client's epoch, sent again, is a duplicate with its
//!   offsets, as often as it is sent.
//! - PS-7: unless replicated, epochs and coordinator epochs of a known producer never go down.
//! - PS-8: a follower that gets a leader's batches, however they are cut into appends, ends in the
//!   leader's state and writes the leader's transaction index.
//! - PS-9: the last stable offset is not above the high watermark, nor above the first offset of an
//!   open transaction, and does not go back while the high watermark does not.
//! - PS-10: expiry removes each producer that has reached its age and has no open transaction, and
//!   no other.
//! - PS-11: decoding what was encoded gives each producer with the newest of its batches; the bytes
//!   depend on the producers alone; any damage is found.
//! - PS-12: a snapshot from any time and a replay of the rest give the state that was never lost,
//!   except for what the docs of `Rebuild` name.
//! - PS-13: a snapshot is due once for an offset; the offsets rise until the log is truncated.
//! - PS-14: while verification is required, a client or coordinator starts a transaction only with
//!   the guard of the pending verification; no guard is given out for two.
//! - PS-15: after a marker of transaction version 2 the producer has its epoch and no transaction;
//!   lower epochs are refused, the same marker again is taken and ends nothing.
//! - PS-16: `increment` and `decrement` undo each other within 0 to 2147483647.
//! - PS-17: a late transaction stays late as time continues.
//! - PS-18: after stray snapshots were removed, each other one is of a segment, except for one
//!   above all segments.
//! - PS-19: a model that remembers every batch ever written agrees on new, duplicate and error;
//!   older duplicates than the window's are out of order (45).

mod driver;
mod equality;
mod invariants;
mod operation;
mod oracle;
mod recovery;
