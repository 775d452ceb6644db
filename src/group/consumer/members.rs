//! Which member a request is from, and what it changes in that member's metadata.

use alloc::boxed::Box;
use alloc::vec::Vec;
use tracing::info;

use super::assignment::{CurrentAssignment, OwnedReport, find};
use super::group::{Change, ConsumerGroup, Member, MemberKey, MemberMetadata};
use super::handle::ConsumerGroupMut;
use super::records::sorted_topics;
use super::request::{ConsumerGroupError, ConsumerHeartbeat};
use crate::codec::SHORT_TEXT_MAX;
use crate::group::limits::Usage;
use crate::group::name_order::compare_names;
use crate::request_id::RequestId;
use crate::topic::TopicName;

/// The member that a request is from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::group) enum Sender {
    Member(MemberKey),
    /// A member that the group does not know yet.
    New,
    /// A static member that rejoins, and replaces this one.
    Replaces(MemberKey),
}

/// What a request has changed in its member.
#[derive(Clone, Copy, Debug)]
pub(in crate::group) struct Update {
    pub(in crate::group) member: MemberKey,
    /// The request has added it to the group.
    pub(super) is_new: bool,
    /// Its topics or its regex have changed.
    pub(in crate::group) has_new_subscription: bool,
    /// The reason for a new group epoch, if there is one.
    pub(in crate::group) bump: Option<&'static str>,
    /// It replaces a member without a target, so the empty target that it was given stands for
    /// none.
    pub(super) lacks_target: bool,
}

