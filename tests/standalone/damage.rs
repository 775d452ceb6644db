//! Objects that are damaged, cut, missing or misplaced.

use crate::client::{PRODUCE, batch, produce};
use crate::copies::{produce_all, quick_config};
use crate::host::{Host, Store, config};
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::standalone::{BrokerError, StorageRequest};

const RECORDS: usize = 30;

fn value(offset: usize) -> String {
    format!("record {offset:03}{}", ".".repeat(40))
}

/// A store with two checkpoints and an index. Two fences and several writes follow the checkpoints.
fn intact_store() -> Store {
    let mut config = config();
    config.checkpoint_writes = 1;
    let mut host = Host::with_orders(config);
    for offset in 0..RECORDS {
        if [RECORDS - 4, RECORDS - 2].contains(&offset) {
            host.config.checkpoint_writes = 1_000;
            host.reload();
        }
        host.produce("orders", 0, batch(&[&value(offset)])).unwrap();
    }
    host.store
}

pub(crate) fn names(store: &Store, folder: &str) -> Vec<String> {
    store.keys().filter(|name| name.starts_with(folder)).cloned().collect()
}

fn number(name: &str) -> u64 {
    name.split_once('/').unwrap().1.parse().unwrap()
}

fn with_change(store: &Store, name: &str, change: impl FnOnce(&mut Vec<u8>)) -> Store {
    let mut bytes = store[name].to_vec();
    change(&mut bytes);
    let mut store = store.clone();
    store.insert(name.into(), bytes.into());
    store
}

fn without(store: &Store, name: &str) -> Store {
    let mut store = store.clone();
    store.remove(name).unwrap();
    store
}

/// The stores in which an object is changed, cut, or the copy of another.
fn damaged(store: &Store, name: &str) -> Vec<Store> {
    let len = store[name].len();
    let flipped = [0, 7, len / 2, len - 1].map(|at| with_change(store, name, |it| it[at] ^= 0x10));
    let cut = [0, len - 1].map(|len| with_change(store, name, |it| it.truncate(len)));
    let other =
        store.range(..name.to_owned()).next_back().or_else(|| store.iter().nth(1)).unwrap().1;
    let misplaced = with_change(store, name, |it| *it = other.to_vec());
    flipped.into_iter().chain(cut).chain([misplaced]).collect()
}

/// The object that the load names. It must have changed nothing.
fn refused_object(store: Store) -> String {
    let mut host = Host::unloaded(config(), store);
    let error = host.try_poll().unwrap_err();
    assert_eq!(host.try_poll(), Err(error.clone()));
    assert_eq!(host.broker.next_deadline(), None);
    let is_read = |it: &_| matches!(it, StorageRequest::Read { .. } | StorageRequest::List { .. });
    assert!(host.requests.iter().all(is_read) && !host.is_ready, "{error}");
    let BrokerError::Damaged { name, .. } = error else { panic!("{error}") };
    name
}

/// Loads a store, and returns how many records a consumer gets, and the error that stops it.
fn consume(store: Store) -> (usize, Option<ErrorCode>) {
    let mut host = Host::open(config(), store).unwrap();
    let mut count = 0;
    loop {
        match host.fetch("orders", 0, count.try_into().unwrap()) {
            Ok(values) if !values.is_empty() => {
                assert_eq!(values, (count..count + values.len()).map(value).collect::<Vec<_>>());
                count += values.len();
            }
            result => return (count, result.err()),
        }
    }
}

/// The writes below the newest checkpoint, and the others.
fn split_journal(store: &Store) -> (Vec<String>, Vec<String>) {
    let checkpoint = number(names(store, "checkpoints/").last().unwrap());
    names(store, "journal/").into_iter().partition(|name| number(name) < checkpoint)
}

#[test]
fn a_load_names_a_write_that_it_cannot_replay() {
    let store = intact_store();
    let (_, writes) = split_journal(&store);
    assert!(writes.len() >= 6);
    for name in &writes {
        let longer = with_change(&store, name, |it| it.push(0));
        // Nothing tells that the last write has existed.
        let missing = (Some(name) != writes.last()).then(|| without(&store, name));
        for store in damaged(&store, name).into_iter().chain([longer]).chain(missing) {
            assert_eq!(refused_object(store), *name);
        }
    }
}

