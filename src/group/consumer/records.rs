//! The records of consumer groups, from and to the changes that they make.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;

use super::assignment::{CurrentAssignment, OwnedPartition};
use super::group::{ClassicMetadata, Consumer, ConsumerRecord, MemberMetadata, Resolution};
use crate::group::classic::Protocol;
use crate::group::modern::{Change, MemberState};
use crate::group::name_order::compare_names;
use crate::group::runtime::Records;
use crate::group::shared_list::SharedList;
use crate::group::topic_hash::MetadataHash;
use crate::group_record::{
    AssignedPartitions, ClassicMemberMetadata, ClassicProtocol,
    ConsumerGroupCurrentMemberAssignmentValue, ConsumerGroupMemberMetadataValue,
    ConsumerGroupMetadataValue, ConsumerGroupRegularExpressionValue,
    ConsumerGroupTargetAssignmentMemberValue, ConsumerGroupTargetAssignmentMetadataValue,
    GroupRecord, GroupRecordError, List, Text, TextTooLong,
};
use crate::topic::{TopicIdPartition, TopicName};

impl<'a> Change<'a, Consumer> {
    /// The change that a record of a consumer group makes; `None` for a record of another kind.
    ///
    /// # Errors
    /// [`GroupRecordError::Text`], if an id or regex is not UTF-8: no client can name it.
    pub(in crate::group) fn of(record: &GroupRecord<'a>) -> Result<Option<Self>, GroupRecordError> {
        let id = |text: &Text<'a>| text.as_str().ok_or(GroupRecordError::Text);
        Ok(Some(match record {
            GroupRecord::ConsumerGroupMetadata { value, .. } => {
                let epoch = |value: &ConsumerGroupMetadataValue| {
                    (value.epoch, MetadataHash::from_i64(value.metadata_hash))
                };
                Self::Group(ConsumerRecord::Epoch(value.as_ref().map(epoch)))
            }
            GroupRecord::ConsumerGroupPartitionMetadata { is_present, .. } => {
                Self::Group(ConsumerRecord::Legacy(*is_present))
            }
            GroupRecord::ConsumerGroupTargetAssignmentMetadata { value, .. } => {
                Self::Assigned(value.as_ref().map(|value| (value.epoch, value.time)))
            }
            GroupRecord::ConsumerGroupRegularExpression { regex, value, .. } => {
                let resolution = |value: &ConsumerGroupRegularExpressionValue<'_>| Resolution {
                    topics: topics(&value.topics),
                    version: value.version,
                    time: value.time,
                };
                Self::Group(ConsumerRecord::Regex(
                    id(regex)?.into(),
                    value.as_ref().map(resolution),
                ))
            }
            GroupRecord::ConsumerGroupMemberMetadata { member_id, value, .. } => Self::Metadata(
                id(member_id)?,
                value.as_ref().map(MemberMetadata::read).map(Box::new),
            ),
            GroupRecord::ConsumerGroupTargetAssignmentMember { member_id, value, .. } => {
                let target = |value: &ConsumerGroupTargetAssignmentMemberValue<'_>| {
                    let owned = partitions(&value.partitions, 0);
                    owned.iter().map(|owned| owned.partition).collect()
                };
                Self::Target(id(member_id)?, value.as_ref().map(target))
            }
            GroupRecord::ConsumerGroupCurrentMemberAssignment { member_id, value, .. } => {
                let assignment = |value: &ConsumerGroupCurrentMemberAssignmentValue<'_>| {
                    let since = value.epoch.max(0);
                    CurrentAssignment {
                        state: MemberState::from_number(value.state),
                        epoch: value.epoch,
                        former_epoch: value.former_epoch,
                        assigned: partitions(&value.assigned, since),
                        pending: partitions(&value.revoking, since),
                    }
                };
                Self::Assignment(id(member_id)?, value.as_ref().map(assignment))
            }
            _ => return Ok(None),
        }))
    }

    pub(super) fn put_record(
        &self,
        group_id: &str,
        records: &mut Records,
    ) -> Result<(), TextTooLong> {
        let group_id = Text::from(group_id);
        match self {
            Self::Group(ConsumerRecord::Epoch(change)) => {
                let value = change.map(|(epoch, hash)| ConsumerGroupMetadataValue {
                    epoch,
                    metadata_hash: hash.as_i64(),
                });
                records.put_record(&GroupRecord::ConsumerGroupMetadata { group_id, value })
            }
            &Self::Group(ConsumerRecord::Legacy(is_present)) => records
                .put_record(&GroupRecord::ConsumerGroupPartitionMetadata { group_id, is_present }),
            Self::Assigned(change) => {
                let value = change.map(|(epoch, time)| {
                    ConsumerGroupTargetAssignmentMetadataValue { epoch, time }
                });
                records.put_record(&GroupRecord::ConsumerGroupTargetAssignmentMetadata {
                    group_id,
                    value,
                })
            }
            Self::Group(ConsumerRecord::Regex(regex, resolution)) => {
                let topics = resolution.iter().flat_map(|resolution| &resolution.topics);
                let topics: Vec<Text<'_>> = topics.map(|topic| topic.as_str().into()).collect();
                let value = resolution.as_ref().map(|resolution| {
                    let (version, time) = (resolution.version, resolution.time);
                    ConsumerGroupRegularExpressionValue { topics: (&*topics).into(), version, time }
                });
                let regex = (&**regex).into();
                records.put_record(&GroupRecord::ConsumerGroupRegularExpression {
                    group_id,
                    regex,
                    value,
                })
            }
            &Self::Metadata(member_id, ref metadata) => {
                let mut add = |value: Option<ConsumerGroupMemberMetadataValue<'_>>| {
                    let member_id = member_id.into();
                    records.put_record(&GroupRecord::ConsumerGroupMemberMetadata {
                        group_id,
                        member_id,
                        value,
                    })
                };
                match metadata {
                    Some(metadata) => metadata.with_value(|value| add(Some(value))),
                    None => add(None),
                }
            }
            &Self::Target(member_id, ref target) => {
                let partitions = target.as_deref().unwrap_or_default();
                let numbers = numbers(partitions, |it| it.partition);
                let topics = by_topic(partitions, &numbers, &[], |it| *it);
                let value = target.as_ref().map(|_| ConsumerGroupTargetAssignmentMemberValue {
                    partitions: (&*topics).into(),
                });
                let member_id = member_id.into();
                records.put_record(&GroupRecord::ConsumerGroupTargetAssignmentMember {
                    group_id,
                    member_id,
                    value,
                })
            }
            &Self::Assignment(member_id, ref assignment) => {
                let member_id = member_id.into();
                let Some(member) = assignment else {
                    let value = None;
                    return records.put_record(
                        &GroupRecord::ConsumerGroupCurrentMemberAssignment {
                            group_id,
                            member_id,
                            value,
                        },
                    );
                };
                let lists = [&member.assigned, &member.pending].map(|owned| {
                    let partitions = numbers(owned, |owned| owned.partition.partition);
                    (owned, partitions, numbers(owned, |owned| owned.epoch))
                });
                let [assigned, revoking] = lists.each_ref().map(|(owned, partitions, epochs)| {
                    by_topic(owned, partitions, epochs, |owned| owned.partition)
                });
                let value = Some(ConsumerGroupCurrentMemberAssignmentValue {
                    epoch: member.epoch,
                    former_epoch: member.former_epoch,
                    state: member.state.number(),
                    assigned: (&*assigned).into(),
                    revoking: (&*revoking).into(),
                });
                records.put_record(&GroupRecord::ConsumerGroupCurrentMemberAssignment {
                    group_id,
                    member_id,
                    value,
                })
            }
        }
    }
}

