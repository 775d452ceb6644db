//! Removing the folders of logs: each is renamed first, and deleted in the background. A step that
//! fails is repeated.

use super::disk::{self, DISK_BLOCK_BYTES};
use super::folder::{Owner, Suffix, folder_of, read_owner};
use super::{DiskReserve, Priority};
use crate::sync::lock;
use kafka_coordination::{TopicId, TopicIdPartition, TopicPartition};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::{io, mem};
use tracing::warn;

/// The removed logs of one log directory.
#[derive(Debug)]
pub(crate) struct Removals {
    directory: PathBuf,
    reserve: Arc<DiskReserve>,
    /// The logs whose folders could not be renamed. Locked while that is repeated.
    unrenamed: Mutex<BTreeMap<TopicPartition, TopicId>>,
    /// The renamed folders that are still to be deleted.
    pub(super) renamed: Mutex<Vec<PathBuf>>,
}

impl Removals {
    pub(crate) fn new(directory: &Path, reserve: Arc<DiskReserve>) -> Self {
        let (unrenamed, renamed) = Default::default();
        Self { directory: directory.to_owned(), reserve, unrenamed, renamed }
    }

    /// Renames the folder of a closed log. After an error that is repeated later.
    pub(super) fn remove(&self, partition: &TopicPartition, topic_id: TopicId) -> io::Result<()> {
        self.rename_if_own(partition, topic_id).inspect_err(|_| {
            // If an earlier log still has the name, this one never got a folder.
            lock(&self.unrenamed).entry(partition.clone()).or_insert(topic_id);
        })
    }

    /// Renames the folder of a removed log, if it still has this name. Call it before another log
    /// gets the name.
    pub(crate) fn free_name(&self, partition: &TopicPartition) -> io::Result<()> {
        let mut unrenamed = lock(&self.unrenamed);
        if let Some(topic_id) = unrenamed.get(partition) {
            self.rename_if_own(partition, *topic_id)?;
            unrenamed.remove(partition);
        }
        Ok(())
    }

    /// The removed logs whose folders still have their names.
    pub(super) fn unrenamed(&self) -> Vec<TopicIdPartition> {
        let unrenamed = lock(&self.unrenamed);
        unrenamed.iter().map(|(it, id)| TopicIdPartition::new(*id, it.partition)).collect()
    }

    fn rename_if_own(&self, partition: &TopicPartition, topic_id: TopicId) -> io::Result<()> {
        let folder = folder_of(&self.directory, partition);
        // The folder may be another topic's, as for `a` and `A` on a file system that ignores case.
        let is_own = [Owner::Topic(topic_id), Owner::Absent].contains(&read_owner(&folder)?);
        if is_own && folder.exists() {
            self.set_aside(&folder, partition, Suffix::Delete)?;
        }
        Ok(())
    }

    /// Gives a folder a unique name, as one that is to be deleted or as a stray.
    pub(super) fn set_aside(
        &self,
        folder: &Path,
        name: &TopicPartition,
        suffix: Suffix,
    ) -> io::Result<()> {
        let renamed = self.directory.join(suffix.folder_name(&name.topic, name.partition));
        self.rename(folder, &renamed)?;
        if suffix == Suffix::Delete {
            lock(&self.renamed).push(renamed);
        } else {
            // The controllers may have been restored from an old copy.
            warn!(
                "{} is no replica of this broker. It can be the only copy, so delete it only if \
                 its topic was deleted or moved on purpose",
                renamed.display()
            );
        }
        Ok(())
    }

    pub(super) fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.reserve.write(Priority::Cleanup, DISK_BLOCK_BYTES, || disk::rename(from, to))
    }

    /// Deletes the folders, as long as `may_continue`. What is left after an error is deleted by the
    /// next call.
    pub(super) fn delete_folders(&self, may_continue: impl Fn() -> bool) -> io::Result<()> {
        let unrenamed: Vec<_> = lock(&self.unrenamed).keys().cloned().collect();
        let unrenamed = unrenamed.iter().take_while(|_| may_continue());
        let mut result = unrenamed.map(|it| self.free_name(it)).fold(Ok(()), Result::and);
        let mut folders = mem::take(&mut *lock(&self.renamed));
        let delete = |folder: &Path| {
            // One file at a time, since a large log takes long.
            for name in disk::names(folder)?.iter().take_while(|_| may_continue()) {
                let _retried_below = disk::remove(&folder.join(name));
            }
            if may_continue() { disk::remove_all(folder) } else { Ok(()) }
        };
        // A power failure must not leave a part of a log under its old name.
        match if folders.is_empty() { Ok(()) } else { disk::sync(&self.directory) } {
            Ok(()) => folders.retain(|it| delete(it).map_err(|error| result = Err(error)).is_err()),
            Err(error) => result = Err(error),
        }
        lock(&self.renamed).append(&mut folders);
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::disk::injection::{self, Loss, Machine};
    use crate::tests::crash::Directory;
    use std::fs;

    /// The partition may be assigned to this broker again, which would then open the folder.
    #[test]
    fn a_power_failure_leaves_no_part_of_a_log_under_its_name() {
        let (partition, names) = (TopicPartition::new("orders", 0), ["a", "b", "c"]);
        for (operations, seed) in (0..7).flat_map(|it| (0..16).map(move |seed| (it, seed))) {
            let directory = Directory::in_memory("removal").unwrap();
            let (root, folder) = (directory.path(), folder_of(directory.path(), &partition));
            fs::create_dir(&folder).unwrap();
            names.iter().try_for_each(|it| fs::write(folder.join(it), it)).unwrap();
            let reserve = DiskReserve::open(root.join("reserve")).unwrap();
            let removals = Removals::new(root, Arc::new(reserve));
            Machine::new(root, seed).swap();
            removals.set_aside(&folder, &partition, Suffix::Delete).unwrap();
            injection::crash_after(operations);
            let has_finished = removals.delete_folders(|| true).is_ok();
            injection::clear();
            injection::power_failure(Loss::Random);
            assert!(!folder.exists() || !has_finished && disk::names(&folder).unwrap() == names);
        }
    }
}
