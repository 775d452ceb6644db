//! The metadata loader: its invariants over random metadata logs, and its errors. A fault (as in
//! Kafka's `FaultHandler`) is a record that cannot be applied to the image, and is skipped.
//!
//! | | invariant |
//! | --- | --- |
//! | CM-1 | the image does not depend on how the log is split into batches, snapshots and publications |
//! | CM-2 | an image has no record of an open or aborted metadata transaction |
//! | CM-3 | published offsets never decrease, and a clone of an image never changes |
//! | CM-4 | loading the snapshot of an image gives that image |
//! | CM-5 | a fault changes only the offset; no input causes a panic or an unbounded allocation |
//! | CM-6 | topic names and ids match one to one, partitions have no gaps, and each replica has a directory |
//! | CM-7 | a broker that applies the local changes of each update has the replicas, roles and epochs of the last image |

use crate::events::events;
use crate::large_cluster::{records, topic_id, value};
use crate::metadata_log::{batch, snapshot};
use kafka_coordination::metadata::record::{
    AbortTransactionRecord, AccessControlEntryRecord, BeginTransactionRecord, ClearElrRecord,
    ConfigRecord, EndTransactionRecord, FeatureLevelRecord, FenceBrokerRecord, MetadataRecord,
    PartitionChangeRecord, PartitionRecord, RegisterBrokerRecord, RemoveAccessControlEntryRecord,
    RemoveTopicRecord, Secret, TopicRecord,
};
use kafka_coordination::metadata::{
    ClusterImage, ConfigResourceType, CoordinatorPartitions, CoordinatorType, LoadError,
    MetadataImage as _, MetadataLoader,
};
use kafka_coordination::{LogDirectoryId, TopicId};
use proptest::prelude::*;
use proptest::sample::{Index, subsequence};
use std::collections::BTreeMap;

const BROKER: i32 = 1;

/// The parameters of one generated record. The cluster is small, so that records often affect the
/// same topic or broker. Many records cannot be applied, and are faults.
type RecordParams = (u8, u8, i32, Vec<i32>, i32);

fn steps() -> impl Strategy<Value = Vec<RecordParams>> {
    let step = (0..24_u8, 0..3_u8, 0..3, subsequence(vec![0, 1, 2, 3, 4], 1..=5), -2..3);
    prop::collection::vec(step, 1..80)
}

/// Encodes one record per step. Like a controller, it never reuses a topic id and never replaces a
/// partition.
fn encode_log(steps: &[RecordParams]) -> Vec<Vec<u8>> {
    let elr =
        FeatureLevelRecord { name: "eligible.leader.replicas.version".into(), feature_level: 1 };
    let mut values = records(0, 0);
    values.push(value(elr));
    let mut topics = [(TopicId::ZERO, 0); 3];
    for (number, &(kind, topic, partition_id, ref brokers, leader)) in (0..).zip(steps) {
        let (name, list) = (["a", "b", "c"][usize::from(topic)].into(), brokers.as_slice().into());
        let (id, count) = &mut topics[usize::from(topic)];
        let change =
            PartitionChangeRecord { topic_id: *id, partition_id, leader, ..Default::default() };
        let acl = uuid::Uuid::from_u128(topic.into());
        values.push(match kind {
            0..3 if id.is_zero() => {
                (*id, *count) = (topic_id(number), 0);
                value(TopicRecord { name, topic_id: *id })
            }
            0..8 => {
                *count += 1;
                let directories =
                    vec![LogDirectoryId::UNASSIGNED; brokers.len() * usize::from(kind % 2)];
                value(PartitionRecord {
                    topic_id: *id,
                    partition_id: *count - 1,
                    replicas: list,
                    isr: list,
                    leader: leader.max(-1),
                    directories: directories.as_slice().into(),
                    ..Default::default()
                })
            }
            8..11 => value(PartitionChangeRecord { replicas: Some(list), ..change }),
            11 | 12 => value(PartitionChangeRecord { isr: Some(list), ..change }),
            13 => value(PartitionChangeRecord { eligible_leader_replicas: Some(list), ..change }),
            14 => value(ClearElrRecord::default()),
            15 => value(RemoveTopicRecord { topic_id: std::mem::take(id) }),
            16 => {
                let config = Secret((leader > 0).then(|| "1".into()));
                value(ConfigRecord { resource_type: 2, resource_name: name, name, value: config })
            }
            17 => value(RegisterBrokerRecord {
                broker_id: leader,
                rack: Some(name),
                ..Default::default()
            }),
            18 => value(FenceBrokerRecord { id: leader, epoch: 0 }),
            19 if leader > 0 => value(RemoveAccessControlEntryRecord { id: acl }),
            19 => value(AccessControlEntryRecord { id: acl, ..Default::default() }),
            20 => value(BeginTransactionRecord::default()),
            21 => value(AbortTransactionRecord::default()),
            _ => value(EndTransactionRecord {}),
        });
    }
    values
}

