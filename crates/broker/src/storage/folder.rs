//! The folders in a log directory: their names, and the topic id in their `partition.metadata`.

use super::disk::{self, corrupt_file_error};
use crate::random::SystemRandom;
use kafka_coordination::partition::checkpoint::{
    PARTITION_METADATA_FILE, decode_partition_metadata,
};
use kafka_coordination::{TopicId, TopicName, TopicPartition};
use std::io;
use std::path::{Path, PathBuf};

/// The longest file name on common file systems.
const MAX_NAME_BYTES: usize = 255;

/// Why a folder is named `TOPIC-N.HEX-SUFFIX`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Suffix {
    /// The log is being deleted.
    Delete,
    /// The metadata does not assign the log to this broker. It is kept, in case that is wrong.
    Stray,
    /// Kafka is moving the log between directories.
    Future,
}

impl Suffix {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Delete => "-delete",
            Self::Stray => "-stray",
            Self::Future => "-future",
        }
    }

    /// A unique name with this suffix.
    pub(super) fn folder_name(self, topic: &str, partition: i32) -> String {
        let unique = SystemRandom::new().next_u128();
        let end = format!("-{partition}.{unique:032x}{}", self.as_str());
        // Topic names are ASCII.
        topic.chars().take(MAX_NAME_BYTES - end.len()).chain(end.chars()).collect()
    }
}

/// The folder of a log in a log directory.
pub(super) fn folder_of(directory: &Path, partition: &TopicPartition) -> PathBuf {
    directory.join(format!("{}-{}", partition.topic, partition.partition))
}

/// Parses `TOPIC-N` or `TOPIC-N.HEX-SUFFIX`.
pub(super) fn parse_name(name: &str) -> Option<(TopicPartition, Option<Suffix>)> {
    let suffixed = [Suffix::Delete, Suffix::Stray, Suffix::Future].into_iter().find_map(|suffix| {
        let (name, _unique) = name.strip_suffix(suffix.as_str())?.rsplit_once('.')?;
        Some((name, Some(suffix)))
    });
    let (name, suffix) = suffixed.unwrap_or((name, None));
    let (topic, digits) = name.rsplit_once('-')?;
    let partition = digits.parse().ok().filter(|it: &i32| it.to_string() == digits)?;
    TopicName::validate(topic).ok()?;
    Some((TopicPartition::new(topic, partition), suffix))
}

/// Whose log a folder has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    Topic(TopicId),
    /// The folder is missing, or its creation was interrupted.
    Absent,
    Unknown,
}

pub(super) fn read_owner(folder: &Path) -> io::Result<Owner> {
    let path = folder.join(PARTITION_METADATA_FILE);
    // A power failure can leave a new file blank.
    if let Some(bytes) = disk::read(&path)?.filter(|it| it.iter().any(|byte| *byte != 0)) {
        let topic_id = decode_partition_metadata(&String::from_utf8_lossy(&bytes));
        return topic_id.map(Owner::Topic).map_err(|error| corrupt_file_error(&path, error));
    }
    let is_empty = disk::names(folder)?.iter().all(|it| it.starts_with(PARTITION_METADATA_FILE));
    Ok(if is_empty { Owner::Absent } else { Owner::Unknown })
}

pub(super) fn has_segment(folder: &Path) -> io::Result<bool> {
    Ok(disk::names(folder)?.iter().any(|name| name.rsplit('.').next() == Some("log")))
}

pub(super) fn duplicate_error(first: &Path, second: &Path) -> io::Error {
    let reason = format!("{} is a log of the same partition. Move one away", first.display());
    corrupt_file_error(second, reason)
}

pub(super) fn future_error(folder: &Path) -> io::Error {
    let reason = "a move between log directories has not ended, and this may be the only copy of the \
                  log. Finish or cancel the move with Kafka";
    corrupt_file_error(folder, reason)
}
