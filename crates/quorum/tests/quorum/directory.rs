//! What a node requires of its directory, and what it does to it.

use crate::cluster::{Cluster, Log, Result, SHORT, WAIT, commit, shut_down, unknown};
use crate::rescue::contents;
use kafka_coordination_quorum::{Config, ErrorKind, Node, rescue};
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

fn mode(path: &Path) -> u32 {
    path.metadata().unwrap().permissions().mode() & 0o777
}

#[test]
fn a_directory_with_a_log_or_a_snapshot_but_no_identity_is_refused_and_stays_as_it_is() -> Result {
    for kept in ["log", "checkpoint"] {
        let cluster = Cluster::new(1, 1)?;
        let (node, _) = cluster.start(0)?;
        commit(&node, "a")?;
        shut_down(&[node])?;
        for entry in fs::read_dir(cluster.directory(0))? {
            let path = entry?.path();
            if path.extension().is_none_or(|it| it != kept) {
                fs::remove_file(path)?;
            }
        }
        let before = contents(&cluster.directory(0));
        let error = cluster.prepare(0, &cluster.config(0), SHORT).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::AlreadyFormatted, "{kept}");
        assert_eq!(contents(&cluster.directory(0)), before);
    }
    Ok(())
}

/// A volume has `lost+found`, and Kubernetes widens its mode.
#[test]
fn a_directory_that_exists_keeps_its_mode_and_may_have_other_files() -> Result {
    let cluster = Cluster::unformatted(1)?;
    let directory = cluster.directory(0);
    fs::create_dir_all(directory.join("lost+found"))?;
    fs::write(directory.join("server.log"), "")?;
    fs::set_permissions(&directory, Permissions::from_mode(0o770))?;
    cluster.prepare(0, &cluster.config(0), WAIT)?;
    assert_eq!(mode(&directory), 0o770);
    Ok(())
}

#[test]
fn only_its_owner_can_enter_a_new_directory_and_its_new_parents_are_ordinary() -> Result {
    let cluster = Cluster::unformatted(1)?;
    let [prepared, rescued] = [0, 1].map(|id| cluster.directory(id).join("node"));
    let (node, _) = cluster.join(0, Config::new(&prepared, &cluster.addresses))?;
    shut_down(&[node])?;
    rescue(&prepared, &rescued, 0, &cluster.addresses[0], &mut Log::default())?;
    assert_eq!([mode(&prepared), mode(&rescued)], [0o700; 2]);
    fs::create_dir(cluster.directory(2))?;
    assert_eq!([0, 1].map(|id| mode(&cluster.directory(id))), [mode(&cluster.directory(2)); 2]);
    Ok(())
}

/// No mode keeps root out, so only another user sees this fail.
#[test]
fn a_node_is_prepared_below_a_directory_that_it_cannot_read() -> Result {
    let cluster = Cluster::unformatted(1)?;
    let parent = cluster.directory(0);
    fs::create_dir(&parent)?;
    fs::set_permissions(&parent, Permissions::from_mode(0o311))?;
    let prepared = cluster.prepare(0, &Config::new(parent.join("node"), &cluster.addresses), WAIT);
    fs::set_permissions(&parent, Permissions::from_mode(0o700))?;
    Ok(prepared.map(drop)?)
}

#[test]
fn a_node_whose_directory_is_deleted_moved_or_replaced_acknowledges_nothing_more() -> Result {
    let changes: [fn(&Path, &Path) -> Result; 3] = [
        |own, _| Ok(fs::remove_dir_all(own)?),
        |own, other| Ok(fs::rename(own, other.join("moved"))?),
        |own, other| Ok(fs::remove_dir_all(own).and_then(|()| fs::rename(other, own))?),
    ];
    for change in changes {
        let cluster = Cluster::new(2, 1)?;
        let (node, _) = cluster.start(0)?;
        commit(&node, "a")?;
        change(&cluster.directory(0), &cluster.directory(1))?;
        assert_eq!(unknown(node.propose("b", WAIT).wait()), ErrorKind::Stopped);
        let error = node.stopped().wait().unwrap_err();
        assert!(error.to_string().contains("was deleted or moved"), "{error}");
    }
    Ok(())
}

#[test]
fn a_directory_may_move_while_its_node_is_stopped_and_may_be_behind_a_link() -> Result {
    let cluster = Cluster::new(1, 1)?;
    let (node, _) = cluster.start(0)?;
    commit(&node, "a")?;
    shut_down(&[node])?;
    fs::create_dir(cluster.directory(1))?;
    for entry in fs::read_dir(cluster.directory(0))? {
        let entry = entry?;
        fs::copy(entry.path(), cluster.directory(1).join(entry.file_name()))?;
    }
    fs::remove_dir_all(cluster.directory(0))?;
    symlink(cluster.directory(1), cluster.directory(0))?;
    let log = Log::default();
    let node = Node::start(cluster.config(0), log.clone())?;
    commit(&node, "b")?;
    assert_eq!(log.commands(), ["a", "b"]);
    shut_down(&[node])
}
