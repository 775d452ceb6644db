//! Converts the layout of releases up to commit `a37e4295` into Kafka's. Only names change, and
//! each step can be repeated after a crash or a power failure.
//!
//! ```text
//! topics/ID/N/         a log; `N.deleted` is being deleted, and `N.stray` is a stray
//!   start              the log start offset, after `DeleteRecords`
//!   cleaned            lines of base offsets: the `*.cleaned` files of the first replace them all
//!   *.exists, *.start  empty files that reveal a lost segment or a damaged `start`
//!   *.new              unfinished files
//! ```

use super::directory::LogDir;
use super::disk::{self, DISK_BLOCK_BYTES, corrupt_file_error, with_suffix};
use super::folder::{Suffix, duplicate_error};
use super::{Priority, in_parallel};
use kafka_coordination::partition::checkpoint::{
    PARTITION_METADATA_FILE, encode_partition_metadata,
};
use kafka_coordination::{TopicId, TopicIdPartition, TopicName, TopicPartition};
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use tracing::info;

pub(super) const TOPICS: &str = "topics";
/// Each is the name of a file, and an extension.
const START: &str = "start";
const CLEANED: &str = "cleaned";

/// The logs in `topics`, the deleted and the stray ones too.
pub(super) fn list(root: &Path) -> io::Result<Vec<(TopicIdPartition, PathBuf)>> {
    let (topics, mut found) = (root.join(TOPICS), Vec::new());
    for topic in if topics.is_dir() { disk::names(&topics)? } else { Vec::new() } {
        let Ok(topic_id) = topic.parse::<TopicId>() else { continue };
        for name in disk::names(&topics.join(&topic))? {
            let index = name.trim_end_matches(".deleted").trim_end_matches(".stray").parse();
            let id = index.ok().map(|index| TopicIdPartition::new(topic_id, index));
            found.extend(id.map(|id| (id, topics.join(&topic).join(name))));
        }
    }
    Ok(found)
}

/// The conversion of one directory, of which nothing is done yet.
#[derive(Debug)]
pub(super) struct Migration<'a> {
    directory: &'a LogDir,
    pub(super) logs: Vec<ReleasedLog>,
    /// The logs that are not replicas of this broker.
    others: Vec<(TopicIdPartition, PathBuf)>,
}

#[derive(Debug)]
pub(crate) struct ReleasedLog {
    pub(super) id: TopicIdPartition,
    partition: TopicPartition,
    pub(crate) path: PathBuf,
    /// The base offsets of the segments that a compacted one replaces, that one's first.
    pub(crate) replacements: Vec<Vec<i64>>,
}

impl<'a> Migration<'a> {
    /// Checks the released logs, and adds those to `directory` for which `topic_of` has a name.
    /// Returns `None` if the directory has no `topics`. Changes no file.
    pub(super) fn plan(
        directory: &'a LogDir,
        topic_of: impl Fn(TopicIdPartition) -> Option<TopicName>,
    ) -> io::Result<Option<Self>> {
        if !directory.path.join(TOPICS).is_dir() {
            return Ok(None);
        }
        let (mut logs, mut others) = (Vec::new(), Vec::new());
        for (id, path) in list(&directory.path)? {
            match topic_of(id).filter(|_| path.extension().is_none()) {
                Some(topic) => logs.push(ReleasedLog::check(directory, id, topic, path)?),
                None => others.push((id, path)),
            }
        }
        Ok(Some(Self { directory, logs, others }))
    }

    pub(super) fn run(&self) -> io::Result<()> {
        let Self { directory, logs, others } = self;
        in_parallel(logs.iter().collect(), |log| log.prepare(directory))?;
        // From here on the checkpoint has the values of the files `start`.
        directory.checkpoints.store()?;
        in_parallel(logs.iter().collect(), |log| log.rename(directory))?;
        for (id, path) in others {
            let is_deleted =
                directory.id.is_none() || path.extension().is_some_and(|it| it == "deleted");
            let name = TopicPartition::new(id.topic_id.to_string().as_str(), id.partition);
            let suffix = if is_deleted { Suffix::Delete } else { Suffix::Stray };
            directory.removals.set_aside(path, &name, suffix)?;
        }
        disk::sync(&directory.path)?;
        remove_topics(directory)?;
        info!(logs = logs.len(), "{} now has Kafka's layout", directory.path.display());
        disk::sync(&directory.path)
    }
}

