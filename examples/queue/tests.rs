//! The driver's rules, on tokio's paused clock.

use crate::disk::Disk;
use crate::driver::{Connection, Fetched, Partition, Pending, Verifier, start_verifier};
use core::pin::{Pin, pin};
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use kafka_coordination::ErrorCode::{
    self, KafkaStorageError, NotCoordinator, NotEnoughReplicas, NotLeaderOrFollower,
    OffsetOutOfRange, RequestTimedOut,
};
use kafka_coordination::producer::{
    BatchHeader, EndMarker, MarkerKind, ProduceOptions, StoreUnread, encode_records,
};
use kafka_coordination::{Timestamp, TopicPartition, TransactionVersion};
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::{Arc, Mutex, Once};
use tokio::task::yield_now;
use tokio::time::{Instant, advance, sleep, timeout};

const TIME: Timestamp = Timestamp::from_millis(1_000);
const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_hours(1);
const MEGABYTE: usize = 1_000_000;
/// The coordinator never answers for this transactional id.
const SILENT: &str = "silent";

struct Broker {
    topic: &'static str,
    disks: Vec<Disk>,
    partitions: BTreeMap<TopicPartition, Arc<Partition>>,
    verifier: Verifier,
    /// The number of partitions in each call to the coordinator.
    calls: Arc<Mutex<Vec<usize>>>,
}

impl Broker {
    async fn start(topic: &'static str, partitions: usize) -> Self {
        record_warnings();
        let calls = Arc::new(Mutex::new(Vec::new()));
        let sizes = Arc::clone(&calls);
        let verifier = start_verifier(move |request, names| {
            sizes.lock().unwrap().push(names.len());
            let delay = if request.transactional_id == SILENT { 24 * HOUR } else { SECOND };
            async move {
                sleep(delay).await;
                names.into_iter().map(|it| (it, Ok(()))).collect()
            }
        });
        let disks = (0..partitions).map(|_| Disk::default()).collect();
        let mut broker = Self { topic, disks, partitions: BTreeMap::new(), verifier, calls };
        broker.restart();
        finish_jobs().await;
        broker
    }

    fn restart(&mut self) {
        for (index, disk) in (0..).zip(&self.disks) {
            let name = TopicPartition::new(self.topic, index);
            let partition = Partition::start(name.clone(), disk.clone(), self.verifier.clone());
            self.partitions.insert(name, partition);
        }
    }

    fn first(&self) -> &Arc<Partition> {
        self.partitions.values().next().unwrap()
    }

    fn set_hung(&self, is_hung: bool) {
        self.disks.iter().for_each(|it| it.files().is_hung = is_hung);
    }

    fn end_offset(&self) -> i64 {
        self.disks[0].files().offsets.end
    }

    /// Sends a request, unless the connection has to wait. Only its batches keep its permit.
    fn try_send(
        &self,
        connection: &mut Connection,
        options: &ProduceOptions<'_>,
        batches: Vec<(i32, Vec<u8>)>,
    ) -> Option<Vec<Pending>> {
        let size = batches.iter().map(|it| it.1.len()).sum::<usize>();
        let permit = now(connection.admit(size.try_into().unwrap()))?;
        let named = |(index, bytes)| (TopicPartition::new(self.topic, index), bytes);
        let (batches, codec) = (batches.into_iter().map(named).collect(), &mut StoreUnread);
        let results = connection.produce(&permit, (11, options), batches, &self.partitions, codec);
        Some(results.unwrap().into_values().map(Result::unwrap).collect())
    }

    /// Sends a batch to the first partition.
    fn send(&self, connection: &mut Connection, id: &str, batch: Vec<u8>) -> Pending {
        self.try_send(connection, &options(-1, id), vec![(0, batch)]).unwrap().remove(0)
    }

    fn send_plain(&self, connection: &mut Connection) -> Pending {
        self.send(connection, "", plain(1))
    }
}

impl Drop for Broker {
    /// The runtime waits for its blocked threads, also after a failed assertion.
    fn drop(&mut self) {
        self.set_hung(false);
    }
}

fn options(acks: i16, id: &str) -> ProduceOptions<'_> {
    ProduceOptions { acks, transactional_id: Some(id), timeout_ms: 60_000 }
}