impl MemberMetadata {
    fn read(value: &ConsumerGroupMemberMetadataValue<'_>) -> Self {
        let text = |text: Text<'_>| Box::from(&*text.to_str_lossy());
        let classic = |classic: &ClassicMemberMetadata<'_>| {
            let protocols = classic.protocols.iter();
            let protocols = protocols.map(|protocol| Protocol {
                name: (&*protocol.name.to_str_lossy()).into(),
                metadata: Bytes::copy_from_slice(protocol.metadata),
            });
            let session_timeout_ms = classic.session_timeout_ms;
            Arc::new(ClassicMetadata { session_timeout_ms, protocols: protocols.collect() })
        };
        Self {
            instance_id: value.instance_id.map(text),
            rack_id: value.rack_id.map(text),
            client_id: (*value.client_id.to_str_lossy()).into(),
            client_host: (*value.client_host.to_str_lossy()).into(),
            topics: topics(&value.topics),
            regex: value.regex.map(text),
            rebalance_timeout_ms: value.rebalance_timeout_ms,
            assignor: value.assignor.map(text),
            classic: value.classic.as_ref().map(classic),
        }
    }

    fn with_value<T>(&self, put: impl FnOnce(ConsumerGroupMemberMetadataValue<'_>) -> T) -> T {
        let topics: Vec<Text<'_>> = self.topics.iter().map(|topic| topic.as_str().into()).collect();
        let protocols = self.classic.iter().flat_map(|classic| &classic.protocols);
        let protocols: Vec<ClassicProtocol<'_>> = protocols
            .map(|protocol| ClassicProtocol {
                name: (&*protocol.name).into(),
                metadata: &protocol.metadata,
            })
            .collect();
        put(ConsumerGroupMemberMetadataValue {
            instance_id: self.instance_id.as_deref().map(Text::from),
            rack_id: self.rack_id.as_deref().map(Text::from),
            client_id: (&*self.client_id).into(),
            client_host: (&*self.client_host).into(),
            topics: (&*topics).into(),
            regex: self.regex.as_deref().map(Text::from),
            rebalance_timeout_ms: self.rebalance_timeout_ms,
            assignor: self.assignor.as_deref().map(Text::from),
            classic: self.classic.as_ref().map(|classic| ClassicMemberMetadata {
                session_timeout_ms: classic.session_timeout_ms,
                protocols: (&*protocols).into(),
            }),
        })
    }
}

