//! The uniform assignor for members with the same topics.

use alloc::vec;
use alloc::vec::Vec;
use core::iter;

use super::owners::{NO_OWNER, Owners, claim};
use super::subscribers::count_subscribers;
use super::{AssignorError, GroupAssignment, GroupSpec};

pub(super) fn assign(group: &GroupSpec<'_>) -> Result<GroupAssignment, AssignorError> {
    let members = group.members;
    let Some(first) = members.get(..1) else { return Ok(GroupAssignment::default()) };
    let mut owners = Owners::new(group.topics, &count_subscribers(group.topics, first)?);
    let share = owners.len() / members.len();
    // So many members get one partition more.
    let mut extra = owners.len() % members.len();
    let mut sizes = vec![share; members.len()];
    let mut surplus = Vec::new();
    let mut waiting = Vec::new();
    for ((index, member), size) in (0..).zip(members).zip(&mut sizes) {
        let most = share + usize::from(extra > 0);
        let owned = keep(&mut owners, index, member.owned, most, &mut surplus);
        // A member that does not need an extra partition leaves it to a later one that may use it
        // already, unless only as many members are left as there are extras.
        if extra > 0 && (owned > share || members.len() - index as usize <= extra) {
            *size += 1;
            extra -= 1;
        }
        if owned < *size {
            waiting.push((index, *size - owned));
        }
    }
    fill(owners.all(), &waiting, &surplus);
    Ok(owners.into_assignment(sizes))
}

/// Returns how many partitions a member keeps: the first that it owns, up to `most`. The indexes of
/// the others go to `surplus`.
fn keep(
    owners: &mut Owners,
    member: u32,
    owned: &[(u32, &[i32])],
    most: usize,
    surplus: &mut Vec<usize>,
) -> usize {
    let mut room = most;
    for &(topic, partitions) in owned {
        let Some((start, owners)) = owners.of_topic(topic) else { continue };
        for &partition in partitions {
            let Some(partition) = claim(owners, partition, member) else { continue };
            match room {
                0 => surplus.push(start + partition),
                _ => room -= 1,
            }
        }
    }
    most - room
}

/// Gives each waiting member as many partitions as it has room for: first the free ones in order,
/// then the surplus of others.
fn fill(owners: &mut [u32], waiting: &[(u32, usize)], surplus: &[usize]) {
    let room: usize = waiting.iter().map(|&(_, room)| room).sum();
    let mut least_loaded = waiting.iter().flat_map(|&(member, room)| iter::repeat_n(member, room));
    // The count ends the search at the last free partition.
    let free = owners.iter_mut().filter(|owner| **owner == NO_OWNER).take(room - surplus.len());
    for (owner, receiver) in free.zip(&mut least_loaded) {
        *owner = receiver;
    }
    for (&index, receiver) in surplus.iter().zip(least_loaded) {
        if let Some(owner) = owners.get_mut(index) {
            *owner = receiver;
        }
    }
}
