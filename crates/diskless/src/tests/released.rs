//! The store that the broker of commit `91446f24` wrote opens whole.
//!
//! It has a checkpoint and later entries. Before the checkpoint, and again after it, an idempotent
//! producer wrote a record, one transaction was committed and one aborted, each with an offset, and
//! a group committed an offset. The transaction `left-open` began before the checkpoint.

use super::client::{BY_NAME, Client, Records, name, produce_request, succeeded};
use super::objects::Objects;
use super::world::run;
use kafka_coordination::wire::kafka_protocol::messages::EndTxnRequest;
use std::fs;
use std::path::Path;
use std::time::Duration;
use tokio::time::sleep;

const STORE: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/released/directories/diskless");
/// That broker gave it to every store.
const CLUSTER_ID: &str = "AAAAAAAAAAAAAAAAAAAAAQ";

fn objects() -> Objects {
    let mut objects = Objects::new();
    for folder in ["checkpoints", "journal", "owners"] {
        for file in fs::read_dir(Path::new(STORE).join(folder)).unwrap().map(Result::unwrap) {
            let name = format!("{folder}/{}", file.file_name().display());
            objects.insert(name, fs::read(file.path()).unwrap().into());
        }
    }
    objects
}

/// Those of partition 0, once `left-open` is committed. Until then only the first two are stable.
fn records() -> Records {
    [(0, "plain 0"), (1, "committed 0"), (5, "left-open"), (6, "plain 1"), (7, "committed 1")]
        .map(|(offset, value)| (offset, value.to_owned()))
        .into()
}

async fn commit_open_transaction(client: &mut Client) {
    let commit = EndTxnRequest::default()
        .with_transactional_id(name("left-open"))
        .with_producer_id(3.into())
        .with_committed(true);
    client.call(5, &commit, |it| succeeded(it.error_code).then_some(())).await;
}

/// Checks the producers, commits the open transaction, and checks the offsets.
async fn check_state(client: &mut Client) {
    for (sequence, offset) in [(0, 0), (1, 6)] {
        let retry = produce_request(((1, 0), sequence), None, [0], "retry");
        let response = client.try_call(BY_NAME, &retry).await.unwrap();
        let result = &response.responses[0].partition_responses[0];
        assert_eq!((result.error_code, result.base_offset), (0, offset));
    }
    commit_open_transaction(client).await;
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
    // A commit responds before its markers are stored. This waits for them.
    client.init_producer(Some("left-open")).await;
    let last_issued = (1 << 32) + 1;
    assert!(client.init_producer(None).await.0 > last_issued, "a producer id is issued again");
}

async fn check_all(client: &mut Client) {
    assert_eq!(client.read_all(0).await, records()[..2]);
    check_state(client).await;
    assert_eq!(client.read_all(0).await, records());
    assert_eq!(client.describe_cluster().await.0, CLUSTER_ID);
}

#[test]
fn a_takeover_has_the_records_producers_transactions_and_offsets() {
    run(0, async |world| {
        world.store.fill(&objects());
        world.start().await;
        check_all(&mut Client::new(&world)).await;
    });
}

#[test]
fn a_kill_at_any_await_of_the_upgrade_loses_nothing() {
    for lifetime in 1.. {
        let is_upgraded = run(0, async |world| {
            world.store.fill(&objects());
            world.spawn(lifetime).await.unwrap();
            sleep(Duration::from_secs(1)).await;
            let has_checkpoint = world.store.behaviour().checkpoints > 0;
            world.start().await;
            check_all(&mut Client::new(&world)).await;
            has_checkpoint
        });
        if is_upgraded {
            return;
        }
        assert!(lifetime < 100, "the upgrade takes no checkpoint");
    }
}

/// The checkpoint's index has no times.
#[test]
fn the_records_expire_only_after_their_retention() {
    run(0, async |world| {
        world.store.fill(&objects());
        world.config.borrow_mut().topic_defaults.insert("retention.ms".into(), "60000".into());
        world.config.borrow_mut().retention_check_interval_ms = 5_000;
        world.start().await;
        let mut client = Client::new(&world);
        sleep(Duration::from_secs(30)).await;
        check_all(&mut client).await;
        sleep(Duration::from_secs(90)).await;
        let start_offset = client.start_offset(0).await;
        assert_eq!(client.read_from(0, start_offset).await, []);
    });
}
