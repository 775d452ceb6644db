//! The load, the import and the writes. The host has at most one of them at a time.

use alloc::sync::{Arc, Weak};
use alloc::vec::Vec;
use core::mem;

use super::rows::{self, Changes, TableState};
use super::{OVERDUE_MS, RowWrite, StoredGroups, StoredGroupsError, StoredGroupsOutput};
use crate::broker::GroupShard;
use crate::error_code::ErrorCode;
use crate::events::{info, warn};
use crate::group::GroupWrite;
use crate::group::offsets::OffsetToCommit;
use crate::time::{Clock, Monotonic};
use crate::wire::pattern::PacedResolver;
use crate::write_outcome::WriteOutcome;

/// Without a backoff, a host that executes outputs in a loop would never leave it while writes fail.
const RELOAD_BACKOFF_MS: i64 = 100;
const IMPORT_BACKOFF_MS: i64 = 1000;

pub(super) enum Phase {
    /// `Load` comes at the phase's deadline.
    BeforeLoad,
    Loading,
    /// It has the deletion of each row that an interrupted import has left.
    AwaitingImport(Changes),
    /// The next part of these rows is written at the phase's deadline.
    Importing(Changes),
    Serving,
    Writing(Weak<()>, Purpose),
    Closed,
}

pub(super) enum Purpose {
    /// A part of an import, with the rows that follow it.
    Import(Changes),
    Records(GroupWrite),
}

impl Phase {
    /// The call that the host owes.
    pub(super) const fn awaited_call(&self) -> Option<&'static str> {
        match self {
            Self::Loading => Some("StoredGroups::loaded"),
            Self::AwaitingImport(_) => Some("StoredGroups::import"),
            Self::Writing(..) => Some("StoredGroups::written"),
            Self::BeforeLoad | Self::Importing(_) | Self::Serving | Self::Closed => None,
        }
    }
}

impl StoredGroups {
    /// Passes in all keys with their rows, in any order, for a [`Load`](StoredGroupsOutput::Load).
    /// O(bytes).
    ///
    /// If the table cannot be read, try again or stop the broker. Never pass no rows for a table that
    /// was lost, since all consumers would lose their offsets. The table must detect damage too, since
    /// rows have no checksum. A record that cannot be decoded is skipped with a warning, and
    /// [counted](Self::stats).
    ///
    /// # Errors
    /// `DamagedRow`, `ReservedRow`, `LostRows`, `NotRequested`.
    pub fn loaded(
        &mut self,
        rows: impl IntoIterator<Item = (impl AsRef<[u8]>, impl AsRef<[u8]>)>,
        clock: &impl Clock,
    ) -> Result<(), StoredGroupsError> {
        match self.phase {
            Phase::Loading => {}
            Phase::Closed => return Ok(()),
            _ => return Err(StoredGroupsError::NotRequested),
        }
        let rows: Vec<_> = rows.into_iter().collect();
        let (table, records) = rows::decode(rows.iter().map(|it| (it.0.as_ref(), it.1.as_ref())))?;
        if table < self.table {
            return Err(StoredGroupsError::LostRows);
        }
        self.table = table;
        if matches!(table, TableState::New | TableState::Importing) {
            info!(rows = records.len(), "the table of the groups is new, and waits for its import");
            let stale = records.iter().map(|(key, _)| (key.to_vec(), None)).collect();
            self.ask_host(StoredGroupsOutput::Import, Phase::AwaitingImport(stale), clock);
        } else {
            self.replay(&records, clock);
        }
        self.drain(clock);
        Ok(())
    }

    fn replay(&mut self, records: &[(&[u8], Option<&[u8]>)], clock: &dyn Clock) {
        let image = &self.inputs.image;
        if let Some(topic) = records.iter().find_map(|&it| rows::replaced_topic(it, image)) {
            warn!(
                topic,
                "consumers do not get stored offsets whose topic has another id now: either it was \
                 created again, or the host does not keep the ids of topics across restarts"
            );
        }
        for &(key, value) in records {
            // The coordinator logs and skips a record that it cannot decode.
            _ = self.shard.coordinator().replay(key, value);
        }
        self.end_offset = i64::try_from(records.len()).unwrap_or(i64::MAX);
        self.enter(Phase::Serving, None);
        let env = &mut self.inputs.env(clock);
        self.shard.coordinator().loaded_at(self.end_offset, self.end_offset, env);
    }

