//! `meta.properties`: the cluster, node and directory ids, in Kafka's format.

use super::{disk, properties, replace};
use kafka_coordination::kraft::voters::DirectoryId;
use kafka_coordination::{Random, lifecycle};
use std::io;
use std::path::Path;

const FILE: &str = lifecycle::MetaProperties::FILE;
const VERSION: &str = "1";

/// The identity of a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::struct_field_names, reason = "the names of the properties")]
pub(crate) struct MetaProperties {
    pub(crate) cluster_id: String,
    pub(crate) node_id: i32,
    pub(crate) directory_id: DirectoryId,
}

impl MetaProperties {
    /// Reads the file, if the directory is formatted. Kafka wrote no directory id before 3.7, so a
    /// missing one is generated. Also returns whether it was, and so has yet to be written.
    pub(super) fn read(root: &Path, random: &mut impl Random) -> io::Result<Option<(Self, bool)>> {
        let path = root.join(FILE);
        let Some(content) = disk::read(&path)? else { return Ok(None) };
        Self::parse(&content, random).map(Some).map_err(|it| disk::corrupt_file_error(&path, it))
    }

    pub(super) fn write(&self, root: &Path) -> io::Result<()> {
        let Self { cluster_id, node_id, directory_id } = self.clone();
        let directory_id = Some(directory_id.into());
        let content = lifecycle::MetaProperties { cluster_id, node_id, directory_id }.to_file();
        replace(&root.join(FILE), content.as_bytes())
    }

    /// The library's parser is for brokers. It refuses the directory ids that Kafka reserves, which
    /// `--initial-controllers` takes, and it needs one property on each line.
    fn parse(content: &[u8], random: &mut impl Random) -> Result<(Self, bool), String> {
        let properties = properties::parse(content).map_err(|error| error.to_string())?;
        // The last value of a key wins.
        let find = |key: &str| properties.iter().rfind(|it| it.key == key).map(|it| &it.value);
        let get = |key: &str| find(key).ok_or_else(|| format!("no {key}"));
        let version = get("version")?.trim();
        if version != VERSION {
            return Err(format!("version {version} is not known"));
        }
        let stored_id = find("directory.id").map(|id| id.trim().parse()).transpose();
        let stored_id = stored_id.map_err(|error| format!("directory.id: {error}"))?;
        let meta = Self {
            cluster_id: get("cluster.id")?.clone(),
            node_id: get("node.id")?.trim().parse().map_err(|error| format!("node.id: {error}"))?,
            directory_id: stored_id.unwrap_or_else(|| DirectoryId::random(random)),
        };
        Ok((meta, stored_id.is_none()))
    }
}
