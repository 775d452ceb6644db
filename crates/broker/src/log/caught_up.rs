//! The file `caught-up-checkpoint` of a log directory: when each replica of a compacted topic last
//! had all committed records. Kafka ignores the file, and entries that it outdates do no harm.
//!
//! The first line is the version, 0. Each other line is `TOPIC_ID PARTITION OFFSET TIME_MS`.

use crate::storage::{LogDir, Priority, Store, disk};
use crate::sync::lock;
use kafka_coordination::broker::CaughtUp;
use kafka_coordination::{Timestamp, TopicIdPartition};
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::{io, iter, ptr};
use tracing::warn;

const FILE: &str = "caught-up-checkpoint";
const VERSION_LINE: &str = "0\n";
/// How far the time of an idle replica advances before the file is written for that alone.
const IDLE_INTERVAL_MS: i64 = 60_000;

pub(super) type Entries = BTreeMap<TopicIdPartition, CaughtUp>;

/// When the files are written.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Occasion {
    Start,
    Interval,
    Shutdown,
}

impl Occasion {
    fn is_due(self, stored: &Entries, current: &Entries) -> bool {
        let mut pairs = current.iter().map(|(id, new)| (stored.get(id), new));
        let is_recent = |old: &CaughtUp, new: &CaughtUp| {
            old.offset == new.offset
                && old.time <= new.time
                && new.time.millis_since(old.time) < IDLE_INTERVAL_MS
        };
        match self {
            // The time of a log that has lost its tail must not apply once the log has grown again.
            // A log without an entry may fetch past a gap, which only its entry shows after a crash.
            Self::Start => pairs.any(|(old, new)| old.is_none_or(|it| it.offset > new.offset)),
            Self::Interval => {
                stored.len() != current.len()
                    || !pairs.all(|(old, new)| old.is_some_and(|it| is_recent(it, new)))
            }
            Self::Shutdown => stored != current,
        }
    }
}

/// The content of each directory's file. Nothing is written before they are read.
#[derive(Debug, Default)]
pub(super) struct CaughtUpCheckpoints(Mutex<Vec<Entries>>);

impl CaughtUpCheckpoints {
    /// Reads the files. One that is malformed counts as missing.
    pub(super) fn read(&self, store: &Store) -> io::Result<()> {
        let files = store.directories().map(|directory| {
            let path = directory.path.join(FILE);
            let Some(bytes) = disk::read(&path)? else { return Ok(Entries::new()) };
            Ok(decode(&bytes).unwrap_or_else(|| {
                warn!("{} is malformed, and is ignored", path.display());
                Entries::new()
            }))
        });
        *lock(&self.0) = files.collect::<io::Result<_>>()?;
        Ok(())
    }

    pub(super) fn get(&self, id: TopicIdPartition) -> Option<CaughtUp> {
        lock(&self.0).iter().find_map(|entries| entries.get(&id).copied())
    }

    /// Writes the files that these entries change. An offline replica keeps its entry.
    pub(super) fn write(
        &self,
        store: &Store,
        current: &Entries,
        occasion: Occasion,
    ) -> io::Result<()> {
        let update = |(directory, stored): (&LogDir, &mut Entries)| {
            let mut entries = stored.clone();
            entries.extend(current);
            entries
                .retain(|id, _| store.directory_of(*id).is_some_and(|it| ptr::eq(it, directory)));
            if occasion.is_due(stored, &entries) {
                let (path, content) = (directory.path.join(FILE), encode(&entries));
                directory.reserve.write(Priority::Cleanup, content.len(), || {
                    disk::replace_synced(&path, content.as_bytes())
                })?;
                disk::sync(&directory.path)?;
                *stored = entries;
            }
            Ok(())
        };
        store.directories().zip(lock(&self.0).iter_mut()).map(update).fold(Ok(()), Result::and)
    }
}

fn encode(entries: &Entries) -> String {
    let lines = entries.iter().map(|(id, CaughtUp { offset, time })| {
        format!("{} {} {offset} {}\n", id.topic_id, id.partition, time.as_millis())
    });
    iter::once(VERSION_LINE.to_owned()).chain(lines).collect()
}

fn decode(bytes: &[u8]) -> Option<Entries> {
    let entry = |line: &str| {
        let fields: Vec<_> = line.splitn(4, ' ').collect();
        let [topic_id, partition, offset, ms] = fields[..] else { return None };
        let id = TopicIdPartition::new(topic_id.parse().ok()?, partition.parse().ok()?);
        let time = Timestamp::from_millis(ms.parse().ok()?);
        Some((id, CaughtUp { offset: offset.parse().ok()?, time }))
    };
    str::from_utf8(bytes).ok()?.strip_prefix(VERSION_LINE)?.lines().map(entry).collect()
}

#[cfg(test)]
mod tests {
    use super::decode;

    #[test]
    fn the_file_that_commit_91446f24_wrote_is_read_whole() {
        let bytes = include_bytes!("../../../../tests/released/states/caught-up-checkpoint");
        let entries = decode(bytes).unwrap().into_iter();
        let entries = entries.map(|(id, it)| {
            (id.topic_id.to_string(), id.partition, it.offset, it.time.as_millis())
        });
        let expected = [
            ("G7ngUplQTw26EQaXHQKafg", 0, 3, 1_798_554_647_235),
            ("XmCm5OcyRSSDwhdjd_KMYw", 0, 0, 0),
            ("b_Qg4jkkT0qZd2BRszFaeQ", 0, 0, 0),
            ("f3XjeMH1TBC5iUyomooOKw", 0, 12, 1_798_554_647_255),
        ];
        let expected =
            expected.map(|(id, partition, offset, ms)| (id.to_owned(), partition, offset, ms));
        assert_eq!(entries.collect::<Vec<_>>(), expected);
    }
}