/// Removes `topics`, with which Kafka does not start. If it has files of a user, it becomes a stray.
fn remove_topics(directory: &LogDir) -> io::Result<()> {
    let remove_if_empty = |path: &Path| {
        let is_empty = path.is_dir() && disk::names(path)?.is_empty();
        if is_empty {
            disk::remove_dir(path)?;
        }
        Ok::<_, io::Error>(is_empty)
    };
    let topics = directory.path.join(TOPICS);
    for name in disk::names(&topics)? {
        remove_if_empty(&topics.join(name))?;
    }
    if !remove_if_empty(&topics)? {
        directory.removals.set_aside(&topics, &TopicPartition::new(TOPICS, 0), Suffix::Stray)?;
    }
    Ok(())
}

impl ReleasedLog {
    fn check(
        directory: &LogDir,
        id: TopicIdPartition,
        topic: TopicName,
        path: PathBuf,
    ) -> io::Result<Self> {
        let partition = TopicPartition::new(topic, id.partition);
        if let Some(other) = directory.partition(id) {
            return Err(duplicate_error(&directory.folder(&other), &path));
        }
        let (names, is_member) = (disk::names(&path)?, directory.id.is_some());
        let segments: BTreeSet<_> = offsets(&names, "log").collect();
        // The markers are deleted only after this file is written, and then in any order.
        let was_checked = names.iter().any(|name| name == PARTITION_METADATA_FILE);
        let markers: &[String] = if was_checked { &[] } else { &names };
        let may_be_unflushed = is_member && !directory.was_clean;
        let start = read_start(&path, markers, may_be_unflushed)?;
        let replacements = read_replacements(&path, &segments, may_be_unflushed)?;

        let is_replaced = |base: &i64| replacements.iter().any(|it| it.contains(base));
        // A member fetches the end of its log again.
        let is_tail = |base: &i64| is_member && segments.range(base..).next().is_none();
        let is_missing = |it: &i64| !segments.contains(it) && !is_replaced(it) && !is_tail(it);
        if let Some(missing) = offsets(markers, "exists").find(is_missing) {
            let marker = file(&path, missing, "exists");
            let reason = format!("the segment is missing, though {} is there", marker.display());
            return Err(corrupt_file_error(&file(&path, missing, "log"), reason));
        }
        directory.add_log(id.topic_id, &partition)?;
        directory.checkpoints.update(&partition, |it| {
            it.log_start = it.log_start.max(start);
            (it.recovery_point, it.is_contiguous) = (Some(0), !is_member);
        });
        Ok(Self { id, partition, path, replacements })
    }

    /// Finishes what the released broker had begun, and writes `partition.metadata`.
    fn prepare(&self, directory: &LogDir) -> io::Result<()> {
        let (path, content) = (&self.path, encode_partition_metadata(self.id.topic_id));
        directory.reserve.write(Priority::Cleanup, DISK_BLOCK_BYTES, || {
            disk::replace_synced(&path.join(PARTITION_METADATA_FILE), content.as_bytes())
        })?;
        disk::sync(path)?;
        for (first, others) in self.replacements.iter().filter_map(|it| it.split_first()) {
            let files = ["txnindex", "log"].map(|extension| file(path, *first, extension));
            files.iter().try_for_each(|it| disk::sync(&with_suffix(it, CLEANED)))?;
            others.iter().try_for_each(|base| disk::remove(&file(path, *base, "log")))?;
            for it in &files {
                disk::if_found(disk::rename(&with_suffix(it, CLEANED), it))?;
            }
            disk::sync(path)?;
        }
        Ok(())
    }