fn plain(value_bytes: usize) -> Vec<u8> {
    encode_records(BatchHeader::new(TIME), [(&b""[..], Some(&*vec![0; value_bytes]))]).unwrap()
}

fn transactional(producer_id: i64, base_sequence: i32, value_bytes: usize) -> Vec<u8> {
    let header = BatchHeader { producer_id, base_sequence, ..BatchHeader::new(TIME) };
    let header = BatchHeader { producer_epoch: 0, is_transactional: true, ..header };
    encode_records(header, [(&b""[..], Some(&*vec![0; value_bytes]))]).unwrap()
}

fn abort(partition: &Arc<Partition>, producer_id: i64) -> Pending {
    let marker = EndMarker { kind: MarkerKind::Abort, coordinator_epoch: 0, timestamp: TIME };
    partition.submit_marker(None, (producer_id, 0), marker, TransactionVersion::V1)
}

async fn fetch(partition: &Arc<Partition>, offset: i64) -> Result<Fetched, ErrorCode> {
    soon(partition.readable(offset)).await;
    partition.fetch(offset, MEGABYTE).await
}

fn poll<F: Future>(future: Pin<&mut F>) -> Option<F::Output> {
    // tokio would otherwise make a task yield after 128 operations.
    let future = pin!(tokio::task::unconstrained(future));
    match future.poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => Some(output),
        Poll::Pending => None,
    }
}

fn now<F: Future>(future: F) -> Option<F::Output> {
    poll(pin!(future))
}

async fn base_offset(pending: Pending) -> Result<i64, ErrorCode> {
    pending.outcome().await.map(|it| it.offsets.start)
}

/// No disk may hang meanwhile, since the paused clock stands still while a job runs.
async fn soon<F: Future>(future: F) -> F::Output {
    timeout(HOUR, future).await.expect("the wait ends")
}

async fn finish_jobs() {
    sleep(Duration::from_millis(1)).await;
}

/// Lets time pass while a disk hangs.
async fn stall(seconds: u64) {
    for duration in [Duration::ZERO, Duration::from_secs(seconds), Duration::ZERO] {
        advance(duration).await;
        for _ in 0..10 {
            yield_now().await;
        }
    }
}

/// Offers 2,000 requests with `acks=0` to the partitions in turn, and returns how many are sent.
fn flood(broker: &Broker, connection: &mut Connection, batch: &[u8]) -> usize {
    let indexes = (0..).take(broker.disks.len()).cycle().take(2_000);
    let send = |it| broker.try_send(connection, &options(0, ""), vec![(it, batch.to_vec())]);
    indexes.map_while(send).count()
}

