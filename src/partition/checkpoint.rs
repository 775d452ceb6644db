//! The checkpoint files and `partition.metadata`, in Kafka's text formats.
//!
//! Write each file to `NAME.tmp`, sync it, and rename it. All functions are linear in the size of
//! the file.
//!
//! ```
//! use kafka_coordination::partition::checkpoint;
//!
//! let epochs = checkpoint::decode_leader_epochs("0\n2\n1 0\n3 40\n")?;
//! assert_eq!(epochs.epoch_for_offset(39), Some(1));
//! assert_eq!(checkpoint::encode_offsets([("orders", 2, 55)])?, "0\n1\norders 2 55\n");
//! # Ok::<(), checkpoint::CheckpointError>(())
//! ```

use crate::base64_id;
use crate::leader_epoch::LeaderEpochs;
use crate::topic::{TopicId, TopicName, TopicPartition};
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString as _};
use core::fmt::Write as _;
use core::iter;
use thiserror::Error;

/// The name of the file with a partition's leader epochs, in the partition's directory.
pub const LEADER_EPOCH_FILE: &str = "leader-epoch-checkpoint";

/// The name of the file with a partition's topic id, in the partition's directory.
pub const PARTITION_METADATA_FILE: &str = "partition.metadata";

/// The name of the file with the high watermarks of all partitions of a log directory.
/// `log-start-offset-checkpoint` and `recovery-point-offset-checkpoint` have the same format.
pub const HIGH_WATERMARK_FILE: &str = "replication-offset-checkpoint";

const WHITESPACE: [char; 2] = [' ', '\t'];

/// Why a file cannot be decoded or encoded.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum CheckpointError {
    /// A line is missing or has the wrong form.
    #[error("line {line} is not {expected}")]
    MalformedLine {
        /// The line number, starting at 1.
        line: usize,
        /// What the line should be.
        expected: &'static str,
    },
    /// The file has this unknown version.
    #[error("version {0} is not supported")]
    UnsupportedVersion(i32),
    /// The number of entries differs from the count that the file declares.
    #[error("the file declares {declared} entries, but has {found}")]
    WrongCount {
        /// The count in the second line.
        declared: i32,
        /// The number of lines after the count.
        found: usize,
    },
    /// This topic name is empty or contains whitespace, so the file could not be read back.
    #[error("{0:?} is not a valid topic name")]
    InvalidTopicName(String),
}

/// Encodes the content of [`LEADER_EPOCH_FILE`].
pub fn encode_leader_epochs(epochs: &LeaderEpochs) -> String {
    let mut content = format!("0\n{}\n", epochs.entries().len());
    for entry in epochs.entries() {
        // Writing to a string cannot fail.
        let _ = writeln!(content, "{} {}", entry.epoch, entry.start_offset);
    }
    content
}

/// Decodes [`LEADER_EPOCH_FILE`]. An entry that is out of order replaces the entries that conflict
/// with it.
///
/// # Errors
///
/// The file is malformed, or has a negative epoch or offset.
pub fn decode_leader_epochs(content: &str) -> Result<LeaderEpochs, CheckpointError> {
    let mut epochs = LeaderEpochs::new();
    decode_entries(content, "an epoch and an offset", |[epoch, offset]| {
        epochs.assign(epoch.parse().ok()?, offset.parse().ok()?).ok().map(drop)
    })?;
    Ok(epochs)
}

/// Encodes the content of [`HIGH_WATERMARK_FILE`] from the topic, index and offset of each
/// partition.
///
/// # Errors
///
/// [`CheckpointError::InvalidTopicName`].
pub fn encode_offsets<'a>(
    offsets: impl IntoIterator<Item = (&'a str, i32, i64)>,
) -> Result<String, CheckpointError> {
    let (mut content, mut count) = (String::new(), 0_usize);
    for (topic, partition, offset) in offsets {
        if topic.is_empty() || topic.contains(char::is_whitespace) {
            return Err(CheckpointError::InvalidTopicName(topic.to_string()));
        }
        // Writing to a string cannot fail.
        let _ = writeln!(content, "{topic} {partition} {offset}");
        count += 1;
    }
    content.insert_str(0, &format!("0\n{count}\n"));
    Ok(content)
}

