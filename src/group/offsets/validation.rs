//! Validation of offset commits and fetches against the group's members.

use super::error::OffsetsError;
use super::request::{Caller, OffsetToCommit};
use super::view::{ClassicState, ClassicView, ConsumerView, GroupView, MemberView};

/// The first version of `OffsetCommit` that has member epochs.
const WITH_EPOCHS: i16 = 9;

/// The first version of `TxnOffsetCommit` whose clients know the errors of consumer groups.
const STAGED_WITH_EPOCHS: i16 = 6;

/// A client may commit: everything, or what its member was assigned when it made its request.
#[derive(Clone, Copy, Debug)]
pub struct Permit<'a> {
    /// The member whose epoch has risen since then, and the error for what it had not got yet.
    member: Option<(MemberView<'a>, i32, OffsetsError)>,
}

impl Permit<'_> {
    const EVERYTHING: Self = Self { member: None };

    /// Whether the offset of this partition may be committed. If not, nothing of the request is.
    ///
    /// # Errors
    /// `STALE_MEMBER_EPOCH`, and `ILLEGAL_GENERATION` to members of the classic protocol.
    #[inline]
    pub fn partition(&self, offset: &OffsetToCommit<'_>) -> Result<(), OffsetsError> {
        let Some((member, epoch, error)) = &self.member else { return Ok(()) };
        let assigned = (member.assignment_epoch)(offset);
        if assigned.is_some_and(|assigned| *epoch >= assigned) { Ok(()) } else { Err(*error) }
    }
}

/// Whether a client may commit offsets of a group, at once (`OffsetCommit`) or in a transaction
/// (`TxnOffsetCommit`). O(1).
///
/// A group that does not exist takes them from clients that are no members, and exists from then
/// on.
///
/// # Errors
/// [`OffsetsError`], for the whole request.
#[inline]
#[doc(alias = "validateOffsetCommit")]
pub fn may_commit<'a>(
    group: Option<&GroupView<'a>>,
    caller: &Caller<'_>,
    is_transactional: bool,
) -> Result<Permit<'a>, OffsetsError> {
    let has_epochs =
        caller.version >= if is_transactional { STAGED_WITH_EPOCHS } else { WITH_EPOCHS };
    match group {
        None if caller.epoch < 0 => Ok(Permit::EVERYTHING),
        None if has_epochs => Err(OffsetsError::UnknownGroup),
        None => Err(OffsetsError::Generation { received: caller.epoch, current: -1 }),
        Some(GroupView::Classic(group)) => check_classic(group, caller, is_transactional),
        Some(GroupView::Consumer(group)) => {
            check_consumer(group, caller, is_transactional, has_epochs)
        }
        Some(GroupView::Share) => Err(OffsetsError::UnknownGroup),
    }
}

fn check_classic<'a>(
    group: &ClassicView<'_>,
    caller: &Caller<'_>,
    is_transactional: bool,
) -> Result<Permit<'a>, OffsetsError> {
    if group.state == ClassicState::Dead {
        return Err(OffsetsError::Dead);
    }
    if caller.epoch < 0 && group.state == ClassicState::Empty {
        return Ok(Permit::EVERYTHING);
    }
    if caller.epoch >= 0 || !caller.member_id.is_empty() || caller.instance_id.is_some() {
        if caller.instance_id.is_some() {
            match group.instance_member {
                None => return Err(OffsetsError::UnknownMember),
                Some(member) if member != caller.member_id => {
                    return Err(OffsetsError::FencedInstance);
                }
                Some(_) => {}
            }
        }
        if !group.has_member {
            return Err(OffsetsError::UnknownMember);
        }
        if caller.epoch != group.generation {
            let (received, current) = (caller.epoch, group.generation);
            return Err(OffsetsError::Generation { received, current });
        }
    } else if !is_transactional {
        return Err(OffsetsError::UnknownMember);
    }
    if !is_transactional && group.state == ClassicState::CompletingRebalance {
        return Err(OffsetsError::Rebalance);
    }
    Ok(Permit::EVERYTHING)
}

fn check_consumer<'a>(
    group: &ConsumerView<'a>,
    caller: &Caller<'_>,
    is_transactional: bool,
    has_epochs: bool,
) -> Result<Permit<'a>, OffsetsError> {
    let is_nobody =
        caller.epoch == -1 && caller.member_id.is_empty() && caller.instance_id.is_none();
    if (caller.epoch < 0 && group.empty_since.is_some()) || (is_transactional && is_nobody) {
        return Ok(Permit::EVERYTHING);
    }
    let member = group.member.ok_or(OffsetsError::UnknownMember)?;
    if !is_transactional && !member.is_classic && !has_epochs {
        return Err(OffsetsError::Version { version: caller.version });
    }
    let (received, current) = (caller.epoch, member.epoch);
    let error = if member.is_classic || (is_transactional && !has_epochs) {
        OffsetsError::Generation { received, current }
    } else {
        OffsetsError::StaleEpoch { received, current }
    };
    match received.cmp(&current) {
        core::cmp::Ordering::Equal => Ok(Permit::EVERYTHING),
        core::cmp::Ordering::Greater => Err(error),
        core::cmp::Ordering::Less => Ok(Permit { member: Some((member, received, error)) }),
    }
}

/// Whether a client may read the offsets of a group; `false` if the group has none, whatever is
/// kept.
pub(super) fn may_fetch(
    group: Option<&GroupView<'_>>,
    member_id: Option<&str>,
    epoch: i32,
) -> Result<bool, OffsetsError> {
    match group {
        None => Ok(true),
        Some(GroupView::Share) => Ok(false),
        Some(GroupView::Classic(group)) => Ok(group.state != ClassicState::Dead),
        Some(GroupView::Consumer(_)) if member_id.is_none() && epoch < 0 => Ok(true),
        Some(GroupView::Consumer(group)) => {
            let member = group.member.ok_or(OffsetsError::UnknownMember)?;
            let (received, current) = (epoch, member.epoch);
            match member.is_classic {
                _ if received == current => Ok(true),
                true => Err(OffsetsError::Generation { received, current }),
                false => Err(OffsetsError::StaleEpoch { received, current }),
            }
        }
    }
}
