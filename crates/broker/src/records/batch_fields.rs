//! The fields of a record batch that a broker sets, by their positions.

/// A header field of `N` bytes, identified by its byte position.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Field<const N: usize>(usize);

pub(crate) const LENGTH: Field<4> = Field(8);
/// The end of the length field. The batch length counts the bytes after this position.
pub(crate) const LENGTH_END: usize = 12;
const CHECKSUM: Field<4> = Field(17);
pub(crate) const ATTRIBUTES: Field<2> = Field(21);
#[cfg(test)]
pub(crate) const MAX_TIMESTAMP: Field<8> = Field(35);
#[cfg(test)]
pub(crate) const RECORD_COUNT: Field<4> = Field(57);
/// The size of the batch header, after which the records begin.
pub(crate) const HEADER_BYTES: usize = 61;

/// The attribute bits of the compression type.
pub(crate) const COMPRESSION_MASK: i16 = 0b111;
/// The bit of the attributes for `LogAppendTime`.
#[cfg(test)]
pub(crate) const LOG_APPEND_TIME_FLAG: i16 = 1 << 3;
/// The bit of the attributes for a batch of a transaction.
pub(crate) const TRANSACTIONAL_FLAG: i16 = 1 << 4;

impl<const N: usize> Field<N> {
    /// Returns the field's bytes, or zeros if the batch is too short.
    pub(crate) fn get(self, batch: &[u8]) -> [u8; N] {
        batch.get(self.0..).and_then(<[u8]>::first_chunk).copied().unwrap_or([0; N])
    }

    pub(crate) fn set(self, batch: &mut [u8], value: [u8; N]) {
        if let Some(field) = batch.get_mut(self.0..).and_then(<[u8]>::first_chunk_mut) {
            *field = value;
        }
    }
}

/// Replaces the attribute bits in `mask` by `bits`.
pub(crate) fn set_attributes(batch: &mut [u8], mask: i16, bits: i16) {
    let attributes = i16::from_be_bytes(ATTRIBUTES.get(batch));
    ATTRIBUTES.set(batch, (attributes & !mask | bits).to_be_bytes());
}

/// Sets the length field from the size of `batch`.
pub(crate) fn set_length(batch: &mut [u8]) {
    let length = batch.len().saturating_sub(LENGTH_END);
    LENGTH.set(batch, i32::try_from(length).unwrap_or(i32::MAX).to_be_bytes());
}

/// Sets the length and the checksum.
pub(crate) fn set_length_and_crc(batch: &mut [u8]) {
    set_length(batch);
    // The CRC covers all bytes after its own field.
    let checksum = crc32c::crc32c(batch.get(ATTRIBUTES.0..).unwrap_or_default());
    CHECKSUM.set(batch, checksum.to_be_bytes());
}
