//! The members of a classic group, and its pending member ids.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use core::{iter, ptr};
use foldhash::fast::FixedState;
use hashbrown::HashMap;

use super::error::ClassicGroupError;
use super::protocols::{Protocol, ProtocolCounts, is_same_list};
use super::request::{GroupProtocol, JoinGroup};
use crate::group::counts::Counts;
use crate::group::heap::{self, HeapSize};
use crate::group::inline_text::{ClientHost, ClientId};
use crate::group::timers::Timer;
use crate::request_id::RequestId;
use crate::slab::{Named, Registry};

/// Where no seat is.
const NONE: u32 = u32::MAX;

/// A request that waits for its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::group) struct Awaiting {
    pub(in crate::group) request: RequestId,
    /// It has got a failure of the log, and the member still counts as waiting.
    pub(in crate::group) is_answered: bool,
}

impl Awaiting {
    pub(in crate::group) const fn new(request: RequestId) -> Self {
        Self { request, is_answered: false }
    }
}

/// A member of a classic group.
#[derive(Clone, Debug)]
pub(in crate::group) struct Member {
    pub(in crate::group) instance_id: Option<Arc<str>>,
    pub(in crate::group) client_id: ClientId,
    pub(in crate::group) client_host: ClientHost,
    pub(in crate::group) rebalance_timeout_ms: i32,
    pub(in crate::group) protocols: Vec<Protocol>,
    /// What it has to do in this generation, or had to do in the last one.
    pub(in crate::group) assignment: Bytes,
    /// The assignment in its last `SyncGroup` response, which it still uses; `None` if it has
    /// joined again since then.
    pub(in crate::group) synced_assignment: Option<Bytes>,
    /// What the leader has assigned, while that is on its way to the log.
    pub(in crate::group) next_assignment: Bytes,
    /// Its `JoinGroup`. Invariant: only while members are gathered, or a static member's rejoin is
    /// on its way to the log.
    join: Option<Awaiting>,
    /// Its `SyncGroup`. Invariant: only in `CompletingRebalance`.
    sync: Option<Awaiting>,
    /// Its first `JoinGroup` has no response yet.
    pub(in crate::group) is_new: bool,
    /// It has not sent the `SyncGroup` of this generation.
    owes_sync: bool,
}

impl Member {
    /// A member that does not wait for anything.
    pub(in crate::group) fn idle(
        instance_id: Option<Arc<str>>,
        (client_id, client_host): (&str, &str),
        rebalance_timeout_ms: i32,
        protocols: Vec<Protocol>,
        assignment: Bytes,
    ) -> Self {
        Self {
            instance_id,
            client_id: client_id.into(),
            client_host: client_host.into(),
            rebalance_timeout_ms,
            protocols,
            synced_assignment: Some(assignment.clone()),
            assignment,
            next_assignment: Bytes::new(),
            join: None,
            sync: None,
            is_new: false,
            owes_sync: false,
        }
    }

    /// Its metadata for a protocol.
    #[inline]
    pub(in crate::group) fn metadata(&self, protocol: &str) -> Option<&Bytes> {
        // Names of protocols are shared within a group.
        let is_it = |held: &&Protocol| {
            ptr::eq::<str>(held.name.as_ref(), protocol) || *held.name == *protocol
        };
        let found = self.protocols.iter().find(is_it);
        found.map(|held| &held.metadata)
    }

    pub(in crate::group) const fn join(&self) -> Option<Awaiting> {
        self.join
    }

    pub(in crate::group) const fn sync(&self) -> Option<Awaiting> {
        self.sync
    }

    pub(in crate::group) const fn owes_sync(&self) -> bool {
        self.owes_sync
    }

    pub(in crate::group) fn lists(&self, protocols: &[GroupProtocol<'_>]) -> bool {
        is_same_list(&self.protocols, protocols)
    }
}

/// A member id that was given out.
#[derive(Clone, Debug)]
pub(in crate::group) struct MemberSlot {
    pub(in crate::group) id: Arc<str>,
    /// When its session times out.
    pub(in crate::group) session: Option<Timer>,
    pub(in crate::group) session_timeout_ms: i32,
    before: u32,
    after: u32,
    /// `None`: the client has received the id and has not joined with it. Such an id is *pending*.
    pub(in crate::group) member: Option<Box<Member>>,
}

impl Named for MemberSlot {
    fn name(&self) -> &str {
        &self.id
    }
}

/// Seats in the order in which they came. Their links are in the seats.
#[derive(Clone, Copy, Debug)]
struct Order {
    first: u32,
    last: u32,
    length: usize,
}

impl Order {
    const EMPTY: Self = Self { first: NONE, last: NONE, length: 0 };

