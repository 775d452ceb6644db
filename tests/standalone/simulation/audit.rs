//! A second broker loads a copy of the store, and must have all that the ledger knows.

use super::ledger::{Ledger, LogId, NO_TRANSACTION, Topic, TopicIndex, TopicState};
use super::policy::Policy;
use super::records::{COMPRESSION, records};
use super::store::FaultyStore;
use crate::client::{
    FETCH, LIST_OFFSETS, batches, committed_batches, error, fetch, list_offsets, text,
};
use crate::coordinator_client::{TRANSACTIONS, init_producer_id};
use crate::dice::Dice;
use crate::host::{Host, Store, config};
use crate::upgrades::{VERSION_1, VERSION_2, released_store};
use kafka_coordination::producer::Compression;
use kafka_coordination::wire::kafka_protocol::messages::fetch_response::PartitionData;
use kafka_coordination::wire::kafka_protocol::messages::{MetadataRequest, MetadataResponse};
use kafka_coordination::wire::standalone::BrokerError;
use kafka_coordination::{ErrorCode, Timestamp};
use std::collections::BTreeMap;

/// The folders in which any one object may be damaged, without a loss.
pub(super) fn redundant_folders(store: &Store) -> &'static [&'static str] {
    // No index is rebuilt from the writes of 0.1.2.
    let has_version_1 = store.values().any(|object| object.starts_with(b"KCDL\0\x01"));
    if has_version_1 { &["checkpoints/"] } else { &["checkpoints/", "index/"] }
}

pub(super) fn open(store: Store, time: i64) -> Result<Host, BrokerError> {
    let mut host = Host::unloaded(config(), store);
    host.clock.set_timestamp(Timestamp::from_millis(time));
    host.try_poll()?;
    assert!(host.is_ready);
    Ok(host)
}

fn describe_all(host: &mut Host) -> MetadataResponse {
    host.request(12, MetadataRequest::default().with_topics(None))
}

pub(super) fn fetch_committed(
    host: &mut Host,
    topic: &str,
    partition: i32,
    offset: i64,
) -> PartitionData {
    let request = fetch(topic, &[(partition, offset)]).with_isolation_level(1);
    host.request(FETCH, request).responses.remove(0).partitions.remove(0)
}

/// Aborts the open transactions, and waits for the markers of all.
pub(super) fn end_transactions(host: &mut Host, ledger: &mut Ledger) {
    for id in ledger.transactional_ids.clone() {
        let mut responses = (0..3).map(|_| host.request(TRANSACTIONS, init_producer_id(Some(id))));
        let response =
            responses.find(|it| error(it.error_code) != ErrorCode::ConcurrentTransactions);
        let response = response.unwrap();
        assert_eq!(error(response.error_code), ErrorCode::None);
        ledger.producer_issued(response.producer_id.0, response.producer_epoch);
    }
}

/// Returns the store of an earlier release. The ledger gets what a consumer reads from a copy of it.
pub(super) fn adopt_released_store(ledger: &mut Ledger, directory: &str) -> Store {
    let mut host = open(released_store(directory), ledger.time).unwrap();
    ledger.transactional_ids.insert("left-open");
    end_transactions(&mut host, &mut ledger.clone());
    let described = describe_all(&mut host);
    for it in &described.topics {
        let name = ["orders", "payments"].into_iter().find(|name| it.name == Some(text(name)));
        let partitions = it.partitions.len().try_into().unwrap();
        let topic = ledger.add_topic(name.unwrap(), partitions, Policy::Keep);
        ledger.topics[topic].state = TopicState::Live;
        ledger.topic_described(topic, it.topic_id, described.cluster_id.as_ref().unwrap());
        for partition in 0..partitions {
            adopt_log(&mut host, ledger, (topic, partition));
        }
    }
    assert!(!ledger.log((0, 0)).known.is_empty());
    released_store(directory)
}

fn adopt_log(host: &mut Host, ledger: &mut Ledger, id: LogId) {
    let name = ledger.topics[id.0].name;
    let start_offset = host.log_range(name, id.1).start;
    let data = fetch_committed(host, name, id.1, start_offset);
    let all: Vec<_> = batches(data.records.as_deref().unwrap_or_default()).collect();
    // A broker without codecs could not look up its times.
    if all.iter().any(|it| ![Compression::None, COMPRESSION].contains(&it.header().compression)) {
        return;
    }
    ledger.log(id).start_offset = start_offset;
    let committed = committed_batches(&data);
    for batch in all.iter().filter(|it| !it.header().is_control) {
        let is_committed = committed.iter().any(|it| it.header() == batch.header());
        let transaction = if is_committed { NO_TRANSACTION } else { ledger.begin() };
        for (offset, record) in records(batch) {
            ledger.adopt(id, offset, &record, transaction);
        }
    }
}

/// Compares a copy of the store with the ledger.
pub(super) fn audit(store: Store, ledger: &Ledger, dice: &Dice) {
    let host = open(store, ledger.time).unwrap();
    Audit { host, ledger: ledger.clone(), dice, may_fail: false }.run();
}

