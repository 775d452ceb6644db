//! What would stop a start in the log directories. It takes no lock and changes nothing, so another
//! broker may be running on them. For that reason it reads no segment, and any file may vanish.

use super::directory::METADATA_LOG;
use super::disk::{self, with_path};
use super::folder::{Owner, Suffix, duplicate_error, future_error, parse_name, read_owner};
use super::identity::{Identity, check_mode};
use super::{Journal, METADATA_JOURNAL};
use kafka_coordination::TopicIdPartition;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

#[derive(Default)]
struct Inspection {
    /// The folder of each log so far.
    logs: BTreeMap<TopicIdPartition, PathBuf>,
    problems: Vec<io::Error>,
}

/// Returns all problems. Without `node_id`, it is not checked whose the directories are.
pub(crate) fn inspect(
    paths: &[PathBuf],
    is_clustered: bool,
    node_id: Option<i32>,
    cluster_id: Option<&str>,
) -> Vec<io::Error> {
    let (mut inspection, mut owned) = (Inspection::default(), Vec::new());
    for path in paths {
        if inspection.note(check_mode(path, is_clustered)).is_none() {
            continue;
        }
        if !is_clustered {
            inspection.note(Journal::open(path.join(METADATA_JOURNAL)));
        } else if let Some(node_id) = node_id {
            owned.push(path.clone());
            if inspection.note(Identity::read(&owned, node_id, cluster_id)).is_none() {
                owned.pop();
            }
        }
        inspection.list(path);
    }
    inspection.problems
}

impl Inspection {
    fn note<T>(&mut self, result: io::Result<T>) -> Option<T> {
        let with_fix = |error: io::Error| match error.kind() {
            io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
                io::Error::other(format!("{error}. Run the broker as the owner, with write access"))
            }
            _ => error,
        };
        result.map_err(|error| self.problems.push(with_fix(error))).ok()
    }

    fn list(&mut self, root: &Path) {
        // A start creates a missing directory. One denial is reported, since all have one cause.
        let mut access = root.ancestors().find(|it| it.exists()).map_or(Ok(()), check_access);
        let mut names = self.note(disk::names(root)).unwrap_or_default();
        names.sort_unstable();
        for name in names.iter().filter(|name| *name != METADATA_LOG) {
            let path = root.join(name);
            match parse_name(name).filter(|_| path.is_dir()) {
                Some((partition, None)) => {
                    access = access.and_then(|()| check_log_access(&path));
                    self.add_log(&path, partition.partition);
                }
                Some((_, Some(Suffix::Future))) => self.problems.push(future_error(&path)),
                None if ["lock", ".lock", METADATA_JOURNAL].contains(&name.as_str()) => {
                    access = access.and_then(|()| check_access(&path));
                }
                _ => {}
            }
        }
        self.note(access);
    }

    fn add_log(&mut self, folder: &Path, partition: i32) {
        match read_owner(folder) {
            Ok(Owner::Topic(topic_id)) => {
                let id = TopicIdPartition::new(topic_id, partition);
                // Kafka may have just moved the log from there.
                let other = self.logs.insert(id, folder.to_owned()).filter(|it| it.exists());
                self.problems.extend(other.map(|other| duplicate_error(&other, folder)));
            }
            Err(error) if error.kind() != io::ErrorKind::PermissionDenied => {
                let fix = "Copy that file from another replica";
                self.problems.push(io::Error::other(format!("{error}. {fix}")));
            }
            _ => {}
        }
    }
}

fn check_log_access(folder: &Path) -> io::Result<()> {
    check_access(folder)?;
    disk::names(folder)?.iter().try_for_each(|name| check_access(&folder.join(name)))
}

/// Checks that this user may read and write a file or a directory, if it exists.
fn check_access(path: &Path) -> io::Result<()> {
    #[cfg(unix)]
    let checked = {
        use rustix::fs::{Access, access};
        access(path, Access::READ_OK | Access::WRITE_OK).map_err(io::Error::from)
    };
    #[cfg(not(unix))]
    let checked = path.metadata();
    disk::if_found(checked).map(drop).map_err(with_path(path))
}