fn snapshot_records_of(image: &ClusterImage) -> Vec<Vec<u8>> {
    image.snapshot_records().map(Result::unwrap).collect()
}

/// Models metadata transactions. Returns the count of records before the open transaction, if any,
/// and the records that take effect.
fn committed_records(values: &[Vec<u8>]) -> (usize, Vec<Vec<u8>>) {
    let (mut effective, mut open_transaction) = (Vec::new(), None);
    for (offset, value) in values.iter().enumerate() {
        match (MetadataRecord::decode(value).unwrap().0, open_transaction) {
            (MetadataRecord::BeginTransaction(_), _) => {
                open_transaction = open_transaction.or(Some((offset, effective.len())));
            }
            (MetadataRecord::EndTransaction(_), _) => open_transaction = None,
            (MetadataRecord::AbortTransaction(_), Some((_, length))) => {
                effective.truncate(length);
                open_transaction = None;
            }
            _ => effective.push(value.clone()),
        }
    }
    let (stable_end, length) = open_transaction.unwrap_or((values.len(), effective.len()));
    effective.truncate(length);
    (stable_end, effective)
}

/// The image of these records, loaded as one batch.
fn image_of(values: &[Vec<u8>]) -> ClusterImage {
    let mut loader = MetadataLoader::new();
    loader.load_batches(&batch(0, 1, values)).unwrap();
    loader.publish().unwrap().image().clone()
}

/// For each replica on [`BROKER`]: whether it is the leader, its leader epoch and its partition
/// epoch.
type Replicas = BTreeMap<(TopicId, i32), (bool, i32, i32)>;

/// Returns the replicas on [`BROKER`], and checks that the image is consistent (CM-6).
fn replicas(image: &ClusterImage) -> Replicas {
    let mut replicas = Replicas::new();
    assert_eq!(image.topics().count(), image.topic_count(), "CM-6");
    for topic in image.topics() {
        assert_eq!(image.topic_by_name(topic.name()).unwrap().id(), topic.id(), "CM-6");
        for index in 0..topic.partition_count() {
            let it = image.partition(topic.id(), index).expect("CM-6");
            assert_eq!(it.directories().len(), it.replicas().len(), "CM-6");
            if it.replicas().contains(&BROKER) {
                let state = (it.leader() == Some(BROKER), it.leader_epoch(), it.partition_epoch());
                replicas.insert((topic.id(), index), state);
            }
        }
    }
    replicas
}

