//! Connects `StoredGroups` to the connections, and to the thread that owns the store.

use super::store::{Rows, Store, WriteError};
use kafka_coordination::group::GroupConfig;
use kafka_coordination::metadata::{ClusterImage, ImageChanges};
use kafka_coordination::wire::bytes::Bytes;
use kafka_coordination::wire::dispatch::ConnectionOrder;
use kafka_coordination::wire::stored_groups::{RowWrite, StoredGroups, StoredGroupsOutput};
use kafka_coordination::{Clock, Random, RequestId, WriteOutcome};
use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::mpsc::Sender;
use std::time::Duration;

/// The highest version of `Metadata` that this broker serves.
pub(crate) const MAX_METADATA: i16 = 13;

/// Work for the thread that owns the store.
pub(crate) enum Job {
    Load,
    Write(RowWrite),
}

/// The result of a [`Job`].
pub(crate) enum Completion {
    Loaded(io::Result<Rows>),
    Written(RowWrite, WriteOutcome),
}

impl Job {
    pub(crate) fn execute(self, store: &mut impl Store) -> Completion {
        let Self::Write(write) = self else { return Completion::Loaded(store.load()) };
        let (outcome, error) = match store.write(write.changes()) {
            Ok(()) => return Completion::Written(write, WriteOutcome::Stored),
            Err(WriteError::NotStored(error)) => (WriteOutcome::NotStored, error),
            Err(WriteError::Unknown(error)) => (WriteOutcome::Unknown, error),
        };
        tracing::warn!(%error, "a write of the groups has failed");
        Completion::Written(write, outcome)
    }
}

pub(crate) struct Host<C> {
    groups: StoredGroups,
    clock: C,
    writer: Sender<Job>,
    last_request: u64,
    /// Where to send the response to each request. Dropping a sender closes its connection.
    replies: HashMap<RequestId, Sender<Bytes>>,
}

impl<C: Clock> Host<C> {
    pub(crate) fn new(
        config: GroupConfig,
        image: ClusterImage,
        random: impl Random + Send + Sync + 'static,
        clock: C,
        writer: Sender<Job>,
    ) -> io::Result<Self> {
        let groups = StoredGroups::new(config, image, MAX_METADATA, random, &clock);
        let groups = groups.map_err(io::Error::other)?;
        Ok(Self { groups, clock, writer, last_request: 0, replies: HashMap::new() })
    }

    pub(crate) fn apis(&self) -> Vec<(i16, RangeInclusive<i16>)> {
        self.groups.apis().collect()
    }

    pub(crate) fn request(
        &mut self,
        frame: Bytes,
        client: IpAddr,
        connection: &ConnectionOrder,
        reply: Sender<Bytes>,
    ) {
        self.last_request += 1;
        let id = RequestId(self.last_request);
        self.replies.insert(id, reply);
        // This broker has no ACLs, so each client may do everything.
        self.groups.request(id, frame, client, connection, |_, _| true, &self.clock);
    }

    pub(crate) fn image_changed(&mut self, image: ClusterImage, changes: &ImageChanges) {
        self.groups.set_image(image, changes.deleted(), &self.clock);
    }

    /// After an error, stop the broker: without the store, all offsets would be lost.
    pub(crate) fn completed(&mut self, completion: Completion) -> io::Result<()> {
        match completion {
            Completion::Loaded(rows) => {
                self.groups.loaded(rows?, &self.clock).map_err(io::Error::other)?;
            }
            Completion::Written(write, outcome) => self.groups.written(write, outcome, &self.clock),
        }
        Ok(())
    }

    /// Call it after each other call, and after the time that it returns.
    pub(crate) fn poll(&mut self) -> io::Result<Option<Duration>> {
        while let Some(output) = self.groups.poll(&self.clock) {
            match output {
                StoredGroupsOutput::Respond { request, frame, .. } => {
                    // The client may have disconnected. It then retries, or its session expires.
                    _ = self.replies.remove(&request).map(|reply| reply.send(frame));
                }
                StoredGroupsOutput::Disconnect { request, .. } => _ = self.replies.remove(&request),
                StoredGroupsOutput::Load => _ = self.writer.send(Job::Load),
                StoredGroupsOutput::Write(write) => _ = self.writer.send(Job::Write(write)),
                // This broker has no offsets from before. Yours may: see "Import your offsets".
                StoredGroupsOutput::Import => {
                    self.groups.import([], &self.clock).map_err(io::Error::other)?;
                }
            }
        }
        let ms = self.groups.next_deadline().map(|at| at.millis_since(self.clock.monotonic()));
        Ok(ms.map(|ms| Duration::from_millis(ms.unsigned_abs())))
    }
}
