//! How long the members of a classic group may take to join again.

use alloc::collections::btree_map::{BTreeMap, Entry};
use core::cmp::Ordering;

/// The longest rebalance time-out, and how many members have it. A change costs O(log different time-outs).
#[derive(Clone, Debug, Default)]
pub(super) struct Longest {
    ms: i32,
    members: usize,
    /// How many members have each of the other time-outs. Members usually agree, and then nothing is allocated.
    shorter: BTreeMap<i32, usize>,
}

impl Longest {
    pub(super) fn add(&mut self, ms: i32) {
        if self.members == 0 {
            self.ms = ms;
        }
        match ms.cmp(&self.ms) {
            Ordering::Greater => {
                self.shorter.insert(self.ms, self.members);
                (self.ms, self.members) = (ms, 1);
            }
            Ordering::Equal => self.members += 1,
            Ordering::Less => *self.shorter.entry(ms).or_default() += 1,
        }
    }

    pub(super) fn remove(&mut self, ms: i32) {
        if ms == self.ms {
            self.members = self.members.saturating_sub(1);
            if self.members == 0 {
                (self.ms, self.members) = self.shorter.pop_last().unwrap_or_default();
            }
        } else if let Entry::Occupied(mut members) = self.shorter.entry(ms) {
            *members.get_mut() -= 1;
            if *members.get() == 0 {
                members.remove();
            }
        }
    }

    /// That time-out in milliseconds; 0 without members.
    pub(super) const fn ms(&self) -> i32 {
        self.ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;

    /// Tries every sequence of that many steps in which a member comes or goes.
    fn explore(longest: &Longest, timeouts: &[i32], steps: u32) {
        assert_eq!(longest.ms(), timeouts.iter().copied().max().unwrap_or(0), "{timeouts:?}");
        let Some(steps) = steps.checked_sub(1) else { return };
        for ms in [i32::MIN, 0, 7] {
            let mut more = longest.clone();
            more.add(ms);
            explore(&more, &[timeouts, &[ms]].concat(), steps);
        }
        for place in 0..timeouts.len() {
            let (mut fewer, mut left) = (longest.clone(), Vec::from(timeouts));
            fewer.remove(left.remove(place));
            explore(&fewer, &left, steps);
        }
    }

    #[test]
    fn it_is_the_maximum_however_members_come_and_go() {
        explore(&Longest::default(), &[], 7);
    }
}