proptest! {
    #![proptest_config(crate::seed::cases(256))]

    /// CM-1 to CM-4, CM-6 and CM-7 of the table above. The log is split into batches and image
    /// publications at random, and some batches arrive as snapshots.
    #[test]
    fn the_loader_invariants_hold_however_the_log_is_split(
        steps in steps(),
        splits in prop::collection::vec((1..9_usize, 0..6), 82),
    ) {
        let values = encode_log(&steps);
        let (mut loader, mut local_replicas) = (MetadataLoader::new(), Replicas::new());
        let (mut start, mut history) = (0, Vec::<(ClusterImage, Vec<Vec<u8>>)>::new());
        for (length, delivery) in splits {
            let end = values.len().min(start + length);
            if end == start {
                break;
            }
            let (stable_end, effective) = committed_records(&values[..end]);
            let expected = snapshot_records_of(&image_of(&effective));
            // `delivery` 0 loads a snapshot if possible, and values above 3 skip the publication.
            if delivery == 0 && stable_end == end {
                let faults = loader.load_snapshot(end as i64, 1, &snapshot(&expected));
                prop_assert_eq!(faults, Ok(Vec::new()), "CM-4");
            } else {
                loader.load_batches(&batch(start as i64, 1, &values[start..end])).unwrap();
            }
            start = end;
            if delivery > 3 {
                continue;
            }
            if let Some(update) = loader.publish() {
                let local = update.local(BROKER);
                for it in &local.deleted {
                    prop_assert!(local_replicas.remove(&(it.topic_id, it.partition)).is_some(), "CM-7");
                }
                for (is_leader, list) in [(true, &local.leaders), (false, &local.followers)] {
                    for it in list {
                        let state = (is_leader, it.registration.leader_epoch(), it.registration.partition_epoch());
                        local_replicas.insert((it.topic_id, it.partition), state);
                    }
                }
                let is_later = history.last().is_none_or(|(last, _)| last.offset() <= update.offset());
                prop_assert!(is_later, "CM-3");
            }
            prop_assert_eq!(loader.image().offset(), stable_end as i64 - 1, "CM-2");
            prop_assert_eq!(&snapshot_records_of(loader.image()), &expected, "CM-1, CM-2, CM-4");
            prop_assert_eq!(&local_replicas, &replicas(loader.image()), "CM-7");
            history.push((loader.image().clone(), expected));
        }
        for (image, expected) in &history {
            prop_assert_eq!(&snapshot_records_of(image), expected, "CM-3");
        }
    }

    /// CM-5 of the table above.
    #[test]
    fn a_fault_changes_nothing_but_the_offset(steps in steps()) {
        let mut loader = MetadataLoader::new();
        for (offset, value) in (0..).zip(committed_records(&encode_log(&steps)).1) {
            let before = snapshot_records_of(loader.image());
            let faults = loader.load_batches(&batch(offset, 1, &[value])).unwrap();
            let update = loader.publish().unwrap();
            prop_assert_eq!(update.offset(), offset);
            if let Some(fault) = faults.first() {
                prop_assert_eq!((fault.offset, update.snapshot_id()), (offset, None));
                prop_assert_eq!(snapshot_records_of(update.image()), before);
            }
        }
    }

    /// CM-5 of the table above.
    #[test]
    fn corrupt_records_are_loaded_or_change_nothing_and_take_bounded_memory(
        steps in steps(),
        (record, position, byte) in (any::<Index>(), any::<Index>(), any::<u8>()),
    ) {
        let mut values = encode_log(&steps);
        let corrupt_index = record.index(values.len());
        *position.get_mut(&mut values[corrupt_index]) = byte;
        let (bytes, mut loader, mut result) = (batch(0, 1, &values), MetadataLoader::new(), Ok(()));
        let cost = allocation_counter::measure(|| result = loader.load_batches(&bytes).map(drop));
        prop_assert!(cost.bytes_max <= 64 * bytes.len() as u64, "{:?}", cost);
        if let Err(error) = result {
            let names_the_offset = matches!(error, LoadError::Record { offset, .. } if offset == corrupt_index as i64);
            prop_assert!(names_the_offset && loader.publish().is_none() && loader.next_offset() == 0);
        }
    }
}

#[test]
fn errors_name_the_offset_and_the_record_type_and_change_nothing() {
    let (mut values, mut loader) = (records(1, 1), MetadataLoader::new());
    let (valid_batch, file) = (batch(0, 1, &values), snapshot(&values));
    let gap = LoadError::Gap { base_offset: 1, next_offset: 0 };
    assert_eq!(loader.load_batches(&batch(1, 1, &values)), Err(gap));
    assert!(loader.load_batches(&valid_batch[..valid_batch.len() - 1]).is_err());
    for length in 0..file.len() {
        assert!(
            loader.load_snapshot(3, 1, &file[..length]).is_err(),
            "truncated to {length} bytes"
        );
    }
    values[2].push(0);
    assert_eq!(
        loader.load_batches(&batch(0, 1, &values)).unwrap_err().to_string(),
        "the record at offset 2 is invalid: PartitionRecord version 2: 1 bytes follow the last field",
    );
    assert!(loader.publish().is_none());
    // A repeated batch and an older snapshot are ignored.
    loader.load_batches(&valid_batch).unwrap();
    assert_eq!(loader.publish().unwrap().snapshot_id(), Some((3, 1)));
    assert_eq!(loader.load_batches(&valid_batch), Ok(Vec::new()));
    assert_eq!(loader.load_snapshot(2, 1, &file), Ok(Vec::new()));
    assert!(loader.publish().is_none());
}

