//! The warnings of a replica about damage that only an operator can repair.

use crate::events::events;

pub(crate) const SECOND_LEADER: &str = "two nodes lead one epoch";
pub(crate) const EMPTIED_VOTER: &str = "a voter that had records fetches from offset 0";
pub(crate) const DUPLICATE_ID: &str = "a second node has the id of this leader";
pub(crate) const OTHER_CLUSTER: &str = "a peer has another cluster id";
pub(crate) const NO_VOTER: &str = "this node has caught up but is still no voter";
pub(crate) const SILENT_ADDRESS: &str = "a voter does not respond at its new address";
pub(crate) const REJECTIONS: &str = "a peer keeps rejecting";

/// The kinds of damage of which `run` warns, in order.
pub(crate) fn damage(run: impl FnOnce()) -> Vec<&'static str> {
    let kinds = [
        SECOND_LEADER,
        EMPTIED_VOTER,
        DUPLICATE_ID,
        OTHER_CLUSTER,
        NO_VOTER,
        SILENT_ADDRESS,
        REJECTIONS,
    ];
    let kind = |event: &String| kinds.into_iter().find(|kind| event.contains(kind));
    events(run).iter().filter_map(kind).collect()
}
