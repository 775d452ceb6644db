//! Loads the metadata log and publishes images.

use super::batch::Batch;
use super::cluster::ClusterImage;
use super::error::{Fault, LoadError, ReplayError};
use super::record::MetadataRecord;
use super::snapshot::{self, collect_fault};
use super::update::{DirtyKeys, ImageUpdate, LogPosition};
use crate::events::{error, info};
use alloc::vec::Vec;
use core::{fmt, mem};

/// Builds [`ClusterImage`]s from the committed batches and the snapshots of the metadata log.
/// Kafka: `MetadataLoader`, `MetadataBatchLoader`.
///
/// | `kraft::ReplicaEffect` | call |
/// | --- | --- |
/// | `Deliver` | [`load_batches`](Self::load_batches), then [`publish`](Self::publish) |
/// | `LoadSnapshot` | [`load_snapshot`](Self::load_snapshot), then [`publish`](Self::publish) |
///
/// A batch is one operation of the controller, and takes effect atomically. A metadata transaction
/// (KIP-868) is also atomic, and may span batches. The loader verifies the checksums of batches.
///
/// ```
/// use kafka_coordination::kraft::log::encode_data_batch;
/// use kafka_coordination::metadata::MetadataLoader;
/// use kafka_coordination::metadata::record::{MetadataRecord, PartitionRecord, TopicRecord};
/// use kafka_coordination::{Timestamp, TopicId};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// // What the controller writes for a new topic.
/// let (topic_id, replicas) = (TopicId::from_u128(7), (&[1, 2]).into());
/// let topic = MetadataRecord::from(TopicRecord { name: "orders".into(), topic_id });
/// let partition =
///     PartitionRecord { topic_id, replicas, isr: replicas, leader: 1, ..Default::default() };
/// let values = [topic.to_bytes(0)?, MetadataRecord::from(partition).to_bytes(2)?];
/// let mut batch = Vec::new();
/// encode_data_batch(0, 1, Timestamp::from_millis(0), values, &mut batch)?;
///
/// let mut loader = MetadataLoader::new();
/// for fault in loader.load_batches(&batch)? {
///     eprintln!("{fault}");
/// }
/// let update = loader.publish().ok_or("nothing new")?;
/// assert_eq!(update.offset(), 1);
/// assert_eq!(update.topics().created()[0].name.as_str(), "orders");
/// assert_eq!(update.local(1).leaders[0].registration.isr(), [1, 2]);
/// assert_eq!(update.local(2).followers.len(), 1);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Default)]
pub struct MetadataLoader {
    published: ClusterImage,
    /// The image with all loaded records, except the records of the open transaction.
    committed: UnpublishedImage,
    /// The log position of the last record in `committed`; `None` before the first record.
    position: Option<LogPosition>,
    has_unpublished_records: bool,
    /// `committed` with the records of the open transaction.
    transaction: Option<UnpublishedImage>,
    stats: LoaderStats,
}

/// An image with the keys that changed in it, before it is published.
#[derive(Clone, Default)]
struct UnpublishedImage {
    image: ClusterImage,
    /// The entries that may have changed since the last publication, or for a transaction since it
    /// began.
    dirty_keys: DirtyKeys,
}

/// Counters of a [`MetadataLoader`], for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LoaderStats {
    /// The offset of the next record to load.
    pub next_offset: i64,
    /// Batches loaded.
    pub batches: u64,
    /// Snapshots loaded. Kafka: `HandleLoadSnapshotCount`.
    pub snapshots: u64,
    /// Records skipped. Kafka: `metadata-load-error-count`.
    pub faults: u64,
    /// Images published.
    pub publications: u64,
}

impl MetadataLoader {
    /// Creates a loader at offset 0 of the log, with an empty image.
    pub fn new() -> Self {
        Self::default()
    }

    /// Loads committed batches. `bytes` holds any number of complete batches, in order. Records
    /// that are already loaded are ignored. Returns a fault for each record that had to be skipped.
    ///
    /// O(bytes), plus O(log *n*) for each record. A `ClearElrRecord` visits the partitions that it
    /// refers to. A `NoOpRecord` allocates nothing.
    ///
    /// # Errors
    /// [`LoadError`]. None of the batches is loaded then.
    pub fn load_batches(&mut self, bytes: &[u8]) -> Result<Vec<Fault>, LoadError> {
        // Validating first is cheaper than keeping a copy of the image to roll back to.
        let (mut rest, mut next_offset) = (bytes, self.stats.next_offset);
        while !rest.is_empty() {
            let batch = Batch::split(&mut rest, next_offset)?;
            let base_offset = batch.0.header().base_offset;
            if base_offset > next_offset {
                return Err(LoadError::Gap { base_offset, next_offset });
            }
            batch.values()?.try_for_each(|value| value?.decode().map(drop))?;
            next_offset = next_offset.max(batch.end_offset());
        }
        let (mut rest, mut faults) = (bytes, Vec::new());
        while !rest.is_empty() {
            let batch = Batch::split(&mut rest, self.stats.next_offset)?;
            if batch.end_offset() > self.stats.next_offset {
                self.apply(batch, &mut faults)?;
            }
        }
        Ok(self.log_faults(faults))
    }

