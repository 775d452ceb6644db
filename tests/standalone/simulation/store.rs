//! The objects of a run, and what the simulation does to them.

use crate::dice::Dice;
use crate::host::{Store, execute};
use kafka_coordination::wire::bytes::Bytes;
use kafka_coordination::wire::standalone::{StorageRequest, StorageResponse};
use std::collections::BTreeSet;

/// Where the format version of an object ends. A higher version is no damage: the load is refused.
const VERSION_END: usize = 6;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct FaultyStore {
    pub(super) objects: Store,
    /// The names that a broker has created before it was ready.
    pub(super) fences: BTreeSet<String>,
    deleted: BTreeSet<String>,
    /// The objects whose `Create` has arrived after their `Delete`. No broker knows of them.
    pub(super) revived: BTreeSet<String>,
    /// The one checkpoint that has been damaged.
    pub(super) damaged: Option<String>,
    /// Whether an object of the index has been damaged. Any number of these may be.
    pub(super) has_damaged_index: bool,
    /// The write that is damaged until its repair, as it was before.
    pub(super) lost_write: Option<(String, Bytes)>,
    /// All that have been.
    pub(super) lost_writes: BTreeSet<String>,
}

impl FaultyStore {
    pub(super) fn new(objects: Store) -> Self {
        Self { objects, ..Self::default() }
    }

    pub(super) fn execute(&mut self, request: &StorageRequest) -> StorageResponse {
        let response = execute(&mut self.objects, request);
        match request {
            StorageRequest::Create { name, .. }
                if response == StorageResponse::Done && self.deleted.contains(name) =>
            {
                self.revived.insert(name.clone());
            }
            StorageRequest::Delete { name, .. } => _ = self.deleted.insert(name.clone()),
            _ => {}
        }
        response
    }

    /// Ends a list that has begun with the response `first`. It may or may not have an object that was created
    /// or deleted meanwhile.
    pub(super) fn end_list(
        &mut self,
        request: &StorageRequest,
        first: StorageResponse,
        dice: &Dice,
    ) -> StorageResponse {
        let StorageResponse::Names(mut names) = first else { return first };
        let StorageResponse::Names(mut last) = self.execute(request) else { panic!() };
        // A scan in any order can miss them all.
        let misses_all = dice.one_in(2);
        let created: Vec<_> = last.extract_if(.., |it| !names.contains(it)).collect();
        names.retain(|it| last.contains(it) || !misses_all && dice.one_in(2));
        names.extend(created.into_iter().filter(|_| !misses_all && dice.one_in(2)));
        StorageResponse::Names(names)
    }

    /// Whether a load lists the whole journal, as it does to rebuild a damaged object of the index.
    pub(super) fn is_rebuilt_by(&self, request: &StorageRequest) -> bool {
        let all = format!("journal/{:020}", 0);
        matches!(request, StorageRequest::List { start_after, .. } if *start_after == all)
            && self.has_damaged_index
    }

    /// Damages a write of this release that no load replays, if there is one. Returns whether there is.
    pub(super) fn lose_write(&mut self, dice: &Dice) -> bool {
        let checkpoints = self.objects.keys().filter_map(|it| it.strip_prefix("checkpoints/"));
        let Some(older) = checkpoints.rev().nth(1) else { return false };
        let writes = self.objects.range("journal/".to_owned()..format!("journal/{older}"));
        let writes =
            writes.filter(|(name, it)| it[VERSION_END - 1] >= 3 && !self.fences.contains(*name));
        let writes: Vec<_> = writes.collect();
        if writes.is_empty() {
            return false;
        }
        let (name, intact) = dice.pick(&writes);
        let (name, intact) = (name.clone(), intact.clone());
        self.objects.insert(name.clone(), with_flipped_bit(&intact, dice));
        self.lost_writes.insert(name.clone());
        self.lost_write = Some((name, intact));
        true
    }

    /// Restores the damaged write, unless a broker has deleted it.
    pub(super) fn repair_write(&mut self) {
        if let Some((name, intact)) = self.lost_write.take() {
            self.objects.entry(name).and_modify(|it| *it = intact);
        }
    }

    /// Whether the damaged object still exists.
    pub(super) fn has_damage(&self) -> bool {
        self.damaged.as_ref().is_some_and(|it| self.objects.contains_key(it))
    }
}

/// Flips a bit in an object of a folder, often in the newest. Returns its name, if the folder has one.
pub(super) fn damage(objects: &mut Store, folder: &str, dice: &Dice) -> Option<String> {
    let names: Vec<_> = objects.keys().filter(|it| it.starts_with(folder)).collect();
    let newest = *names.last()?;
    let name = if dice.one_in(2) { newest } else { dice.pick(&names) }.clone();
    objects.insert(name.clone(), with_flipped_bit(&objects[&name], dice));
    Some(name)
}

fn with_flipped_bit(object: &[u8], dice: &Dice) -> Bytes {
    let mut bytes = object.to_vec();
    let at = VERSION_END + dice.index(bytes.len() - VERSION_END);
    bytes[at] ^= 1 << dice.below(8);
    bytes.into()
}
