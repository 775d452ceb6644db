//! Consumers of both protocols come and go, and topics change, while the disk and the process fail.
//!
//! No partition ever has two owners, and no load lacks an acknowledged commit or topic. When the
//! faults of a round end, each partition gets an owner, and each owner can commit. Some
//! runs begin with a table without the marker row, and then upgrade.

use crate::broker::{Broker, Machine, Mistake};
use crate::choices::Choices;
use crate::consumer::{
    Acknowledged, Consumer, Partitions, Protocol, TOPICS, all_partitions, group_id,
};
use crate::disk::{Coverage, FAULT, count};
use crate::events::without_host_mistakes;
use crate::seed::{exact_seeds, storage_seeds};
use crate::topics::Change;
use kafka_coordination::metadata::{ClusterImage, MetadataImage};
use kafka_coordination::wire::kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_coordination::wire::kafka_protocol::messages::{
    ApiKey, GroupId, OffsetFetchRequest, ResponseKind,
};
use kafka_coordination::{ErrorCode, TopicId};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;

const ROUNDS: usize = 20;
const RUNS: u64 = 30;
const TICK_MS: i64 = 100;
/// Well below the ten minutes after which regular expressions are resolved in any case.
const SETTLE_MS: i64 = 120_000;
/// Only a part of this name matches the consumers' regular expression.
const OTHER_TOPIC: &str = "prev-10";

const TWO_OWNERS: &str = "a partition has two owners";
const NO_OWNER: &str = "a partition stays without an owner, or an owner cannot commit";
const LOST_COMMIT: &str = "an acknowledged commit is lost";

type Check = Result<(), String>;

/// The id and the partition count of each topic.
type TopicList = BTreeMap<String, (TopicId, i32)>;

fn topic_list(image: &ClusterImage) -> TopicList {
    image.topics().map(|it| (it.name().into(), (it.id(), it.partition_count()))).collect()
}

struct Run {
    choices: Choices,
    machine: Machine,
    broker: Option<Broker>,
    consumers: Vec<Consumer>,
    acknowledged: Acknowledged,
    /// The topics and the image's offset that the next start must have. `None` if a change is in doubt.
    stored_topics: Option<(TopicList, i64)>,
    has_faults: bool,
    stalled_until: i64,
}

impl Run {
    fn count(&self, what: &'static str) {
        count(&self.machine.coverage, what);
    }

    fn set_faults(&mut self, has_faults: bool) {
        self.has_faults = has_faults;
        for disk in [&self.machine.groups, &self.machine.topics] {
            disk.0.borrow_mut().odds = has_faults.then(|| self.choices.pick(&[10, 30, 200]));
        }
    }

    fn crash(&mut self) {
        self.broker = None;
        let loses_power = !self.choices.one_in(3);
        self.count(if loses_power { "a power failure" } else { "a kill" });
        for disk in [&self.machine.groups, &self.machine.topics] {
            let mut disk = disk.0.borrow_mut();
            disk.is_dead = false;
            if loses_power {
                disk.lose_power();
            }
        }
    }

    /// Ends the process after an error, which only a fault of the disk may cause.
    fn exit(&mut self, error: &std::io::Error) {
        assert_eq!(error.kind(), FAULT, "{error}");
        self.crash();
    }

    fn start(&mut self) {
        match self.machine.start(self.choices.below(1 << 30) as u64) {
            Ok(broker) => {
                let topics = (topic_list(&broker.image), broker.image.offset());
                assert_eq!(self.stored_topics.get_or_insert_with(|| topics.clone()), &topics);
                self.broker = Some(broker);
            }
            Err(error) => self.exit(&error),
        }
    }

    fn tick(&mut self) -> Check {
        let now = self.machine.time.fetch_add(TICK_MS, Relaxed) + TICK_MS;
        let Some(broker) = &mut self.broker else {
            self.start();
            return Ok(());
        };
        broker.poll();
        for consumer in &mut self.consumers {
            consumer.step(broker, now, &mut self.choices, &mut self.acknowledged);
        }
        if let Some(consumer) = self.consumers.iter().find(|it| it.fatal_error.is_some()) {
            return Err(format!("a consumer gets a fatal error: {consumer:#?}"));
        }
        self.consumers.retain(|consumer| !consumer.is_gone());
        let owned = self.consumers.iter().map(|consumer| consumer.owned.len()).sum::<usize>();
        if owned != self.owned().len() {
            return Err(format!("{TWO_OWNERS}: {:#?}", self.consumers));
        }
        self.step_writer(now)
    }

