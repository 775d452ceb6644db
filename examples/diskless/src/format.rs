//! The bytes of the objects.
//!
//! ```text
//! "KCDL", format version: uint16, CRC-32C of the rest: uint32, a header in postcard's format, a body
//! ```

use crate::logs::Location;
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const MAGIC: &[u8; 4] = b"KCDL";
const VERSION: u16 = 1;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Topic {
    pub(crate) name: String,
    pub(crate) id: u128,
    pub(crate) partitions: i32,
}

/// The header of an entry of the journal: one put, with all that was queued. Its body has the
/// record batches, as Kafka stores them.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// The epoch of the owner that has written it.
    pub(crate) epoch: i32,
    pub(crate) new_topics: Vec<Topic>,
    /// The topic and partition of each batch.
    pub(crate) batches: Vec<(String, i32)>,
}

/// The header of a checkpoint, which replaces the replay of the entries below its number.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    pub(crate) epoch: i32,
    pub(crate) topics: Vec<Topic>,
    pub(crate) logs: Vec<LogCheckpoint>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LogCheckpoint {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    /// The bytes of a `PendingCheckpoint`.
    pub(crate) state: Bytes,
    pub(crate) index: Vec<(i64, Location)>,
}

pub(crate) fn encode(header: &impl Serialize, body: &[Bytes]) -> postcard::Result<Bytes> {
    let header = postcard::to_allocvec(header)?;
    let checksum =
        body.iter().fold(crc32c::crc32c(&header), |crc, it| crc32c::crc32c_append(crc, it));
    let mut object = [MAGIC, &VERSION.to_be_bytes()[..], &checksum.to_be_bytes(), &header].concat();
    object.reserve_exact(body.iter().map(Bytes::len).sum());
    for part in body {
        object.extend_from_slice(part);
    }
    Ok(object.into())
}

/// Returns the header and the body, or what is wrong with the object.
pub(crate) fn decode<T: DeserializeOwned>(object: &[u8]) -> Result<(T, &[u8]), String> {
    let Some([v0, v1, c0, c1, c2, c3, rest @ ..]) = object.strip_prefix(MAGIC) else {
        return Err("this broker has not written it".into());
    };
    let version = u16::from_be_bytes([*v0, *v1]);
    if version != VERSION {
        return Err(format!(
            "it has the format version {version}, and this broker reads {VERSION}"
        ));
    } else if crc32c::crc32c(rest) != u32::from_be_bytes([*c0, *c1, *c2, *c3]) {
        return Err("its checksum is wrong".into());
    }
    postcard::take_from_bytes(rest).map_err(|error| error.to_string())
}
