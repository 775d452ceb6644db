//! The identity files of a broker in a cluster, in Kafka's formats: `meta.properties` has the
//! cluster, node and directory ids, and `.kafka_cleanshutdown` shows that no record was lost.

use super::disk::{self, corrupt_file_error, with_path};
use crate::random::SystemRandom;
use kafka_coordination::LogDirectoryId;
use kafka_coordination::lifecycle::{CleanShutdown, MetaProperties};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// Checks that a data directory is new, or was written in the same mode (single node or cluster).
/// Changes nothing.
pub(crate) fn check_mode(root: &Path, is_clustered: bool) -> io::Result<()> {
    let names = disk::names(root)?;
    let has = |name: &str| names.iter().any(|it| it == name);
    let is_kafka_partition = |name: &String| root.join(name).join("partition.metadata").exists();
    let reason = if has("__cluster_metadata-0") || names.iter().any(is_kafka_partition) {
        "it belongs to Apache Kafka, whose files this broker does not open. Choose an empty \
         --data-dir, and move partitions with kafka-reassign-partitions.sh"
    } else if !is_clustered && has(MetaProperties::FILE) {
        "it belongs to a member of a cluster. Pass --controllers, --cluster-id and --id, or choose \
         another --data-dir"
    } else if is_clustered && has("metadata.journal") {
        "it belongs to a single node. Start without --controllers, or choose an empty --data-dir"
    } else if is_clustered && has("topics") && !has(MetaProperties::FILE) {
        "it has logs, but no meta.properties that names their cluster. Restore that file, or choose \
         an empty --data-dir"
    } else {
        return Ok(());
    };
    Err(corrupt_file_error(root, reason))
}

/// The identity of a broker's data directory, which the broker registers with the controller.
#[derive(Clone, Debug)]
pub(crate) struct Identity {
    root: PathBuf,
    pub(crate) directory_id: LogDirectoryId,
    /// The broker epoch of the previous incarnation, if it shut down cleanly.
    pub(crate) previous_epoch: Option<i64>,
    /// The content of `meta.properties`, if it is not stored yet.
    unwritten_properties: Option<String>,
}

impl Identity {
    /// Reads the files, and checks that the directory is new or belongs to this broker.
    pub(crate) fn open(
        root: &Path,
        cluster_id: &str,
        node_id: i32,
        random: &mut SystemRandom,
    ) -> io::Result<Self> {
        let read = |name| -> io::Result<_> {
            Ok(disk::read(&root.join(name))?.map(|it| String::from_utf8_lossy(&it).into_owned()))
        };
        let mut stored_directory_id = None;
        if let Some(content) = read(MetaProperties::FILE)? {
            let properties =
                MetaProperties::parse(&content).map_err(|it| corrupt_file_error(root, it))?;
            properties.verify(cluster_id, node_id).map_err(|error| {
                corrupt_file_error(
                    root,
                    format_args!(
                        "{error}. Pass that --id and --cluster-id, or choose another --data-dir"
                    ),
                )
            })?;
            stored_directory_id = properties.directory_id;
        }
        let directory_id = stored_directory_id.unwrap_or_else(|| LogDirectoryId::random(random));
        let (cluster_id, directory) = (cluster_id.to_owned(), Some(directory_id));
        let properties = MetaProperties { cluster_id, node_id, directory_id: directory };
        let clean_shutdown =
            read(CleanShutdown::FILE)?.and_then(|content| CleanShutdown::parse(&content));
        Ok(Self {
            root: root.to_owned(),
            directory_id,
            previous_epoch: CleanShutdown::previous_epoch([
                clean_shutdown.filter(|_| stored_directory_id.is_some())
            ]),
            unwritten_properties: stored_directory_id.is_none().then(|| properties.to_file()),
        })
    }

    /// Writes `meta.properties` and deletes the clean shutdown file, before any log is written.
    /// This is not called if the cluster rejects the broker, so a mistyped id is not persisted.
    pub(crate) fn mark_running(&self) -> io::Result<()> {
        if let Some(content) = &self.unwritten_properties {
            self.write(MetaProperties::FILE, content)?;
        }
        disk::remove(&self.root.join(CleanShutdown::FILE))?;
        sync_directory(&self.root)
    }

    /// Writes the clean shutdown file, which records that all logs are flushed.
    pub(crate) fn mark_clean_shutdown(&self, broker_epoch: i64) -> io::Result<()> {
        self.write(CleanShutdown::FILE, &CleanShutdown { broker_epoch }.to_file())
    }

    fn write(&self, name: &str, content: &str) -> io::Result<()> {
        let path = self.root.join(name);
        let temp = disk::with_suffix(&path, disk::TEMP_EXTENSION);
        let mut file = File::create(&temp).map_err(with_path(&temp))?;
        file.write_all(content.as_bytes())
            .and_then(|()| file.sync_all())
            .map_err(with_path(&temp))?;
        fs::rename(&temp, &path).map_err(with_path(&path))?;
        sync_directory(&self.root)
    }
}

/// Fsyncs a directory. Does nothing except on Unix.
fn sync_directory(directory: &Path) -> io::Result<()> {
    if cfg!(unix) {
        File::open(directory)?.sync_all().map_err(with_path(directory))
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::crash::Directory;

    fn open(root: &Path, cluster_id: &str, node_id: i32) -> io::Result<Identity> {
        Identity::open(root, cluster_id, node_id, &mut SystemRandom::new())
    }

    #[test]
    fn the_clean_shutdown_file_is_written_at_shutdown_and_deleted_at_startup() {
        let directory = Directory::new("identity").unwrap();
        let root = directory.path();
        fs::create_dir_all(root).unwrap();
        open(root, "mistyped", 7).unwrap();
        let first = open(root, "cluster", 7).unwrap();
        first.mark_running().unwrap();
        assert_eq!(open(root, "cluster", 7).unwrap().previous_epoch, None);
        first.mark_clean_shutdown(40).unwrap();
        let second = open(root, "cluster", 7).unwrap();
        assert_eq!((second.directory_id, second.previous_epoch), (first.directory_id, Some(40)));
        second.mark_running().unwrap();
        assert_eq!(open(root, "cluster", 7).unwrap().previous_epoch, None);
        for (cluster_id, node_id) in [("other", 7), ("cluster", 8)] {
            let error = open(root, cluster_id, node_id).unwrap_err().to_string();
            assert!(
                error.contains("node 7 of cluster cluster") && error.contains("--id"),
                "{error}"
            );
        }
    }

    #[test]
    fn a_data_directory_of_another_mode_or_of_kafka_is_rejected() {
        for (path, opens) in [
            ("lock", [true, true]),
            ("metadata.journal", [true, false]),
            ("meta.properties", [false, true]),
            ("topics/id", [true, false]),
            ("orders-0/partition.metadata", [false, false]),
        ] {
            let directory = Directory::new("mode").unwrap();
            let path = directory.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, "").unwrap();
            let checked = [false, true].map(|it| check_mode(directory.path(), it).is_ok());
            assert_eq!(checked, opens, "{}", path.display());
        }
    }
}
