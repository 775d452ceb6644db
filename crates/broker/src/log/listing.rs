//! The files in a log's folder, once the deletions and replacements that a crash has interrupted are
//! finished. The operations for that are only queued.

use super::files::{
    CLEANED, DELETED, Files, INDEXES, LOG, OFFSET_INDEX, Operation, SNAPSHOT, SWAP, TXN_INDEX,
    UNFLUSHED,
};
use super::segments::Segments;
use crate::storage::disk::{self, TEMP_EXTENSION, corrupt_file_error, with_path, with_suffix};
use std::collections::BTreeSet;
use std::{fs, io};

/// Files by offset and extension.
type Names = BTreeSet<(i64, &'static str)>;

#[derive(Debug, Default)]
pub(super) struct Listing {
    names: Names,
    /// The segments that have a `.swap` file. Their indexes are rebuilt.
    pub(super) swapped: BTreeSet<i64>,
}

impl Listing {
    /// Lists the folder. With `may_lose_segments`, an index without its segment is no error.
    pub(super) fn read(
        files: &mut Files,
        segments: &mut Segments,
        replacements: &[Vec<i64>],
        may_lose_segments: bool,
    ) -> io::Result<Self> {
        let [mut names, mut cleaned, mut swaps, mut deleted] = [const { Names::new() }; 4];
        for name in disk::names(&files.folder.path)? {
            let path = files.folder.path.join(&name);
            match name.rsplit_once('.') {
                Some((_, TEMP_EXTENSION)) => files.queue([Operation::Remove(path)]),
                Some((name, CLEANED)) => cleaned.extend(parse(name)),
                Some((name, SWAP)) => swaps.extend(parse(name)),
                Some((name, DELETED)) => match parse(name) {
                    Some((end, UNFLUSHED)) => _ = files.sealed_ends.insert(end),
                    name => {
                        deleted.extend(name);
                        files.deleted.push(path);
                    }
                },
                _ => names.extend(parse(&name)),
            }
        }
        // In the released layout a list commits them. The conversion finishes these.
        for (&first, others) in replacements.iter().filter_map(|bases| bases.split_first()) {
            names.retain(|name| name.1 != LOG || !others.contains(&name.0));
            segments
                .unrenamed
                .extend(cleaned.contains(&(first, LOG)).then_some((first, "log.cleaned")));
        }
        // A replacement is committed once none of its files is named `.cleaned`.
        let uncommitted = cleaned.first().map(|(offset, _)| swaps.split_off(&(*offset, "")));
        for (suffix, removed) in [(SWAP, uncommitted.unwrap_or_default()), (CLEANED, cleaned)] {
            // A `.swap` file that outlasts the `.cleaned` ones in a power failure would count.
            let must_sync = suffix == SWAP && !removed.is_empty();
            for (offset, extension) in removed {
                files.queue([Operation::Remove(with_suffix(
                    &files.path(offset, extension),
                    suffix,
                ))]);
            }
            if must_sync {
                files.sync_folder();
            }
        }
        for base in offsets(&swaps, LOG) {
            segments.unrenamed.push((base, "log.swap"));
            let replaced = base..end_of_swap(files, segments, base)?;
            // An index without its segment would be an error, so the indexes go first.
            let old: Vec<_> = names.iter().filter(|it| replaced.contains(&it.0)).copied().collect();
            let (logs, others): (Vec<_>, _) = old.into_iter().partition(|it| it.1 == LOG);
            for name in others.into_iter().chain(logs) {
                names.remove(&name);
                files.queue([Operation::Remove(files.path(name.0, name.1))]);
            }
        }
        let (logs, others): (Vec<_>, _) = swaps.iter().copied().partition(|it| it.1 == LOG);
        for (offset, extension) in logs.into_iter().chain(others) {
            let path = files.path(offset, extension);
            files.queue([Operation::Rename(with_suffix(&path, SWAP), path)]);
            names.insert((offset, extension));
        }
        let is_orphan = |it: &&(i64, _)| INDEXES.contains(&it.1) && !names.contains(&(it.0, LOG));
        for &(base, extension) in names.iter().filter(is_orphan) {
            let index = files.path(base, extension);
            if !may_lose_segments && extension != TXN_INDEX && !deleted.contains(&(base, LOG)) {
                let reason = format!("the segment is missing, though {} is there", index.display());
                return Err(corrupt_file_error(&files.path(base, LOG), reason));
            }
            files.queue([Operation::Remove(index)]);
        }
        Ok(Self { names, swapped: swaps.iter().map(|it| it.0).collect() })
    }

    pub(super) fn segments(&self) -> Vec<i64> {
        offsets(&self.names, LOG).collect()
    }

    pub(super) fn snapshots(&self) -> BTreeSet<i64> {
        offsets(&self.names, SNAPSHOT).collect()
    }

    pub(super) fn has(&self, offset: i64, extension: &'static str) -> bool {
        self.names.contains(&(offset, extension))
    }

    /// Whether a segment's indexes are meant to be complete.
    pub(super) fn is_indexed(&self, base: i64) -> bool {
        self.has(base, OFFSET_INDEX) && !self.swapped.contains(&base)
    }
}

fn offsets(names: &Names, extension: &str) -> impl Iterator<Item = i64> {
    names.iter().filter(move |it| it.1 == extension).map(|it| it.0)
}

fn parse(name: &str) -> Option<(i64, &'static str)> {
    let (digits, extension) = name.split_once('.')?;
    let extension =
        [LOG, SNAPSHOT, UNFLUSHED].into_iter().chain(INDEXES).find(|it| *it == extension)?;
    let offset = digits.parse().ok().filter(|offset| (0..i64::MAX).contains(offset))?;
    (digits == format!("{offset:020}")).then_some((offset, extension))
}

/// The offset after the last batch of a `.log.swap` file, and at least after its base offset.
fn end_of_swap(files: &Files, segments: &Segments, base: i64) -> io::Result<i64> {
    let path = with_suffix(&files.path(base, LOG), SWAP);
    let size = fs::metadata(&path).map_err(with_path(&path))?.len();
    let (mut reader, mut position, mut last_offset) = (segments.lookup_reader(), 0, base);
    while position < size {
        // Its offsets decide which segments are deleted.
        let read = reader.batch_at(base, position, size)?;
        let batch = read
            .and_then(|(batch, bytes)| batch.check_checksum(bytes).map(|()| batch))
            .map_err(|error| segments.damage(base, position, error))?;
        (position, last_offset) = (position + u64::from(batch.size_bytes), batch.last_offset);
    }
    Ok(last_offset.max(base).saturating_add(1))
}