    /// Replaces the image with the content of a snapshot file, and drops an open transaction.
    /// `end_offset` and `epoch` are the snapshot's id. Returns a fault for each skipped record.
    ///
    /// A snapshot that ends before [`next_offset`](Self::next_offset) is ignored. The bootstrap
    /// checkpoint is also ignored, because it was never committed. O(bytes + *n* log *n*).
    ///
    /// # Errors
    /// [`LoadError`].
    pub fn load_snapshot(
        &mut self,
        end_offset: i64,
        epoch: i32,
        bytes: &[u8],
    ) -> Result<Vec<Fault>, LoadError> {
        if end_offset < self.stats.next_offset.max(1) {
            return Ok(Vec::new());
        }
        let (image, faults) = snapshot::read(bytes)?;
        info!(end_offset, epoch, topics = image.topic_count(), "loaded a metadata snapshot");
        self.committed =
            UnpublishedImage { dirty_keys: DirtyKeys::all([&self.published, &image]), image };
        self.transaction = None;
        self.advance_to(LogPosition { offset: end_offset - 1, epoch, ends_batch: true });
        self.stats.snapshots += 1;
        Ok(self.log_faults(faults))
    }

    /// Loads records that do not come from a log, for a single broker that is its own controller.
    /// They count as one batch that ends at `offset`, or at [`next_offset`](Self::next_offset) if
    /// that is higher. Returns a fault for each skipped record. O(log *n*) for each record.
    ///
    /// Group coordinators persist the metadata offsets of images, so `offset` must keep increasing
    /// across restarts. A timestamp is a suitable value.
    pub fn load_records<'a>(
        &mut self,
        offset: i64,
        records: impl IntoIterator<Item = MetadataRecord<'a>>,
    ) -> Vec<Fault> {
        let offset = offset.max(self.stats.next_offset);
        let faults = records.into_iter().filter_map(|record| {
            let error = self.replay(&record, offset).err()?;
            Some(Fault { offset, record_type: record.record_type(), error })
        });
        let faults = faults.collect();
        let epoch = self.position.map_or(0, |position| position.epoch);
        self.advance_to(LogPosition { offset, epoch, ends_batch: true });
        self.stats.batches += 1;
        self.log_faults(faults)
    }

    /// Publishes the records loaded since the last call. Returns `None` if there are none. O(1).
    ///
    /// While a metadata transaction is open, the published image does not include its records.
    pub fn publish(&mut self) -> Option<ImageUpdate> {
        let position = self.position.filter(|_| mem::take(&mut self.has_unpublished_records))?;
        let UnpublishedImage { image, dirty_keys } = &mut self.committed;
        image.offset = position.offset;
        let previous = mem::replace(&mut self.published, image.clone());
        self.stats.publications += 1;
        let has_faults = self.stats.faults > 0;
        Some(ImageUpdate::new(previous, image.clone(), position, has_faults, mem::take(dirty_keys)))
    }

    /// The image that was published last.
    pub const fn image(&self) -> &ClusterImage {
        &self.published
    }

    /// The offset of the next record to load.
    pub const fn next_offset(&self) -> i64 {
        self.stats.next_offset
    }

    /// Whether a metadata transaction is open.
    pub const fn is_in_transaction(&self) -> bool {
        self.transaction.is_some()
    }

    /// The counters. O(1).
    pub const fn stats(&self) -> LoaderStats {
        self.stats
    }

    /// Applies a batch that has been validated.
    fn apply(&mut self, batch: Batch<'_>, faults: &mut Vec<Fault>) -> Result<(), LoadError> {
        let (epoch, last_offset) =
            (batch.0.header().partition_leader_epoch, batch.end_offset() - 1);
        for value in batch.values()? {
            let value = value?;
            if value.offset >= self.stats.next_offset {
                let record = value.decode()?;
                collect_fault(faults, value, &record, self.replay(&record, value.offset));
                self.advance_to(LogPosition { offset: value.offset, epoch, ends_batch: false });
            }
        }
        self.advance_to(LogPosition { offset: last_offset, epoch, ends_batch: true });
        self.stats.batches += 1;
        Ok(())
    }

    /// Applies a record to the open metadata transaction if there is one, otherwise to `committed`.
    ///
    /// Deviation: Kafka publishes the records of an aborted transaction if another record follows
    /// the abort before the next publication.
    fn replay(&mut self, record: &MetadataRecord<'_>, offset: i64) -> Result<(), ReplayError> {
        match (record, &mut self.transaction) {
            (MetadataRecord::BeginTransaction(_), None) => {
                let image = self.committed.image.clone();
                self.transaction =
                    Some(UnpublishedImage { image, dirty_keys: DirtyKeys::default() });
            }
            (MetadataRecord::EndTransaction(_), Some(transaction)) => {
                self.committed.image = mem::take(&mut transaction.image);
                self.committed.dirty_keys.extend(mem::take(&mut transaction.dirty_keys));
                self.transaction = None;
            }
            (MetadataRecord::AbortTransaction(abort), Some(_)) => {
                info!(offset, reason = ?abort.reason, "a metadata transaction was aborted");
                self.transaction = None;
            }
            (_, transaction) => {
                let UnpublishedImage { image, dirty_keys } =
                    transaction.as_mut().unwrap_or(&mut self.committed);
                image.replay(record, dirty_keys)?;
            }
        }
        Ok(())
    }

    /// Records that the log is loaded up to `position`.
    fn advance_to(&mut self, position: LogPosition) {
        self.stats.next_offset = position.offset.saturating_add(1);
        if self.transaction.is_none() {
            self.position = Some(position);
            self.has_unpublished_records = true;
        }
    }

    fn log_faults(&mut self, faults: Vec<Fault>) -> Vec<Fault> {
        for Fault { offset, record_type, error } in &faults {
            error!(offset, %record_type, %error, "skipped a metadata record");
            self.stats.faults += 1;
        }
        faults
    }
}

impl fmt::Debug for MetadataLoader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MetadataLoader")
            .field("published", &self.published)
            .field("is_in_transaction", &self.is_in_transaction())
            .field("stats", &self.stats)
            .finish_non_exhaustive()
    }
}
