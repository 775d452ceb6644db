//! The racks of brokers, in the form in which they are hashed.

use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;
use foldhash::fast::FixedState;
use hashbrown::HashMap;

use super::name_order::compare_names;
use crate::metadata::MetadataImage;

/// How many combinations of racks are cached at most, and their bytes.
const COMBINATIONS_MAX: usize = 256;
const COMBINATION_BYTES_MAX: usize = 1 << 14;

/// The key of a rack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RackIndex(usize);

/// The ranges of a rack in `Racks::names` and `Racks::bytes`.
#[derive(Clone, Debug)]
struct Rack {
    name: Range<usize>,
    bytes: Range<usize>,
}

/// Caches the racks of brokers while they do not change.
#[derive(Clone, Debug, Default)]
pub(super) struct Racks {
    of_broker: HashMap<i32, Option<RackIndex>, FixedState>,
    known: Vec<Rack>,
    /// Keys of `known` in the order of their names.
    sorted: Vec<RackIndex>,
    names: String,
    /// For each rack what is fed into the hash: length, code units, length.
    bytes: Vec<u8>,
    /// Most partitions have the racks of another one, so their bytes are put together once. By
    /// [`combination_key`], as ranges of `combination_bytes`.
    combinations: HashMap<u64, Range<usize>, FixedState>,
    combination_bytes: Vec<u8>,
}

impl Racks {
    pub(super) const fn new() -> Self {
        Self {
            of_broker: HashMap::with_hasher(FixedState::with_seed(0)),
            known: Vec::new(),
            sorted: Vec::new(),
            names: String::new(),
            bytes: Vec::new(),
            combinations: HashMap::with_hasher(FixedState::with_seed(0)),
            combination_bytes: Vec::new(),
        }
    }

    /// Removes every rack, and keeps the memory.
    pub(super) fn clear(&mut self) {
        self.of_broker.clear();
        self.known.clear();
        self.sorted.clear();
        self.names.clear();
        self.bytes.clear();
        self.combinations.clear();
        self.combination_bytes.clear();
    }

    /// The key of a broker's rack. The image is read once for each broker.
    #[inline]
    pub(super) fn of_broker(
        &mut self,
        broker: i32,
        image: &(impl MetadataImage + ?Sized),
    ) -> Option<RackIndex> {
        if let Some(&rack) = self.of_broker.get(&broker) {
            return rack;
        }
        let rack = image.rack(broker).map(|name| self.intern(name));
        self.of_broker.insert(broker, rack);
        rack
    }

    fn intern(&mut self, name: &str) -> RackIndex {
        let position =
            self.sorted.partition_point(|&it| compare_names(self.name(it), name).is_lt());
        if let Some(&index) = self.sorted.get(position).filter(|&&it| self.name(it) == name) {
            return index;
        }
        let index = RackIndex(self.known.len());
        let (name_start, bytes_start) = (self.names.len(), self.bytes.len());
        self.names.push_str(name);
        self.bytes.extend_from_slice(&count(name.encode_utf16().count()).to_le_bytes());
        put_string(&mut self.bytes, name);
        let (name, bytes) = (name_start..self.names.len(), bytes_start..self.bytes.len());
        self.known.push(Rack { name, bytes });
        self.sorted.insert(position, index);
        index
    }

    fn name(&self, index: RackIndex) -> &str {
        self.known
            .get(index.0)
            .and_then(|rack| self.names.get(rack.name.clone()))
            .unwrap_or_default()
    }

    /// Appends what is fed into the hash for the racks of a partition. It may reorder them.
    #[inline]
    pub(super) fn put(&mut self, racks: &mut [RackIndex], out: &mut Vec<u8>) {
        let key = combination_key(racks);
        if let Some(range) = key.and_then(|key| self.combinations.get(&key)) {
            return out
                .extend_from_slice(self.combination_bytes.get(range.clone()).unwrap_or_default());
        }
        racks.sort_unstable_by(|&a, &b| compare_names(self.name(a), self.name(b)));
        let written = out.len();
        for rack in racks.iter().filter_map(|index| self.known.get(index.0)) {
            out.extend_from_slice(self.bytes.get(rack.bytes.clone()).unwrap_or_default());
        }
        let (start, bytes) = (self.combination_bytes.len(), out.get(written..).unwrap_or_default());
        let has_room = self.combinations.len() < COMBINATIONS_MAX
            && start + bytes.len() <= COMBINATION_BYTES_MAX;
        if let Some(key) = key.filter(|_| has_room) {
            self.combination_bytes.extend_from_slice(bytes);
            self.combinations.insert(key, start..self.combination_bytes.len());
        }
    }
}

/// Up to four racks, whose keys are below 65535, in one number that no other racks have.
#[inline]
fn combination_key(racks: &[RackIndex]) -> Option<u64> {
    let add = |key: u64, rack: &RackIndex| {
        Some(key.checked_mul(1 << u16::BITS)? | u64::from(u16::try_from(rack.0 + 1).ok()?))
    };
    racks.iter().try_fold(0, add)
}

/// Appends the code units of a string and, after them, how many they are: `putString` of hash4j,
/// Kafka's hash library.
pub(super) fn put_string(bytes: &mut Vec<u8>, string: &str) {
    let start = bytes.len();
    bytes.extend(string.encode_utf16().flat_map(u16::to_le_bytes));
    let units = (bytes.len() - start) / size_of::<u16>();
    bytes.extend_from_slice(&count(units).to_le_bytes());
}

/// A number of code units as Java has it.
fn count(units: usize) -> i32 {
    i32::try_from(units).unwrap_or(i32::MAX)
}
