//! A host of `StoredGroups`, as the commit `a57aeafe` has released it. It makes each call, with raw frames.

use kafka_coordination::group::offsets::OffsetToCommit;
use kafka_coordination::group::{GroupConfig, GroupSettings};
use kafka_coordination::metadata::{ClusterImage, ImageDelta};
use kafka_coordination::wire::bytes::Bytes;
use kafka_coordination::wire::dispatch::{IdMatcher, Operation, Resource};
use kafka_coordination::wire::stored_groups::{
    RowWrite, StoredGroups, StoredGroupsError, StoredGroupsOutput,
};
use kafka_coordination::{
    Clock, ManualClock, RequestId, SeededRandom, Timestamp, TopicId, WriteOutcome,
};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

type Table = BTreeMap<Vec<u8>, Vec<u8>>;

const ORDERS: TopicId = TopicId::from_u128(1);
const NOT_COORDINATOR: i16 = 16;
const GROUP_AUTHORIZATION_FAILED: i16 = 30;

struct Host {
    groups: StoredGroups,
    clock: ManualClock,
    table: Table,
    /// What the next write ends with.
    outcome: WriteOutcome,
    imports: usize,
}

fn image() -> ClusterImage {
    let (mut image, mut delta) = (ClusterImage::new(), ImageDelta::new(0));
    image.apply(delta.create_topic(ORDERS, "orders").add_partition(ORDERS, 0, &[1])).unwrap();
    image
}

fn compile(regex: &str) -> Option<IdMatcher> {
    let prefix = regex.strip_suffix(".*")?.to_owned();
    Some(Box::new(move |name| name.starts_with(&prefix)))
}

impl Host {
    fn new(table: Table, max_metadata: i16) -> Result<Self, StoredGroupsError> {
        let clock = ManualClock::new(Timestamp::from_millis(1_700_000_000_000));
        let (config, random) = (GroupConfig::default(), SeededRandom::new(7));
        let groups = StoredGroups::new(config, image(), max_metadata, random, &clock)?;
        let mut groups = groups.with_regex_compiler(compile);
        groups.configure("billing", GroupSettings::default());
        let mut host = Self { groups, clock, table, outcome: WriteOutcome::Stored, imports: 0 };
        host.run()?;
        Ok(host)
    }

    /// Returns the last response, or `None` if its connection is closed.
    fn run(&mut self) -> Result<Option<Bytes>, StoredGroupsError> {
        let mut response = None;
        while let Some(output) = self.groups.poll(&self.clock) {
            match output {
                StoredGroupsOutput::Respond { request: RequestId(1), frame, .. } => {
                    response = Some(frame);
                }
                StoredGroupsOutput::Disconnect { request: RequestId(1), .. } => response = None,
                StoredGroupsOutput::Load => self.groups.loaded(&self.table, &self.clock)?,
                StoredGroupsOutput::Import => self.import()?,
                StoredGroupsOutput::Write(write) => self.write(write),
                other => panic!("{other:?}"),
            }
        }
        Ok(response)
    }

    fn import(&mut self) -> Result<(), StoredGroupsError> {
        self.imports += 1;
        let offsets = ["orders", "deleted"].map(|topic| {
            let (topic_id, leader_epoch, metadata) = (TopicId::ZERO, None, "");
            let offset =
                OffsetToCommit { topic, topic_id, partition: 0, offset: 5, leader_epoch, metadata };
            ("billing", offset)
        });
        assert_eq!(self.groups.import(offsets, &self.clock)?, offsets[1..]);
        Ok(())
    }

    fn write(&mut self, write: RowWrite) {
        let outcome = std::mem::replace(&mut self.outcome, WriteOutcome::Stored);
        for (key, row) in write.changes().iter().filter(|_| outcome != WriteOutcome::NotStored) {
            match row {
                Some(row) => self.table.insert(key.clone(), row.clone()),
                None => self.table.remove(key),
            };
        }
        self.groups.written(write, outcome, &self.clock);
    }