/// The same, after damage to the object `name`. Unless that is redundant, the load or a read may fail. No
/// record may be missing without an error.
pub(super) fn audit_damaged(store: Store, name: &str, ledger: &Ledger, dice: &Dice) {
    let may_fail = !redundant_folders(&store).iter().any(|it| name.starts_with(it));
    match open(store, ledger.time) {
        Ok(host) => Audit { host, ledger: ledger.clone(), dice, may_fail }.run(),
        Err(BrokerError::Damaged { .. }) if may_fail => {}
        Err(error) => panic!("after damage to {name}: {error}"),
    }
}

struct Audit<'a> {
    host: Host,
    /// A copy, since what this broker decides does not hold for the real store.
    ledger: Ledger,
    dice: &'a Dice,
    /// Whether a read may get `CORRUPT_MESSAGE`.
    may_fail: bool,
}

impl Audit<'_> {
    fn run(mut self) {
        end_transactions(&mut self.host, &mut self.ledger);
        let producer = self.host.start_producer(None);
        self.ledger.producer_issued(producer.id, producer.epoch);
        let topics = self.find_topics();
        let mut logs: Vec<_> = self.ledger.logs.keys().copied().collect();
        logs.retain(|(topic, index)| topics.get(topic).is_some_and(|count| index < count));
        // The other logs show which transactions have committed.
        logs.sort_by_key(|(topic, _)| self.ledger.topics[*topic].policy.may_compact());
        for id in &logs {
            self.check_log(*id);
        }
        for id in logs {
            let name = self.ledger.topics[id.0].name;
            for group in self.ledger.logs[&id].commits.keys() {
                let found = self.host.stored_offset(group, name, id.1);
                self.ledger.check_committed_offset(id, group, found);
            }
        }
        self.check_deleted_offsets(&topics);
    }

    /// No group has an offset for a name that no topic has.
    fn check_deleted_offsets(&mut self, found: &BTreeMap<TopicIndex, i32>) {
        for (id, log) in &self.ledger.logs {
            let name = self.ledger.topics[id.0].name;
            if self.ledger.topic(name) == Some(id.0) && !found.contains_key(&id.0) {
                for group in log.commits.keys() {
                    assert_eq!(self.host.stored_offset(group, name, id.1), -1, "{group}: {name}");
                }
            }
        }
    }

    /// Returns the partition count of each topic that exists.
    fn find_topics(&mut self) -> BTreeMap<TopicIndex, i32> {
        let described = describe_all(&mut self.host);
        self.ledger.cluster_described(&described.cluster_id.unwrap());
        let mut found = BTreeMap::new();
        for it in described.topics {
            let name = it.name.unwrap();
            // A client creates a topic only after the response to the deletion of the last one.
            let index = self.ledger.topic(&name).unwrap();
            let topic = &self.ledger.topics[index];
            assert_ne!(topic.state, TopicState::Deleted, "{topic:?} exists");
            let is_other = |(at, other): (_, &Topic)| at != index && other.id == Some(it.topic_id);
            assert!(
                !self.ledger.topics.iter().enumerate().any(is_other),
                "{topic:?} is an old one"
            );
            assert!(topic.id.is_none_or(|id| id == it.topic_id), "{topic:?} has another id");
            let partitions = i32::try_from(it.partitions.len()).unwrap();
            assert!(partitions >= topic.partitions, "{topic:?} has {partitions} partitions");
            found.insert(index, partitions);
        }
        for (index, topic) in self.ledger.topics.iter().enumerate() {
            assert!(
                topic.state != TopicState::Live || found.contains_key(&index),
                "{topic:?} is lost"
            );
        }
        found
    }

    fn has_failed(&self, code: i16) -> bool {
        let code = error(code);
        assert!(
            code == ErrorCode::None || code == ErrorCode::CorruptMessage && self.may_fail,
            "{code}"
        );
        code != ErrorCode::None
    }

    fn check_log(&mut self, id: LogId) {
        let topic = self.ledger.topics[id.0].clone();
        let offsets = self.host.log_range(topic.name, id.1);
        let log = &self.ledger.logs[&id];
        let reported = log.start_offset..log.end_offset;
        assert!(
            offsets.start >= reported.start && offsets.end >= reported.end,
            "{} {id:?} has {offsets:?}, after {reported:?}",
            topic.name
        );
        let is_trimmed = offsets.start <= log.deletable_offset;
        self.ledger.start_offset_reported(id, offsets.start);

        let mut visible = BTreeMap::new();
        // Of all records, also of markers and aborted ones.
        let mut timestamps = BTreeMap::new();
        let mut bytes = 0;
        let mut offset = offsets.start;
        while offset < offsets.end {
            let data = fetch_committed(&mut self.host, topic.name, id.1, offset);
            if self.has_failed(data.error_code) {
                return;
            }
            let next = self.ledger.fetched(id, offset, &data);
            assert!(next > offset, "{} {id:?} has nothing from {offset} on", topic.name);
            offset = next;
            visible.extend(committed_batches(&data).iter().flat_map(records));
            for batch in batches(data.records.as_deref().unwrap()) {
                timestamps
                    .extend(records(&batch).into_iter().map(|(at, record)| (at, record.timestamp)));
                bytes += batch.bytes().len();
            }
        }
        match topic.policy {
            Policy::Compact | Policy::Changing => {
                self.ledger.check_table(id, offsets.start, &visible);
            }
            Policy::RetentionBytes(limit) => {
                assert!(is_trimmed || bytes >= limit, "{id:?} keeps {bytes} of {limit} bytes");
            }
            Policy::Keep | Policy::RetentionMs(_) => {}
        }
        self.check_lookup(topic.name, id.1, &timestamps.split_off(&offsets.start));
    }

    fn check_lookup(&mut self, topic: &str, partition: i32, timestamps: &BTreeMap<i64, i64>) {
        let Some(time) = timestamps.values().nth(self.dice.index(timestamps.len() + 1)) else {
            return;
        };
        let time = (time + self.dice.pick(&[0, 1])).max(0);
        let expected = timestamps.iter().find(|(_, it)| **it >= time).map_or(-1, |(at, _)| *at);
        let response = self.host.request(LIST_OFFSETS, list_offsets(topic, partition, time));
        let found = &response.topics[0].partitions[0];
        if !self.has_failed(found.error_code) {
            assert_eq!(found.offset, expected, "the lookup of {time} in {topic} {partition}");
        }
    }
}

