//! A log in memory, which can hang and fail.

use crate::driver::Log;
use core::{mem, ops::Range};
use kafka_coordination::WriteOutcome;
use kafka_coordination::producer::{LogValidator, RecordBatch};
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

#[derive(Default)]
pub(crate) struct Files {
    pub(crate) offsets: Range<i64>,
    /// By their last offsets.
    pub(crate) batches: BTreeMap<i64, Vec<u8>>,
    pub(crate) checkpoint: Option<Vec<u8>>,
    pub(crate) checkpoint_writes: usize,
    /// Whether each change waits.
    pub(crate) is_hung: bool,
    pub(crate) fails_next_sync: bool,
    pub(crate) fails_checkpoints: bool,
}

/// Its clones share the files.
#[derive(Clone, Default)]
pub(crate) struct Disk(Arc<(Mutex<Files>, Condvar)>);

impl Disk {
    pub(crate) fn files(&self) -> MutexGuard<'_, Files> {
        let files = self.0.0.lock().unwrap_or_else(PoisonError::into_inner);
        // The caller may end a hang.
        self.0.1.notify_all();
        files
    }

    fn files_to_change(&self) -> MutexGuard<'_, Files> {
        self.0.1.wait_while(self.files(), |it| it.is_hung).unwrap_or_else(PoisonError::into_inner)
    }
}

impl Log for Disk {
    fn validator(&self) -> LogValidator {
        LogValidator::default()
    }

    fn offsets(&self) -> Range<i64> {
        self.files().offsets.clone()
    }

    fn read(&self, offset: i64, max_bytes: usize) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        for (_, batch) in self.files().batches.range(offset..) {
            if !bytes.is_empty() && bytes.len() + batch.len() > max_bytes {
                break;
            }
            bytes.extend_from_slice(batch);
        }
        Ok(bytes)
    }

    fn append(&self, mut batches: &[u8], end_offset: i64) -> WriteOutcome {
        let mut files = self.files_to_change();
        while let Ok((batch, rest)) = RecordBatch::read_first(batches) {
            files.batches.insert(batch.header().last_offset(), batch.bytes().to_vec());
            batches = rest;
        }
        if mem::take(&mut files.fails_next_sync) {
            return WriteOutcome::Unknown;
        }
        files.offsets.end = end_offset;
        WriteOutcome::Stored
    }

    fn repair(&self) -> io::Result<()> {
        let end_offset = self.offsets().end;
        self.files_to_change().batches.split_off(&end_offset);
        Ok(())
    }

    fn delete_below(&self, offset: i64) -> io::Result<()> {
        let mut files = self.files_to_change();
        files.batches = files.batches.split_off(&offset);
        files.offsets.start = offset;
        Ok(())
    }

    fn read_checkpoint(&self) -> io::Result<Option<Vec<u8>>> {
        let files = self.files();
        if files.fails_checkpoints {
            return Err(io::Error::other("the checkpoint cannot be read"));
        }
        Ok(files.checkpoint.clone())
    }

    fn write_checkpoint(&self, bytes: Option<&[u8]>) -> io::Result<()> {
        let mut files = self.files_to_change();
        if files.fails_checkpoints {
            return Err(io::Error::other("the checkpoint cannot be written"));
        }
        files.checkpoint = bytes.map(Vec::from);
        files.checkpoint_writes += 1;
        Ok(())
    }
}
