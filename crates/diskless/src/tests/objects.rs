//! What an operator sees in the store, and can do to it: at once, and without faults.

use super::faulty_store::FaultyStore;
use bytes::Bytes;
use futures_util::{FutureExt, TryStreamExt};
use object_store::{ObjectStore, ObjectStoreExt};
use std::collections::BTreeMap;

/// Objects by their names.
pub(super) type Objects = BTreeMap<String, Bytes>;

/// Where the format version of an object ends.
pub(super) const VERSION_END: usize = 6;

fn ready<T>(future: impl Future<Output = object_store::Result<T>>) -> T {
    future.now_or_never().unwrap().unwrap()
}

pub(super) fn number(name: &str) -> u64 {
    name.split_once('/').unwrap().1.parse().unwrap()
}

/// Whether an object of the journal is a fence of the current format version.
pub(super) fn is_fence(object: &[u8]) -> bool {
    // The frame and the kind are followed by three varints, and then by the kind of write.
    let Some(header) = object.get(15..).filter(|_| object.starts_with(b"KCDL\0\x04")) else {
        return false;
    };
    header.split_inclusive(|byte| *byte < 0x80).nth(3) == Some(&[1])
}

/// Changes one bit.
pub(super) fn flipped(object: &[u8], at: usize) -> Bytes {
    [&object[..at], &[object[at] ^ 4], &object[at + 1..]].concat().into()
}

impl FaultyStore {
    /// The names in a folder, in order. All are in the folder "".
    pub(super) fn names(&self, folder: &str) -> Vec<String> {
        let objects = self.objects.list(Some(&folder.into()));
        ready(objects.map_ok(|it| it.location.to_string()).try_collect())
    }

    pub(super) fn read(&self, name: &str) -> Bytes {
        ready(ready(self.objects.get(&name.into())).bytes())
    }

    pub(super) fn overwrite(&self, name: &str, bytes: Bytes) {
        ready(self.objects.put(&name.into(), bytes.into()));
    }

    pub(super) fn remove(&self, name: &str) {
        ready(self.objects.delete(&name.into()));
    }

    pub(super) fn contents(&self) -> Objects {
        self.names("").into_iter().map(|name| (name.clone(), self.read(&name))).collect()
    }

    pub(super) fn fill(&self, objects: &Objects) {
        for (name, bytes) in objects {
            self.overwrite(name, bytes.clone());
        }
    }
}