#[test]
fn a_load_rebuilds_an_object_of_the_index_that_it_cannot_use() {
    let store = intact_store();
    let parts = names(&store, "index/");
    assert!(!parts.is_empty());
    for name in parts {
        // No later release has written an object that this checkpoint lists.
        let newer = with_change(&store, &name, |it| it[5] += 1);
        for store in damaged(&store, &name).into_iter().chain([without(&store, &name), newer]) {
            assert_eq!(consume(store), (RECORDS, None), "{name}");
        }
    }
}

#[test]
fn either_checkpoint_is_enough() {
    let store = intact_store();
    let [older, newer] = &names(&store, "checkpoints/")[..] else { panic!() };
    for name in [older, newer] {
        for store in damaged(&store, name).into_iter().chain([without(&store, name)]) {
            assert_eq!(consume(store), (RECORDS, None), "{name}");
        }
    }
    let cut = with_change(&store, newer, Vec::clear);
    assert_eq!(refused_object(with_change(&cut, older, Vec::clear)), *older);
    // The writes that these replace are deleted.
    assert!(refused_object(without(&cut, older)).starts_with("journal/"));
    assert!(refused_object(without(&without(&store, older), newer)).starts_with("journal/"));
}

#[test]
fn a_load_replaces_a_damaged_checkpoint_or_object_of_the_index_at_once() {
    let store = intact_store();
    assert_eq!(Host::open(config(), store.clone()).unwrap().created("checkpoints/").len(), 0);
    for folder in ["checkpoints/", "index/"] {
        let name = names(&store, folder).pop().unwrap();
        let host = Host::open(config(), with_change(&store, &name, Vec::clear)).unwrap();
        assert_eq!(host.created("checkpoints/").len(), 1, "{name}");
    }
}

#[test]
fn a_damaged_checkpoint_shows_that_the_writes_before_it_have_existed() {
    let mut host = Host::with_orders(quick_config());
    host.produce("orders", 0, batch(&[&value(0)])).unwrap();
    let [checkpoint] = names(&host.store, "checkpoints/").try_into().unwrap();
    let store = with_change(&host.store, &checkpoint, Vec::clear);
    let last_write = names(&store, "journal/").pop().unwrap();
    assert_eq!(refused_object(without(&store, &last_write)), checkpoint);
    assert_eq!(consume(store), (1, None));
}

#[test]
fn a_load_misses_the_last_write_if_the_checkpoint_has_its_batches() {
    let mut host = Host::with_orders(quick_config());
    host.hold_writes();
    let client = host.connect();
    for offset in 0..2 {
        host.send(client, PRODUCE, produce("orders", 0, batch(&[&value(offset)])));
    }
    host.release();
    let [last_write] = split_journal(&host.store).1.try_into().unwrap();
    assert_eq!(refused_object(without(&host.store, &last_write)), last_write);
}

#[test]
fn a_load_refuses_an_index_that_does_not_fit_its_logs() {
    let [short, long] = [&["a"][..], &["a", "b"]].map(|values| {
        let mut host = Host::new(quick_config());
        host.add_topic("orders", 16, &[]);
        host.request(PRODUCE, produce_all((0..16).map(|it| ("orders", it, batch(values)))));
        host.store
    });
    let [part] = names(&short, "index/").try_into().unwrap();
    for (store, other) in [(&short, &long), (&long, &short)] {
        let mixed = with_change(store, &part, |it| *it = other[&part].to_vec());
        assert!(refused_object(mixed).starts_with("checkpoints/"));
    }
}

#[test]
fn a_load_ignores_damage_in_the_writes_of_a_fenced_broker() {
    let mut host = Host::with_orders(config());
    host.reload();
    let fence = number(host.created("journal/")[0]);
    host.produce("orders", 0, batch(&[&value(0)])).unwrap();
    for write in [fence + 1, fence + 15] {
        host.store.insert(format!("journal/{write:020}"), "damaged".into());
    }
    assert_eq!(consume(host.store), (1, None));
}

