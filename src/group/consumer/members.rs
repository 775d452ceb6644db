//! Who a request is from, and what it changes of what the member has said.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::assignment::{CurrentAssignment, OwnedReport, find};
use super::group::{Change, ConsumerGroup, Member, MemberMetadata};
use super::records::sorted_topics;
use super::request::{ConsumerGroupError, ConsumerHeartbeat};
use crate::codec::SHORT_TEXT_MAX;
use crate::group::coordinator::{GroupCoordinator, GroupEnv};
use crate::group::name_order::compare_names;
use crate::request_id::RequestId;
use crate::topic::TopicName;

/// Who a request is from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::group) enum Sender {
    /// The member with this number.
    Member(u32),
    /// A member that the group does not know yet.
    New,
    /// A static member that comes back under a new id, in place of the one with this number.
    Replaces(u32),
}

/// What a request has changed of its member.
#[derive(Clone, Copy, Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub(in crate::group) struct Update {
    pub(in crate::group) member: u32,
    /// The request has added it to the group.
    pub(in crate::group) is_new: bool,
    /// Its topics or its regular expression are others than before.
    pub(in crate::group) has_new_subscription: bool,
    /// Nobody in the group had its regular expression.
    pub(in crate::group) has_new_expression: bool,
    /// The group needs a new assignment.
    pub(in crate::group) bumps: bool,
    pub(in crate::group) replaced: Replaced,
}

/// What was found when a static member took the place of its former self.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::group) struct Replaced {
    /// Its new id was another member of the group, which is gone now.
    takes_two_places: bool,
    /// Its former self had no target, as opposed to an empty one.
    lacked_target: bool,
}

impl Update {
    /// The member, if the empty target that was written for it stands for none.
    pub(in crate::group) fn without_target(&self) -> Option<u32> {
        self.replaced.lacked_target.then_some(self.member)
    }
}

impl ConsumerGroup {
    /// Finds out who a heartbeat is from.
    ///
    /// Deviation: a static member may join again under its own member id. Kafka responds with
    /// `UNRELEASED_INSTANCE_ID`, which is fatal, to a repeated join and to the join that it has
    /// asked for with `FENCED_MEMBER_EPOCH`.
    ///
    /// # Errors
    /// `Full`, `NoMember`, `Fenced`, `InstanceInUse`.
    pub(super) fn sender(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
        joins: bool,
        max_size: usize,
    ) -> Result<Sender, ConsumerGroupError> {
        let by_id = self.find(member_id);
        let by_instance = instance_id.and_then(|instance_id| self.find_instance(instance_id));
        self.check_size(by_id, by_instance, max_size)?;
        let by_id = by_id.map(Sender::Member);
        match (instance_id, by_instance) {
            (None, _) | (Some(_), None) if joins => Ok(by_id.unwrap_or(Sender::New)),
            (None, _) => by_id.ok_or(ConsumerGroupError::NoMember),
            (Some(_), None) => Err(ConsumerGroupError::NoMember),
            (Some(_), Some(owner)) if joins => {
                let may_replace = self
                    .member(owner)
                    .is_some_and(|owner| owner.is_away() || owner.metadata().classic.is_some());
                if may_replace {
                    Ok(Sender::Replaces(owner))
                } else if by_id == Some(Sender::Member(owner)) {
                    Ok(Sender::Member(owner))
                } else {
                    Err(ConsumerGroupError::InstanceInUse)
                }
            }
            (Some(_), Some(owner)) => match by_id {
                Some(Sender::Member(member)) if member == owner => Ok(Sender::Member(member)),
                _ => Err(ConsumerGroupError::Fenced),
            },
        }
    }

    /// Whether a request may be from a member, or the group has room for one more.
    ///
    /// # Errors
    /// `Full`.
    pub(in crate::group) const fn check_size(
        &self,
        by_id: Option<u32>,
        by_instance: Option<u32>,
        max_size: usize,
    ) -> Result<(), ConsumerGroupError> {
        if by_id.is_none() && by_instance.is_none() && self.len() >= max_size {
            return Err(ConsumerGroupError::Full { max_size });
        }
        Ok(())
    }

    /// Whether a member may go on from the epoch that it says. That may be a former one if the last answers were lost: then the client
    /// cannot own anything else than what it has been told.
    ///
    /// Deviation: the epoch before the present one stays valid until the member's epoch moves again.
    /// Kafka forgets it with the next heartbeat of a member that waits, and after two lost responses
    /// has the member drop all that it owns.
    ///
    /// # Errors
    /// `Epoch`.
    pub(super) fn check_epoch(
        &self,
        member: u32,
        received: i32,
        owned: Option<OwnedReport<'_>>,
    ) -> Result<(), ConsumerGroupError> {
        let Some(member) = self.member(member) else { return Err(ConsumerGroupError::NoMember) };
        let CurrentAssignment { epoch: current, former_epoch, .. } = *member.assignment();
        if received == 0 || received == current {
            return Ok(());
        }
        let is_former = received == former_epoch || Some(received) == member.earlier_epoch();
        let assigned = &member.assignment().assigned;
        let has_all = |&(topic, partitions): &(_, &[i32])| {
            let place = assigned.partition_point(|owned| owned.partition.topic_id < topic);
            let has_topic =
                { assigned.get(place) }.is_some_and(|owned| owned.partition.topic_id == topic);
            let mut partitions = partitions.iter();
            has_topic && partitions.all(|&partition| find(assigned, topic, partition).is_some())
        };
        if received < current && is_former && owned.is_some_and(|owned| owned.iter().all(has_all)) {
            return Ok(());
        }
        Err(ConsumerGroupError::Epoch { received, current })
    }
}