    /// Passes in the offsets that the broker has kept until now, each with the id of its group, for an
    /// [`Import`](StoredGroupsOutput::Import). A broker without any passes `[]`. O(n log n).
    ///
    /// They are written in parts, and no request is served before the last part is stored. After a crash
    /// or an unknown outcome `Import` can come again, and then needs all offsets again. Once the groups
    /// have served a request, it never comes for this table.
    ///
    /// The offsets count as committed now. So a group that no consumer joins loses them after
    /// [the retention time](crate::group::GroupConfig::with_offsets_retention_ms).
    ///
    /// Returns the offsets that are left out, and logs a warning for each: the image lacks the partition,
    /// a `topic_id` other than zero is not the topic's, or a string exceeds 32,767 bytes. Nothing is
    /// written before the next poll, so a host that expects none can still stop.
    ///
    /// # Errors
    /// `NotRequested`.
    pub fn import<'a>(
        &mut self,
        offsets: impl IntoIterator<Item = (&'a str, OffsetToCommit<'a>)>,
        clock: &impl Clock,
    ) -> Result<Vec<(&'a str, OffsetToCommit<'a>)>, StoredGroupsError> {
        let mut changes = match &mut self.phase {
            Phase::AwaitingImport(stale) => mem::take(stale),
            Phase::Closed => return Ok(Vec::new()),
            _ => return Err(StoredGroupsError::NotRequested),
        };
        let (time, mut left_out) = (clock.timestamp(), Vec::new());
        for (group, offset) in offsets {
            if let Some((key, row)) = rows::encode_offset(group, offset, &self.inputs.image, time) {
                changes.insert(key, Some(row));
            } else {
                warn!(
                    group,
                    topic = offset.topic,
                    partition = offset.partition,
                    "an offset is not imported: the image lacks its partition, or a string is too long"
                );
                left_out.push((group, offset));
            }
        }
        self.enter(Phase::Importing(changes), Some(clock.monotonic()));
        Ok(left_out)
    }

    /// Reports the outcome of a [`Write`](StoredGroupsOutput::Write).
    ///
    /// `Stored` releases the responses that wait for the write. After `NotStored` its changes are rolled
    /// back, and after `Unknown` the groups are loaded again. In both cases clients retry, though
    /// librdkafka does so only a few times. A large assignment or migration that is not stored is written
    /// again only after five seconds.
    pub fn written(&mut self, write: RowWrite, outcome: WriteOutcome, clock: &impl Clock) {
        let RowWrite { changes, token } = write;
        match &self.phase {
            Phase::Writing(awaited, _) if awaited.as_ptr() == Arc::as_ptr(&token) => {
                self.end_write(changes, outcome, clock);
            }
            Phase::Closed => {}
            _ => warn!(
                host_must = "end each write before another StoredGroups loads its table",
                "the write of another StoredGroups is ignored, and may have replaced newer rows"
            ),
        }
    }

    /// Notices a write that was dropped, and handles the deadline of the phase.
    pub(super) fn poll_storage(&mut self, clock: &dyn Clock) {
        if matches!(&self.phase, Phase::Writing(token, _) if token.strong_count() == 0) {
            warn!(
                host_must = "StoredGroups::written",
                "a write was dropped: if it takes effect after the next load, commits can be lost"
            );
            self.end_write(Changes::new(), WriteOutcome::Unknown, clock);
        }
        let now = clock.monotonic();
        if self.phase_deadline.is_none_or(|deadline| deadline > now) {
            return;
        }
        match &mut self.phase {
            Phase::BeforeLoad => self.ask_host(StoredGroupsOutput::Load, Phase::Loading, clock),
            Phase::Importing(rest) => {
                let mut rest = mem::take(rest);
                let mut part = take_part(&mut rest, self.config.batch_max_bytes());
                // Each part has the marker, so that no load takes a part of the import for all of it.
                rows::mark(&mut part, !rest.is_empty());
                self.write(part, Purpose::Import(rest), clock);
            }
            phase => {
                warn!(
                    waits_for = phase.awaited_call(),
                    "the groups wait for their table: either it is slow, or the host leaves out a call"
                );
                self.phase_deadline = Some(now.saturating_add(OVERDUE_MS));
            }
        }
    }

    pub(super) fn write_records(&mut self, write: GroupWrite, clock: &dyn Clock) {
        debug_assert!(matches!(self.phase, Phase::Serving), "the coordinator has one write");
        let mut changes = rows::encode(&write);
        // This write may delete the last row, and an empty table would be imported again.
        if self.table != TableState::Ready {
            rows::mark(&mut changes, false);
        }
        self.write(changes, Purpose::Records(write), clock);
    }

    fn write(&mut self, changes: Changes, purpose: Purpose, clock: &dyn Clock) {
        let token = Arc::new(());
        let phase = Phase::Writing(Arc::downgrade(&token), purpose);
        self.ask_host(StoredGroupsOutput::Write(RowWrite { changes, token }), phase, clock);
    }

    fn end_write(&mut self, changes: Changes, outcome: WriteOutcome, clock: &dyn Clock) {
        match self.enter(Phase::Serving, None) {
            Phase::Writing(_, Purpose::Records(write)) => self.end_records(&write, outcome, clock),
            Phase::Writing(_, Purpose::Import(rest)) => {
                self.end_part(changes, rest, outcome, clock);
            }
            _ => debug_assert!(false, "no write is under way"),
        }
        self.drain(clock);
    }

    fn end_records(&mut self, write: &GroupWrite, outcome: WriteOutcome, clock: &dyn Clock) {
        let (coordinator, env) = (self.shard.coordinator(), &mut self.inputs.env(clock));
        match outcome {
            WriteOutcome::Stored => {
                self.table = TableState::Ready;
                coordinator.appended(write.id(), Ok(self.end_offset), env);
                self.end_offset += write.records().map(|_| 1).sum::<i64>();
                coordinator.committed(self.end_offset, env);
            }
            // Clients retry after this code. Most others would reach the application.
            WriteOutcome::NotStored => {
                coordinator.appended(write.id(), Err(ErrorCode::KafkaStorageError), env);
            }
            // Only the table knows what it has now, so a new coordinator loads it.
            WriteOutcome::Unknown => {
                warn!("a write has an unknown outcome, so the groups are loaded again");
                coordinator.close(env);
                self.drain(clock);
                self.shard = GroupShard::new(self.config.clone(), 0);
                self.regexes = PacedResolver::default();
                for (group_id, settings) in &self.group_settings {
                    self.shard.coordinator().configure(group_id, *settings);
                }
                let deadline = clock.monotonic().saturating_add(RELOAD_BACKOFF_MS);
                self.enter(Phase::BeforeLoad, Some(deadline));
            }
        }
    }

    fn end_part(
        &mut self,
        mut part: Changes,
        mut rest: Changes,
        outcome: WriteOutcome,
        clock: &dyn Clock,
    ) {
        let (phase, delay_ms) = match outcome {
            WriteOutcome::Stored if rest.is_empty() => {
                self.table = TableState::Ready;
                (Phase::BeforeLoad, 0)
            }
            WriteOutcome::Stored => (Phase::Importing(rest), 0),
            WriteOutcome::NotStored => {
                warn!(
                    rows = part.len(),
                    "a write of the import is not stored, and is tried again: if it is too large \
                     for the table, lower GroupConfig::with_batch_max_bytes"
                );
                part.remove(rows::MARKER_KEY);
                rest.extend(part);
                (Phase::Importing(rest), IMPORT_BACKOFF_MS)
            }
            WriteOutcome::Unknown => {
                warn!("a write of the import has an unknown outcome, so the table is loaded again");
                (Phase::BeforeLoad, IMPORT_BACKOFF_MS)
            }
        };
        self.enter(phase, Some(clock.monotonic().saturating_add(delay_ms)));
    }

    fn ask_host(&mut self, output: StoredGroupsOutput, phase: Phase, clock: &dyn Clock) {
        self.outputs.push_back(output);
        self.enter(phase, Some(clock.monotonic().saturating_add(OVERDUE_MS)));
    }

    /// Returns the phase that ends.
    pub(super) const fn enter(&mut self, phase: Phase, deadline: Option<Monotonic>) -> Phase {
        self.phase_deadline = deadline;
        mem::replace(&mut self.phase, phase)
    }
}

/// Removes the first rows that fit into `max_bytes`, and at least one.
fn take_part(rest: &mut Changes, max_bytes: usize) -> Changes {
    let (mut part, mut bytes) = (Changes::new(), 0);
    while let Some(entry) = rest.first_entry() {
        bytes += entry.key().len() + entry.get().as_ref().map_or(0, Vec::len);
        if bytes > max_bytes && !part.is_empty() {
            break;
        }
        part.extend([entry.remove_entry()]);
    }
    part
}