/// An hour without clients or faults.
const REST_MS: i64 = 3_600_000;
/// Those in the store of 0.1.3.
const RELEASED_FENCES: [u64; 2] = [1, 239];

/// An idle broker applies retention. Once all topics are deleted, it keeps only the fences, and what a
/// start from its two newest checkpoints reads.
pub(super) fn check_shrinking(store: &FaultyStore, ledger: &Ledger) {
    let mut host = open(store.objects.clone(), ledger.time).unwrap();
    let own_fence = host.created("journal/")[0].to_owned();
    host.advance(REST_MS);
    let live = ledger.topics.iter().enumerate().filter(|(_, it)| it.state == TopicState::Live);
    for (index, topic) in live {
        for &(_, partition) in ledger.logs.keys().filter(|id| id.0 == index) {
            check_retention(&mut host, topic.name, partition, topic.policy);
        }
        host.remove_topic(topic.name);
    }
    host.advance(REST_MS);

    let number = |name: &str| name.split_once('/').unwrap().1.parse::<u64>().unwrap();
    let checkpoints: Vec<_> =
        host.store.keys().filter(|it| it.starts_with("checkpoints/")).collect();
    let intact = checkpoints.iter().filter(|it| Some(**it) != store.damaged.as_ref());
    let Some(older_checkpoint) = intact.rev().nth(1).map(|it| number(it)) else {
        panic!("no checkpoint is left to replace a damaged one: {checkpoints:?}");
    };
    let released = [VERSION_1, VERSION_2].map(released_store);
    let last_lost = store.lost_writes.last().map_or(0, |it| number(it));
    let is_needed = |name: &String, object: &[u8]| {
        let has_records = object.windows(3).any(|it| it == b"key");
        match name.split_once('/').unwrap().0 {
            "owners" => true,
            "checkpoints" => number(name) >= older_checkpoint,
            // No row of a rebuild leads to the deletion of a write that it cannot use. If that is a copy, the
            // rows of its sources can return, and vanish again with the repair.
            "journal" if number(name) <= last_lost => true,
            "journal" if released[1].get(name).is_some_and(|it| it == object) => {
                RELEASED_FENCES.contains(&number(name))
            }
            // In format version 1, a checkpoint does not say which of its writes are fences.
            "journal" if released[0].get(name).is_some_and(|it| it == object) => !has_records,
            "journal" => {
                let is_fence = store.fences.contains(name) || *name == own_fence;
                is_fence || number(name) >= older_checkpoint && !has_records
            }
            _ => false,
        }
    };
    let left = host.store.iter().filter(|(name, object)| !is_needed(name, object));
    let left: Vec<_> =
        left.map(|(name, _)| name).filter(|it| !store.revived.contains(*it)).collect();
    assert!(left.is_empty(), "the store keeps {left:?} beside {checkpoints:?}");
}

/// The log has no more than its policy keeps.
fn check_retention(host: &mut Host, topic: &str, partition: i32, policy: Policy) {
    let offsets = host.log_range(topic, partition);
    match policy {
        Policy::RetentionMs(_) => assert!(offsets.is_empty(), "{topic} keeps {offsets:?}"),
        Policy::RetentionBytes(limit) => {
            let data = fetch_committed(host, topic, partition, offsets.start);
            let later = batches(data.records.as_deref().unwrap_or_default()).skip(1);
            let bytes: usize = later.map(|it| it.bytes().len()).sum();
            assert!(bytes < limit, "{topic} keeps {bytes} bytes after its first batch");
        }
        Policy::Keep | Policy::Compact | Policy::Changing => {}
    }
}
