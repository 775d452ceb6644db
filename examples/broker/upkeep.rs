//! What the broker does by itself as time goes by.

use crate::broker::{Broker, lock};
use crate::console::Trouble;
use crate::internal::is_internal;
use crate::log::{Log, compact};
use crate::topics::Topic;
use kafka_coordination::fetch::Change;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::{MissedTickBehavior, interval, sleep};

/// How often producers of old age are looked for (Kafka's `producer.id.expiration.check.interval.ms`).
const PRODUCERS: Duration = Duration::from_secs(600);

/// The log of a coordinator is compacted whole when it has no room for so many more bytes.
const HEADROOM: usize = 16 << 10;

static STAYS: Trouble = Trouble::new();

/// Looks after the broker for ever.
pub(crate) async fn run(broker: Arc<Broker>) {
    tokio::spawn(often(Arc::clone(&broker), broker.args.compaction_check_ms, compact_logs));
    tokio::spawn(often(Arc::clone(&broker), broker.args.retention_check_ms, let_go));
    let mut producers = interval(PRODUCERS);
    producers.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        producers.tick().await;
        expire_producers(&broker);
    }
}

/// Does long work for ever, on a thread of its own, with so much time in between.
async fn often(broker: Arc<Broker>, pause_ms: i32, work: fn(&Broker)) {
    loop {
        sleep(Duration::from_millis(pause_ms.unsigned_abs().into())).await;
        let broker = Arc::clone(&broker);
        // Should it panic, the next round begins anew.
        let _ = spawn_blocking(move || work(&broker)).await;
    }
}

/// Compacts the logs that are due.
pub(crate) fn compact_logs(broker: &Broker) {
    for_each_log(broker, |topic, _, log| {
        if !is_internal(&topic.name) {
            return compact(log, broker.timestamp()).map(drop);
        }
        if !lock(log).has_room(HEADROOM) {
            broker.reclaimer.run(broker, None);
        }
        let _turn = lock(&broker.reclaimer.turn);
        compact(log, broker.timestamp()).map(drop)
    });
}

/// Deletes the records that are over the retention of their topics.
pub(crate) fn let_go(broker: &Broker) {
    for_each_log(broker, |topic, partition, log| {
        let mut log = lock(log);
        let start = log.start();
        let deleted = log.enforce_retention(broker.timestamp());
        let has_moved = log.start() > start;
        drop(log);
        if has_moved {
            broker.partition_changed(topic, partition, Change::LogStartOffset);
        }
        deleted
    });
}

fn for_each_log(broker: &Broker, work: impl Fn(&Topic, i32, &Mutex<Log>) -> io::Result<()>) {
    let topics = broker.topics();
    for topic in topics.all() {
        for (partition, log) in topic.partitions().zip(&topic.logs) {
            if let Err(error) = work(topic, partition, log) {
                let name = &topic.name;
                STAYS.tell(format_args!("old records of {name}-{partition} stay: {error}"));
            }
        }
    }
}

fn expire_producers(broker: &Broker) {
    let now = broker.timestamp();
    for log in broker.topics().all().flat_map(|topic| &topic.logs) {
        lock(log).expire_producers(now);
    }
}
