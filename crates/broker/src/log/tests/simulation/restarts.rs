//! Starts, shutdowns, kills and power failures.

use super::history::Batch;
use super::node::{Node, has_failed_disk};
use super::replica::check_indexes;
use super::replica::has_time;
use super::steps::{TOPICS, Task};
use super::world::World;
use crate::broker::Broker;
use crate::log::Log;
use crate::log::files::TXN_INDEX;
use crate::storage::disk::{self, injection};
use injection::{AFTER_FSYNC, Fault, Loss};
use kafka_coordination::TopicPartition;
use kafka_coordination::lifecycle::CleanShutdown;
use kafka_coordination::log::SegmentFile;
use kafka_coordination::partition::checkpoint::{
    HIGH_WATERMARK_FILE, decode_offsets, encode_offsets,
};
use std::collections::BTreeMap;
use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::rc::Rc;

const RECOVERY_POINTS: &str = "recovery-point-offset-checkpoint";

fn read_checkpoint(path: &Path) -> Option<BTreeMap<TopicPartition, i64>> {
    let decoded = decode_offsets(&String::from_utf8_lossy(&disk::read(path).unwrap()?));
    Some(decoded.expect("1, a checkpoint is damaged"))
}

/// Scans a log that a start has trusted. `before` has the files as the shutdown has left them.
fn check_nothing_to_repair(log: &Log, before: &BTreeMap<PathBuf, Vec<u8>>) {
    let segments = &log.local.segments;
    assert!(segments.rebuilt.is_empty(), "10, indexes are rebuilt: {:?}", segments.rebuilt);
    for segment in segments.list() {
        let path = |file| segments.path(segment.base_offset, file).unwrap();
        let files = [SegmentFile::Log, SegmentFile::OffsetIndex, SegmentFile::TimeIndex].map(path);
        for path in files.into_iter().chain([path(SegmentFile::Log).with_extension(TXN_INDEX)]) {
            let is_same = disk::read(&path).unwrap().as_ref() == before.get(&path);
            assert!(is_same, "10, a file is repaired: {}", path.display());
        }
    }
    for batch in Batch::all_of(log) {
        check_indexes(log, &batch);
    }
}

/// Follows the fsyncs of a shutdown, during which the disk may fail too.
fn check_shutdown_fsync(path: &Path) {
    let is_marker = path.to_str().unwrap().contains(CleanShutdown::FILE);
    assert!(!is_marker || !has_failed_disk(), "10, a failed disk gets the clean shutdown file");
}

impl World {
    /// Starts each broker that is down with this probability, and creates the topics again that are
    /// missing, or that an operator would have to repair.
    pub(super) fn start_nodes(&mut self, percent: usize) {
        self.advance_time(1);
        for id in 0..self.nodes.len() {
            if self.nodes[id].broker.is_none() && self.dice.percent(percent) {
                self.start(id);
                self.stop_ending_nodes();
            }
        }
        for index in 0..TOPICS.len() {
            if self.topics[index].as_ref().is_none_or(|it| it.is_inconsistent)
                || self.has_follower_to_repair(index)
            {
                self.recreate(index);
                self.check();
                self.stop_ending_nodes();
            }
        }
    }

    fn open(&mut self, id: usize) -> Result<Rc<Broker>, Box<dyn Error + Send + Sync>> {
        self.trace(|it| format!("Start of node {id}\n{}", it.nodes[id].describe_files()));
        let registration = self.is_cluster().then(|| self.register(id, false));
        let node = &self.nodes[id];
        node.run(|| {
            let broker = Broker::new(node.args.clone())?;
            if let Some((update, epoch)) = registration {
                broker.replicas.update(|replication, _| replication.set_broker_epoch(epoch));
                broker.publisher.open(&update.from_empty())?;
            }
            Ok(Rc::new(broker))
        })
    }

    fn start(&mut self, id: usize) {
        let node = &self.nodes[id];
        let mut clean = node.args.log_dirs();
        clean.retain(|it| it.join(CleanShutdown::FILE).exists());
        assert!(clean.is_empty() || node.was_closed, "10, the shutdown was not clean");
        let before = if clean.is_empty() { BTreeMap::new() } else { node.directory.contents() };
        let opened = self.open(id);
        let node = &mut self.nodes[id];
        if let Err(error) = &opened {
            assert!(node.has_new_fault(), "1, a start is refused: {error}");
        }
        if opened.is_err() || node.is_ending() {
            node.run(|| drop(opened));
            return self.end_process(id);
        }
        (node.broker, node.was_closed) = (opened.ok(), false);
        for (index, topic) in self.topics.iter_mut().enumerate() {
            let Some(topic) = topic else { continue };
            self.checking = (index, id);
            let partition = node.partition(index).filter(|it| it.id.topic_id == topic.id);
            let (partition, replica) =
                (partition.expect("9, a topic is lost"), &mut topic.replicas[id]);
            let log = partition.log();
            replica.recovered(&log);
            if clean.iter().any(|it| replica.folder.starts_with(it)) {
                check_nothing_to_repair(&log, &before);
            }
        }
        self.check();
        if self.is_cluster() {
            self.elect_for_orphans();
            self.check();
        }
    }

    /// Ends a step.
    pub(super) fn stop_ending_nodes(&mut self) {
        while let Some(id) = self.nodes.iter().position(Node::is_ending) {
            if self.nodes[id].run(injection::is_killed) {
                self.end_process(id);
            } else {
                self.shut_down(id);
            }
        }
        for node in &mut self.nodes {
            node.earlier_faults = node.faults().len();
        }
    }

