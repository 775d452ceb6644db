//! Groups in an asynchronous broker: a task and a channel for each partition of
//! `__consumer_offsets`. While a write is in flight, requests continue, and their records are
//! buffered for the next append. `docs/embedding.md` lists what a real broker needs in addition.
//!
//! `cargo run --example group_async`

#![allow(
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    reason = "a program with the standard library"
)]

use kafka_coordination::group::offsets::{
    Caller, CommitOffsets, FetchOffsets, FetchedOffset, FetchedOffsets, OffsetToCommit,
    OffsetToFetch, OffsetsAnswer, Producer, TransactionEnd,
};
use kafka_coordination::group::{
    GroupConfig, GroupCoordinator, GroupEnv, GroupOutput, GroupResponse, GroupWrite, GroupWriteId,
    GroupWriteKind,
};
use kafka_coordination::metadata::{ClusterImage, ImageDelta};
use kafka_coordination::{
    Clock as _, Coordinators, ErrorCode, RequestId, SeededRandom, SystemClock, TopicId,
};
use std::collections::HashMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::sleep;

/// The partition count of `__consumer_offsets`. Kafka's default is 50.
const PARTITIONS: u32 = 4;
const CLIENTS: usize = 2_000;
/// The number of offset commits per client.
const COMMITS_PER_CLIENT: i64 = 10;
const ORDERS: TopicId = TopicId::from_u128(7);

