//! The plugin that stores the topology descriptions of streams groups (KIP-1331) on a single node:
//! in memory, and with `--data-dir` in files too. A [cluster's plugin](super::descriptions) has the
//! same limits.
//!
//! A plugin call runs under the lock of its shard. So no call can take effect after the shard has
//! resigned, and the plugin needs no fencing tokens.

use crate::storage::disk;
use crate::sync::lock;
use crate::tasks::block;
use clap::ValueEnum;
use kafka_coordination::broker::{GroupShard, PluginCall};
use kafka_coordination::group::GroupEnv;
use kafka_coordination::group::streams::TopologyDescription;
use kafka_coordination::topology::{Ending, TopologyEpoch};
use std::collections::HashMap;
use std::io;
use std::path::PathBuf;
use std::sync::Mutex;
use tracing::warn;

/// The size limits for one description with its group id, and for all descriptions: of a
/// single node, or of one coordinator in a cluster.
pub(super) const MAX_DESCRIPTION_BYTES: usize = 1 << 20;
const MAX_TOTAL_BYTES: usize = 32 << 20;
/// The memory overhead that is counted for each description.
const DESCRIPTION_OVERHEAD_BYTES: usize = 256;

/// When `--stall-plugin` stalls a call that stores or deletes a description.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum StallPoint {
    Before,
    After,
}

impl StallPoint {
    /// Whether a call stalls at this point, which is logged.
    pub(super) fn stalls(self, configured: Option<Self>) -> bool {
        let stalls = configured == Some(self);
        if stalls {
            warn!(stall = ?self, "plugin call stalled");
        }
        stalls
    }
}

/// The size of a description that counts against the limits.
pub(super) const fn stored_size(group_id: &str, description: &[u8]) -> usize {
    DESCRIPTION_OVERHEAD_BYTES + group_id.len() + description.len()
}

/// Checks that a description of this size may be stored beside those of the other groups.
pub(super) fn check_capacity(size: usize, bytes_of_other_groups: usize) -> Result<(), Ending> {
    if size > MAX_DESCRIPTION_BYTES {
        return Err(Ending::Refused(Some("The topology description is larger than 1 MiB.".into())));
    }
    if bytes_of_other_groups + size > MAX_TOTAL_BYTES {
        let message = "The broker has no room for topology descriptions.";
        return Err(Ending::Failed(Some(message.into())));
    }
    Ok(())
}

#[derive(Debug)]
pub(crate) struct Plugin {
    /// Holds one file per description. Files are numbered, since group ids can be too long for file
    /// names.
    directory: Option<PathBuf>,
    stall: Option<StallPoint>,
    state: Mutex<DescriptionStore>,
}

#[derive(Debug, Default)]
struct DescriptionStore {
    groups: HashMap<String, StoredDescription>,
    bytes: usize,
    next_file_id: u64,
}

#[derive(Debug)]
struct StoredDescription {
    file_id: u64,
    epoch: i32,
    description: Vec<u8>,
}

impl StoredDescription {
    fn size(&self, group_id: &str) -> usize {
        stored_size(group_id, &self.description)
    }

    /// Encodes the topology epoch, the length-prefixed group id, the description, and their
    /// CRC-32C.
    fn encode(&self, group_id: &str) -> Vec<u8> {
        let (epoch, length) = (self.epoch.to_be_bytes(), (group_id.len() as u64).to_be_bytes());
        let mut bytes = [&epoch[..], &length, group_id.as_bytes(), &self.description].concat();
        bytes.extend(crc32c::crc32c(&bytes).to_be_bytes());
        bytes
    }

    fn decode(file_id: u64, bytes: &[u8]) -> Option<(String, Self)> {
        let (bytes, checksum) = bytes.split_last_chunk()?;
        let (epoch, rest) = bytes.split_first_chunk()?;
        let (length, rest) = rest.split_first_chunk()?;
        let (id, description) =
            rest.split_at_checked(u64::from_be_bytes(*length).try_into().ok()?)?;
        let stored =
            Self { file_id, epoch: i32::from_be_bytes(*epoch), description: description.into() };
        let is_intact = crc32c::crc32c(bytes) == u32::from_be_bytes(*checksum);
        is_intact.then_some((str::from_utf8(id).ok()?.to_owned(), stored))
    }
}