#[test]
fn an_object_of_a_later_release_is_not_passed_over() {
    let store = intact_store();
    for folder in ["checkpoints/", "journal/"] {
        let name = names(&store, folder).pop().unwrap();
        assert_eq!(refused_object(with_change(&store, &name, |it| it[5] += 1)), name);
    }
}

#[test]
fn a_checkpoint_with_a_log_of_a_later_release_is_not_passed_over() {
    let store = intact_store();
    let name = names(&store, "checkpoints/").pop().unwrap();
    let later = with_change(&store, &name, |object| {
        // A log's checkpoint has its version, its checksum, and then its topic.
        let topic = object.windows(10).position(|it| it == b"\0\0\0\x06orders").unwrap();
        object[topic - 5] += 1;
        let checksum = crc32c::crc32c(&object[10..]);
        object[6..10].copy_from_slice(&checksum.to_be_bytes());
    });
    assert_eq!(refused_object(later), name);
}

#[test]
fn a_consumer_gets_the_records_before_a_damaged_one_and_then_an_error() {
    let store = intact_store();
    let (writes, _) = split_journal(&store);
    let offset = 3;
    let has_record =
        |name: &&String| store[*name].windows(50).any(|it| it == value(offset).as_bytes());
    let name = writes.iter().find(has_record).unwrap();
    let previous = store.range(..name.clone()).next_back().unwrap().1;
    // Java's consumer throws the first error, and retries the second in silence.
    let [corrupt, missing] = [ErrorCode::CorruptMessage, ErrorCode::KafkaStorageError];
    for (store, error) in [
        (with_change(&store, name, |it| *it.last_mut().unwrap() ^= 1), corrupt),
        (with_change(&store, name, |it| it.truncate(it.len() - 1)), corrupt),
        (with_change(&store, name, Vec::clear), corrupt),
        (with_change(&store, name, |it| *it = previous.to_vec()), corrupt),
        (without(&store, name), missing),
    ] {
        assert_eq!(consume(store.clone()), (offset, Some(error)));
        let mut host = Host::open(config(), store).unwrap();
        assert_eq!(host.fetch("orders", 0, 4).unwrap().len(), RECORDS - 4);
    }
}

#[test]
fn names_that_the_broker_does_not_know_are_ignored() {
    let mut store = intact_store();
    for folder in ["checkpoints", "index", "journal"] {
        for name in ["README", "00000000000000000099#1", "99999999999999999999"] {
            store.insert(format!("{folder}/{name}"), "foreign".into());
        }
    }
    assert_eq!(consume(store), (RECORDS, None));
}

/// A broken checksum hides the decoders, so this repairs it.
#[test]
fn no_header_makes_a_load_panic() {
    let store = intact_store();
    for folder in ["checkpoints/", "index/", "journal/"] {
        let name = names(&store, folder).pop().unwrap();
        let header_len = u32::from_be_bytes(store[&name][10..14].try_into().unwrap()) as usize;
        for at in 14..14 + header_len {
            let changed = with_change(&store, &name, |bytes| {
                bytes[at] ^= [0x01, 0x80, 0x7e][at % 3];
                let checksum = crc32c::crc32c(&bytes[10..14 + header_len]);
                bytes[6..10].copy_from_slice(&checksum.to_be_bytes());
            });
            match Host::open(config(), changed) {
                // The change may be a valid one, as of the topic's name.
                Ok(mut host) => {
                    _ = host.fetch("orders", 0, 25);
                    // A debug build recounts the rows at the checkpoints that follow this deletion.
                    host.add_topic("brief", 1, &[]);
                    host.produce("brief", 0, batch(&["deleted"])).unwrap();
                    host.remove_topic("brief");
                    host.advance(3 * host.config.retention_check_interval_ms);
                }
                Err(error) => assert!(matches!(error, BrokerError::Damaged { .. }), "{error}"),
            }
        }
    }
}
