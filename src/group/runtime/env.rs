//! What an operation on a group depends on beside the coordinator's state.

use core::fmt;

use crate::metadata::MetadataImage;
use crate::random::Random;
use crate::time::{Monotonic, Timestamp};

/// What an operation depends on beside the coordinator's state. Nothing of it is kept.
#[allow(clippy::exhaustive_structs, reason = "made by hosts, with all its parts")]
pub struct GroupEnv<'a> {
    /// Now, for deadlines.
    pub now: Monotonic,
    /// Now, for what is written.
    pub time: Timestamp,
    /// The topics that exist.
    pub image: &'a dyn MetadataImage,
    /// Where ids of members come from. They are secrets of a kind: take a cryptographic generator.
    pub random: &'a mut dyn Random,
}

impl fmt::Debug for GroupEnv<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupEnv")
            .field("now", &self.now)
            .field("time", &self.time)
            .finish_non_exhaustive()
    }
}
