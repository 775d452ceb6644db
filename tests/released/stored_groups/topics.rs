//! The topics of a broker that has no metadata log: a `ClusterImage`, and a [`Store`] of its own.
//!
//! A broker that has its own metadata replaces this file. It implements [`Image`] for its type, and
//! passes `Host::image_changed` each new image with the result of `ImageChanges::new`. The layout of
//! the rows belongs to this example, and is no promised format.

use super::host::Image;
use super::store::{Changes, Store, WriteError};
use kafka_coordination::metadata::{
    ClusterImage, ImageChanges, ImageDelta, MetadataImage, TopicView,
};
use kafka_coordination::{ErrorCode, TopicId, TopicName};
use std::io;

/// Each partition is on the only broker.
const REPLICAS: &[i32] = &[1];
const MAX_TOPICS: usize = 1000;
const MAX_PARTITIONS: i32 = 1000;
/// The key of the image's offset. Each other key is a topic's name, with its id and partition count.
const OFFSET_KEY: &[u8] = b"";

impl Image for ClusterImage {
    fn topics(&self) -> impl Iterator<Item = TopicView<'_>> {
        self.topics()
    }
}

#[derive(Clone, Copy)]
pub(crate) enum Change {
    /// The id must never have been used before.
    Create {
        id: TopicId,
        partitions: i32,
    },
    Grow {
        partitions: i32,
    },
    Delete,
}

pub(crate) struct Topics<S> {
    store: S,
    image: ClusterImage,
}

impl<S: Store> Topics<S> {
    pub(crate) fn load(mut store: S) -> io::Result<Self> {
        let damaged = || io::Error::other("a row is damaged");
        let mut rows = store.load()?;
        let offset = rows.remove(OFFSET_KEY).map_or(Ok([0; 8]), TryInto::try_into);
        let mut delta = ImageDelta::new(i64::from_be_bytes(offset.map_err(|_| damaged())?));
        for (name, row) in &rows {
            let (id, count) = row.split_first_chunk().ok_or_else(damaged)?;
            let id = TopicId::from_bytes(*id);
            let count = count.try_into().map(i32::from_be_bytes).ok();
            delta.create_topic(id, str::from_utf8(name).map_err(|_| damaged())?);
            for partition in 0..count.filter(|it| *it <= MAX_PARTITIONS).ok_or_else(damaged)? {
                delta.add_partition(id, partition, REPLICAS);
            }
        }
        let mut image = ClusterImage::new();
        image.apply(&delta).map_err(io::Error::other)?;
        Ok(Self { store, image })
    }

    pub(crate) fn image(&self) -> ClusterImage {
        self.image.clone()
    }

    /// Stores a change, and then makes it in the image. Returns the client's error if nothing changed.
    ///
    /// # Errors
    /// The outcome is unknown. Stop the broker: its next start reads what the store has.
    pub(crate) fn change(
        &mut self,
        name: &str,
        change: Change,
    ) -> io::Result<Result<ImageChanges, ErrorCode>> {
        let (delta, changes) = match self.prepare(name, change) {
            Ok(prepared) => prepared,
            Err(code) => return Ok(Err(code)),
        };
        // A change that the image refuses must not be stored, or no later load would succeed.
        let mut image = self.image();
        let Ok(applied) = image.apply(&delta) else { return Ok(Err(ErrorCode::InvalidRequest)) };
        match self.store.write(&changes) {
            Ok(()) => {
                self.image = image;
                Ok(Ok(applied))
            }
            Err(WriteError::NotStored(error)) => {
                tracing::warn!(%error, "a write of the topics has failed");
                Ok(Err(ErrorCode::KafkaStorageError))
            }
            Err(WriteError::Unknown(error)) => Err(error),
        }
    }

    fn prepare(&self, name: &str, change: Change) -> Result<(ImageDelta, Changes), ErrorCode> {
        TopicName::validate(name).map_err(|error| error.code())?;
        // The offset is stored with each change, so that it also rises across restarts.
        let offset = self.image.offset().saturating_add(1);
        let mut delta = ImageDelta::new(offset);
        let mut changes = Changes::from([(OFFSET_KEY.into(), Some(offset.to_be_bytes().into()))]);
        let (id, added) = match (change, self.image.topic_by_name(name)) {
            (Change::Create { .. }, Some(_)) => return Err(ErrorCode::TopicAlreadyExists),
            (Change::Create { .. }, None) if self.image.topic_count() >= MAX_TOPICS => {
                return Err(ErrorCode::PolicyViolation);
            }
            (Change::Create { id, partitions }, None) => {
                delta.create_topic(id, name);
                (id, 0..partitions)
            }
            (_, None) => return Err(ErrorCode::UnknownTopicOrPartition),
            (Change::Grow { partitions }, Some(it)) => (it.id(), it.partition_count()..partitions),
            (Change::Delete, Some(topic)) => {
                delta.delete_topic(topic.id());
                changes.insert(name.into(), None);
                return Ok((delta, changes));
            }
        };
        if added.is_empty() || added.end > MAX_PARTITIONS {
            return Err(ErrorCode::InvalidPartitions);
        }
        changes.insert(name.into(), Some([&id.as_bytes()[..], &added.end.to_be_bytes()].concat()));
        for partition in added {
            delta.add_partition(id, partition, REPLICAS);
        }
        Ok((delta, changes))
    }
}