/// Topics as a member has them, whatever their order in the record.
fn topics(names: &List<'_, Text<'_>>) -> SharedList<TopicName> {
    sorted_topics(names.iter().map(|name| TopicName::from(&*name.to_str_lossy())).collect())
}

/// Topics in the order of their UTF-16, each once.
pub(in crate::group) fn sorted_topics(mut topics: Vec<TopicName>) -> SharedList<TopicName> {
    topics.sort_unstable_by(|one, other| compare_names(one, other));
    topics.dedup();
    topics.into()
}

/// Partitions as a member has them. `since` is the epoch for those whose record lacks it.
fn partitions(topics: &List<'_, AssignedPartitions<'_>>, since: i32) -> SharedList<OwnedPartition> {
    let mut owned: Vec<OwnedPartition> = Vec::new();
    for topic in topics {
        let has_epochs = topic.epochs.len() == topic.partitions.len();
        let mut epochs = topic.epochs.iter().filter(|_| has_epochs);
        owned.extend(topic.partitions.iter().map(|partition| OwnedPartition {
            partition: TopicIdPartition::new(topic.topic_id, partition),
            epoch: epochs.next().unwrap_or(since),
        }));
    }
    owned.sort_unstable();
    owned.dedup_by_key(|owned| owned.partition);
    owned.into()
}

fn numbers<T>(owned: &[T], number: fn(&T) -> i32) -> Vec<i32> {
    owned.iter().map(number).collect()
}

/// Partitions that are in order, with their indexes and epochs, topic by topic.
fn by_topic<'n, T>(
    owned: &[T],
    numbers: &'n [i32],
    epochs: &'n [i32],
    partition: fn(&T) -> TopicIdPartition,
) -> Vec<AssignedPartitions<'n>> {
    let mut start = 0;
    let topics = owned.chunk_by(|one, next| partition(one).topic_id == partition(next).topic_id);
    let topics = topics.filter_map(|topic| {
        let range = start..start + topic.len();
        start = range.end;
        Some(AssignedPartitions {
            topic_id: partition(topic.first()?).topic_id,
            partitions: numbers.get(range.clone())?.into(),
            epochs: epochs.get(range).unwrap_or_default().into(),
        })
    });
    topics.collect()
}
