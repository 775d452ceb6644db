//! In a directory, an object that is visible may not be durable yet.

use crate::directory::Directory;
use std::io;

#[test]
fn an_object_that_exists_counts_as_created_only_once_its_folder_is_synced() {
    const NAME: &str = "journal/00000000000000000001";
    let path = std::env::temp_dir().join(format!("diskless-{}", rand::random::<u64>()));
    let mut directory = Directory::open(&path).unwrap();
    let sync = directory.sync;
    directory.sync =
        |path| if path.ends_with("journal") { Err(io::Error::other("EIO")) } else { Ok(()) };
    let unsynced = [(); 2].map(|()| directory.create(NAME, b"entry"));
    let visible = directory.read(NAME, None);
    directory.sync = sync;
    let synced = directory.create(NAME, b"entry");
    std::fs::remove_dir_all(path).unwrap();
    assert!(unsynced.iter().all(Result::is_err), "{unsynced:?}");
    assert_eq!(visible.unwrap().unwrap(), b"entry"[..]);
    assert!(!synced.unwrap(), "the first attempt has taken the name");
}
