//! A driver that runs `ProducerQueue` on tokio. Copy `driver.rs`. This file uses it on a log in
//! memory, for an aborted transaction, a deletion and a restart.
//!
//! `cargo run --example queue`

#![allow(clippy::std_instead_of_alloc, reason = "a host has the standard library")]

mod disk;
mod driver;
#[cfg(test)]
mod tests;

use core::{error::Error, time::Duration};
use disk::Disk;
use driver::{Connection, Partition, start_verifier};
use kafka_coordination::producer::{
    BatchHeader, EndMarker, MarkerKind, ProduceOptions, StoreUnread, encode_records,
};
use kafka_coordination::{Clock, SystemClock, TopicPartition, TransactionVersion};
use std::collections::BTreeMap;
use tokio::time::timeout;

const MAX_WAIT: Duration = Duration::from_secs(30);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let now = SystemClock::new().timestamp();
    // This stands for your coordinator, and agrees to each transaction.
    let verifier =
        start_verifier(|_, names| async { names.into_iter().map(|it| (it, Ok(()))).collect() });
    let (name, disk) = (TopicPartition::new("orders", 0), Disk::default());
    let partition = Partition::start(name.clone(), disk.clone(), verifier.clone());
    let partitions = BTreeMap::from([(name.clone(), partition.clone())]);

    // A client sends two records in a transaction, and then the same request again.
    let mut connection = Connection::new();
    let plain = BatchHeader::new(now);
    let header = BatchHeader { producer_id: 7, producer_epoch: 0, base_sequence: 0, ..plain };
    let header = BatchHeader { is_transactional: true, ..header };
    let bytes = encode_records(header, [(&b"key"[..], None); 2])?;
    let options = ProduceOptions { acks: -1, transactional_id: Some("shop"), timeout_ms: 30_000 };
    for attempt in ["The batch", "Its retry"] {
        let permit = connection.admit(bytes.len().try_into()?).await;
        let batches = vec![(name.clone(), bytes.clone())];
        let results =
            connection.produce(&permit, (11, &options), batches, &partitions, &mut StoreUnread)?;
        for (name, pending) in results {
            println!(
                "{attempt} has the offsets {:?} of {name}.",
                pending?.outcome().await?.offsets
            );
        }
    }
    connection.close().await;

    // The coordinator aborts the transaction, and the broker writes a record of its own.
    let marker = EndMarker { kind: MarkerKind::Abort, coordinator_epoch: 0, timestamp: now };
    partition.submit_marker(None, (7, 0), marker, TransactionVersion::V1).outcome().await?;
    let own = encode_records(plain, [(&b"key"[..], None)])?;
    partition.submit_own(None, own, None).outcome().await?;

    // The first record is deleted, and the partition starts again from its checkpoint.
    partition.clean(1);
    partition.stop().await;
    println!("After the stop, the log has the offsets {:?}.", disk.files().offsets);
    let partition = Partition::start(name, disk, verifier);
    _ = timeout(MAX_WAIT, partition.readable(1)).await;
    let fetched = partition.fetch(1, 1 << 20).await?;
    println!(
        "A consumer gets {} bytes below offset {}, with aborts of the producers {:?}.",
        fetched.batches.len(),
        fetched.last_stable_offset,
        fetched.aborted.iter().map(|it| it.producer_id).collect::<Vec<_>>(),
    );
    partition.stop().await;
    Ok(())
}
