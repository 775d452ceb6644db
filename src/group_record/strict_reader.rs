//! A strict reader for group metadata records, which rejects what Kafka does not write.

use super::error::GroupRecordError;
use alloc::vec::Vec;
use core::str;

/// The only version of a value.
const VERSION: i16 = 0;

pub(super) fn put_version_and_epoch(out: &mut Vec<u8>, epoch: i32) {
    out.extend_from_slice(&VERSION.to_be_bytes());
    out.extend_from_slice(&epoch.to_be_bytes());
}

/// The unread bytes of a record.
pub(super) struct StrictReader<'a>(pub(super) &'a [u8]);

impl<'a> StrictReader<'a> {
    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], GroupRecordError> {
        let (array, rest) = self.0.split_first_chunk().ok_or(GroupRecordError::Truncated)?;
        self.0 = rest;
        Ok(*array)
    }

    fn bytes(&mut self, length: usize) -> Result<&'a [u8], GroupRecordError> {
        let (bytes, rest) = self.0.split_at_checked(length).ok_or(GroupRecordError::Truncated)?;
        self.0 = rest;
        Ok(bytes)
    }

    pub(super) fn string(&mut self, length: usize) -> Result<&'a str, GroupRecordError> {
        str::from_utf8(self.bytes(length)?).map_err(|_| GroupRecordError::Text)
    }

    pub(super) fn uvarint(&mut self) -> Result<u32, GroupRecordError> {
        let mut value = 0;
        for shift in [0, 7, 14, 21, 28] {
            let [byte] = self.array()?;
            let bits = u32::from(byte & 0x7f);
            if shift == 28 && bits > 0xf {
                return Err(GroupRecordError::Overlong);
            }
            value |= bits << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(GroupRecordError::Overlong)
    }

    /// Reads a compact length. `None` means null.
    pub(super) fn compact_length(&mut self) -> Result<Option<usize>, GroupRecordError> {
        let length = self.uvarint()?.checked_sub(1);
        Ok(length.map(|length| usize::try_from(length).unwrap_or(usize::MAX)))
    }

    /// Checks the value's version, and reads the group epoch.
    pub(super) fn version_and_epoch(&mut self) -> Result<i32, GroupRecordError> {
        let version = i16::from_be_bytes(self.array()?);
        if version != VERSION {
            return Err(GroupRecordError::Version { version });
        }
        Ok(i32::from_be_bytes(self.array()?))
    }

    /// Passes each tagged field to `read`, which returns whether it knows the tag and has read the
    /// field.
    pub(super) fn tagged_fields(
        &mut self,
        mut read: impl FnMut(u32, &mut Self) -> Result<bool, GroupRecordError>,
    ) -> Result<(), GroupRecordError> {
        let mut min_tag = 0_u64;
        for _ in 0..self.uvarint()? {
            let tag = self.uvarint()?;
            if u64::from(tag) < min_tag {
                return Err(GroupRecordError::TagOrder { tag });
            }
            min_tag = u64::from(tag) + 1;
            let size = self.uvarint()?;
            let mut field = Self(self.bytes(usize::try_from(size).unwrap_or(usize::MAX))?);
            let wrong_size = GroupRecordError::TagSize { tag, size };
            let is_known = read(tag, &mut field).map_err(|error| match error {
                GroupRecordError::Truncated => wrong_size,
                error => error,
            })?;
            if is_known && !field.0.is_empty() {
                return Err(wrong_size);
            }
        }
        Ok(())
    }

    pub(super) fn compact_string(&mut self) -> Result<&'a str, GroupRecordError> {
        let length = self.compact_length()?.ok_or(GroupRecordError::Length)?;
        self.string(length)
    }

    pub(super) fn expect_end(&self) -> Result<(), GroupRecordError> {
        match self.0.len() {
            0 => Ok(()),
            bytes => Err(GroupRecordError::Trailing { bytes }),
        }
    }
}