/// The coordinator call that handles a request.
type CoordinatorCall = Box<dyn FnOnce(&mut GroupCoordinator, RequestId, &mut GroupEnv<'_>) + Send>;

/// A queued request, and the channel for its response.
struct Request {
    call: CoordinatorCall,
    response: oneshot::Sender<GroupResponse>,
}

/// The task of one partition.
struct CoordinatorTask {
    groups: GroupCoordinator,
    image: ClusterImage,
    clock: SystemClock,
    /// In production, use a cryptographically secure generator, and generate the seed for
    /// `GroupConfig::with_hash_seed` with it.
    random: SeededRandom,
    response_senders: HashMap<RequestId, oneshot::Sender<GroupResponse>>,
    request_count: u64,
    /// The append in flight, with its offsets. There is at most one.
    append_in_flight: JoinSet<(GroupWriteId, Result<Range<i64>, ErrorCode>)>,
    log: Log,
}

/// A stand-in for the partition's log, which only counts records and appends.
#[derive(Clone, Copy, Default)]
struct Log {
    records: i64,
    appends: u32,
}

impl CoordinatorTask {
    fn call(&mut self, call: impl FnOnce(&mut GroupCoordinator, &mut GroupEnv<'_>)) {
        let mut env = GroupEnv {
            now: self.clock.monotonic(),
            time: self.clock.timestamp(),
            image: &self.image,
            random: &mut self.random,
        };
        call(&mut self.groups, &mut env);
    }

    /// Runs until all senders are dropped.
    async fn run(mut self, mut request_queue: mpsc::Receiver<Request>) -> Log {
        // If the partition has records, pass them to `GroupCoordinator::replay` first.
        self.call(GroupCoordinator::loaded);
        let mut requests = Vec::new();
        loop {
            // Handle expired deadlines here, not in the `sleep` branch: `sleep` takes at least a
            // millisecond, so a busy request queue would starve it.
            let now = self.clock.monotonic();
            while self.groups.next_deadline().is_some_and(|deadline| deadline <= now) {
                self.call(GroupCoordinator::handle_timeout);
            }
            self.execute_outputs();
            let deadline = self.groups.next_deadline();
            let wait_ms =
                deadline.map_or(i64::MAX, |deadline| deadline.millis_since(self.clock.monotonic()));
            tokio::select! {
                // Take all queued requests, so that they share an append.
                count = request_queue.recv_many(&mut requests, 1_000) => {
                    if count == 0 {
                        break;
                    }
                    for Request { call, response } in requests.drain(..) {
                        self.request_count += 1;
                        let id = RequestId(self.request_count);
                        self.response_senders.insert(id, response);
                        self.call(|groups, env| call(groups, id, env));
                    }
                }
                Some(appended) = self.append_in_flight.join_next() => match appended {
                    Ok((write, Ok(offsets))) => self.call(|groups, env| {
                        groups.appended(write, Ok(offsets.start), env);
                        // This log has no other replicas.
                        groups.committed(offsets.end, env);
                    }),
                    Ok((write, Err(code))) => self.call(|it, env| it.appended(write, Err(code), env)),
                    // The outcome of the append is unknown. A real broker reloads the partition.
                    Err(_) => break,
                },
                () = sleep(Duration::from_millis(u64::try_from(wait_ms).unwrap_or(0))) => {}
            }
        }
        self.call(GroupCoordinator::close);
        self.execute_outputs();
        self.log
    }

    fn execute_outputs(&mut self) {
        while let Some(output) = self.groups.poll() {
            match output {
                GroupOutput::Append(write) => self.append(&write),
                GroupOutput::Respond { request, response } => {
                    // The response is dropped if the client has disconnected.
                    if let Some(client) = self.response_senders.remove(&request) {
                        let _ = client.send(response);
                    }
                }
                // The other outputs belong to features that this host does not enable. It rejects
                // regex subscriptions instead of resolving them: see `TopicExpression::compiles`.
                _ => {}
            }
        }
    }

    /// Starts an append. A real broker encodes one record batch, according to the write's kind.
    fn append(&mut self, write: &GroupWrite) {
        let (id, first_offset) = (write.id(), self.log.records);
        self.log.records += match write.kind() {
            GroupWriteKind::Marker { .. } => 1,
            _ => i64::try_from(write.records().count()).unwrap_or(i64::MAX),
        };
        self.log.appends += 1;
        let offsets = first_offset..self.log.records;
        self.append_in_flight.spawn(async move {
            // Simulates disk latency.
            sleep(Duration::from_millis(2)).await;
            (id, Ok(offsets))
        });
    }
}

/// The state that all connections share.
struct Broker {
    coordinators: Mutex<Coordinators<mpsc::Sender<Request>>>,
}

impl Broker {
    /// Sends a request to the coordinator of a group. The lock is held only for the lookup.
    async fn send_request(
        &self,
        group_id: &str,
        call: impl FnOnce(&mut GroupCoordinator, RequestId, &mut GroupEnv<'_>) + Send + 'static,
    ) -> Result<GroupResponse, ErrorCode> {
        let coordinator = {
            let mut coordinators = self.coordinators.lock().unwrap_or_else(PoisonError::into_inner);
            coordinators.find(group_id).map_err(|error| error.code())?.clone()
        };
        let (response, receiver) = oneshot::channel();
        let request = Request { call: Box::new(call), response };
        coordinator.send(request).await.map_err(|_| ErrorCode::NotCoordinator)?;
        receiver.await.map_err(|_| ErrorCode::NotCoordinator)
    }

    async fn commit(&self, group_id: Arc<str>, offset: i64) -> ErrorCode {
        let group = Arc::clone(&group_id);
        let response = self.send_request(&group_id, move |groups, id, env| {
            let orders = OffsetToCommit {
                topic: "orders",
                topic_id: ORDERS,
                partition: 0,
                offset,
                leader_epoch: None,
                metadata: "",
            };
            let caller = Caller { version: 9, member_id: "", instance_id: None, epoch: -1 };
            let commit =
                CommitOffsets { group_id: &group, caller, retention_ms: None, offsets: &[orders] };
            groups.commit_offsets(id, &commit, env);
        });
        match response.await {
            // A successful commit may still have errors for individual partitions.
            Ok(GroupResponse::Offsets(OffsetsAnswer::Commit(Ok(partition_errors)))) => {
                partition_errors.code(0)
            }
            Ok(GroupResponse::Offsets(OffsetsAnswer::Commit(Err(error)))) => error.code(),
            Ok(_) => ErrorCode::UnknownServerError,
            Err(code) => code,
        }
    }

    async fn committed_offset(&self, group_id: Arc<str>) -> Result<Option<i64>, ErrorCode> {
        let group = Arc::clone(&group_id);
        let response = self.send_request(&group_id, move |groups, id, env| {
            let orders = OffsetToFetch { topic: "orders", topic_id: ORDERS, partition: 0 };
            let fetch = FetchOffsets {
                group_id: &group,
                member_id: None,
                epoch: -1,
                require_stable: false,
                partitions: Some(&[orders]),
            };
            groups.fetch_offsets(id, &fetch, env);
        });
        match response.await? {
            GroupResponse::Offsets(OffsetsAnswer::Fetch(Ok(FetchedOffsets::Asked(offsets)))) => {
                Ok(offsets.into_iter().find_map(|it| match it {
                    FetchedOffset::Committed { offset, .. } => Some(offset),
                    _ => None,
                }))
            }
            GroupResponse::Offsets(OffsetsAnswer::Fetch(Err(error))) => Err(error.code()),
            _ => Err(ErrorCode::UnknownServerError),
        }
    }
}

/// Starts a broker that leads all partitions of `__consumer_offsets`, with a task for each.
fn start(image: &ClusterImage) -> (Broker, Vec<JoinHandle<Log>>) {
    let mut coordinators = Coordinators::new(PARTITIONS);
    let tasks = (0..PARTITIONS).map(|partition| {
        let (sender, request_queue) = mpsc::channel(1_000);
        let leader_epoch = 0;
        coordinators.elected(partition, leader_epoch, sender);
        coordinators.loaded(partition, leader_epoch);
        let task = CoordinatorTask {
            groups: GroupCoordinator::new(GroupConfig::default()),
            image: image.clone(),
            clock: SystemClock::new(),
            random: SeededRandom::new(partition.into()),
            response_senders: HashMap::new(),
            request_count: 0,
            append_in_flight: JoinSet::new(),
            log: Log::default(),
        };
        tokio::spawn(task.run(request_queue))
    });
    let tasks = tasks.collect();
    (Broker { coordinators: Mutex::new(coordinators) }, tasks)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let (mut image, mut delta) = (ClusterImage::new(), ImageDelta::new(1));
    delta.create_topic(ORDERS, "orders").add_partition(ORDERS, 0, &[1]);
    image.apply(&delta)?;
    let (broker, tasks) = start(&image);
    let broker = Arc::new(broker);

    let mut clients = JoinSet::new();
    for client_index in 0..CLIENTS {
        let (broker, group_id) = (Arc::clone(&broker), Arc::from(format!("group-{client_index}")));
        clients.spawn(async move {
            for offset in 1..=COMMITS_PER_CLIENT {
                assert_eq!(broker.commit(Arc::clone(&group_id), offset).await, ErrorCode::None);
            }
            broker.committed_offset(group_id).await
        });
    }
    for read in clients.join_all().await {
        assert_eq!(
            read,
            Ok(Some(COMMITS_PER_CLIENT)),
            "each client reads what it has committed last"
        );
    }

    // A transaction marker is a separate write.
    let producer = Producer { id: 1, epoch: 0 };
    let end = TransactionEnd { producer, is_committed: false, coordinator_epoch: 0 };
    let response =
        broker.send_request("group-0", move |it, id, env| it.end_transaction(id, &end, env)).await;
    assert_eq!(response, Ok(GroupResponse::Offsets(OffsetsAnswer::EndTransaction(Ok(())))));

    // Dropping the broker closes the channels, and the tasks end.
    drop(broker);
    let (mut records, mut appends) = (0, 0);
    for task in tasks {
        let log = task.await?;
        records += log.records;
        appends += log.appends;
    }
    println!("{records} records of {CLIENTS} clients became {appends} appends");
    assert_eq!(records, i64::try_from(CLIENTS)? * COMMITS_PER_CLIENT + 1);
    assert!(i64::from(appends) * 10 < records, "commits share appends");
    Ok(())
}
