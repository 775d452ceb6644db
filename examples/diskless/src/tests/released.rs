//! The store that the broker of commit `91446f24` wrote opens whole.
//!
//! It has a checkpoint and later entries. Before the checkpoint, and again after it, an idempotent
//! producer wrote a record, one transaction was committed and one aborted, each with an offset, and
//! a group committed an offset. The transaction `left-open` began before the checkpoint.

use super::client::{BY_NAME, Client, name, produce_request};
use super::world::{World, run};
use kafka_coordination::wire::kafka_protocol::messages::EndTxnRequest;
use object_store::ObjectStoreExt;
use std::fs;
use std::path::Path;

const STORE: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/released/directories/diskless");

async fn copy_store(world: &World) {
    for folder in ["checkpoints", "journal", "owners"] {
        for file in fs::read_dir(Path::new(STORE).join(folder)).unwrap().map(Result::unwrap) {
            let name = format!("{folder}/{}", file.file_name().display());
            let bytes = fs::read(file.path()).unwrap();
            world.store.objects.put(&name.into(), bytes.into()).await.unwrap();
        }
    }
}

async fn assert_records(client: &mut Client, expected: &[(i64, &str)]) {
    let records = client.read_all(0).await;
    let records: Vec<_> = records.iter().map(|(offset, value)| (*offset, &**value)).collect();
    assert_eq!(records, expected);
}

#[test]
fn a_takeover_has_the_records_producers_transactions_and_offsets() {
    run(0, async |world| {
        copy_store(&world).await;
        world.start().await;
        let mut client = Client::new(&world);
        let stable = [(0, "plain 0"), (1, "committed 0")];
        assert_records(&mut client, &stable).await;

        for (sequence, offset) in [(0, 0), (1, 6)] {
            let retry = produce_request(((1, 0), sequence), None, [0], "retry");
            let response = client.try_call(BY_NAME, &retry).await.unwrap();
            let result = &response.responses[0].partition_responses[0];
            assert_eq!((result.error_code, result.base_offset), (0, offset));
        }

        let commit = EndTxnRequest::default()
            .with_transactional_id(name("left-open"))
            .with_producer_id(3.into())
            .with_committed(true);
        assert_eq!(client.try_call(5, &commit).await.unwrap().error_code, 0);
        for (group, offset) in [
            ("left-open", 30),
            ("plain 0", 40),
            ("plain 1", 41),
            ("committed 0", 10),
            ("committed 1", 11),
            ("aborted 0", -1),
            ("aborted 1", -1),
        ] {
            assert_eq!(client.committed_offset(group).await, offset, "{group}");
        }
        let later = [(5, "left-open"), (6, "plain 1"), (7, "committed 1")];
        assert_records(&mut client, &[&stable[..], &later].concat()).await;
        let last_issued = (1 << 32) + 1;
        assert!(client.init_producer(None).await.0 > last_issued, "a producer id is issued again");
    });
}
