//! What a power failure leaves of a directory tree. A copy in memory follows each mutation, and knows
//! which bytes and names are fsynced. A file that was created past this module is lost.

use super::Mutation;
use kafka_coordination::{Random, SeededRandom};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::Write;
use std::mem::take;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// The unit in which a write is lost. It is scaled down, like the files of the tests.
const SECTOR_BYTES: usize = 64;

/// What a power failure takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(dead_code, reason = "the tests of each program use some")]
pub(crate) enum Loss {
    /// Each file has the content of its last fsync, or none.
    Data,
    /// Each directory also has the entries of its last fsync, or none.
    DataAndNames,
    /// Of the bytes since its fsync a file keeps none, a prefix, all, or some sectors, and a
    /// truncation may be undone. A directory keeps a prefix of the changes since its fsync.
    Random,
    /// Like `Random`, but a directory keeps any subset of its changes. A rename stays atomic.
    Reordered,
}

/// An index into [`Tree::nodes`].
type NodeId = usize;
const ROOT: NodeId = 0;

/// A file or a directory.
#[derive(Debug, Default)]
struct Node {
    is_dir: bool,
    entries: BTreeMap<OsString, NodeId>,
    synced_entries: BTreeMap<OsString, NodeId>,
    bytes: Vec<u8>,
    synced_bytes: Vec<u8>,
    /// The least length since the last fsync.
    kept_len: usize,
    /// The content before the first truncation since the last fsync.
    untruncated: Option<Vec<u8>>,
    /// The bytes that a failed fsync has dropped. They can be read, but reach the disk only once
    /// they are overwritten.
    dropped: Vec<Range<usize>>,
    modified: Option<SystemTime>,
}

/// A name in a directory gets a node, or is removed.
#[derive(Debug)]
struct Link {
    directory: NodeId,
    name: OsString,
    node: Option<NodeId>,
}

/// The files below a directory.
#[derive(Debug, Default)]
pub(super) struct Tree {
    root: PathBuf,
    nodes: Vec<Node>,
    by_inode: BTreeMap<(u64, u64), NodeId>,
    /// The changes of directories that are not durable, oldest first. Each is atomic.
    unsynced: Vec<Vec<Link>>,
}

/// A number in `0..bound`.
pub(crate) fn below(random: &mut SeededRandom, bound: usize) -> usize {
    random.below(u32::try_from(bound).unwrap().try_into().unwrap()) as usize
}

fn inode(metadata: &fs::Metadata) -> (u64, u64) {
    (metadata.dev(), metadata.ino())
}

impl Node {
    fn set_len(&mut self, len: usize) {
        if len < self.bytes.len() && self.untruncated.is_none() {
            self.untruncated = Some(self.written_back());
        }
        self.bytes.resize(len, 0);
        self.kept_len = self.kept_len.min(len);
        for range in &mut self.dropped {
            *range = range.start.min(len)..range.end.min(len);
        }
    }

    /// The content on the disk once the system has written all that it still can.
    fn written_back(&self) -> Vec<u8> {
        let mut bytes = self.bytes.clone();
        for range in &self.dropped {
            bytes[range.clone()].fill(0);
        }
        bytes
    }

    fn bytes_after(&self, loss: Loss, random: &mut SeededRandom) -> Vec<u8> {
        if matches!(loss, Loss::Data | Loss::DataAndNames) {
            return self.synced_bytes.clone();
        }
        let (mut bytes, kept) = (self.written_back(), self.kept_len);
        let len = bytes.len();
        match below(random, 6) {
            0 => bytes.clone_from(&self.synced_bytes),
            1 => bytes.truncate(kept + below(random, len - kept + 1)),
            2 => {
                let zeros = [0; SECTOR_BYTES];
                for start in (kept - kept % SECTOR_BYTES..len).step_by(SECTOR_BYTES) {
                    if below(random, 2) == 0 {
                        let sector = start.max(kept)..len.min(start + SECTOR_BYTES);
                        bytes[sector.clone()].copy_from_slice(&zeros[..sector.len()]);
                    }
                }
            }
            3 => bytes = self.untruncated.clone().unwrap_or(bytes),
            _ => {}
        }
        bytes
    }
}

impl Link {
    fn apply(&self, entries: &mut BTreeMap<OsString, NodeId>) {
        match self.node {
            Some(node) => entries.insert(self.name.clone(), node),
            None => entries.remove(&self.name),
        };
    }
}

impl Tree {
    /// Takes everything below `root` as durable.
    pub(super) fn read(root: &Path) -> Self {
        let mut tree = Self { root: root.to_owned(), ..Self::default() };
        tree.read_node(root);
        tree
    }