impl ConsumerGroup {
    /// Finds the member that a heartbeat is from.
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
        by_id: Option<MemberKey>,
        by_instance: Option<MemberKey>,
        max_size: usize,
    ) -> Result<(), ConsumerGroupError> {
        if by_id.is_none() && by_instance.is_none() && self.len() >= max_size {
            return Err(ConsumerGroupError::Full { max_size });
        }
        Ok(())
    }

    /// Whether a member may go on from the epoch of its request. That may be a former one if the
    /// last responses were lost: then the client cannot own anything but its assigned partitions.
    ///
    /// Deviation: the epoch before the present one stays valid until the member's epoch moves
    /// again. Kafka forgets it with the next heartbeat of a member that waits, and after two lost
    /// responses has the member drop all that it owns.
    ///
    /// # Errors
    /// `Epoch`.
    pub(super) fn check_epoch(
        &self,
        member: MemberKey,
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

/// Whether a request has a value, and another one than the member.
fn differs(known: Option<&str>, sent: Option<&str>) -> bool {
    sent.is_some_and(|sent| Some(sent) != known)
}

/// Whether a request names other topics than the member's sorted ones. It may name them in any
/// order, and more than once. Allocates only for more than 16,384 topics that are out of order.
fn are_others(known: &[TopicName], sent: &[&str]) -> bool {
    if known.iter().map(TopicName::as_str).eq(sent.iter().copied()) {
        return false;
    }
    let (mut few, mut many) = ([false; 16_384], Vec::new());
    let is_sent = few.get_mut(..known.len()).unwrap_or_else(|| {
        many.resize(known.len(), false);
        &mut many
    });
    for name in sent {
        let index = known.binary_search_by(|known| compare_names(known, name));
        let Some(is_sent) = index.ok().and_then(|index| is_sent.get_mut(index)) else {
            return true;
        };
        *is_sent = true;
    }
    is_sent.contains(&false)
}

impl MemberMetadata {
    /// Whether Kafka can read its record. It takes no longer string in a value than in a key.
    fn fits_record(&self) -> bool {
        let texts = [&self.instance_id, &self.rack_id, &self.assignor];
        let protocols = self.classic.iter().flat_map(|classic| &classic.protocols);
        { texts.into_iter().filter_map(Option::as_deref) }
            .chain([&*self.client_id, &*self.client_host])
            .chain(self.topics.iter().map(TopicName::as_str))
            .chain(protocols.map(|protocol| &*protocol.name))
            .all(|text| text.len() <= SHORT_TEXT_MAX)
    }

    /// The metadata after this request; `None` if it is unchanged.
    pub(super) fn updated(&self, heartbeat: &ConsumerHeartbeat<'_>) -> Option<Self> {
        let ConsumerHeartbeat { instance_id, rack_id, assignor, rebalance_timeout_ms, .. } =
            *heartbeat;
        let expression = heartbeat.expression.map(|expression| expression.text);
        let topics = heartbeat.topics.filter(|topics| are_others(&self.topics, topics));
        let is_same = topics.is_none()
            && *self.client_id == *heartbeat.client_id
            && *self.client_host == *heartbeat.client_host
            && self.classic.is_none()
            && !differs(self.instance_id.as_deref(), instance_id)
            && !differs(self.rack_id.as_deref(), rack_id)
            && [-1, self.rebalance_timeout_ms].contains(&rebalance_timeout_ms)
            && !differs(self.expression.as_deref(), expression)
            && !differs(self.assignor.as_deref(), assignor);
        if is_same {
            return None;
        }
        let text = |sent: Option<&str>, known: &Option<Box<str>>| {
            sent.map(Box::from).or_else(|| known.clone())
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

impl ConsumerGroupMut<'_> {
    /// Applies the fields of a heartbeat to its member, which is created or replaced if need be.
    pub(super) fn update_member(
        &mut self,
        request: RequestId,
        sender: Sender,
        member_id: &str,
        heartbeat: &ConsumerHeartbeat<'_>,
    ) -> Result<Update, ConsumerGroupError> {
        let compiles = heartbeat.expression.is_none_or(|regex| regex.compiles);
        self.update_metadata(request, sender, member_id, compiles, |before| match before {
            Some(before) => before.updated(heartbeat),
            None => MemberMetadata::new().updated(heartbeat),
        })
    }

    /// Replaces a static member that rejoins, and writes what `updated` makes of the member's
    /// metadata unless that is `None`. Asks for a resolution of the group's regexes if one is due.
    pub(in crate::group) fn update_metadata(
        &mut self,
        request: RequestId,
        sender: Sender,
        member_id: &str,
        compiles: bool,
        updated: impl FnOnce(Option<&MemberMetadata>) -> Option<MemberMetadata>,
    ) -> Result<Update, ConsumerGroupError> {
        let (key, lacks_target, mut bump) = match sender {
            Sender::Member(key) => (Some(key), false, None),
            Sender::New => (None, false, None),
            Sender::Replaces(former) => {
                let member = self.group.member(former).ok_or(ConsumerGroupError::NoMember)?;
                let lacks_target = member.target_record().is_none();
                let growth = member_id.len().saturating_sub(member.id().len());
                self.quota().check(Usage::bytes(growth))?;
                let bump = self.replace_member(former, member_id).then_some("member replaced");
                (self.group.find(member_id), lacks_target, bump)
            }
        };
        let mut regexes = self.group.regexes();
        let before = key.and_then(|key| self.group.member(key)).map(Member::metadata);
        let mut has_new_subscription = false;
        if let Some(metadata) = updated(before) {
            if !metadata.fits_record() {
                return Err(ConsumerGroupError::Failed);
            }
            self.quota().check(self.group.metadata_growth(member_id, &metadata))?;
            let blank = MemberMetadata::new();
            let before = before.unwrap_or(&blank);
            let has_other_topics = before.topics != metadata.topics;
            let regex_change = (before.expression != metadata.expression)
                .then(|| [before, &metadata].map(|it| it.expression().map(Box::<str>::from)));
            has_new_subscription = has_other_topics || regex_change.is_some();
            let assignor = self.config.consumer.preferred_index(self.group);
            self.write(Change::Metadata(member_id, Some(Box::new(metadata))));
            if assignor != self.config.consumer.preferred_index(self.group) {
                bump = Some("assignor changed");
            }
            let mut has_other_matches = false;
            if let Some([former, regex]) = regex_change {
                (regexes.has_new, has_other_matches) =
                    self.change_regex(former.as_deref(), regex.as_deref(), compiles)?;
            }
            if has_other_topics || has_other_matches {
                bump = Some(if key.is_some() { "subscription changed" } else { "member joined" });
            }
            self.sync_subscription();
        }
        let member = key.or_else(|| self.group.find(member_id));
        let member = member.ok_or(ConsumerGroupError::NoMember)?;
        if self.resolve_if_due(request, regexes) && self.group.has_stale_target(self.image, true) {
            bump = bump.or(Some("regex cannot be resolved"));
        }
        Ok(Update { member, is_new: key.is_none(), has_new_subscription, bump, lacks_target })
    }

    /// Gives a static member that rejoins all that its former id had. Returns whether its new id
    /// belonged to another member.
    ///
    /// Deviation: that other member is removed. Kafka merges the two and keeps the static member's
    /// target, so the other's partitions have no consumer until the next assignment.
    fn replace_member(&mut self, former: MemberKey, member_id: &str) -> bool {
        let Some(member) = self.group.member(former) else { return false };
        let former_id = Box::<str>::from(member.id());
        let metadata = member.metadata().clone();
        let target = member.target_record().cloned().unwrap_or_default();
        let assignment =
            CurrentAssignment { epoch: 0, former_epoch: 0, ..member.assignment().clone() };
        info!(group = self.id, member = member_id, former = &*former_id, "static member replaced");
        let other = self.group.find(member_id).filter(|&other| other != former);
        if let Some(other) = other.and_then(|other| self.group.member(other)) {
            let regex = other.metadata().expression().map(Box::<str>::from);
            // Its timers go with it, and come back with it in a rollback.
            self.delete_member(member_id);
            self.delete_unused_regexes(regex);
        }
        self.delete_member(&former_id);
        self.write(Change::Metadata(member_id, Some(Box::new(metadata))));
        self.write(Change::Target(member_id, Some(target)));
        self.write(Change::Assignment(member_id, Some(assignment)));
        other.is_some()
    }

    /// Writes the tombstones of a member.
    pub(super) fn delete_member(&mut self, member_id: &str) {
        self.write(Change::Assignment(member_id, None));
        self.write(Change::Target(member_id, None));
        self.write(Change::Metadata(member_id, None));
    }
}