    pub(super) fn shut_down(&mut self, id: usize) {
        let is_cluster = self.is_cluster();
        let node = &mut self.nodes[id];
        let Some(broker) = node.broker.clone() else { return };
        node.was_closed = !node.has_failed_disk();
        AFTER_FSYNC.set(Some(Box::new(check_shutdown_fsync)));
        let closed = node.run(move || match broker.metadata_source.local() {
            Some(local) => local.close(),
            None => broker
                .publisher
                .close()
                .and_then(|()| broker.logs.store.as_ref().unwrap().mark_clean_shutdown(0)),
        });
        AFTER_FSYNC.set(None);
        if self.plan.flushes_appends {
            self.check_waits_of_shutdown();
        }
        let node = &self.nodes[id];
        if node.expect_flushed(closed).is_some() {
            for (index, topic) in self.topics.iter_mut().enumerate() {
                let Some(replica) = topic.as_mut().map(|it| &mut it.replicas[id]) else { continue };
                replica.flushed = replica.written;
                // A shutdown is clean even if it finds no space for the time. An empty log needs
                // none, and may lose its folder. A single node stores none.
                replica.has_stored_time = is_cluster
                    && node.is_sound()
                    && replica.current.start < replica.current.end
                    && node.partition(index).is_some_and(|it| has_time(&it.log()));
            }
        }
        self.end_process(id);
    }

    /// Kills the process, if there is one. The power may fail then.
    pub(super) fn end_process(&mut self, id: usize) {
        let faults = self.drop_broker(id);
        self.has_killed |= faults.contains(&Fault::Kill);
        // The page cache hides what a failed fsync has dropped, so the docs ask for a reboot.
        let must_reboot =
            faults.iter().any(|it| matches!(it, Fault::FsyncIo | Fault::FsyncNoSpace));
        if must_reboot || self.dice.percent(self.plan.power_failure_percent) {
            let loss =
                self.dice.pick(&[Loss::Data, Loss::DataAndNames, Loss::Random, Loss::Random]);
            self.power_failure(id, loss);
            if self.dice.percent(40) {
                self.lower_checkpoint_entries(id);
            }
        }
        if self.is_cluster() {
            self.fence(id);
            self.check();
        }
    }

    /// Returns the faults that have struck the process.
    fn drop_broker(&mut self, id: usize) -> Vec<Fault> {
        let node = &mut self.nodes[id];
        let faults = node.faults();
        (node.copies, node.connection) = Default::default();
        self.topics.iter_mut().flatten().for_each(|it| it.replicas[id].waits.clear());
        (node.broker, node.earlier_faults) = (None, 0);
        node.run(injection::restart);
        self.trace(|_| format!("End of node {id} after {faults:?}"));
        faults
    }

    fn power_failure(&mut self, id: usize, loss: Loss) {
        self.trace(|it| format!("Power failure, {loss:?}\n{}", it.nodes[id].describe_files()));
        self.nodes[id].run(|| injection::power_failure(loss));
        // A recovery point is stored only once its file survives.
        for (name, topic) in TOPICS.into_iter().zip(&mut self.topics) {
            let Some(replica) = topic.as_mut().map(|it| &mut it.replicas[id]) else { continue };
            let stored =
                replica.folder.parent().and_then(|it| read_checkpoint(&it.join(RECOVERY_POINTS)));
            let recovery_point = stored.and_then(|mut it| it.remove(&TopicPartition::new(name, 0)));
            replica.written = replica.written.min(replica.flushed.max(recovery_point.unwrap_or(0)));
            replica.flushed = replica.written;
        }
    }

    /// Makes entries missing or stale, as Kafka can leave them.
    fn lower_checkpoint_entries(&mut self, id: usize) {
        let node = &self.nodes[id];
        let names = [RECOVERY_POINTS, "cleaner-offset-checkpoint", HIGH_WATERMARK_FILE];
        for path in node.args.log_dirs().iter().flat_map(|it| names.map(|name| it.join(name))) {
            let Some(entries) = read_checkpoint(&path).filter(|_| self.dice.percent(60)) else {
                continue;
            };
            let lowered = TOPICS.into_iter().zip(&self.topics).filter_map(|(name, topic)| {
                let offset = *entries.get(&TopicPartition::new(name, 0))?;
                let batches = topic.as_ref()?.replicas[id].current.history.until(offset).0;
                Some((name, 0, batches.get(self.dice.below(2 * batches.len() + 1))?.end()))
            });
            fs::write(path, encode_offsets(lowered).unwrap()).unwrap();
        }
        node.run(|| injection::track_flushes(node.directory.path()));
    }

    /// Cuts the power during a compaction, on a file system that lacks the order that the docs ask
    /// for. The broker may then refuse to start, but must not serve a log without a flushed record.
    pub(super) fn check_reordered_power_failure(&mut self) {
        self.plan.power_failure_percent = 100;
        self.shut_down(0);
        self.start(0);
        let (node, after) = (&self.nodes[0], self.dice.below(50) + 15);
        node.run(|| injection::schedule(Fault::Kill, after, 1));
        node.expect_ok(node.run(|| Task::Compact.run(&node.broker())));
        node.run(|| injection::fail_after(0, 0));
        self.drop_broker(0);
        self.power_failure(0, Loss::Reordered);
        let before = self.nodes[0].directory.contents();
        let Ok(broker) = self.open(0) else {
            return assert!(
                self.nodes[0].directory.contents() == before,
                "1, a refused start has changed a file"
            );
        };
        self.nodes[0].broker = Some(broker);
        for (index, topic) in self.topics.iter().flatten().enumerate() {
            self.checking = (index, 0);
            let (replica, partition) =
                (&topic.replicas[0], self.nodes[0].partition(index).unwrap());
            let (stored, removable) =
                (Batch::all_of(&partition.log()), replica.removable(topic.was_compacted));
            replica.current.history.check_complete(replica.current.start, &stored, &removable);
        }
    }
}
