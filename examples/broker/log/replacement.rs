//! Replaces segments with one compacted segment, atomically even at a power failure.
//!
//! 1. The new segment and its index are written next to the old files, as `NAME.cleaned`.
//!    The segment is fsynced. Recovery rebuilds the index.
//! 2. The segments to replace are listed in the file `cleaned`. This commits the replacement.
//! 3. The old segments are deleted, the new files are renamed, and the list is deleted. An
//!    interrupted step 3 is repeated when the log is opened, or before a segment is changed.

use super::files::{Files, LOG_EXTENSION, TXN_INDEX_EXTENSION};
use super::index;
use crate::storage::Priority;
use crate::storage::disk::{self, DISK_BLOCK_BYTES, corrupt_file_error, with_suffix};
use bytes::Bytes;
use kafka_coordination::log::CleanedGroup;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

/// The name of the file that lists the replaced segments, and the extension of the new files.
pub(super) const CLEANED: &str = "cleaned";

/// Replaces consecutive segments with one that has the first segment's name. After an error the old
/// segments remain valid.
pub(super) fn replace(
    files: &Files,
    segments: &[i64],
    batches: &[Bytes],
    group: &CleanedGroup,
) -> io::Result<()> {
    let Some(&first) = segments.first() else { return Ok(()) };
    finish(files)?;
    let index = index::encode(&group.aborted);
    let list = segments.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ") + "\n";
    let bytes = batches.iter().map(Bytes::len).sum::<usize>() + index.len() + 2 * DISK_BLOCK_BYTES;
    // Records without timestamps expire by the modification time.
    let modified = Duration::from_millis(group.modified.as_millis().try_into().unwrap_or(0));
    // Compaction frees space, so on a full disk it may use the preallocated disk reserve.
    let committed = files.reserve.write(Priority::Cleanup, bytes, || {
        let segment = cleaned_path(files, first, LOG_EXTENSION);
        disk::write(&segment, batches)?;
        disk::set_modified(&segment, UNIX_EPOCH + modified)?;
        disk::sync(&segment)?;
        disk::write(&cleaned_path(files, first, TXN_INDEX_EXTENSION), &[&index])?;
        disk::replace_synced(&files.path_of(CLEANED), list.as_bytes())
    });
    // A failure of the remaining renames and deletions does not change the result.
    let _ = finish(files);
    committed
}

fn cleaned_path(files: &Files, segment: i64, extension: &str) -> PathBuf {
    with_suffix(&files.path(segment, extension), CLEANED)
}

/// The base offset of the compacted segment, and the base offsets of the other replaced segments.
type Replacement = (i64, Vec<i64>);

/// Reads the replacements from the file `cleaned`, if it exists.
fn read_list(files: &Files) -> io::Result<Option<Vec<Replacement>>> {
    let path = files.path_of(CLEANED);
    let Some(content) = disk::read(&path)? else { return Ok(None) };
    let parse = |line: &str| {
        let segments = line.split_whitespace().map(|base| base.parse().ok());
        let segments =
            segments.collect::<Option<Vec<i64>>>().filter(|it| it.is_sorted_by(i64::lt))?;
        segments.split_first().map(|(first, others)| (*first, others.to_vec()))
    };
    let list = String::from_utf8_lossy(&content).lines().map(parse).collect::<Option<Vec<_>>>();
    list.filter(|it| !it.is_empty())
        .map(Some)
        .ok_or_else(|| corrupt_file_error(&path, "no list of segments"))
}

/// Updates `segments` to the state after [`finish`], without changing a file.
pub(super) fn apply_to_listing(
    files: &Files,
    segments: &mut BTreeMap<i64, PathBuf>,
) -> io::Result<()> {
    let last = segments.keys().next_back().copied();
    for (first, others) in read_list(files)?.into_iter().flatten() {
        // The first listed segment must exist, and the active segment is never compacted.
        if !segments.contains_key(&first) || Some(*others.last().unwrap_or(&first)) >= last {
            return Err(corrupt_file_error(
                &files.path_of(CLEANED),
                "it does not match the segments",
            ));
        }
        segments.retain(|base, _| !others.contains(base));
        let new = cleaned_path(files, first, LOG_EXTENSION);
        if new.try_exists()? {
            segments.insert(first, new);
        }
    }
    Ok(())
}

/// Completes the replacements listed in `cleaned`, if any, and deletes unlisted `.cleaned` files.
/// Idempotent.
pub(super) fn finish(files: &Files) -> io::Result<()> {
    if let Some(list) = read_list(files)? {
        files.sync_directory()?;
        for (first, others) in list {
            others.into_iter().try_for_each(|segment| files.delete(segment))?;
            for extension in [TXN_INDEX_EXTENSION, LOG_EXTENSION] {
                let new = cleaned_path(files, first, extension);
                disk::if_found(disk::rename(&new, &files.path(first, extension)))?;
            }
        }
        disk::remove(&files.path_of(CLEANED))?;
    }
    let mut leftovers = files.names()?.into_iter().filter(|name| name.ends_with(CLEANED));
    leftovers.try_for_each(|name| disk::remove(&files.path_of(&name)))
}