impl Plugin {
    /// Reads the descriptions in the directory, if there is one. A corrupt file is skipped: a
    /// member of the group pushes the description again.
    pub(crate) fn open(directory: Option<PathBuf>, stall: Option<StallPoint>) -> io::Result<Self> {
        let mut state = DescriptionStore::default();
        if let Some(directory) = &directory {
            for name in disk::names(directory)? {
                let path = directory.join(&name);
                let Ok(file_id) = name.parse::<u64>() else { continue };
                state.next_file_id = state.next_file_id.max(file_id.saturating_add(1));
                let bytes = disk::read(&path)?.unwrap_or_default();
                if let Some((group_id, stored)) = StoredDescription::decode(file_id, &bytes) {
                    state.groups.insert(group_id, stored);
                } else {
                    warn!("{} is damaged, and may be deleted", path.display());
                }
            }
        }
        state.bytes = state.groups.iter().map(|(id, stored)| stored.size(id)).sum();
        Ok(Self { directory, stall, state: Mutex::new(state) })
    }

    /// Deletes the files of interrupted writes, once it is certain that the broker starts.
    pub(super) fn delete_temp_files(&self) -> io::Result<()> {
        let Some(directory) = &self.directory else { return Ok(()) };
        let paths = disk::names(directory)?.into_iter().map(|name| directory.join(name));
        paths
            .filter(|path| path.extension().is_some_and(|it| it == disk::TEMP_EXTENSION))
            .try_for_each(|path| disk::remove(&path))
    }

    /// Executes a plugin call, and reports its result to the shard.
    pub(super) fn call(&self, call: PluginCall, shard: &mut GroupShard, env: &mut GroupEnv<'_>) {
        match call {
            PluginCall::Set(call, description) => {
                let set = || self.set(call.group_id(), call.epoch(), &description);
                if let Some(outcome) = self.unless_stalled(set) {
                    shard.set_ended(&call, outcome, env);
                }
            }
            PluginCall::Delete(call) => {
                if let Some(outcome) = self.unless_stalled(|| self.delete(call.group_id())) {
                    shard.delete_ended(&call, outcome, env);
                }
            }
            PluginCall::Get(call) => {
                let description = self.get(call.group_id(), call.epoch());
                shard.get_ended(call, Ok(description), env);
            }
        }
    }

    fn unless_stalled(&self, call: impl FnOnce() -> Ending) -> Option<Ending> {
        let outcome = (!StallPoint::Before.stalls(self.stall)).then(call);
        outcome.filter(|_| !StallPoint::After.stalls(self.stall))
    }

    fn set(
        &self,
        group_id: &str,
        epoch: TopologyEpoch,
        description: &TopologyDescription,
    ) -> Ending {
        let state = &mut *lock(&self.state);
        let previous = state.groups.get(group_id);
        let file_id = previous.map_or(state.next_file_id, |previous| previous.file_id);
        let stored =
            StoredDescription { file_id, epoch: epoch.get(), description: description.to_bytes() };
        let bytes_of_other_groups =
            state.bytes - previous.map_or(0, |previous| previous.size(group_id));
        if let Err(outcome) = check_capacity(stored.size(group_id), bytes_of_other_groups) {
            return outcome;
        }
        if let Some(directory) = &self.directory {
            let written = block(|| {
                if !directory.is_dir() {
                    disk::create_dir(directory)?;
                }
                let path = directory.join(file_id.to_string());
                disk::replace_synced(&path, &stored.encode(group_id))?;
                // The push is acknowledged next, and the group's record then says that it is stored.
                directory.ancestors().take(2).try_for_each(disk::sync)
            });
            if let Err(error) = written {
                warn!(group = group_id, "topology description not stored: {error}");
                return Ending::Failed(Some("The topology description was not written.".into()));
            }
        }
        state.next_file_id = state.next_file_id.max(file_id.saturating_add(1));
        state.bytes = bytes_of_other_groups + stored.size(group_id);
        state.groups.insert(group_id.to_owned(), stored);
        Ending::Done
    }

    fn delete(&self, group_id: &str) -> Ending {
        let state = &mut *lock(&self.state);
        let Some(stored) = state.groups.get(group_id) else { return Ending::Done };
        if let Some(directory) = &self.directory
            && let Err(error) = block(|| {
                // No group would be left to delete a file that returns after a power failure.
                disk::remove(&directory.join(stored.file_id.to_string()))?;
                disk::sync(directory)
            })
        {
            // The shard logs this message, and sends it to no client.
            return Ending::Failed(Some(error.to_string().into()));
        }
        state.bytes -= stored.size(group_id);
        state.groups.remove(group_id);
        Ending::Done
    }