    fn push(&mut self, seats: &mut Registry<MemberSlot>, number: u32) {
        if let Some(last) = seats.get_mut(self.last) {
            last.after = number;
        } else {
            self.first = number;
        }
        if let Some(seat) = seats.get_mut(number) {
            (seat.before, seat.after) = (self.last, NONE);
        }
        self.last = number;
        self.length += 1;
    }

    fn remove(&mut self, seats: &mut Registry<MemberSlot>, number: u32) {
        let Some(&MemberSlot { before, after, .. }) = seats.get(number) else { return };
        match seats.get_mut(before) {
            Some(seat) => seat.after = after,
            None => self.first = after,
        }
        match seats.get_mut(after) {
            Some(seat) => seat.before = before,
            None => self.last = before,
        }
        self.length -= 1;
    }
}

/// The members of a group in the order in which they joined, and its pending ids.
///
/// All counts are kept: whether all members have joined is known in O(1).
#[derive(Clone, Debug)]
pub(in crate::group) struct Members {
    seats: Registry<MemberSlot>,
    order: Order,
    pending: Order,
    /// Static members by instance id. Invariant: exactly those of the members.
    instances: HashMap<Arc<str>, u32, FixedState>,
    protocols: ProtocolCounts,
    rebalance_timeouts: Counts<i32>,
    joining: usize,
    owing_sync: usize,
    /// The memory of ids and members, without assignments.
    bytes: usize,
}

impl HeapSize for Members {
    fn heap_size(&self) -> usize {
        self.bytes
            + heap::allocation(self.seats.table_bytes())
            + heap::allocation(self.instances.allocation_size())
            + self.protocols.table_bytes()
    }
}

impl Members {
    /// The seed is that of hash tables whose keys clients choose.
    pub(in crate::group) fn new(seed: u64) -> Self {
        Self {
            seats: Registry::new(seed),
            order: Order::EMPTY,
            pending: Order::EMPTY,
            instances: HashMap::with_hasher(FixedState::with_seed(seed)),
            protocols: ProtocolCounts::new(seed),
            rebalance_timeouts: Counts::default(),
            joining: 0,
            owing_sync: 0,
            bytes: 0,
        }
    }

    /// How many members there are. Pending ids do not count.
    pub(in crate::group) const fn len(&self) -> usize {
        self.order.length
    }

    pub(in crate::group) const fn is_empty(&self) -> bool {
        self.order.length == 0
    }

    pub(in crate::group) const fn pending(&self) -> usize {
        self.pending.length
    }

    /// How many members wait for the response to `JoinGroup`.
    pub(in crate::group) const fn joining(&self) -> usize {
        self.joining
    }

    /// Whether every member has sent the `SyncGroup` of this generation.
    pub(in crate::group) const fn have_all_synced(&self) -> bool {
        self.owing_sync == 0
    }

    /// Whether the join phase is complete: each member has joined, and no id is pending.
    pub(in crate::group) const fn have_all_joined(&self) -> bool {
        self.joining == self.order.length && self.pending.length == 0
    }

    #[inline]
    pub(in crate::group) fn find(&self, member_id: &str) -> Option<u32> {
        self.seats.find(member_id)
    }

    /// The static member with this instance id.
    pub(in crate::group) fn find_instance(&self, instance_id: &str) -> Option<u32> {
        self.instances.get(instance_id).copied()
    }

    pub(in crate::group) fn seat(&self, number: u32) -> Option<&MemberSlot> {
        self.seats.get(number)
    }

    pub(in crate::group) fn seat_mut(&mut self, number: u32) -> Option<&mut MemberSlot> {
        self.seats.get_mut(number)
    }

    pub(in crate::group) fn member(&self, number: u32) -> Option<&Member> {
        self.seats.get(number)?.member.as_deref()
    }

    pub(in crate::group) fn member_mut(&mut self, number: u32) -> Option<&mut Member> {
        self.seats.get_mut(number)?.member.as_deref_mut()
    }

    /// The member that joined first.
    pub(in crate::group) fn first(&self) -> Option<u32> {
        Some(self.order.first).filter(|&first| first != NONE)
    }

    /// The member that joined after this one.
    pub(in crate::group) fn after(&self, number: u32) -> Option<u32> {
        self.seats.get(number).map(|seat| seat.after).filter(|&after| after != NONE)
    }