/// Whether a request says another text than the one that is known.
fn differs(known: Option<&str>, said: Option<&str>) -> bool {
    said.is_some_and(|said| Some(said) != known)
}

/// Whether these are other topics than a member has, which are in order.
fn are_others(known: &[TopicName], said: &[&str]) -> bool {
    let is_same = known.len() == said.len()
        && known.iter().zip(said).all(|(known, said)| known.as_str() == *said);
    if is_same {
        return false;
    }
    // A client may name them in any order, and more than once. Each has a bit; only more than 16,384 take memory.
    let (mut few, mut many, words) = ([0_u64; 256], Vec::new(), known.len().div_ceil(64));
    let is_said = few.get_mut(..words).unwrap_or_else(|| {
        many.resize(words, 0);
        &mut many
    });
    for name in said {
        let Ok(place) = known.binary_search_by(|known| compare_names(known, name)) else {
            return true;
        };
        if let Some(word) = is_said.get_mut(place / 64) {
            *word |= 1 << (place % 64);
        }
    }
    is_said.iter().map(|word| word.count_ones() as usize).sum::<usize>() < known.len()
}

impl MemberMetadata {
    /// Whether a request says nothing new about its client. Topics, expression and assignor are not compared.
    #[inline(always)]
    pub(super) fn has_client_of(&self, heartbeat: &ConsumerHeartbeat<'_>) -> bool {
        let timeout_ms = heartbeat.rebalance_timeout_ms;
        *self.client_id == *heartbeat.client_id
            && *self.client_host == *heartbeat.client_host
            && self.classic.is_none()
            && !differs(self.instance_id.as_deref(), heartbeat.instance_id)
            && !differs(self.rack_id.as_deref(), heartbeat.rack_id)
            && (timeout_ms == -1 || timeout_ms == self.rebalance_timeout_ms)
    }

    /// Whether Kafka can read its record. It takes no longer text in a value than in a key.
    fn fits_record(&self) -> bool {
        let texts = [&self.instance_id, &self.rack_id, &self.assignor];
        let protocols = self.classic.iter().flat_map(|classic| &classic.protocols);
        { texts.into_iter().filter_map(Option::as_deref) }
            .chain([&*self.client_id, &*self.client_host])
            .chain(self.topics.iter().map(TopicName::as_str))
            .chain(protocols.map(|protocol| &*protocol.name))
            .all(|text| text.len() <= SHORT_TEXT_MAX)
    }

    /// What the member has said with this request; `None` if that is what it had said before.
    pub(super) fn updated(&self, heartbeat: &ConsumerHeartbeat<'_>) -> Option<Self> {
        let ConsumerHeartbeat { instance_id, rack_id, assignor, rebalance_timeout_ms, .. } =
            *heartbeat;
        let expression = heartbeat.expression.map(|expression| expression.text);
        let topics = heartbeat.topics.filter(|topics| are_others(&self.topics, topics));
        let is_same = topics.is_none()
            && self.has_client_of(heartbeat)
            && !differs(self.expression.as_deref(), expression)
            && !differs(self.assignor.as_deref(), assignor);
        if is_same {
            return None;
        }
        let text = |said: Option<&str>, known: &Option<Box<str>>| {
            said.map(Box::from).or_else(|| known.clone())
        };
        Some(Self {
            instance_id: text(instance_id, &self.instance_id),
            rack_id: text(rack_id, &self.rack_id),
            client_id: heartbeat.client_id.into(),
            client_host: heartbeat.client_host.into(),
            topics: match topics {
                Some(topics) => {
                    sorted_topics(topics.iter().copied().map(TopicName::from).collect())
                }
                None => self.topics.clone(),
            },
            expression: text(expression, &self.expression),
            rebalance_timeout_ms: match rebalance_timeout_ms {
                -1 => self.rebalance_timeout_ms,
                timeout => timeout,
            },
            assignor: text(assignor, &self.assignor),
            classic: None,
        })
    }
}

