//! The turns of a resolver that shares its thread or its lock with all requests.

use super::{Budget, Resolver};
use crate::broker::GroupShard;
use crate::group::GroupEnv;
use crate::time::Monotonic;

/// The pause after each turn. Without it, each poll would cost a turn, and a thread that polls
/// would hardly ever leave its lock to the others.
const PAUSE_MS: i64 = 5;

#[derive(Debug, Default)]
pub(in crate::wire) struct PacedResolver {
    pub(in crate::wire) resolver: Resolver,
    phase: Phase,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Ready,
    /// A turn has left work. Only the next poll knows when that turn has ended.
    AfterTurn,
    PausedUntil(Monotonic),
}

impl PacedResolver {
    /// Advances and reports for one turn's budget, unless it pauses.
    pub(in crate::wire) fn poll(&mut self, shard: &mut GroupShard, env: &mut GroupEnv<'_>) {
        self.phase = match self.phase {
            Phase::AfterTurn => Phase::PausedUntil(env.now.saturating_add(PAUSE_MS)),
            Phase::PausedUntil(end) if env.now < end => return,
            Phase::PausedUntil(_) | Phase::Ready => {
                let (resolver, mut budget) = (&mut self.resolver, Budget::TURN);
                while !resolver.is_idle() && !budget.is_spent() {
                    resolver.advance_within(&mut budget);
                    resolver.report(shard, env);
                }
                if resolver.is_idle() { Phase::Ready } else { Phase::AfterTurn }
            }
        };
    }

    /// Whether the next poll is due at once.
    pub(in crate::wire) fn needs_poll(&self) -> bool {
        !self.resolver.is_idle() && self.paused_until().is_none()
    }

    pub(in crate::wire) const fn paused_until(&self) -> Option<Monotonic> {
        if let Phase::PausedUntil(end) = self.phase { Some(end) } else { None }
    }
}