    /// The pending id that was given out first.
    pub(in crate::group) fn first_pending(&self) -> Option<u32> {
        Some(self.pending.first).filter(|&first| first != NONE)
    }

    /// The members in order, each with its seat.
    pub(in crate::group) fn iter(
        &self,
    ) -> impl Iterator<Item = (u32, &MemberSlot, &Member)> + Clone {
        let mut next = self.order.first;
        iter::from_fn(move || {
            let (number, seat) = (next, self.seats.get(next)?);
            next = seat.after;
            Some((number, seat, seat.member.as_deref()?))
        })
    }

    /// Pending ids in the order in which they were given out.
    pub(in crate::group) fn iter_pending(&self) -> impl Iterator<Item = &MemberSlot> {
        iter::successors(self.first_pending(), |&number| self.after(number))
            .filter_map(|number| self.seats.get(number))
    }

    /// Instance ids in order, each with the id that is found by it.
    pub(in crate::group) fn instances(&self) -> Vec<(&str, &str)> {
        let mut instances: Vec<(&str, &str)> = { self.instances.iter() }
            .filter_map(|(name, &number)| Some((&**name, &*self.seats.get(number)?.id)))
            .collect();
        instances.sort_unstable();
        instances
    }

    /// The member that a request is from, if the group knows the member. O(1).
    #[inline]
    pub(in crate::group) fn check(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
    ) -> Result<u32, ClassicGroupError> {
        self.check_seat(self.find(member_id), member_id, instance_id)
    }

    /// The same for a member id whose seat is known, if it has one.
    #[inline]
    pub(in crate::group) fn check_seat(
        &self,
        seat: Option<u32>,
        member_id: &str,
        instance_id: Option<&str>,
    ) -> Result<u32, ClassicGroupError> {
        let member = seat.and_then(|seat| self.member(seat));
        let is_known = |member: &Member| member.instance_id.as_deref() == instance_id;
        let owner = match instance_id {
            None => None,
            Some(_) if member.is_some_and(is_known) => Some(member_id),
            Some(id) => self.owner(id),
        };
        validate_member(member_id, instance_id, owner, member.is_some())?;
        seat.ok_or(ClassicGroupError::UnknownMember)
    }

    /// The id of the static member with this instance id.
    fn owner(&self, instance_id: &str) -> Option<&str> {
        self.seats.get(self.find_instance(instance_id)?).map(|seat| &*seat.id)
    }