    /// Deletes the files that Kafka does not have, and gives the folder its new name.
    fn rename(&self, directory: &LogDir) -> io::Result<()> {
        let (path, names) = (&self.path, disk::names(&self.path)?);
        let is_obsolete = |name: &&String| match name.rsplit_once('.') {
            Some((base, "txnindex")) => !path.join(base).with_extension("log").exists(),
            Some((_, extension)) => ["exists", "new", CLEANED, START].contains(&extension),
            None => [CLEANED, START].contains(&name.as_str()),
        };
        names.iter().filter(is_obsolete).try_for_each(|name| disk::remove(&path.join(name)))?;
        disk::sync(path)?;
        directory.removals.rename(path, &directory.folder(&self.partition))
    }
}

/// Reads a file. With `may_be_unflushed`, one that a power failure has left blank is missing.
fn read_text(path: &Path, may_be_unflushed: bool) -> io::Result<Option<String>> {
    let bytes = disk::read(path)?;
    let bytes = bytes.filter(|it| !may_be_unflushed || it.iter().any(|byte| *byte != 0));
    Ok(bytes.map(|it| String::from_utf8_lossy(&it).trim_start_matches('\u{feff}').to_owned()))
}

/// Reads the file `start`, and checks it against the `.start` markers among `names`.
fn read_start(folder: &Path, names: &[String], may_be_unflushed: bool) -> io::Result<Option<i64>> {
    let (path, markers) = (folder.join(START), offsets(names, START).collect::<BTreeSet<_>>());
    let start = match read_text(&path, may_be_unflushed)? {
        Some(content) => {
            let start = content.trim().parse().ok().filter(|start| *start >= 0);
            Some(start.ok_or_else(|| corrupt_file_error(&path, "this is no offset"))?)
        }
        // Two markers mean that `DeleteRecords` did not complete, so use the lower.
        None if path.exists() => offsets(&disk::names(folder)?, START).min(),
        None => None,
    };
    match markers.last() {
        Some(expected) if !markers.contains(&start.unwrap_or(0)) => Err(corrupt_file_error(
            &path,
            format_args!("missing or damaged: it should hold {expected}"),
        )),
        _ => Ok(start),
    }
}

/// Reads the file `cleaned`, and checks it against the segments.
fn read_replacements(
    folder: &Path,
    segments: &BTreeSet<i64>,
    may_be_unflushed: bool,
) -> io::Result<Vec<Vec<i64>>> {
    let path = folder.join(CLEANED);
    let Some(content) = read_text(&path, may_be_unflushed)? else { return Ok(Vec::new()) };
    let parse = |line: &str| {
        let bases = line.split_whitespace().map(|base| base.parse().ok());
        bases.collect::<Option<Vec<i64>>>().filter(|it| !it.is_empty() && it.is_sorted_by(i64::lt))
    };
    let list = content.lines().map(parse).collect::<Option<Vec<_>>>().filter(|it| !it.is_empty());
    let list = list.ok_or_else(|| corrupt_file_error(&path, "no list of segments"))?;
    // The first listed segment must exist, and the active segment is never compacted.
    let matches = |bases: &Vec<i64>| {
        bases.first().is_some_and(|it| segments.contains(it)) && bases.last() < segments.last()
    };
    if list.iter().all(matches) {
        Ok(list)
    } else {
        Err(corrupt_file_error(&path, "it does not match the segments"))
    }
}

fn file(folder: &Path, offset: i64, extension: &str) -> PathBuf {
    folder.join(format!("{offset:020}.{extension}"))
}

/// Parses the offsets from the file names that have this extension.
fn offsets(names: &[String], extension: &str) -> impl Iterator<Item = i64> {
    names.iter().filter_map(move |name| {
        let digits = name.strip_suffix(extension)?.strip_suffix('.')?;
        let offset = digits.parse().ok().filter(|offset| (0..i64::MAX).contains(offset))?;
        (digits == format!("{offset:020}")).then_some(offset)
    })
}