impl GroupCoordinator {
    /// Takes over what a heartbeat says of its member, who is made or takes the place of another if need be.
    pub(super) fn update_member(
        &mut self,
        request: RequestId,
        number: u32,
        sender: Sender,
        member_id: &str,
        heartbeat: &ConsumerHeartbeat<'_>,
        env: &mut GroupEnv<'_>,
    ) -> Result<Update, ConsumerGroupError> {
        let replaced = match sender {
            Sender::Replaces(former) => self.replace_member(number, former, member_id),
            Sender::Member(_) | Sender::New => Replaced::default(),
        };
        let group = self.consumer_group(number).ok_or(ConsumerGroupError::NoGroup)?;
        let member = match sender {
            Sender::Member(member) => Some(member),
            Sender::New => None,
            Sender::Replaces(_) => group.find(member_id),
        };
        let entry = member.and_then(|member| group.member(member));
        let unknown;
        let before = if let Some(entry) = entry {
            entry.metadata()
        } else {
            unknown = MemberMetadata::new();
            &unknown
        };
        let metadata = before.updated(heartbeat);
        if let (Some(member), None, false) = (member, &metadata, replaced.takes_two_places)
            && group.used_expressions() == 0
        {
            return Ok(Update { member, replaced, ..Update::default() });
        }
        let compiles = heartbeat.expression.is_none_or(|expression| expression.compiles);
        let update = self.change_metadata(request, number, member_id, metadata, compiles, env)?;
        Ok(Update { bumps: update.bumps || replaced.takes_two_places, replaced, ..update })
    }

    /// Writes what a member has said, if that is new, and all that follows for the regular expressions of its group.
    pub(in crate::group) fn change_metadata(
        &mut self,
        request: RequestId,
        number: u32,
        member_id: &str,
        metadata: Option<MemberMetadata>,
        compiles: bool,
        env: &GroupEnv<'_>,
    ) -> Result<Update, ConsumerGroupError> {
        let no_group = ConsumerGroupError::NoGroup;
        let group = self.consumer_group(number).ok_or(no_group)?;
        let expressions = group.expressions_now();
        let mut update = Update::default();
        if let Some(metadata) = metadata {
            if !metadata.fits_record() {
                return Err(ConsumerGroupError::Failed);
            }
            let growth = group.metadata_growth(member_id, &metadata);
            self.quota().check(growth)?;
            update.is_new = growth.members > 0;
            let before = group.find(member_id).and_then(|member| group.member(member));
            let unknown = MemberMetadata::new();
            let before = before.map_or(&unknown, Member::metadata);
            let has_other_topics = before.topics != metadata.topics;
            let has_other_expression = before.expression != metadata.expression;
            let former_expression = before.expression().map(Box::<str>::from);
            let assignor = self.preferred_assignor(number);
            self.write(number, Change::Metadata(member_id, Some(Box::new(metadata))));
            update.has_new_subscription = has_other_topics || has_other_expression;
            update.bumps = has_other_topics || assignor != self.preferred_assignor(number);
            if has_other_expression {
                let change = self.follow_expression(
                    number,
                    member_id,
                    former_expression.as_deref(),
                    compiles,
                )?;
                update.has_new_expression = change.is_new;
                update.bumps |= change.has_other_topics;
            }
            self.follow_topics(number);
        }
        let group = self.consumer_group(number).ok_or(no_group)?;
        update.member = group.find(member_id).ok_or(ConsumerGroupError::NoMember)?;
        self.resolve_if_due(request, number, expressions, update.has_new_expression, env);
        Ok(update)
    }

    /// Puts a static member that comes back in the place of its former self, with all that it had.
    ///
    /// Deviation: if the new id was another member of the group, that one goes. Kafka makes one member of the two, with the target of
    /// the absent one. What the other had belongs to nobody until the next assignment.
    pub(in crate::group) fn replace_member(
        &mut self,
        number: u32,
        former: u32,
        member_id: &str,
    ) -> Replaced {
        let Some(group) = self.consumer_group(number) else { return Replaced::default() };
        let Some(entry) = group.member(former) else { return Replaced::default() };
        let former_id = Box::<str>::from(entry.id());
        let metadata = entry.metadata().clone();
        let target = entry.target_record().cloned();
        let lacked_target = target.is_none();
        let assignment =
            CurrentAssignment { epoch: 0, former_epoch: 0, ..entry.assignment().clone() };
        let other = group.find(member_id).filter(|&other| other != former);
        if let Some(other) = other {
            let expression = group.member(other).and_then(|other| other.metadata().expression());
            let expression = expression.map(Box::<str>::from);
            // Its timers go with it, and come back with it if the request is refused.
            self.bury_member(number, member_id);
            self.bury_unused_expressions(number, expression);
        }
        self.bury_member(number, &former_id);
        self.write(number, Change::Metadata(member_id, Some(Box::new(metadata))));
        self.write(number, Change::Target(member_id, Some(target.unwrap_or_default())));
        self.write(number, Change::Assignment(member_id, Some(assignment)));
        Replaced { takes_two_places: other.is_some(), lacked_target }
    }

    /// Writes that a member is gone.
    pub(super) fn bury_member(&mut self, number: u32, member_id: &str) {
        self.write(number, Change::Assignment(member_id, None));
        self.write(number, Change::Target(member_id, None));
        self.write(number, Change::Metadata(member_id, None));
    }
}
