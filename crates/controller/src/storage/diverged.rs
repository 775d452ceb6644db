//! `diverged`: the marker of a node that has stopped with `Fatal::Diverged`. Its next start would not
//! know what is committed, and would delete the records that the leader lacks.

use super::{disk, replace};
use std::path::Path;
use std::time::Duration;
use std::{io, thread};

const FILE: &str = "diverged";
const RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// Returns once the marker is durable: a supervisor would restart a node that exits without it. The
/// file is empty, so that it needs no block of a full disk.
pub(super) fn store(root: &Path) {
    while let Err(error) = replace(&root.join(FILE), &[]) {
        tracing::error!(
            %error,
            "the file `{FILE}` cannot be stored: repair the disk, and do not restart this node, \
             which would delete committed records"
        );
        thread::sleep(RETRY_BACKOFF);
    }
}

/// Fails if the directory has the marker.
pub(super) fn check(root: &Path) -> io::Result<()> {
    let is_marked = root.join(FILE).try_exists().map_err(disk::with_path(root))?;
    if is_marked { Err(refusal(root)) } else { Ok(()) }
}

pub(super) fn refusal(root: &Path) -> io::Error {
    disk::corrupt_file_error(
        &root.join(FILE),
        "the node does not start while this file is there. Its log has committed records that the \
         leader lacks, so keep this disk. If the leader is right, move the directory aside, and join \
         with a new one. If this log is right, stop the nodes that have the other log, and only then \
         delete this file. This program cannot rebuild a quorum from one disk",
    )
}