/// Decodes [`HIGH_WATERMARK_FILE`]. If a partition has several entries, the last one wins.
///
/// # Errors
///
/// The file is malformed.
pub fn decode_offsets(content: &str) -> Result<BTreeMap<TopicPartition, i64>, CheckpointError> {
    let mut offsets = BTreeMap::new();
    decode_entries(content, "a topic, a partition and an offset", |[topic, partition, offset]| {
        let partition = TopicPartition::new(TopicName::from(topic), partition.parse().ok()?);
        offsets.insert(partition, offset.parse().ok()?);
        Some(())
    })?;
    Ok(offsets)
}

/// Encodes the content of [`PARTITION_METADATA_FILE`].
pub fn encode_partition_metadata(topic_id: TopicId) -> String {
    format!("version: 0\ntopic_id: {topic_id}")
}

/// Decodes [`PARTITION_METADATA_FILE`]. Like Kafka, it accepts later versions, and ignores the key
/// before each colon and any lines after the second.
///
/// # Errors
///
/// The file is malformed, or its topic id is zero.
pub fn decode_partition_metadata(content: &str) -> Result<TopicId, CheckpointError> {
    let mut values = lines(content).map(|line| {
        let (_, value) = line.split_once(':')?;
        Some(value.strip_prefix(WHITESPACE)?.trim_start_matches(WHITESPACE))
    });
    let version = values.next().flatten().and_then(|version| version.parse().ok());
    let version = version.ok_or(malformed(1, "`version: ` and a number"))?;
    if version < 0 {
        return Err(CheckpointError::UnsupportedVersion(version));
    }
    let id = values.next().flatten().and_then(|id| {
        let id = id.strip_suffix("==").unwrap_or(id).as_bytes().try_into().ok()?;
        Some(TopicId::from_u128(base64_id::decode(id).ok()?.bits))
    });
    id.filter(|id| !id.is_zero()).ok_or(malformed(2, "`topic_id: ` and a topic id"))
}

/// Reads a version, a count, and that many lines of `N` fields. Kafka: `CheckpointFile`.
fn decode_entries<'a, const N: usize>(
    content: &'a str,
    expected: &'static str,
    mut decode_entry: impl FnMut([&'a str; N]) -> Option<()>,
) -> Result<(), CheckpointError> {
    let mut lines = lines(content);
    let Some(version) = lines.next() else { return Ok(()) };
    match version.parse().map_err(|_| malformed(1, "a version"))? {
        0 => {}
        version => return Err(CheckpointError::UnsupportedVersion(version)),
    }
    let Some(count) = lines.next() else { return Ok(()) };
    let declared: i32 = count.parse().map_err(|_| malformed(2, "a count"))?;
    let mut found = 0;
    for line in lines {
        fields(line).and_then(&mut decode_entry).ok_or_else(|| malformed(found + 3, expected))?;
        found += 1;
    }
    if usize::try_from(declared) != Ok(found) {
        return Err(CheckpointError::WrongCount { declared, found });
    }
    Ok(())
}

/// Splits a line into exactly `N` fields. Returns `None` for any other count, or for leading
/// whitespace.
fn fields<const N: usize>(line: &str) -> Option<[&str; N]> {
    let mut words = line.split(WHITESPACE).filter(|word| !word.is_empty());
    let mut fields = [""; N];
    for field in &mut fields {
        *field = words.next()?;
    }
    (words.next().is_none() && !line.starts_with(WHITESPACE)).then_some(fields)
}

/// Splits lines as Java does: each ends with `\n`, `\r`, `\r\n` or the end of the input.
fn lines(mut content: &str) -> impl Iterator<Item = &str> {
    iter::from_fn(move || {
        let (line, rest) = content.split_at(content.find(['\n', '\r']).unwrap_or(content.len()));
        let has_line = !content.is_empty();
        content = rest.strip_prefix("\r\n").or_else(|| rest.get(1..)).unwrap_or_default();
        has_line.then_some(line)
    })
}

const fn malformed(line: usize, expected: &'static str) -> CheckpointError {
    CheckpointError::MalformedLine { line, expected }
}
