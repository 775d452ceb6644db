//! `read_committed` fetches, whose three steps overlap all others.

use super::super::oracle::{Oracle, delivered};
use super::super::{Fetched, Host as _, split};
use super::{Job, World};
use core::ops::Range;
use kafka_coordination::ErrorCode;
use kafka_coordination::producer::{CommittedFetch, RecordBatch};
use rand::RngExt;

pub(super) struct Fetch {
    begun: CommittedFetch,
    offset: i64,
    /// `None` until the host has read the log.
    read: Option<Vec<u8>>,
    index_changes: usize,
}

impl World {
    const fn all_index_changes(&self) -> usize {
        self.index_changes + self.broker.partition.host.begun_loads
    }

    pub(super) fn begin_fetch(&mut self) {
        let (queue, disk) = (&self.broker.partition.queue, &self.broker.partition.host.disk);
        let offset = self.random.random_range(disk.start..=disk.high_watermark);
        if disk.own_index.is_none()
            && let Ok(begun) = queue.begin_fetch(offset)
        {
            assert_eq!(begun.last_stable_offset(), self.oracle().last_stable_offset);
            let index_changes = self.all_index_changes();
            self.fetches.push(Fetch { begun, offset, read: None, index_changes });
        }
    }

    pub(super) fn advance_fetch(&mut self) {
        if self.fetches.is_empty() {
            return;
        }
        let mut fetch = self.fetches.swap_remove(self.random.random_range(0..self.fetches.len()));
        if let Some(read) = fetch.read.take() {
            return self.finish_fetch(fetch, &read);
        }
        // The read also finds a write that may still fail, and may end anywhere.
        let host = &self.broker.partition.host;
        let Ok(mut read) = host.read(fetch.offset) else { return };
        if let Some(Job::Write(write)) = host.jobs.front() {
            read.extend(write.bytes());
        }
        read.truncate(self.random.random_range(0..=2 * read.len()));
        self.fetches.push(Fetch { read: Some(read), ..fetch });
    }

    fn finish_fetch(&mut self, Fetch { begun, offset, index_changes, .. }: Fetch, read: &[u8]) {
        let (offsets, queue) = (offset..begun.last_stable_offset(), &self.broker.partition.queue);
        match queue.finish_fetch(begun, read) {
            Ok((size, aborted)) => {
                self.reached.insert("an overlapping fetch");
                check_response(&self.oracle(), offsets, read, &(read[..size].to_vec(), aborted));
            }
            Err(ErrorCode::OffsetOutOfRange) => assert!(offset < self.broker.disk().start),
            Err(code) => {
                self.reached.insert("a fetch of a replaced index");
                assert_eq!(code, ErrorCode::NotLeaderOrFollower);
                assert!(index_changes < self.all_index_changes() || !queue.is_loaded());
            }
        }
    }
}

/// The response has the stable batches of `read`, of which consumers deliver exactly the committed ones.
pub(super) fn check_response(
    oracle: &Oracle,
    offsets: Range<i64>,
    read: &[u8],
    (bytes, listed): &Fetched,
) {
    let stable: Vec<_> =
        split(read).take_while(|it| it.header().last_offset() < offsets.end).collect();
    assert!(stable.iter().flat_map(RecordBatch::bytes).eq(bytes), "the response ends elsewhere");
    let headers = || stable.iter().map(RecordBatch::header);
    let committed = headers().filter(|it| !it.is_control && !oracle.is_aborted(it));
    let committed: Vec<_> = committed.map(|it| it.base_offset).collect();
    assert_eq!(delivered(bytes, listed), committed, "from {offsets:?} with {listed:?}");
    let end = headers().next_back().map_or(offsets.start, |it| it.last_offset() + 1);
    for it in listed {
        assert!(it.first_offset < end && it.last_offset >= offsets.start, "{it:?} is needless");
    }
}