    /// Whether a member with these protocols can take part: one of them is listed by all members.
    /// O(protocols).
    pub(in crate::group) fn share_one_of(&self, protocols: &[GroupProtocol<'_>]) -> bool {
        protocols.iter().any(|protocol| self.is_shared(protocol.name))
    }

    /// Whether all members list a protocol. O(1).
    pub(in crate::group) fn is_shared(&self, protocol: &str) -> bool {
        self.protocols.is_listed_by(protocol, self.len())
    }

    /// Gives out an id, which is pending until a client joins with it.
    pub(in crate::group) fn give_out(&mut self, id: &Arc<str>, session_timeout_ms: i32) -> u32 {
        let number = self.take_seat(id, session_timeout_ms);
        self.pending.push(&mut self.seats, number);
        number
    }

    /// A seat with this id, in no order. The id may be pending, but not a member's.
    fn take_seat(&mut self, id: &Arc<str>, session_timeout_ms: i32) -> u32 {
        if let Some(number) = self.seats.find(id) {
            self.pending.remove(&mut self.seats, number);
            if let Some(seat) = self.seats.get_mut(number) {
                seat.session_timeout_ms = session_timeout_ms;
            }
            return number;
        }
        self.bytes += heap::allocation(id.len());
        let seat = MemberSlot {
            id: id.clone(),
            session: None,
            session_timeout_ms,
            before: NONE,
            after: NONE,
            member: None,
        };
        self.seats.find_or_insert(id, || seat)
    }

    /// Adds a member, which stands last; its id may be pending. O(protocols).
    pub(in crate::group) fn add(&mut self, id: &Arc<str>, join: &JoinGroup<'_>) -> u32 {
        let client = (join.client_id, join.client_host);
        let protocols = self.protocols.hold(join.protocols);
        let timeout_ms = join.rebalance_timeout();
        let instance_id = join.instance_id.map(Arc::from);
        let idle = Member::idle(instance_id, client, timeout_ms, protocols, Bytes::new());
        let member = Member { is_new: true, synced_assignment: None, ..idle };
        self.insert(id, join.session_timeout_ms, member)
    }

    /// Adds a member that was made elsewhere. O(protocols).
    pub(in crate::group) fn insert(
        &mut self,
        id: &Arc<str>,
        session_timeout_ms: i32,
        member: Member,
    ) -> u32 {
        self.protocols.add(&member.protocols);
        let number = self.take_seat(id, session_timeout_ms);
        self.seat_member(number, Box::new(member));
        number
    }

    /// Puts a member whose protocols are counted into a free seat.
    fn seat_member(&mut self, number: u32, member: Box<Member>) {
        if let Some(instance_id) = &member.instance_id {
            self.instances.insert(instance_id.clone(), number);
        }
        self.bytes += member.metadata_bytes();
        self.rebalance_timeouts.add(member.rebalance_timeout_ms);
        self.joining += usize::from(member.join.is_some());
        self.owing_sync += usize::from(member.owes_sync);
        if let Some(seat) = self.seats.get_mut(number) {
            seat.member = Some(member);
        }
        self.order.push(&mut self.seats, number);
    }

    /// Takes a member out of its seat. Its protocols stay counted.
    fn unseat(&mut self, number: u32) -> Option<Box<Member>> {
        let member = self.seats.get_mut(number)?.member.take()?;
        self.order.remove(&mut self.seats, number);
        if let Some(instance_id) = &member.instance_id {
            self.instances.remove(instance_id);
        }
        self.joining -= usize::from(member.join.is_some());
        self.owing_sync -= usize::from(member.owes_sync);
        self.bytes -= member.metadata_bytes();
        self.rebalance_timeouts.remove(&member.rebalance_timeout_ms);
        Some(member)
    }

    /// Forgets an id, and returns the member that had it. Its timer has to be cancelled before.
    pub(in crate::group) fn remove(&mut self, number: u32) -> Option<Box<Member>> {
        let member = self.unseat(number);
        match &member {
            Some(member) => self.protocols.remove(&member.protocols),
            None if self.seats.get(number).is_some() => {
                self.pending.remove(&mut self.seats, number);
            }
            None => {}
        }
        self.remove_seat(number);
        member
    }

    fn remove_seat(&mut self, number: u32) {
        self.bytes -= self.seats.remove(number).map_or(0, |seat| heap::allocation(seat.id.len()));
    }

    /// Gives a member another id, with which it stands last. Its former id is unknown from now on;
    /// the timer of that has to be cancelled before.
    pub(in crate::group) fn rename(&mut self, number: u32, id: &Arc<str>) -> Option<u32> {
        let session_timeout_ms = self.seats.get(number)?.session_timeout_ms;
        let member = self.unseat(number)?;
        self.remove_seat(number);
        let number = self.take_seat(id, session_timeout_ms);
        self.seat_member(number, member);
        Some(number)
    }

    /// Takes the metadata of a member's later request, which is parked. Returns the one that was
    /// parked. O(protocols).
    pub(in crate::group) fn update(
        &mut self,
        number: u32,
        join: &JoinGroup<'_>,
        parked: Awaiting,
    ) -> Option<Awaiting> {
        let Self { seats, protocols, joining, bytes, .. } = self;
        let seat = seats.get_mut(number)?;
        seat.session_timeout_ms = join.session_timeout_ms;
        let member = seat.member.as_deref_mut()?;
        member.synced_assignment = None;
        *bytes -= member.metadata_bytes();
        protocols.replace(&mut member.protocols, join.protocols);
        *bytes += member.metadata_bytes();
        let former = member.join.replace(parked);
        *joining += usize::from(former.is_none());
        if member.rebalance_timeout_ms != join.rebalance_timeout() {
            self.set_timeouts(number, (join.session_timeout_ms, join.rebalance_timeout()));
        }
        former
    }

    /// Gives a member protocols that it has had before, unless the others have none of them in
    /// common any more. O(protocols).
    ///
    /// Deviation: Kafka does not check that, and then no protocol can be selected.
    pub(in crate::group) fn restore_protocols(&mut self, number: u32, former: Vec<Protocol>) {
        let others = self.len().saturating_sub(1);
        let member = self.seats.get_mut(number).and_then(|seat| seat.member.as_deref_mut());
        if let Some(member) = member {
            self.protocols.remove(&member.protocols);
            if former.iter().any(|protocol| self.protocols.is_listed_by(&protocol.name, others)) {
                self.bytes -= member.metadata_bytes();
                member.protocols = former;
                self.bytes += member.metadata_bytes();
            }
            self.protocols.add(&member.protocols);
        }
    }

    /// Sets the timeouts of the session and of rebalances. Returns the former ones.
    pub(in crate::group) fn set_timeouts(
        &mut self,
        number: u32,
        (session_ms, rebalance_ms): (i32, i32),
    ) -> Option<(i32, i32)> {
        let seat = self.seats.get_mut(number)?;
        let former_session_ms = core::mem::replace(&mut seat.session_timeout_ms, session_ms);
        let member = seat.member.as_deref_mut()?;
        let former_ms = core::mem::replace(&mut member.rebalance_timeout_ms, rebalance_ms);
        if former_ms != rebalance_ms {
            self.rebalance_timeouts.remove(&former_ms);
            self.rebalance_timeouts.add(rebalance_ms);
        }
        Some((former_session_ms, former_ms))
    }

    /// How long members may take to join again: as long as the slowest of them wants.
    pub(in crate::group) fn rebalance_timeout_ms(&self) -> i32 {
        self.rebalance_timeouts.max().copied().unwrap_or_default()
    }

    /// Every id that was given out, with its seat.
    pub(in crate::group) fn each_seat(&mut self, mut each: impl FnMut(u32, &mut MemberSlot)) {
        self.seats.iter_mut().for_each(|(number, seat)| each(number, seat));
    }

    /// Parks a member's `JoinGroup`, or takes it. Returns the one that was parked.
    pub(in crate::group) fn set_join(
        &mut self,
        number: u32,
        join: Option<Awaiting>,
    ) -> Option<Awaiting> {
        let member = self.seats.get_mut(number)?.member.as_deref_mut()?;
        let former = core::mem::replace(&mut member.join, join);
        self.joining += usize::from(join.is_some());
        self.joining -= usize::from(former.is_some());
        former
    }

    /// A member is in the next generation, and has to sync. Returns its `JoinGroup`, if that is
    /// parked, and its id.
    pub(in crate::group) fn begin_generation(
        &mut self,
        number: u32,
    ) -> Option<(Awaiting, Arc<str>)> {
        let seat = self.seats.get_mut(number)?;
        let member = seat.member.as_deref_mut()?;
        member.is_new = false;
        self.owing_sync += usize::from(!core::mem::replace(&mut member.owes_sync, true));
        self.joining -= usize::from(member.join.is_some());
        Some((member.join.take()?, seat.id.clone()))
    }

    /// What the leader has assigned to a member counts from now on. Returns its `SyncGroup`, if
    /// that is parked.
    pub(in crate::group) fn begin_work(&mut self, number: u32) -> Option<Awaiting> {
        let member = self.member_mut(number)?;
        member.assignment = core::mem::take(&mut member.next_assignment);
        member.sync.take()
    }

    /// Parks a member's `SyncGroup`, or takes it. Returns the one that was parked.
    pub(in crate::group) fn set_sync(
        &mut self,
        number: u32,
        sync: Option<Awaiting>,
    ) -> Option<Awaiting> {
        let member = self.member_mut(number)?;
        core::mem::replace(&mut member.sync, sync)
    }

    /// Notes whether a member has yet to send the `SyncGroup` of this generation.
    pub(in crate::group) fn set_owes_sync(&mut self, number: u32, owes_sync: bool) {
        let member = self.seats.get_mut(number).and_then(|seat| seat.member.as_deref_mut());
        if let Some(member) = member {
            self.owing_sync += usize::from(owes_sync);
            self.owing_sync -= usize::from(member.owes_sync);
            member.owes_sync = owes_sync;
        }
    }
}

/// Whether a request is from a member of a classic group.
///
/// `owner` is the id of the member that has the request's instance id, if any member has it.
/// `is_member` is whether a member has the request's member id. Pending member ids are no members.
///
/// # Errors
/// [`ClassicGroupError::FencedInstance`] if another member has the instance id, else
/// [`ClassicGroupError::UnknownMember`].
pub fn validate_member(
    member_id: &str,
    instance_id: Option<&str>,
    owner: Option<&str>,
    is_member: bool,
) -> Result<(), ClassicGroupError> {
    if instance_id.is_some() {
        let owner = owner.ok_or(ClassicGroupError::UnknownMember)?;
        if owner != member_id {
            return Err(ClassicGroupError::FencedInstance);
        }
    }
    if is_member { Ok(()) } else { Err(ClassicGroupError::UnknownMember) }
}