    fn step_writer(&mut self, now: i64) -> Check {
        if self.has_faults && self.choices.one_in(300) {
            // Longer than a request waits for its write.
            self.stalled_until = now + 6000;
            self.count("a stalled write");
        }
        let Some(broker) = self.broker.as_mut().filter(|_| now >= self.stalled_until) else {
            return Ok(());
        };
        let result = broker.step_writer();
        let has_downgraded = broker.store.has_downgraded;
        let odds = if has_downgraded { 2 } else { 60 };
        if let Err(error) = result {
            if error.kind() != FAULT {
                return Err(format!("the load fails: {error}"));
            }
            self.crash();
        } else if self.machine.groups.0.borrow().is_dead
            || self.has_faults && self.choices.one_in(odds)
        {
            self.crash();
            if self.machine.is_released && (has_downgraded || self.choices.one_in(10)) {
                self.machine.is_released = false;
                self.count("an upgrade");
            }
        } else if self.has_faults {
            return self.check_commits();
        }
        Ok(())
    }

    fn owned(&self) -> Partitions {
        self.consumers.iter().flat_map(|consumer| consumer.owned.iter().copied()).collect()
    }

    /// Fetches the group's offsets, unless it is being loaded.
    fn check_commits(&mut self) -> Check {
        let Some(broker) = &mut self.broker else { return Ok(()) };
        let group = OffsetFetchRequestGroup::default().with_topics(None);
        let other = group.clone().with_group_id(GroupId("other".into()));
        let groups = vec![other, group.with_group_id(group_id())];
        let response =
            broker.send(ApiKey::OffsetFetch, OffsetFetchRequest::default().with_groups(groups));
        let Ok(ResponseKind::OffsetFetch(response)) = response.try_recv() else { panic!() };
        let group = response.groups.iter().find(|it| it.group_id == group_id()).unwrap();
        if group.error_code == ErrorCode::CoordinatorLoadInProgress.code() {
            return Ok(());
        }
        for (&(id, partition), &offset) in &self.acknowledged {
            let Some(topic) = broker.image.topic_by_id(id) else { continue };
            let topics = group.topics.iter().filter(|it| it.name.as_str() == topic.name());
            let mut partitions = topics.flat_map(|it| &it.partitions);
            let found = partitions.find(|it| it.partition_index == partition);
            if found.is_none_or(|it| it.committed_offset < offset) {
                return Err(format!("{LOST_COMMIT}: {topic:?} {partition} {offset}: {group:?}"));
            }
        }
        Ok(())
    }

    fn change_members(&mut self) {
        if self.consumers.len() <= self.choices.below(4) {
            let modern = self.choices.pick(&[Protocol::Consumer, Protocol::ConsumerWithRegex]);
            let protocol = self.choices.pick(&[Protocol::Classic, modern]);
            self.consumers.push(Consumer::new(protocol, self.machine.now()));
            return;
        }
        let index = self.choices.below(self.consumers.len());
        if self.choices.one_in(5) {
            self.consumers.remove(index);
            self.count("a consumer that dies");
        } else {
            self.consumers[index].close();
        }
    }

    fn change_topic(&mut self) {
        let Some(broker) = &mut self.broker else { return };
        let name = self.choices.pick(&TOPICS);
        let name = self.choices.mostly(name, 5, &[OTHER_TOPIC]);
        let id = TopicId::from_u128(self.machine.now().try_into().unwrap());
        let (change, what) = match broker.image.topic_by_name(name) {
            None => (Change::Create { id, partitions: 2 }, "a new topic"),
            Some(topic) if topic.partition_count() < 4 && !self.choices.one_in(3) => {
                (Change::Grow { partitions: topic.partition_count() + 1 }, "a new partition")
            }
            Some(_) => (Change::Delete, "a deleted topic"),
        };
        let former_offset = broker.image.offset();
        let result = broker.change(name, change);
        let image = &broker.image;
        assert_eq!(image.offset() > former_offset, matches!(result, Ok(Ok(()))));
        self.stored_topics = result.is_ok().then(|| (topic_list(image), image.offset()));
        match result {
            Ok(Ok(())) => self.count(what),
            Ok(Err(code)) => assert_eq!(code, ErrorCode::KafkaStorageError),
            Err(error) => self.exit(&error),
        }
        if self.machine.topics.0.borrow().is_dead {
            self.crash();
        }
    }