    fn call(&mut self, frame: Vec<u8>, may_read: bool) -> Option<Bytes> {
        let authorizer = move |operation: Operation, resource: Resource<'_>| {
            may_read || (operation, resource) != (Operation::Read, Resource::Group("billing"))
        };
        let client = [127, 0, 0, 1].into();
        self.groups.request(RequestId(1), frame.into(), client, authorizer, &self.clock);
        self.run().unwrap()
    }

    /// Sends version 2 of `OffsetCommit` for orders-0, and returns the error code.
    fn commit(&mut self, offset: i64, may_read: bool) -> i16 {
        let head = b"\0\x08\0\x02\0\0\0\x07\xff\xff\0\x07billing\xff\xff\xff\xff\0\0\
            \xff\xff\xff\xff\xff\xff\xff\xff\0\0\0\x01\0\x06orders\0\0\0\x01\0\0\0\0";
        let frame = [&head[..], &offset.to_be_bytes(), b"\xff\xff"].concat();
        i16::from_be_bytes(*self.call(frame, may_read).unwrap().last_chunk().unwrap())
    }

    /// Sends version 1 of `OffsetFetch` for orders-0.
    fn offset(&mut self) -> i64 {
        let frame = b"\0\x09\0\x01\0\0\0\x07\xff\xff\0\x07billing\0\0\0\x01\0\x06orders\
            \0\0\0\x01\0\0\0\0";
        let response = self.call(frame.to_vec(), true).unwrap();
        assert_eq!(response[32..], [0; 4], "no metadata, and no error");
        i64::from_be_bytes(response[24..32].try_into().unwrap())
    }
}

#[test]
fn offsets_are_imported_committed_loaded_and_deleted_with_their_topic() {
    let mut host = Host::new(Table::new(), 13).unwrap();
    assert_eq!((host.imports, host.offset()), (1, 5));
    assert_eq!(host.commit(42, true), 0);
    assert_eq!(host.commit(43, false), GROUP_AUTHORIZATION_FAILED);
    assert_eq!(host.call(vec![0], true), None);

    let mut host = Host::new(host.table, 13).unwrap();
    assert_eq!((host.imports, host.offset(), host.groups.stats().offsets), (0, 42, 1));
    let mut image = image();
    let changes = image.apply(ImageDelta::new(1).delete_topic(ORDERS)).unwrap();
    host.groups.set_image(image, changes.deleted(), &host.clock);
    host.run().unwrap();
    assert_eq!(host.offset(), -1);

    host.groups.close(&host.clock);
    assert_eq!(host.groups.next_deadline(), None);
}

#[test]
fn a_failed_write_is_rolled_back_and_one_with_an_unknown_outcome_is_loaded() {
    let mut host = Host::new(Table::new(), 13).unwrap();
    host.outcome = WriteOutcome::NotStored;
    assert_eq!((host.commit(42, true), host.offset()), (NOT_COORDINATOR, 5));
    host.outcome = WriteOutcome::Unknown;
    assert_eq!(host.commit(43, true), NOT_COORDINATOR);
    let deadline = host.groups.next_deadline().unwrap();
    host.clock.advance(deadline.millis_since(host.clock.monotonic()));
    host.run().unwrap();
    assert_eq!(host.offset(), 43);
}

#[test]
fn a_table_that_cannot_be_served_is_refused() {
    let load = |key: &[u8]| Host::new(Table::from([(key.to_vec(), vec![0])]), 13).err();
    assert_eq!(load(b"key"), Some(StoredGroupsError::DamagedRow { key: b"key".to_vec() }));
    assert_eq!(load(b"\xff"), Some(StoredGroupsError::ReservedRow { key: b"\xff".to_vec() }));
}

#[test]
fn the_apis_follow_the_version_of_metadata() {
    for (max_metadata, has_kip_848) in [(9, false), (12, true), (13, true)] {
        let host = Host::new(Table::new(), max_metadata).unwrap();
        let apis: BTreeMap<i16, RangeInclusive<i16>> = host.groups.apis().collect();
        assert!(apis[&8].contains(&2) && apis[&11].contains(&9), "OffsetCommit and JoinGroup");
        assert_eq!(apis.contains_key(&68), has_kip_848, "ConsumerGroupHeartbeat");
    }
}
