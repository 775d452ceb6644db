//! In a directory, an object that is visible may not be durable yet.

use super::world::run;
use crate::store::{Error, Kind, Name, Store};
use bytes::Bytes;
use object_store::ObjectStoreExt;
use std::sync::Arc;

/// The objects are in memory, and the folder that is synced for them cannot be opened at first.
#[test]
#[cfg(unix)]
fn an_object_that_exists_counts_as_created_only_once_its_folder_is_synced() {
    run(0, async |world| {
        let directory = std::env::temp_dir().join(format!("diskless-{}", rand::random::<u64>()));
        let mut store = Store::new(Arc::new(world.store.clone()));
        store.directory = Some(directory.clone());
        let name = Name(Kind::Entry, 1);
        let bytes = Bytes::from_static(b"entry");
        world.store.objects.put(&name.path(), bytes.clone().into()).await.unwrap();
        let unsynced = store.create(name, &bytes).await;
        assert!(matches!(unsynced, Err(Error::Store(_))), "{unsynced:?}");

        std::fs::create_dir_all(directory.join("journal")).unwrap();
        let synced = store.create(name, &bytes).await;
        std::fs::remove_dir_all(directory).unwrap();
        assert!(synced.unwrap());
    });
}
