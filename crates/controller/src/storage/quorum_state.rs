//! `quorum-state`: the replica's election state.

use super::{disk, replace};
use kafka_coordination::kraft::{ElectionState, Persist};
use std::io;
use std::path::Path;

const FILE: &str = "quorum-state";

pub(super) fn read(directory: &Path) -> io::Result<Option<ElectionState>> {
    let path = directory.join(FILE);
    let Some(content) = disk::read(&path)? else { return Ok(None) };
    ElectionState::from_file(&content)
        .map(Some)
        .map_err(|error| disk::corrupt_file_error(&path, error))
}

pub(super) fn write(directory: &Path, persist: &Persist) -> io::Result<()> {
    let content = persist.election.to_file(persist.version);
    replace(&directory.join(FILE), content.as_bytes())
}
