//! The newest writes, which the consumers at the log end read.

use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Range;

/// Fetches read only this folder. Its names are in the order of their age.
const FOLDER: &str = "journal/";

#[derive(Default)]
pub(crate) struct Cache {
    objects: BTreeMap<String, Bytes>,
    bytes: usize,
    max_bytes: usize,
}

impl Cache {
    pub(crate) fn new(max_bytes: usize) -> Self {
        Self { max_bytes, ..Self::default() }
    }

    /// Takes an object that is stored.
    pub(crate) fn insert(&mut self, name: String, object: Bytes) {
        if !name.starts_with(FOLDER) {
            return;
        }
        self.remove(&name);
        self.bytes += cost(&object);
        self.objects.insert(name, object);
        while self.bytes > self.max_bytes
            && let Some((_, oldest)) = self.objects.pop_first()
        {
            self.bytes -= cost(&oldest);
        }
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.bytes -= self.objects.remove(name).map_or(0, |it| cost(&it));
    }

    pub(crate) fn get(&self, name: &str, range: Range<usize>) -> Option<Bytes> {
        let object = self.objects.get(name)?;
        let part = object.get(range)?;
        // A slice keeps the whole object in memory, while its response counts only the range.
        let is_most = part.len() >= object.len() / 4 * 3;
        Some(if is_most { object.slice_ref(part) } else { Bytes::copy_from_slice(part) })
    }
}

/// An object's memory, with that of its name and its entry, which can exceed a small write.
const fn cost(object: &Bytes) -> usize {
    object.len() + 192
}
