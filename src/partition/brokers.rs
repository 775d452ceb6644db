//! The state of the cluster's brokers that a partition leader's decisions depend on.

use crate::time::Monotonic;
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// A registered broker, from the cluster metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "metadata, constructed by hosts")]
pub struct BrokerState<'a> {
    /// The broker epoch of its registration.
    pub epoch: i64,
    /// Whether the controller has fenced the broker.
    pub is_fenced: bool,
    /// Whether the broker is in controlled shutdown.
    pub is_shutting_down: bool,
    /// `broker.rack`.
    pub rack: Option<&'a str>,
}

/// The sentinel for no broker epoch: in a fetch below version 15, and for a follower that has not
/// fetched.
pub(super) const NO_BROKER_EPOCH: i64 = -1;

/// A broker that is registered, or is a replica of a partition that this broker leads.
#[derive(Debug, Default)]
pub(super) struct Broker {
    /// The broker epoch, if the broker is registered and not fenced.
    pub(super) alive_epoch: Option<i64>,
    pub(super) is_shutting_down: bool,
    rack: Option<Box<str>>,
    /// The broker epoch in the broker's last fetch request, and the time of that request.
    pub(super) last_fetch: Option<(i64, Monotonic)>,
}

/// An index into [`Brokers`], so that a fetch needs no lookup by id.
#[derive(Clone, Copy, Debug)]
pub(super) struct BrokerIndex(usize);

/// All brokers. An entry is never removed, since followers refer to it by index.
#[derive(Debug, Default)]
pub(super) struct Brokers {
    entries: Vec<Broker>,
    by_id: BTreeMap<i32, BrokerIndex>,
}

impl Broker {
    pub(super) fn update(&mut self, state: Option<BrokerState<'_>>) {
        self.alive_epoch = state.filter(|state| !state.is_fenced).map(|state| state.epoch);
        self.is_shutting_down = state.is_some_and(|state| state.is_shutting_down);
        self.rack = state.and_then(|state| state.rack).map(Box::from);
    }

    pub(super) fn is_alive_in_rack(&self, rack: &str) -> bool {
        self.alive_epoch.is_some() && self.rack.as_deref() == Some(rack)
    }
}

#[allow(clippy::indexing_slicing, reason = "positions come from `find_or_insert`, and stay valid")]
impl Brokers {
    /// Returns the index of a broker. An unknown broker is added as unregistered.
    pub(super) fn find_or_insert(&mut self, id: i32) -> BrokerIndex {
        *self.by_id.entry(id).or_insert_with(|| {
            self.entries.push(Broker::default());
            BrokerIndex(self.entries.len() - 1)
        })
    }

    pub(super) fn get_mut(&mut self, index: BrokerIndex) -> &mut Broker {
        &mut self.entries[index.0]
    }

    pub(super) fn find(&self, id: i32) -> Option<BrokerIndex> {
        self.by_id.get(&id).copied()
    }

    #[inline]
    pub(super) fn get(&self, index: BrokerIndex) -> &Broker {
        &self.entries[index.0]
    }
}