#[tokio::test(start_paused = true)]
async fn a_connection_has_8_mib_or_1024_requests_in_flight() {
    for (batch, expected) in [(plain(1), 1_024), (plain(MEGABYTE), 8)] {
        let (broker, mut connection) = (Broker::start("orders", 4).await, Connection::new());
        for _ in 0..2 {
            broker.set_hung(true);
            assert_eq!(flood(&broker, &mut connection, &batch), expected);
            broker.set_hung(false);
            finish_jobs().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn requests_that_become_own_batches_count_too() {
    let (broker, mut connection) = (Broker::start("offsets", 1).await, Connection::new());
    broker.set_hung(true);
    let permits = (0..2_000).map_while(|_| now(connection.admit(100)));
    let submitted = permits.map(|it| broker.first().submit_own(Some(&it), plain(1), None));
    assert_eq!(submitted.count(), 1_024);
    broker.set_hung(false);
    soon(connection.admit(100)).await;
}

#[tokio::test(start_paused = true)]
async fn a_request_above_the_limit_runs_alone() {
    let mut connection = Connection::new();
    let small = connection.admit(1).await;
    assert!(now(connection.admit(100 << 20)).is_none());
    drop(small);
    let _large = soon(connection.admit(100 << 20)).await;
    assert!(now(connection.admit(1)).is_none());
}

#[tokio::test(start_paused = true)]
async fn a_closed_connection_counts_until_its_batches_have_left_the_queue() {
    let (broker, mut connection) = (Broker::start("orders", 1).await, Connection::new());
    broker.set_hung(true);
    drop(broker.send_plain(&mut connection));
    let mut closed = pin!(connection.close());
    assert!(poll(closed.as_mut()).is_none());
    broker.set_hung(false);
    soon(closed).await;
}

#[tokio::test(start_paused = true)]
async fn only_a_connection_that_the_queue_has_stopped_waits_for_room() {
    let broker = Broker::start("orders", 1).await;
    let mut connections: [_; 17] = core::array::from_fn(|_| Connection::new());
    for (producer_id, connection) in (0..).zip(&mut connections) {
        drop(broker.send(connection, SILENT, transactional(producer_id, 0, MEGABYTE)));
    }
    finish_jobs().await;
    let [earlier @ .., stopped] = &mut connections;
    assert!(earlier.iter_mut().all(|it| now(it.admit(1)).is_some()));
    let mut bystander = Connection::new();
    for offset in 0..3 {
        assert_eq!(soon(base_offset(broker.send_plain(&mut bystander))).await, Ok(offset));
        assert!(now(stopped.admit(1)).is_none());
    }
    soon(stopped.admit(1)).await;
}

#[tokio::test(start_paused = true)]
async fn a_stall_below_30_seconds_gives_no_error() {
    let (broker, mut connection) = (Broker::start("orders", 1).await, Connection::new());
    for (seconds, offset) in [(10, 0), (29, 2)] {
        broker.set_hung(true);
        let sent = [(); 2].map(|()| broker.send_plain(&mut connection));
        stall(seconds).await;
        broker.set_hung(false);
        for (pending, offset) in sent.into_iter().zip(offset..) {
            assert_eq!(soon(base_offset(pending)).await, Ok(offset));
        }
        finish_jobs().await;
    }
}

#[tokio::test(start_paused = true)]
async fn after_30_seconds_the_driver_resigns_until_the_write_ends() {
    let (broker, mut connection) = (Broker::start("orders", 1).await, Connection::new());
    broker.set_hung(true);
    let [written, waiting] = [(); 2].map(|()| broker.send_plain(&mut connection));
    stall(30).await;
    assert_eq!(now(base_offset(written)), Some(Err(RequestTimedOut)));
    assert_eq!(now(base_offset(waiting)), Some(Err(NotLeaderOrFollower)));
    let later = broker.send_plain(&mut connection);
    assert_eq!(now(base_offset(later)), Some(Err(NotLeaderOrFollower)));

    broker.set_hung(false);
    finish_jobs().await;
    assert_eq!(soon(base_offset(broker.send_plain(&mut connection))).await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn a_hung_checkpoint_or_load_holds_batches_no_longer_than_a_write() {
    let (mut broker, mut connection) = (Broker::start("orders", 1).await, Connection::new());
    soon(base_offset(broker.send_plain(&mut connection))).await.unwrap();
    finish_jobs().await;
    for begin_job in [|it: &mut Broker| it.first().clean(0), Broker::restart] {
        broker.set_hung(true);
        begin_job(&mut broker);
        let waiting = broker.send_plain(&mut connection);
        stall(30).await;
        assert_eq!(now(base_offset(waiting)), Some(Err(NotLeaderOrFollower)));
        broker.set_hung(false);
        finish_jobs().await;
    }
    assert_eq!(soon(base_offset(broker.send_plain(&mut connection))).await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn only_the_last_batch_of_a_repeated_partition_counts() {
    let (broker, mut connection) = (Broker::start("orders", 2).await, Connection::new());
    let batches = vec![(0, plain(10)), (1, plain(20)), (0, plain(30))];
    assert_eq!(broker.try_send(&mut connection, &options(1, ""), batches).unwrap().len(), 2);
    finish_jobs().await;
    let sizes: Vec<_> = broker.disks[0].files().batches.values().map(Vec::len).collect();
    assert_eq!(sizes, [plain(30).len()]);
}

#[tokio::test(start_paused = true)]
async fn the_partitions_of_a_transaction_share_calls_to_its_coordinator() {
    let (broker, mut connection) = (Broker::start("orders", 5).await, Connection::new());
    let batches = (0..5).map(|it| (it, transactional(7, 0, 1))).collect();
    for pending in broker.try_send(&mut connection, &options(-1, "id"), batches).unwrap() {
        assert_eq!(soon(base_offset(pending)).await, Ok(0));
    }
    assert_eq!(*broker.calls.lock().unwrap(), [1, 4]);
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_a_silent_coordinator_ends_at_the_timeout_of_its_request() {
    let (broker, mut connection) = (Broker::start("orders", 1).await, Connection::new());
    let (start, pending) =
        (Instant::now(), broker.send(&mut connection, SILENT, transactional(7, 0, 1)));
    assert_eq!(soon(base_offset(pending)).await, Err(NotEnoughReplicas));
    assert_eq!(start.elapsed().as_secs(), 60);
}

#[tokio::test(start_paused = true)]
async fn the_retry_of_a_failed_write_is_stored_once() {
    let (broker, mut connection) = (Broker::start("orders", 1).await, Connection::new());
    broker.disks[0].files().fails_next_sync = true;
    let mut send = || soon(base_offset(broker.send(&mut connection, "id", transactional(7, 0, 1))));
    assert_eq!(send().await, Err(RequestTimedOut));
    finish_jobs().await;
    assert!(broker.disks[0].files().batches.is_empty());
    assert_eq!([send().await, send().await], [Ok(0), Ok(0)]);
    assert_eq!(broker.end_offset(), 1);
}

#[tokio::test(start_paused = true)]
async fn failed_loads_end_each_wait_and_only_a_damaged_checkpoint_is_deleted() {
    let (mut broker, mut connection) = (Broker::start("orders", 1).await, Connection::new());
    broker.disks[0].files().checkpoint = Some(b"damaged".into());
    broker.disks[0].files().fails_checkpoints = true;
    broker.restart();
    let start = Instant::now();
    assert_eq!(soon(base_offset(broker.send_plain(&mut connection))).await, Err(KafkaStorageError));
    assert_eq!(start.elapsed().as_secs(), 2);
    assert!(now(broker.first().readable(-1)).is_none());
    assert_eq!(broker.first().fetch(0, MEGABYTE).await, Err(NotLeaderOrFollower));
    assert!(broker.disks[0].files().checkpoint.is_some());

    broker.disks[0].files().fails_checkpoints = false;
    soon(broker.first().readable(-1)).await;
    assert_eq!(broker.disks[0].files().checkpoint, None);
}

#[tokio::test(start_paused = true)]
async fn a_deletion_needs_a_checkpoint_and_an_idle_partition_stores_only_one() {
    let (broker, mut connection) = (Broker::start("orders", 1).await, Connection::new());
    let clean = async |deletable| {
        broker.first().clean(deletable);
        finish_jobs().await;
        let files = broker.disks[0].files();
        (files.offsets.start, files.checkpoint_writes)
    };
    for _ in 0..2 {
        drop(broker.send_plain(&mut connection));
    }
    finish_jobs().await;
    broker.disks[0].files().fails_checkpoints = true;
    assert_eq!(clean(1).await, (0, 0));
    broker.disks[0].files().fails_checkpoints = false;
    assert_eq!(clean(1).await, (1, 1));
    assert_eq!(clean(i64::MAX).await, (2, 1));
    soon(base_offset(broker.send_plain(&mut connection))).await.unwrap();
    assert_eq!(clean(0).await, (2, 2));
}

#[tokio::test(start_paused = true)]
async fn a_fetch_waits_for_a_transaction_and_knows_its_abort_after_a_deletion_and_a_restart() {
    let (mut broker, mut connection) = (Broker::start("orders", 1).await, Connection::new());
    for sequence in 0..2 {
        let pending = broker.send(&mut connection, "id", transactional(7, sequence, 1));
        soon(base_offset(pending)).await.unwrap();
    }
    let first = Arc::clone(broker.first());
    assert_eq!(first.fetch(0, MEGABYTE).await.unwrap().batches, b"");
    let mut waiting = pin!(fetch(&first, 0));
    assert!(poll(waiting.as_mut()).is_none());
    drop(abort(&first, 7));
    assert_eq!(waiting.await.unwrap().last_stable_offset, 3);

    first.clean(1);
    soon(first.stop()).await;
    broker.restart();
    let fetched = fetch(broker.first(), 1).await.unwrap();
    let aborted: Vec<_> = fetched.aborted.iter().map(|it| it.producer_id).collect();
    assert_eq!((fetched.last_stable_offset, aborted), (3, vec![7]));
    for offset in [0, 4] {
        assert_eq!(fetch(broker.first(), offset).await, Err(OffsetOutOfRange));
    }
}

#[tokio::test(start_paused = true)]
async fn a_stop_refuses_new_batches_and_stores_those_that_wait() {
    let (broker, mut connection) = (Broker::start("orders", 1).await, Connection::new());
    broker.set_hung(true);
    let sent = [(); 2].map(|()| broker.send_plain(&mut connection));
    let mut stop = pin!(broker.first().stop());
    assert!(poll(stop.as_mut()).is_none());
    let late = [
        (broker.send_plain(&mut connection), NotLeaderOrFollower),
        (abort(broker.first(), 7), NotLeaderOrFollower),
        (broker.first().submit_own(None, plain(1), None), NotCoordinator),
    ];
    for (pending, code) in late {
        assert_eq!(now(base_offset(pending)), Some(Err(code)));
    }
    broker.set_hung(false);
    soon(stop).await;
    assert_eq!(sent.map(|it| now(base_offset(it))), [Some(Ok(0)), Some(Ok(1))]);
    assert_eq!(broker.disks[0].files().checkpoint_writes, 1);
}

#[tokio::test(start_paused = true)]
async fn a_stop_ends_each_wait_and_then_leaves_the_log_alone() {
    let (broker, mut connection) = (Broker::start("orders", 1).await, Connection::new());
    soon(base_offset(broker.send_plain(&mut connection))).await.unwrap();
    let unverified = broker.send(&mut connection, SILENT, transactional(7, 0, 1));
    let (start, first) = (Instant::now(), broker.first());
    let (fetched, ()) = tokio::join!(fetch(first, 1), soon(first.stop()));
    assert_eq!((fetched, start.elapsed().as_secs()), (Err(NotLeaderOrFollower), 30));
    assert_eq!(now(base_offset(unverified)), Some(Err(NotLeaderOrFollower)));

    first.clean(1);
    soon(first.stop()).await;
    assert_eq!(broker.disks[0].files().offsets.start, 0);
}

#[tokio::test(start_paused = true)]
async fn a_stopped_partition_leaves_no_task_behind() {
    let broker = Broker::start("orders", 1).await;
    soon(broker.first().stop()).await;
    finish_jobs().await;
    assert_eq!(Arc::strong_count(broker.first()), 1);
}

#[tokio::test(start_paused = true)]
async fn a_stop_outlasts_a_hung_write_but_its_batch_does_not_wait_for_that() {
    let (broker, mut connection) = (Broker::start("orders", 1).await, Connection::new());
    broker.set_hung(true);
    let written = broker.send_plain(&mut connection);
    let mut stop = pin!(broker.first().stop());
    for _ in 0..3 {
        assert!(poll(stop.as_mut()).is_none());
        stall(30).await;
    }
    assert_eq!(now(base_offset(written)), Some(Err(RequestTimedOut)));
    broker.set_hung(false);
    soon(stop).await;
    assert_eq!(broker.end_offset(), 1);
}

static WARNINGS: Mutex<Vec<u8>> = Mutex::new(Vec::new());

struct Warnings;

/// Jobs run on other threads, so the subscriber is global. A test that logged before it is set could
/// turn a warning off for all.
fn record_warnings() {
    static ONCE: Once = Once::new();
    let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(|| Warnings);
    ONCE.call_once(|| subscriber.with_max_level(tracing::Level::WARN).init());
}

impl Write for Warnings {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        WARNINGS.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn the_warnings_of_the_driver_and_of_the_crate_name_the_partition() {
    let (broker, mut connection) = (Broker::start("noisy", 1).await, Connection::new());
    broker.set_hung(true);
    drop(broker.send_plain(&mut connection));
    stall(30).await;
    broker.disks[0].files().fails_next_sync = true;
    broker.disks[0].files().fails_checkpoints = true;
    broker.set_hung(false);
    finish_jobs().await;

    let text = String::from_utf8(WARNINGS.lock().unwrap().clone()).unwrap();
    for warning in ["The log hangs", "The outcome of a write is unknown", "cannot be read"] {
        let is_it = |line: &str| line.contains(warning) && line.contains("{name=noisy-0}");
        assert!(text.lines().any(is_it), "{warning}: {text}");
    }
}