    fn read_node(&mut self, path: &Path) -> NodeId {
        let id = self.add(&fs::metadata(path).unwrap());
        if self.nodes[id].is_dir {
            for entry in fs::read_dir(path).unwrap().map(Result::unwrap) {
                let child = self.read_node(&entry.path());
                self.nodes[id].entries.insert(entry.file_name(), child);
            }
            self.nodes[id].synced_entries = self.nodes[id].entries.clone();
        } else {
            self.nodes[id].bytes = fs::read(path).unwrap();
            self.sync_node(id);
        }
        id
    }

    fn add(&mut self, metadata: &fs::Metadata) -> NodeId {
        let (is_dir, modified) = (metadata.is_dir(), metadata.modified().ok());
        self.by_inode.insert(inode(metadata), self.nodes.len());
        self.nodes.push(Node { is_dir, modified, ..Node::default() });
        self.nodes.len() - 1
    }

    fn find(&self, path: &Path) -> Option<NodeId> {
        let mut names = path.strip_prefix(&self.root).ok()?.iter();
        names.try_fold(ROOT, |id, name| self.nodes[id].entries.get(name).copied())
    }

    fn find_open(&self, file: &File) -> Option<NodeId> {
        self.by_inode.get(&inode(&file.metadata().unwrap())).copied()
    }

    /// Changes these names atomically.
    fn link(&mut self, names: &[(&Path, Option<NodeId>)]) {
        let link = |&(path, node): &(&Path, _)| {
            let (directory, name) = (self.find(path.parent()?)?, path.file_name()?.to_owned());
            Some(Link { directory, name, node })
        };
        let links: Vec<_> = names.iter().filter_map(link).collect();
        for link in &links {
            link.apply(&mut self.nodes[link.directory].entries);
        }
        self.unsynced.push(links);
    }

    /// Changes the content of a file, whose modification time becomes `time`.
    fn modify(&mut self, file: &File, time: Option<SystemTime>, change: impl FnOnce(&mut Node)) {
        let Some(id) = self.find_open(file) else { return };
        change(&mut self.nodes[id]);
        self.nodes[id].modified = time.inspect(|time| file.set_modified(*time).unwrap());
    }

    /// Follows the opening of a file, which may have created or emptied it.
    pub(super) fn opened(&mut self, path: &Path, file: &File, now: Option<SystemTime>) {
        let metadata = file.metadata().unwrap();
        if self.find(path).is_none() {
            let id = self.add(&metadata);
            self.link(&[(path, Some(id))]);
        }
        if metadata.len() == 0 {
            self.modify(file, now, |node| node.set_len(0));
        }
    }

    pub(super) fn appended(&mut self, file: &File, bytes: &[u8], now: Option<SystemTime>) {
        self.modify(file, now, |node| node.bytes.extend_from_slice(bytes));
    }

    pub(super) fn mutated(&mut self, mutation: Mutation<'_>, now: Option<SystemTime>) {
        match mutation {
            Mutation::CreateDir(path) => {
                let id = self.add(&fs::metadata(path).unwrap());
                self.link(&[(path, Some(id))]);
            }
            Mutation::Rename(from, to) => self.link(&[(from, None), (to, self.find(from))]),
            Mutation::Remove(path) | Mutation::RemoveDir(path) => self.link(&[(path, None)]),
            Mutation::RemoveAll(path) => {
                let entries = self.find(path).map(|id| self.nodes[id].entries.clone());
                for name in entries.unwrap_or_default().keys() {
                    self.mutated(Mutation::RemoveAll(&path.join(name)), now);
                }
                self.link(&[(path, None)]);
            }
            Mutation::SetLen(file, len) => {
                self.modify(file, now, |node| node.set_len(len.try_into().unwrap()));
            }
            Mutation::Overwrite(file, at, bytes) => self.modify(file, now, |node| {
                let at = usize::try_from(at).unwrap();
                node.bytes[at..][..bytes.len()].copy_from_slice(bytes);
                for range in node.dropped.iter_mut().filter(|it| it.start >= at) {
                    range.start = (at + bytes.len()).clamp(range.start, range.end);
                }
            }),
            Mutation::SetModified(file, time) => self.modify(file, Some(time), |_| {}),
        }
    }

    pub(super) fn synced(&mut self, file: &File, has_succeeded: bool) {
        let Some(id) = self.find_open(file) else { return };
        if has_succeeded {
            self.sync_node(id);
        } else {
            let node = &mut self.nodes[id];
            node.dropped.push(node.kept_len..node.bytes.len());
        }
    }

