//! Reading committed offsets.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::error::OffsetsError;
use super::pages::Slot;
use super::request::{FetchOffsets, FetchedOffset, FetchedOffsets, OffsetToFetch, is_same};
use super::store::{Key, OffsetStore};
use super::view::{ClassicState, GroupView};
use crate::metadata::{MetadataImage, TopicView};
use crate::topic::TopicId;

impl OffsetStore {
    /// The offsets of a group: what is replicated, or, with `require_stable`, what is written and
    /// not subject to an open transaction. O(partitions) of the request, or of the group. `image`
    /// has the topic ids for a fetch of all.
    ///
    /// # Errors
    /// [`OffsetsError`], if the member that asks is not the group's, or not at its epoch.
    pub(in crate::group) fn fetch(
        &self,
        fetch: &FetchOffsets<'_>,
        group: Option<&GroupView<'_>>,
        image: Option<&dyn MetadataImage>,
    ) -> Result<FetchedOffsets, OffsetsError> {
        let has_offsets = may_fetch(group, fetch.member_id, fetch.epoch)?;
        let group = self.groups.find(fetch.group_id.as_bytes()).filter(|_| has_offsets);
        let is_stable = fetch.require_stable;
        let Some(partitions) = fetch.partitions else {
            let all = group.map(|group| self.fetch_all(group, is_stable, image));
            return Ok(FetchedOffsets::All(all.unwrap_or_default()));
        };
        let mut last: Option<(&str, Option<u32>)> = None;
        let fetched = partitions.iter().map(|asked| {
            let topic = match last {
                Some((name, topic)) if is_same(name, asked.topic) => topic,
                _ => self.find_topic(asked.topic.into()),
            };
            last = Some((asked.topic, topic));
            let key = group.zip(topic).map(|(group, topic)| {
                let partition = asked.partition;
                Key { group, topic, partition }
            });
            key.map_or(FetchedOffset::None, |key| self.fetch_one(key, asked, is_stable))
        });
        Ok(FetchedOffsets::Asked(fetched.collect()))
    }

    fn fetch_one(&self, key: Key, asked: &OffsetToFetch<'_>, is_stable: bool) -> FetchedOffset {
        if is_stable && self.is_open(key) {
            return FetchedOffset::Unstable;
        }
        let group = self.groups.get(key.group);
        let place = group.and_then(|group| group.pages.get(key.topic, key.partition));
        let slot = place.and_then(|slot| self.visible(key, slot, is_stable));
        let slot = slot.filter(|slot| self.is_of_topic(slot, asked.topic_id));
        slot.map_or(FetchedOffset::None, |slot| self.fetched(slot))
    }

    /// Whether an offset may be of the topic with this id, and not of a deleted one of its name.
    fn is_of_topic(&self, slot: &Slot, topic_id: TopicId) -> bool {
        let stored =
            self.offset_metadata.get(slot.detail).map(|it| it.topic_id).unwrap_or_default();
        stored.is_zero() || topic_id.is_zero() || stored == topic_id
    }

    /// All partitions that have an offset.
    ///
    /// Deviation: Kafka leaves out those for which an open transaction has written the first one,
    /// and the client takes them for new. It also lists offsets of a deleted topic under a new
    /// topic of the same name.
    fn fetch_all(
        &self,
        group: u32,
        is_stable: bool,
        image: Option<&dyn MetadataImage>,
    ) -> Vec<(Box<str>, i32, FetchedOffset)> {
        let mut found = Vec::new();
        let mut put = |key: Key, offset| {
            let topic = self.topic_name(key.topic).to_str_lossy().into();
            found.push((topic, key.partition, offset));
        };
        let mut last = None;
        for (topic, slot) in self.groups.get(group).into_iter().flat_map(|it| it.pages.iter()) {
            let key = Key { group, topic, partition: slot.partition };
            if is_stable && self.is_open(key) {
                continue;
            }
            let topic_id = match last {
                Some((key, id)) if key == topic => id,
                _ => {
                    let name = self.topic_name(topic).as_str();
                    let view = image.zip(name).and_then(|(image, name)| image.topic_by_name(name));
                    last.insert((topic, view.map(TopicView::id).unwrap_or_default())).1
                }
            };
            let visible = self.visible(key, slot, is_stable);
            if let Some(slot) = visible.filter(|slot| self.is_of_topic(slot, topic_id)) {
                put(key, self.fetched(slot));
            }
        }
        if is_stable {
            self.open_of(group).for_each(|key| put(key, FetchedOffset::Unstable));
        }
        found.sort_by(|(topic, partition, _), (other_topic, other, _)| {
            (topic, partition).cmp(&(other_topic, other))
        });
        found
    }

    fn visible<'a>(&'a self, key: Key, slot: &'a Slot, is_stable: bool) -> Option<&'a Slot> {
        if is_stable {
            Some(slot).filter(|slot| !slot.is_gone())
        } else {
            self.replicated(key, slot)
        }
    }

    fn fetched(&self, slot: &Slot) -> FetchedOffset {
        let metadata = self.offset_metadata.get(slot.detail).map(|detail| &*detail.metadata);
        FetchedOffset::Committed {
            offset: slot.offset,
            leader_epoch: Some(slot.leader_epoch).filter(|&epoch| epoch != -1),
            metadata: match metadata {
                // As most are.
                None | Some([]) => Box::default(),
                Some(metadata) => alloc::string::String::from_utf8_lossy(metadata).into(),
            },
        }
    }
}

/// Whether a client may read the offsets of a group; `false` if the group has none, whatever is
/// kept.
fn may_fetch(
    group: Option<&GroupView<'_>>,
    member_id: Option<&str>,
    epoch: i32,
) -> Result<bool, OffsetsError> {
    match group {
        None => Ok(true),
        Some(GroupView::Share) => Ok(false),
        Some(GroupView::Classic(group)) => Ok(group.state != ClassicState::Dead),
        Some(GroupView::Consumer(_)) if member_id.is_none() && epoch < 0 => Ok(true),
        Some(GroupView::Consumer(group)) => {
            let member = group.member.ok_or(OffsetsError::UnknownMember)?;
            let (received, current) = (epoch, member.epoch);
            match member.is_classic {
                _ if received == current => Ok(true),
                true => Err(OffsetsError::Generation { received, current }),
                false => Err(OffsetsError::StaleEpoch { received, current }),
            }
        }
    }
}
