//! Runs operations on a coordinator, and reports each step.

use crate::operation::{Operation, delta};
use kafka_coordination::Monotonic;
use kafka_coordination::metadata::ClusterImage;
use kafka_coordination::topic_hash::{
    GroupChange, GroupMetadata, GroupUpdate, MetadataHash, Subscriptions,
};
use proptest::test_runner::TestCaseResult;
use std::collections::{BTreeMap, BTreeSet};

/// A coordinator, and the subscriptions that its log would have.
#[derive(Clone)]
pub(crate) struct Driver {
    pub(crate) image: ClusterImage,
    pub(crate) subscriptions: Subscriptions,
    pub(crate) groups: BTreeMap<&'static str, GroupMetadata>,
    /// The subscribed topic names of each group.
    pub(crate) topic_names: BTreeMap<&'static str, BTreeSet<&'static str>>,
    pub(crate) now: i64,
    /// Whether any write of a subscription has failed so far.
    pub(crate) has_rolled_back: bool,
}

/// The outcome of one operation.
#[derive(Clone, Debug)]
pub(crate) enum StepOutcome {
    /// The metadata image changed, and these groups were returned for a refresh.
    ImageChanged {
        to_refresh: Vec<String>,
    },
    /// A group refreshed its metadata hash. `write_failed` is whether the write was rolled back.
    Refreshed {
        group: &'static str,
        change: GroupChange,
        update: GroupUpdate,
        write_failed: bool,
    },
    /// A heartbeat needed no refresh.
    NoRefresh,
    Other,
}

/// Runs the operations, and calls `check` with the state before, the outcome, and the state after
/// each.
pub(crate) fn run(
    operations: &[Operation],
    mut check: impl FnMut(&Driver, &StepOutcome, &mut Driver) -> TestCaseResult,
) -> TestCaseResult {
    let mut driver = Driver {
        image: ClusterImage::new(),
        subscriptions: Subscriptions::new(9),
        groups: BTreeMap::new(),
        topic_names: BTreeMap::new(),
        now: 0,
        has_rolled_back: false,
    };
    for operation in operations {
        let before = driver.clone();
        let outcome = driver.apply_operation(operation);
        check(&before, &outcome, &mut driver)?;
    }
    Ok(())
}

impl Driver {
    pub(crate) fn now(&self) -> Monotonic {
        Monotonic::from_millis(self.now)
    }

    /// Returns the subscribed topic names of a group.
    pub(crate) fn topic_names(&self, group: &str) -> impl Iterator<Item = &'static str> {
        self.topic_names.get(group).into_iter().flatten().copied()
    }

    fn apply_operation(&mut self, operation: &Operation) -> StepOutcome {
        match operation {
            Operation::Delta(changes) => {
                let delta = delta(&self.image, changes);
                let changes = self.image.apply(&delta).unwrap();
                let to_refresh = self.subscriptions.on_image_changes(&changes, &self.image);
                let to_refresh = to_refresh.map(String::from).collect();
                self.request_refreshes(to_refresh)
            }
            Operation::UpdateWithoutHashChange(name) => {
                let to_refresh = self.subscriptions.on_metadata_update([*name], &[], &self.image);
                let to_refresh = to_refresh.map(String::from).collect();
                self.request_refreshes(to_refresh)
            }
            Operation::UnreportedDelta(changes) => {
                let delta = delta(&self.image, changes);
                self.image.apply(&delta).unwrap();
                let to_refresh =
                    self.subscriptions.refresh_all(&self.image).map(String::from).collect();
                self.request_refreshes(to_refresh)
            }
            Operation::Subscribe { group, topic_names, write_fails } => {
                self.subscribe(group, topic_names, *write_fails)
            }
            Operation::Heartbeat { group, write_fails } => self.heartbeat(group, *write_fails),
            Operation::Leave { group } => self.leave(group),
            Operation::Failover => {
                let exported: Vec<_> = self.subscriptions.export().collect();
                self.subscriptions =
                    Subscriptions::import(self.now.cast_unsigned(), exported).unwrap();
                let groups_to_refresh =
                    self.subscriptions.on_metadata_update([], &[], &self.image).count();
                assert_eq!(groups_to_refresh, 0);
                for metadata in self.groups.values_mut() {
                    *metadata = GroupMetadata::new(metadata.epoch(), metadata.metadata_hash());
                }
                StepOutcome::Other
            }
            Operation::AdvanceClock(ms) => {
                self.now += ms;
                StepOutcome::Other
            }
        }
    }

    fn request_refreshes(&mut self, to_refresh: Vec<String>) -> StepOutcome {
        for group in &to_refresh {
            self.groups.get_mut(group.as_str()).unwrap().request_refresh();
        }
        StepOutcome::ImageChanged { to_refresh }
    }

    fn subscribe(
        &mut self,
        group: &'static str,
        topic_names: &[&'static str],
        write_fails: bool,
    ) -> StepOutcome {
        let new = GroupMetadata::new(1, MetadataHash::NONE);
        let metadata = *self.groups.entry(group).or_insert(new);
        self.subscriptions.subscribe(group, topic_names);
        let outcome = self.refresh(group, GroupChange::Changed, write_fails);
        if write_fails {
            let before = self.topic_names.get(group).cloned().unwrap_or_default();
            self.subscriptions.roll_back(group, before);
            self.groups.get_mut(group).unwrap().load(metadata.epoch(), metadata.metadata_hash());
            self.has_rolled_back = true;
        } else {
            self.topic_names.insert(group, topic_names.iter().copied().collect());
        }
        outcome
    }

    fn heartbeat(&mut self, group: &'static str, write_fails: bool) -> StepOutcome {
        let Some(&metadata) = self.groups.get(group) else { return StepOutcome::Other };
        if !metadata.has_expired(self.now()) {
            return StepOutcome::NoRefresh;
        }
        let outcome = self.refresh(group, GroupChange::Unchanged, write_fails);
        if write_fails {
            self.groups.get_mut(group).unwrap().load(metadata.epoch(), metadata.metadata_hash());
        }
        outcome
    }

    fn refresh(
        &mut self,
        group: &'static str,
        change: GroupChange,
        write_failed: bool,
    ) -> StepOutcome {
        let now = self.now();
        let hash = self.subscriptions.metadata_hash(group, &self.image);
        let metadata = self.groups.get_mut(group).unwrap();
        let update = metadata.decide_refresh(hash, change, now).unwrap();
        metadata.commit(update).unwrap();
        StepOutcome::Refreshed { group, change, update, write_failed }
    }

    fn leave(&mut self, group: &'static str) -> StepOutcome {
        let Some(metadata) = self.groups.get_mut(group) else { return StepOutcome::Other };
        self.subscriptions.remove(group);
        self.topic_names.remove(group);
        let update = metadata.decide_leave(Some(MetadataHash::NONE)).unwrap();
        metadata.commit(update).unwrap();
        StepOutcome::Other
    }
}
