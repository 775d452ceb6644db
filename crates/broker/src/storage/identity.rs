//! Whom a log directory belongs to: a single node, or the member of a cluster that its
//! `meta.properties` names. Nothing here changes a file.

use super::directory::METADATA_LOG;
use super::disk::{self, corrupt_file_error};
use super::{METADATA_JOURNAL, migration};
use crate::config::properties;
use crate::random::SystemRandom;
use kafka_coordination::LogDirectoryId;
use kafka_coordination::lifecycle::MetaProperties;
use kafka_coordination::partition::checkpoint::PARTITION_METADATA_FILE;
use std::io;
use std::path::{Path, PathBuf};

/// Checks that a directory is new, or was written in the same mode (single node or cluster). Only
/// Unix can have one.
pub(crate) fn check_mode(root: &Path, is_clustered: bool) -> io::Result<()> {
    // Windows can neither lock nor truncate a file that is open for appending.
    if !cfg!(unix) {
        return Err(io::Error::other(format!("{} needs Unix or WSL", root.display())));
    }
    if root.exists() && !root.is_dir() {
        return Err(io::Error::other(format!("{} is not a directory", root.display())));
    }
    let names = disk::names(root)?;
    let has = |name: &str| names.iter().any(|it| it == name);
    let is_log = |name: &String| root.join(name).join(PARTITION_METADATA_FILE).exists();
    let reason = if !is_clustered && has(METADATA_LOG) && !has(METADATA_JOURNAL) {
        "it belongs to Apache Kafka. Pass that broker's server.properties with --config-file, or \
         choose another --data-dir"
    } else if !is_clustered && has(MetaProperties::FILE) {
        "it belongs to a member of a cluster. Pass --controllers, --cluster-id and --id, or choose \
         another --data-dir"
    } else if is_clustered && has(METADATA_JOURNAL) {
        "it belongs to a single node. Start without --controllers, or choose an empty --data-dir"
    } else if is_clustered
        && !has(MetaProperties::FILE)
        && (has(migration::TOPICS) || names.iter().any(is_log))
    {
        "it has logs, but no meta.properties that names their cluster. Restore that file, or choose \
         an empty --data-dir"
    } else {
        return Ok(());
    };
    Err(corrupt_file_error(root, reason))
}

/// The identity of a member's log directories, which it registers with the controller.
#[derive(Debug)]
pub(super) struct Identity {
    /// `None` only until a directory is read. The empty id is an id too.
    pub(super) cluster_id: Option<String>,
    /// For each directory its id, and the content of `meta.properties` if that lacks the id.
    pub(super) directories: Vec<(LogDirectoryId, Option<String>)>,
}

impl Identity {
    /// Reads the `meta.properties`, and checks that the directories belong to this broker. One may
    /// be new only if `cluster_id` is given: it could be the mount point of a missing disk.
    pub(super) fn read(
        paths: &[PathBuf],
        node_id: i32,
        cluster_id: Option<&str>,
    ) -> io::Result<Self> {
        let mut identity =
            Self { cluster_id: cluster_id.map(str::to_owned), directories: Vec::new() };
        for path in paths {
            let stored_id = match disk::read(&path.join(MetaProperties::FILE))? {
                Some(bytes) => identity.check(path, &bytes, node_id)?,
                None if cluster_id.is_some() => None,
                None => {
                    let reason = "it has no meta.properties. If it is new, format it with \
                                  kafka-storage.sh, or pass --cluster-id";
                    return Err(corrupt_file_error(path, reason));
                }
            };
            if let Some((other, _)) =
                paths.iter().zip(&identity.directories).find(|(_, (id, _))| Some(*id) == stored_id)
            {
                let reason = format!("it has the same directory.id as {}", other.display());
                return Err(corrupt_file_error(path, reason));
            }
            let id = stored_id.unwrap_or_else(|| LogDirectoryId::random(&mut SystemRandom::new()));
            let cluster_id = identity.cluster_id.clone().unwrap_or_default();
            let properties = MetaProperties { cluster_id, node_id, directory_id: Some(id) };
            identity.directories.push((id, stored_id.is_none().then(|| properties.to_file())));
        }
        Ok(identity)
    }

    /// Checks the content of a `meta.properties`, and returns its directory id.
    fn check(
        &mut self,
        path: &Path,
        bytes: &[u8],
        node_id: i32,
    ) -> io::Result<Option<LogDirectoryId>> {
        let properties = MetaProperties::parse(&properties::decode(bytes))
            .map_err(|error| corrupt_file_error(path, error))?;
        let cluster_id = self.cluster_id.get_or_insert_with(|| properties.cluster_id.clone());
        properties.verify(cluster_id, node_id).map_err(|error| {
            let remedy = "Pass that --id and --cluster-id, or a config file with that node.id and no \
                --cluster-id, or choose another --data-dir";
            corrupt_file_error(path, format_args!("{error}. {remedy}"))
        })?;
        Ok(properties.directory_id)
    }
}
