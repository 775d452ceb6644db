//! The entries of a segment's `.txnindex` file.

use crate::codec::{FixedWriter, Reader};

/// The only version of an entry.
const VERSION: i16 = 0;

/// An entry of the transaction index: Kafka's `AbortedTxn`.
#[doc(alias = "AbortedTxn")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of Kafka's index")]
pub struct AbortedTransaction {
    /// The producer id.
    pub producer_id: i64,
    /// The offset of the transaction's first record.
    pub first_offset: i64,
    /// The offset of the abort marker.
    pub last_offset: i64,
    /// The last stable offset when the transaction ended. No later entry of the index has a first
    /// offset below this value.
    pub last_stable_offset: i64,
}

impl AbortedTransaction {
    /// Encodes the entry as in a `.txnindex` file. O(1).
    pub fn to_bytes(&self) -> [u8; 34] {
        FixedWriter::new()
            .put(VERSION.to_be_bytes())
            .put(self.producer_id.to_be_bytes())
            .put(self.first_offset.to_be_bytes())
            .put(self.last_offset.to_be_bytes())
            .put(self.last_stable_offset.to_be_bytes())
            .bytes()
    }

    /// Decodes an entry of a `.txnindex` file; `None` if its version is unknown. O(1).
    pub fn from_bytes(bytes: &[u8; 34]) -> Option<Self> {
        let mut fields = Reader::new(bytes);
        fields.int16("version").ok().filter(|&version| version == VERSION)?;
        let mut next = || fields.int64("aborted transaction").ok();
        Some(Self {
            producer_id: next()?,
            first_offset: next()?,
            last_offset: next()?,
            last_stable_offset: next()?,
        })
    }
}
