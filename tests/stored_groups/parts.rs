//! The file and the topics, each alone and with bad input.

use crate::disk::{Coverage, SimulatedDisk};
use crate::file::{FileStore, SystemDisk};
use crate::store::{Changes, Rows, Store};
use crate::topics::{Change, Topics};
use kafka_coordination::{ErrorCode, TopicId};
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

fn put(store: &mut impl Store, key: &[u8], value: &[u8]) {
    assert!(store.write(&Changes::from([(key.into(), Some(value.into()))])).is_ok());
}

fn new_store() -> (SimulatedDisk, FileStore<SimulatedDisk>) {
    let disk = SimulatedDisk::new(0, &Coverage::default());
    (disk.clone(), FileStore::new(disk, 1000, true))
}

#[test]
fn a_file_with_any_byte_changed_or_missing_is_refused_and_left_as_it_is() {
    let (disk, mut store) = new_store();
    put(&mut store, b"first", b"1");
    put(&mut store, b"last", b"2");
    let whole = disk.0.borrow_mut().contents().unwrap().clone();
    for position in 0..whole.len() {
        let mut changed = whole.clone();
        changed[position] ^= 0x10;
        for damaged in [changed, whole[..position].to_vec()] {
            disk.0.borrow_mut().contents().unwrap().clone_from(&damaged);
            assert_eq!(store.load().unwrap_err().kind(), ErrorKind::InvalidData, "{position}");
            assert_eq!(disk.0.borrow_mut().contents().unwrap(), &damaged);
        }
    }
}

#[test]
fn rows_of_another_layout_are_refused() {
    for row in [&[][..], &[0xff; 8], &[0xff; 19], &[0x7f; 20]] {
        let (_, mut store) = new_store();
        put(&mut store, b"orders", row);
        assert!(Topics::load(store).is_err());
    }
}

#[test]
#[cfg_attr(not(unix), ignore = "only Unix can sync a directory")]
fn a_real_file_stays_small_has_one_user_and_is_read_again() {
    let directory =
        Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("groups-{}", std::process::id()));
    let open =
        || SystemDisk::open(&directory, "groups").map(|disk| FileStore::new(disk, 100, true));
    let mut store = open().unwrap();
    #[cfg(unix)]
    assert_eq!(std::os::unix::fs::MetadataExt::mode(&directory.metadata().unwrap()) & 0o777, 0o700);
    for value in 0..30 {
        put(&mut store, b"key", &[value]);
        assert!(fs::metadata(directory.join("groups")).unwrap().len() <= 200);
    }
    assert_eq!(open().err().unwrap().to_string(), "another process uses it");
    drop(store);
    let mut store = open().unwrap();
    assert_eq!(store.load().unwrap(), Rows::from([(b"key".into(), vec![29])]));
    fs::remove_dir_all(directory).unwrap();
    assert_eq!(store.load().unwrap_err().kind(), ErrorKind::NotFound);
}

#[test]
fn a_missing_file_is_refused_and_not_created_unless_the_store_may_create_it() {
    let (disk, mut first) = new_store();
    let mut later = FileStore::new(disk.clone(), 1000, false);
    assert_eq!(later.load().unwrap_err().kind(), ErrorKind::NotFound);
    assert!(later.write(&Changes::new()).is_err());
    assert_eq!(disk.0.borrow_mut().contents(), None);
    put(&mut first, b"key", b"1");
    assert_eq!(later.load().unwrap(), Rows::from([(b"key".into(), b"1".into())]));
}

#[test]
fn an_invalid_change_of_topics_is_refused() {
    let mut topics = Topics::load(new_store().1).unwrap();
    let create = |partitions| Change::Create { id: TopicId::from_u128(7), partitions };
    topics.change("orders", create(2)).unwrap().unwrap();
    for (name, change, error) in [
        ("orders", create(2), ErrorCode::TopicAlreadyExists),
        ("", create(2), ErrorCode::InvalidTopicException),
        ("new", create(2), ErrorCode::InvalidRequest),
        ("new", create(0), ErrorCode::InvalidPartitions),
        ("new", create(i32::MAX), ErrorCode::InvalidPartitions),
        ("orders", Change::Grow { partitions: 2 }, ErrorCode::InvalidPartitions),
        ("new", Change::Delete, ErrorCode::UnknownTopicOrPartition),
    ] {
        assert_eq!(topics.change(name, change).unwrap(), Err(error));
    }
}