#[test]
fn gaps_between_partitions_and_reused_topics_are_faults() {
    let mut values = records(1, 3);
    values.remove(3);
    values.push(values[1].clone());
    values.push(value(FeatureLevelRecord { name: "metadata.version".into(), feature_level: 34 }));
    let faults = MetadataLoader::new().load_batches(&batch(0, 1, &values)).unwrap();
    assert_eq!(faults.iter().map(|fault| fault.offset).collect::<Vec<_>>(), [3, 4, 5]);
    assert_eq!(MetadataLoader::new().load_snapshot(6, 1, &snapshot(&values)).unwrap().len(), 3);
}

#[test]
fn a_skipped_metadata_record_is_logged() {
    let broker = RegisterBrokerRecord { broker_id: 7, broker_epoch: 5, ..Default::default() };
    let bytes = batch(0, 1, &[value(broker), value(FenceBrokerRecord { id: 7, epoch: 4 })]);
    let logged = events(|| {
        MetadataLoader::new().load_batches(&bytes).unwrap();
    });
    assert_eq!(
        logged,
        ["ERROR skipped a metadata record offset=1 record_type=FenceBrokerRecord \
          error=broker 7 has the epoch 5, not 4"]
    );
}

#[test]
fn updates_list_configs_brokers_and_acls_and_hide_secrets() {
    let config = |resource: &'static str, string: &'static str| ConfigRecord {
        resource_type: 4,
        resource_name: resource.into(),
        name: "unknown.key".into(),
        value: Secret(Some(string.into())),
    };
    assert!(!format!("{:?}", config("", "password")).contains("password"));
    let (acl, removal) =
        (AccessControlEntryRecord::default(), RemoveAccessControlEntryRecord::default());
    let broker = RegisterBrokerRecord { broker_id: 7, ..Default::default() };
    let values = [value(config("", "all")), value(config("7", "own")), value(acl), value(broker)];
    let mut loader = MetadataLoader::new();
    loader.load_batches(&batch(0, 1, &values)).unwrap();
    let update = loader.publish().unwrap();
    assert!(update.brokers().eq([7]) && update.access_records().eq([acl.into()]));
    let image = update.image();
    assert_eq!([7, 8].map(|id| image.broker_config(id, "unknown.key")), [Some("own"), Some("all")]);
    assert!(image.has_acls());

    let values =
        [value(config("", "all")), value(config("7", "new")), value(removal), value(broker)];
    loader.load_batches(&batch(4, 1, &values)).unwrap();
    let update = loader.publish().unwrap();
    assert!(update.configs().eq([(ConfigResourceType::BROKER, "7")]));
    assert!(update.brokers().next().is_none() && update.access_records().eq([removal.into()]));
    assert!(!update.image().has_acls() && update.from_empty().brokers().eq([7]));
}

#[test]
fn coordinator_partition_count_is_fixed_when_an_internal_topic_grows() {
    let (topic_id, kind) = (topic_id(0), CoordinatorType::Group);
    let mut values = records(1, 3);
    values[1] = value(TopicRecord { name: kind.topic().into(), topic_id });
    let mut partitions = CoordinatorPartitions::default();
    for (length, count) in [(1, None), (4, Some(2)), (5, Some(2)), (1, None), (5, Some(3))] {
        let image = image_of(&values[..length]);
        partitions.observe(&image);
        assert_eq!(partitions.get(&image, kind), count.map(|count| (topic_id, count)));
    }
}

#[test]
fn load_records_applies_one_batch_at_an_increasing_offset() {
    let (topic_id, replicas) = (topic_id(0), (&[BROKER]).into());
    let topic = MetadataRecord::from(TopicRecord { name: "a".into(), topic_id });
    let partition = PartitionRecord { topic_id, replicas, leader: BROKER, ..Default::default() };
    let mut loader = MetadataLoader::new();
    assert!(loader.load_records(1_000, [topic, partition.into()]).is_empty());
    let update = loader.publish().unwrap();
    assert_eq!((update.offset(), update.local(BROKER).leaders.len()), (1_000, 1));

    let faults = loader.load_records(5, [topic, RemoveTopicRecord { topic_id }.into()]);
    assert!(faults.iter().map(|fault| fault.offset).eq([1_001]));
    let update = loader.publish().unwrap();
    assert_eq!((update.offset(), update.local(BROKER).deleted.len()), (1_001, 1));
}
