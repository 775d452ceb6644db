//! Formatting a directory before its first use, as `kafka-storage format` does.

use super::log::Log;
use super::meta::MetaProperties;
use super::{METADATA_LOG_DIR, create_dir_all, disk, quorum_state, replace, snapshots};
use kafka_coordination::kraft::format::{
    BootstrapServers, FormatPlan, FormatRequest, Formatted, InitialQuorum, LogDirectory,
    NodeConfig, ProcessRoles, StaticVoters,
};
use kafka_coordination::kraft::log::{
    OffsetAndEpoch, encode_snapshot_footer, encode_snapshot_header,
};
use kafka_coordination::kraft::voters::Endpoint;
use kafka_coordination::{Random, Timestamp};
use std::io;
use std::path::Path;

/// The node's identity, from the command line.
#[derive(Clone, Debug)]
pub(crate) struct Identity {
    pub(crate) node_id: i32,
    /// If `None`, the id in `meta.properties` is used. Formatting requires an id.
    pub(crate) cluster_id: Option<String>,
    /// The advertised endpoint.
    pub(crate) advertised: Endpoint,
}

/// The initial voters, from the command line.
#[derive(Clone, Debug, Default)]
pub(crate) struct InitialVoters {
    pub(crate) quorum: InitialQuorum,
    pub(crate) voters: StaticVoters,
    pub(crate) bootstrap: BootstrapServers,
}

/// Formats an unformatted directory.
pub(super) fn format(
    root: &Path,
    identity: &Identity,
    initial: &InitialVoters,
    now: Timestamp,
    random: &mut impl Random,
) -> io::Result<MetaProperties> {
    check_unused(root)?;
    let cluster_id = identity.cluster_id.as_deref().unwrap_or_default();
    if cluster_id.is_empty() {
        return Err(invalid_input(
            "the directory is not formatted. A new node needs --format and --cluster-id. A voter that \
             has lost its directory must join as a new one, with --bootstrap-servers and no initial voters",
        ));
    }
    let node = NodeConfig {
        roles: Some(ProcessRoles::Controller),
        node_id: identity.node_id,
        voters: initial.voters.clone(),
        bootstrap_servers: initial.bootstrap.clone(),
        controller_listener_names: vec![identity.advertised.listener.to_string()],
        listeners: vec![identity.advertised.clone()],
        advertised_listeners: Vec::new(),
        inter_broker_listener: None,
        auto_join: false,
    };
    let quorum = match &initial.quorum {
        InitialQuorum::Unspecified if initial.voters.is_empty() => InitialQuorum::NoControllers,
        quorum => quorum.clone(),
    };
    if quorum == InitialQuorum::NoControllers && initial.bootstrap.is_empty() {
        return Err(invalid_input(
            "a new node needs --standalone or --initial-controllers, or else --bootstrap-servers to ask",
        ));
    }
    // Kafka's cluster ids are 16 bytes in Base64. Characters that a properties file would have to
    // escape are rejected.
    if !cluster_id
        .chars()
        .all(|character| character.is_ascii_alphanumeric() || "-_.".contains(character))
    {
        return Err(invalid_input(
            "--cluster-id has other characters than letters, digits, - _ and .",
        ));
    }
    let path = root.to_string_lossy();
    let request = FormatRequest {
        node: &node,
        cluster_id: Some(cluster_id),
        initial_quorum: quorum,
        kraft_version: None,
        directories: vec![LogDirectory { path: &path, is_formatted: false }],
        metadata_directory: Some(&path),
        formatted: Formatted::Refuse,
    };
    let plan = request.plan(random).map_err(|error| invalid(&error))?;
    let directory = plan.directories.first().ok_or(io::ErrorKind::NotFound)?;
    let log_dir = root.join(METADATA_LOG_DIR);
    create_dir_all(&log_dir)?;
    sync_ancestors(root)?;
    let checkpoint = snapshots::file_name(OffsetAndEpoch::BOOTSTRAP);
    replace(&log_dir.join(checkpoint), &checkpoint_bytes(&plan, now)?)?;
    // `meta.properties` marks the directory as formatted, so it is written last.
    let meta = MetaProperties {
        cluster_id: cluster_id.to_owned(),
        node_id: identity.node_id,
        directory_id: directory.id,
    };
    meta.write(root)?;
    Ok(meta)
}

/// Syncs `root` and the directories above it, which this start or an interrupted one may have created.
fn sync_ancestors(root: &Path) -> io::Result<()> {
    use io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem};
    root.canonicalize()?.ancestors().try_for_each(|path| match disk::sync(path) {
        // A directory that is unreadable, or in a read-only image, is not one of those.
        Err(it) if matches!(it.kind(), InvalidInput | PermissionDenied | ReadOnlyFilesystem) => {
            Ok(())
        }
        synced => synced,
    })
}

/// Rejects a directory that has a log or a quorum state: under a new identity, the node would treat
/// that data as its own.
fn check_unused(root: &Path) -> io::Result<()> {
    let directory = root.join(METADATA_LOG_DIR);
    if Log::exists(&directory)? || quorum_state::read(&directory)?.is_some() {
        return Err(disk::corrupt_file_error(&directory, "in use, but meta.properties is missing"));
    }
    Ok(())
}

/// Encodes the bootstrap checkpoint, with the initial voters and no metadata records.
fn checkpoint_bytes(plan: &FormatPlan, now: Timestamp) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let epoch = OffsetAndEpoch::BOOTSTRAP.epoch;
    let next_offset = encode_snapshot_header(&plan.checkpoint(now), epoch, now, &mut bytes)
        .map_err(|error| invalid(&error))?;
    encode_snapshot_footer(next_offset, epoch, now, &mut bytes).map_err(|error| invalid(&error))?;
    Ok(bytes)
}

fn invalid_input(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, reason)
}

fn invalid(error: &dyn std::error::Error) -> io::Error {
    invalid_input(&error.to_string())
}