    /// A topic changes at most once in a round. Classic members know only names, so they could not
    /// tell a deleted topic from its successor.
    fn round(&mut self) -> Check {
        self.set_faults(true);
        let changes_topic_at = self.choices.below(3);
        for step in 0..=self.choices.below(3) {
            if step == changes_topic_at {
                self.change_topic();
            } else {
                self.change_members();
            }
            (0..=self.choices.below(30)).try_for_each(|_| self.tick())?;
        }
        self.set_faults(false);
        let start = self.machine.now();
        while !self.has_settled(start) {
            if self.machine.now() > start + SETTLE_MS {
                return Err(format!("{NO_OWNER}: {:#?}", self.consumers));
            }
            self.tick()?;
        }
        self.check_commits()
    }

    fn has_settled(&self, since: i64) -> bool {
        let Some(broker) = &self.broker else { return false };
        let works =
            |it: &Consumer| it.is_stable() && (it.owned.is_empty() || it.committed_at > since);
        let is_assigned = || self.owned() == all_partitions(&broker.image);
        self.consumers.iter().all(works) && (self.consumers.is_empty() || is_assigned())
    }
}

fn run(seed: u64, mistake: Option<Mistake>, coverage: &Coverage) -> Check {
    let mut run = Run {
        choices: Choices::new(seed),
        machine: Machine::new(seed, mistake, coverage),
        broker: None,
        consumers: Vec::new(),
        acknowledged: Acknowledged::new(),
        stored_topics: None,
        has_faults: false,
        stalled_until: 0,
    };
    run.machine.is_released = mistake.is_none() && run.choices.one_in(2);
    run.start();
    run.change_topic();
    run.tick()?;
    (0..ROUNDS).try_for_each(|_| run.round())
}

#[test]
fn no_commit_is_lost_and_each_partition_has_one_owner() {
    let coverage = Coverage::default();
    let seeds = storage_seeds(RUNS);
    for seed in seeds.clone() {
        println!("STORAGE_SEED={seed}");
        without_host_mistakes(|| run(seed, None, &coverage)).unwrap_or_else(|it| panic!("{it}"));
    }
    let coverage = coverage.borrow();
    println!("{coverage:#?}");
    if seeds.count() as u64 >= RUNS {
        for what in [
            "a failed read",
            "a failed creation",
            "a torn write",
            "a failed sync",
            "a failed rename",
            "a failed sync of the directory",
            "a write that is not stored",
            "an unknown outcome",
            "a stalled write",
            "a compaction",
            "a power failure",
            "a kill",
            "an upgrade",
            "a load after a downgrade",
            "a consumer that dies",
            "a new topic",
            "a new partition",
            "a deleted topic",
        ] {
            assert!(coverage.contains_key(what), "no run has {what}");
        }
    }
}

#[test]
fn planted_mistakes_are_found() {
    for (mistake, symptoms) in [
        (Mistake::DropsTombstoneOfDowngrade, &[NO_OWNER, TWO_OWNERS][..]),
        (Mistake::CommitsBeforeSync, &[LOST_COMMIT]),
        (Mistake::ReportsFailureAsSuccess, &[LOST_COMMIT]),
    ] {
        let shows = |error: String| symptoms.iter().any(|symptom| error.starts_with(symptom));
        let runs = exact_seeds(200)
            .position(|it| run(it, Some(mistake), &Coverage::default()).is_err_and(shows));
        println!("{mistake:?}: after {runs:?} runs");
        assert!(runs.is_some(), "{mistake:?} is not found");
    }
}
