//! The recount of the counters and queues that mirror the connections.

use super::{Broker, Connection, Connections};

/// A recount after each poll costs O(connections), or O(connections²) for the queues.
const MAX_CONNECTIONS: usize = 32;

impl Connections {
    fn all(&self) -> impl Iterator<Item = &Connection> {
        self.open.values().flatten().map(|it| &**it)
    }

    fn count(&self, has: impl Fn(&Connection) -> bool) -> usize {
        self.all().filter(|it| has(it)).count()
    }

    fn check_waits(&self) {
        for it in self.all() {
            assert!(!it.is_runnable || self.runnable.contains(&it.id));
            assert_eq!(it.waits_for_memory, self.memory_waits.contains(&it.id));
            assert_eq!(it.waits_for_turn, self.turn_waits.contains(&it.id));
            assert!(it.deadline.is_none_or(|at| self.deadlines.contains(&(at, it.id))));
            assert!(it.awaited.is_none_or(|at| self.commit_waits.contains(&(at, it.id))));
        }
        assert_eq!(self.memory_waits.len(), self.count(|it| it.waits_for_memory));
        assert_eq!(self.deadlines.len(), self.count(|it| it.deadline.is_some()));
        assert_eq!(self.commit_waits.len(), self.count(|it| it.awaited.is_some()));
    }
}

impl Broker {
    /// Panics if a counter has drifted, which would stall fetches or close clients. It allocates nothing.
    pub(in crate::wire::standalone) fn check_invariants(&self) {
        let connections = &self.connections;
        if connections.open.len() > MAX_CONNECTIONS {
            return;
        }
        assert_eq!(connections.all().count(), connections.open.len(), "one is still taken out");
        assert_eq!(connections.disconnected, connections.count(|it| it.is_disconnected));
        assert_eq!(connections.elements, connections.all().map(|it| it.elements).sum::<usize>());
        connections.check_waits();
        self.room.check_invariants(|| connections.all());
        let held_bytes: usize = connections.all().map(|it| it.read_bytes + it.unsent_bytes()).sum();
        assert_eq!(connections.response_bytes, held_bytes + self.recount_reads());
    }
}