    fn get(&self, group_id: &str, epoch: TopologyEpoch) -> Option<TopologyDescription> {
        let state = lock(&self.state);
        let stored = state.groups.get(group_id).filter(|stored| stored.epoch == epoch.get())?;
        TopologyDescription::from_bytes(&stored.description)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::disk::injection::{self, Loss};
    use crate::tests::crash::Directory;
    use std::fs;

    fn epoch(number: i32) -> TopologyEpoch {
        TopologyEpoch::new(number).unwrap()
    }

    /// A description of about `bytes` bytes.
    fn description(bytes: usize) -> TopologyDescription {
        let subtopologies = vec![("0".repeat(bytes), Vec::new())];
        TopologyDescription { subtopologies, global_stores: Vec::new() }
    }

    #[test]
    fn descriptions_survive_a_restart_and_a_corrupt_file_is_skipped() {
        let temp_directory = Directory::new("plugin").unwrap();
        let directory = temp_directory.path().join("descriptions");
        let open = || Plugin::open(Some(directory.clone()), None).unwrap();
        let (plugin, long_group_id) = (open(), "../".repeat(5_000));
        for (group_id, bytes) in
            [("damaged", 1), (&long_group_id, 2), (&long_group_id, 3), ("deleted", 4)]
        {
            assert_eq!(plugin.set(group_id, epoch(1), &description(bytes)), Ending::Done);
        }
        assert_eq!(
            [plugin.delete("deleted"), plugin.delete("deleted")],
            [Ending::Done, Ending::Done]
        );
        let mut bytes = fs::read(directory.join("0")).unwrap();
        bytes[20] ^= 1;
        fs::write(directory.join("0"), bytes).unwrap();
        fs::write(directory.join("7.new"), "torn").unwrap();

        let plugin = open();
        plugin.delete_temp_files().unwrap();
        assert_eq!(plugin.set("later", epoch(1), &description(5)), Ending::Done);
        let found =
            ["damaged", &long_group_id, "deleted", "later"].map(|it| open().get(it, epoch(1)));
        assert_eq!(found, [None, Some(description(3)), None, Some(description(5))]);
        assert_eq!(plugin.get("later", epoch(2)), None);
        assert_eq!(disk::names(&directory).unwrap().len(), 3);
    }

    #[test]
    fn a_push_and_a_deletion_survive_a_power_failure() {
        let root = Directory::new("plugin-power").unwrap();
        injection::track_flushes(root.path());
        let open = || Plugin::open(Some(root.path().join("descriptions")), None).unwrap();
        assert_eq!(open().set("group", epoch(1), &description(1)), Ending::Done);
        injection::power_failure(Loss::DataAndNames);
        assert_eq!(open().get("group", epoch(1)), Some(description(1)));
        assert_eq!(open().delete("group"), Ending::Done);
        injection::power_failure(Loss::DataAndNames);
        assert_eq!(open().get("group", epoch(1)), None);
    }

    #[test]
    fn a_failed_deletion_keeps_the_description_and_reports_its_error() {
        let directory = Directory::new("plugin-deletion").unwrap();
        let plugin = Plugin::open(Some(directory.path().to_owned()), None).unwrap();
        assert_eq!(plugin.set("group", epoch(1), &description(1)), Ending::Done);
        let path = directory.path().join("0");
        fs::remove_file(&path).unwrap();
        fs::create_dir_all(&path).unwrap();
        let error = disk::remove(&path).unwrap_err();
        assert_eq!(plugin.delete("group"), Ending::Failed(Some(error.to_string().into())));
        assert_eq!(plugin.get("group", epoch(1)), Some(description(1)));
    }

    #[test]
    fn size_limits_are_enforced_and_removal_frees_capacity() {
        let plugin = Plugin::open(None, None).unwrap();
        let set = |group: u32, bytes| plugin.set(&group.to_string(), epoch(0), &description(bytes));
        assert!(matches!(set(0, MAX_DESCRIPTION_BYTES), Ending::Refused(_)));
        let large = MAX_DESCRIPTION_BYTES - 2 * DESCRIPTION_OVERHEAD_BYTES;
        assert!((0..32).all(|group| set(group, large) == Ending::Done));
        assert!(matches!(set(32, large), Ending::Failed(_)));
        assert_eq!(set(0, large), Ending::Done, "a description replaces its predecessor");
        plugin.delete("0");
        plugin.delete("1");
        assert_eq!([set(32, large), set(33, large)], [Ending::Done, Ending::Done]);
        assert_eq!(plugin.get("1", epoch(0)), None);
    }
}