    fn sync_node(&mut self, id: NodeId) {
        let node = &mut self.nodes[id];
        (node.synced_bytes, node.kept_len) = (node.written_back(), node.bytes.len());
        node.untruncated = None;
        if node.is_dir {
            self.commit_prefixes(|directory, _| directory == id);
        }
    }

    /// Makes the changes of each directory durable up to the last that `is_last` selects, which gets
    /// the number of earlier ones. A move between directories takes along the earlier ones of both.
    fn commit_prefixes(&mut self, mut is_last: impl FnMut(NodeId, usize) -> bool) {
        let mut counts = vec![0; self.nodes.len()];
        self.unsynced.iter().flatten().for_each(|link| counts[link.directory] += 1);
        let (mut is_committed, mut selected) = (vec![false; self.nodes.len()], Vec::new());
        for links in self.unsynced.iter().rev() {
            let mut is_selected = false;
            for &Link { directory, .. } in links {
                counts[directory] -= 1;
                is_selected |= is_committed[directory] || is_last(directory, counts[directory]);
            }
            for link in links {
                is_committed[link.directory] |= is_selected;
            }
            selected.push(is_selected);
        }
        self.commit(|| selected.pop().unwrap());
    }

    /// Asks for each change, oldest first, whether it becomes durable.
    fn commit(&mut self, mut is_selected: impl FnMut() -> bool) {
        for link in self.unsynced.extract_if(.., |_| is_selected()).flatten() {
            link.apply(&mut self.nodes[link.directory].synced_entries);
        }
    }

    /// Replaces the files with what a power failure leaves of them.
    pub(super) fn power_failure(&mut self, loss: Loss, random: &mut SeededRandom) {
        match loss {
            Loss::Data => self.commit(|| true),
            Loss::DataAndNames => {}
            // Each length of a prefix is equally likely.
            Loss::Random => self.commit_prefixes(|_, earlier| below(random, earlier + 2) == 0),
            Loss::Reordered => self.commit(|| below(random, 2) == 0),
        }
        let old = take(self);
        self.root.clone_from(&old.root);
        self.restore(&old, ROOT, &old.root, &mut |node| node.bytes_after(loss, random));
    }

    /// Gives the directory `path` the durable entries of a node of `old`, and adds it to this tree.
    fn restore(
        &mut self,
        old: &Self,
        old_id: NodeId,
        path: &Path,
        bytes_of: &mut impl FnMut(&Node) -> Vec<u8>,
    ) -> NodeId {
        let (id, mut kept) = (self.add(&fs::metadata(path).unwrap()), old.prune(old_id, path));
        for (name, &old_id) in &old.nodes[old_id].synced_entries {
            let (path, node, kept) = (path.join(name), &old.nodes[old_id], kept.remove(name));
            let child = if node.is_dir {
                fs::create_dir_all(&path).unwrap();
                self.restore(old, old_id, &path, bytes_of)
            } else {
                let bytes = bytes_of(node);
                let child = self.add(&kept.filter(|_| bytes == node.bytes).unwrap_or_else(|| {
                    let mut file = File::create(path).unwrap();
                    file.write_all(&bytes).unwrap();
                    node.modified.inspect(|time| file.set_modified(*time).unwrap());
                    file.metadata().unwrap()
                }));
                self.nodes[child].bytes = bytes;
                self.sync_node(child);
                child
            };
            self.nodes[id].entries.insert(name.clone(), child);
        }
        self.nodes[id].synced_entries = self.nodes[id].entries.clone();
        id
    }

    /// Removes the entries of a directory that are not durable, or that may have changed past this
    /// module. Returns the others.
    fn prune(&self, id: NodeId, path: &Path) -> BTreeMap<OsString, fs::Metadata> {
        let mut kept = BTreeMap::new();
        for entry in fs::read_dir(path).unwrap().map(Result::unwrap) {
            let (name, metadata) = (entry.file_name(), entry.metadata().unwrap());
            let is_kept = self.nodes[id].synced_entries.get(&name).is_some_and(|id| {
                let node = &self.nodes[*id];
                let is_unchanged = metadata.len() == node.bytes.len() as u64
                    && metadata.modified().ok() == node.modified;
                self.by_inode.get(&inode(&metadata)) == Some(id) && (node.is_dir || is_unchanged)
            });
            if is_kept {
                kept.insert(name, metadata);
            } else if metadata.is_dir() {
                fs::remove_dir_all(entry.path()).unwrap();
            } else {
                fs::remove_file(entry.path()).unwrap();
            }
        }
        kept
    }
}
