//! Reading the log of groups when the broker starts.
//!
//! Members that were there before go on as if nothing had happened, unless they are silent for longer than their sessions
//! last from now on.

use super::Groups;
use crate::broker::Broker;
use crate::compression::invalid;
use crate::console::Trouble;
use crate::internal::{self, InternalLog};
use crate::records::Records;
use kafka_coordination::group::GroupCoordinator;
use kafka_coordination::producer::{Content, MarkerKind, RecordBatch};
use std::io;

static DAMAGED: Trouble = Trouble::new();

impl Groups {
    /// Reads the log, if there is one, and serves from now on.
    pub(crate) fn load(&self, broker: &Broker) -> io::Result<()> {
        self.with(broker, |host| {
            host.log = InternalLog::find(&host.topics, internal::GROUPS);
            if let Some(log) = &host.log {
                log.read(broker, |batch| replay(&mut host.coordinator, batch))?;
            }
            host.configs.apply(&mut host.coordinator);
            host.call(broker, GroupCoordinator::loaded);
            let topics = host.topics.clone();
            // Which topics there are now decides whether regular expressions are looked up again.
            host.call(broker, |coordinator, env| coordinator.image_changed(topics.changes(), env));
            Ok(())
        })
    }
}

fn replay(coordinator: &mut GroupCoordinator, batch: &RecordBatch<'_>) -> io::Result<()> {
    let header = batch.header();
    if header.is_control {
        if let Content::Marker(marker) = batch.producer_batch().map_err(invalid)?.content {
            coordinator.replay_end(header.producer_id, marker.kind == MarkerKind::Commit);
        }
        return Ok(());
    }
    // Kafka compresses these batches if `offsets.topic.compression.codec` is set. Loading has no limit.
    let mut records = Records::of(batch, usize::MAX);
    while let Some(record) = records.next()? {
        let offset = header.base_offset.saturating_add(record.offset_delta.into());
        let key = record.key.unwrap_or_default();
        let replayed = if header.is_transactional {
            coordinator.replay_staged(header.producer_id, key, record.value)
        } else {
            coordinator.replay_at(offset, key, record.value)
        };
        if let Err(error) = replayed {
            let log = internal::GROUPS;
            DAMAGED.tell(format_args!("{log}, offset {offset}: the record is left out: {error}"));
        }
    }
    Ok(())
}
