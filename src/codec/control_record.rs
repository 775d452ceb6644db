//! The record of a control batch. Its key and its value each start with a version.

use super::reader::Reader;
use super::record_batch::{Record, RecordBatchError};

/// The types of the two transaction markers.
pub(crate) const CONTROL_TYPE_ABORT: i16 = 0;
pub(crate) const CONTROL_TYPE_COMMIT: i16 = 1;

impl Record<'_> {
    /// Reads the type from the key of a control record.
    pub(crate) fn control_type(&self) -> Result<i16, RecordBatchError> {
        let field = "control record key";
        Ok(reader_after_version(self.key, field)?.int16(field)?)
    }
}

/// Checks the version prefix, and returns a reader of the fields after it.
pub(crate) fn reader_after_version<'a>(
    bytes: Option<&'a [u8]>,
    field: &'static str,
) -> Result<Reader<'a>, RecordBatchError> {
    let mut reader = Reader::new(bytes.ok_or(RecordBatchError::Missing { field })?);
    let version = reader.int16(field)?;
    if version < 0 {
        return Err(RecordBatchError::ControlVersion { field, version });
    }
    Ok(reader)
}
