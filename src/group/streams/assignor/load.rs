//! The load of members and processes while tasks are assigned.
#![allow(clippy::indexing_slicing, reason = "indexes of members and processes are made here")]

use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;

use super::TaskMemberSpec;

/// Tasks per member, as a fraction.
#[derive(Clone, Copy)]
pub(super) struct Load {
    pub(super) tasks: u64,
    pub(super) members: u64,
}

impl Load {
    pub(super) const fn is_below(self, other: Self) -> bool {
        self.tasks * other.members < other.tasks * self.members
    }
}

/// The most tasks that a member keeps. It shrinks as members reach it.
pub(super) struct Quota {
    remaining: Load,
    per_member: u64,
}

impl Quota {
    pub(super) const fn new(remaining: Load) -> Self {
        let Load { tasks, members } = remaining;
        Self { remaining, per_member: if members == 0 { 0 } else { tasks.div_ceil(members) } }
    }

    pub(super) const fn admits(&self, count: u64) -> bool {
        count < self.per_member
    }

    /// A member has received a task, and has `count` now.
    pub(super) const fn record(&mut self, count: u64) {
        if count == self.per_member {
            let Load { tasks, members } = self.remaining;
            *self = Self::new(Load { tasks: tasks - count, members: members - 1 });
        }
    }
}

/// Indexes by load. It moves its elements as Java's `PriorityQueue` does, which `BinaryHeap` does
/// not: that decides ties, and so the assignment.
#[derive(Default)]
pub(super) struct LoadHeap(Vec<(Load, usize)>);

impl LoadHeap {
    pub(super) fn push(&mut self, load: Load, index: usize) {
        let mut hole = self.0.len();
        self.0.push((load, index));
        while hole > 0 && load.is_below(self.0[(hole - 1) / 2].0) {
            self.0[hole] = self.0[(hole - 1) / 2];
            hole = (hole - 1) / 2;
        }
        self.0[hole] = (load, index);
    }

    pub(super) fn pop(&mut self) -> Option<usize> {
        let last = self.0.pop()?;
        let heap = self.0.as_mut_slice();
        let Some(&(_, root)) = heap.first() else { return Some(last.1) };
        let mut hole = 0;
        while let Some(left) = heap.get(2 * hole + 1) {
            let is_right = heap.get(2 * hole + 2).is_some_and(|right| right.0.is_below(left.0));
            let child = 2 * hole + 1 + usize::from(is_right);
            if !heap[child].0.is_below(last.0) {
                break;
            }
            heap[hole] = heap[child];
            hole = child;
        }
        heap[hole] = last;
        Some(root)
    }
}

struct Process {
    load: Load,
    /// Its part of `Loads::by_process`.
    members: Range<usize>,
    /// Its members. Empty until it is needed, and again after a task went to a given member.
    heap: LoadHeap,
}

/// How many tasks each member and each process has so far, in both roles.
pub(super) struct Loads {
    counts: Vec<u64>,
    process_of: Vec<usize>,
    /// The members, sorted by process id.
    by_process: Vec<usize>,
    processes: Vec<Process>,
}

impl Loads {
    pub(super) fn new(members: &[TaskMemberSpec<'_>]) -> Self {
        let process_id = |member: &usize| members[*member].process_id;
        let mut by_process: Vec<usize> = (0..members.len()).collect();
        by_process.sort_by_key(process_id);
        let mut process_of = vec![0; members.len()];
        let mut processes = Vec::new();
        let mut end = 0;
        for peers in by_process.chunk_by(|one, next| process_id(one) == process_id(next)) {
            for &member in peers {
                process_of[member] = processes.len();
            }
            let load = Load { tasks: 0, members: peers.len() as u64 };
            let members = end..end + peers.len();
            end = members.end;
            processes.push(Process { load, members, heap: LoadHeap::default() });
        }
        Self { counts: vec![0; members.len()], process_of, by_process, processes }
    }

    pub(super) const fn processes(&self) -> usize {
        self.processes.len()
    }

    pub(super) fn process_of(&self, member: usize) -> usize {
        self.process_of[member]
    }

    pub(super) fn of_member(&self, member: usize) -> u64 {
        self.counts[member]
    }

    pub(super) fn of_process(&self, process: usize) -> Load {
        self.processes[process].load
    }

    /// A heap of all processes.
    pub(super) fn heap(&self) -> LoadHeap {
        let mut heap = LoadHeap(Vec::with_capacity(self.processes.len()));
        for (index, process) in self.processes.iter().enumerate() {
            heap.push(process.load, index);
        }
        heap
    }

    /// Counts a task for this member.
    pub(super) fn add_to_member(&mut self, member: usize) {
        self.counts[member] += 1;
        let process = &mut self.processes[self.process_of[member]];
        process.load.tasks += 1;
        process.heap.0.clear();
    }

    /// Counts a task for the least loaded member of this process, and returns that member.
    pub(super) fn add_to_process(&mut self, process: usize) -> usize {
        let process = &mut self.processes[process];
        let members = &self.by_process[process.members.clone()];
        let heap = &mut process.heap;
        if heap.0.is_empty() {
            for &member in members {
                heap.push(Load { tasks: self.counts[member], members: 1 }, member);
            }
        }
        let member = heap.pop().unwrap_or(members[0]);
        self.counts[member] += 1;
        heap.push(Load { tasks: self.counts[member], members: 1 }, member);
        process.load.tasks += 1;
        member
    }
}
