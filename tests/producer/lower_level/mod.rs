//! Runs the host of `ProducerStates` that `docs/five-modules.md` shows: for simulated clients on storage
//! that fails, and in single cases with transactions.

include!("host.rs");

use crate::events::without_host_mistakes;
use crate::host::{LIBRARIES, TODAY};
use crate::idempotent_producer::{Attempt, IdempotentProducer};
use crate::seed::seeds;
use core::cell::Cell;
use kafka_coordination::SeededRandom;
use kafka_coordination::producer::{
    EndMarker, MarkerKind, ProducerConnection, Receipt, encode_marker, encode_records,
};
use rand::RngExt;

const BROKER: i32 = 1;
const HELD: ErrorCode = ErrorCode::NotEnoughReplicas;
const STORAGE_ERROR: ErrorCode = ErrorCode::KafkaStorageError;

#[derive(Clone, Default)]
struct Disk {
    /// All batches that were ever stored, also those below `start`.
    batches: Vec<(BatchHeader, Vec<u8>)>,
    start: i64,
    high_watermark: i64,
    /// The first offset and the marker's offset of each aborted transaction.
    aborted: Vec<(i64, i64)>,
    checkpoint: Option<Vec<u8>>,
    is_follower: bool,
    /// The outcome of each write, and whether its batch is stored all the same.
    failure: Option<(WriteOutcome, bool)>,
    /// How many further reads and writes of the index and the checkpoint succeed.
    calls_left: Cell<Option<usize>>,
    batches_read: Cell<usize>,
}

impl Disk {
    fn call(&self) -> io::Result<()> {
        let left = self.calls_left.get().map(|it| it.checked_sub(1).ok_or(io::ErrorKind::TimedOut));
        self.calls_left.set(left.transpose()?);
        Ok(())
    }

    /// The numbers of one producer's records.
    fn numbers_of(&self, producer_id: i64) -> Vec<usize> {
        let own = self.batches.iter().filter(|it| it.0.producer_id == producer_id);
        let records = own.flat_map(|it| RecordBatch::read(&it.1).unwrap().records().unwrap());
        records
            .map(|it| usize::from_be_bytes(it.unwrap().key.unwrap().try_into().unwrap()))
            .collect()
    }
}

impl Log for Disk {
    fn is_leader(&self) -> bool {
        !self.is_follower
    }

    fn offsets(&self) -> Range<i64> {
        self.start..self.batches.last().map_or(0, |it| it.0.last_offset() + 1)
    }

    fn high_watermark(&self) -> i64 {
        self.high_watermark
    }

    fn recover(&mut self) -> io::Result<()> {
        self.call()
    }

    fn read(&self, offset: i64) -> io::Result<Vec<u8>> {
        assert!(self.offsets().contains(&offset));
        self.call()?;
        self.batches_read.set(self.batches_read.get() + 1);
        Ok(self.batches.iter().find(|it| it.0.last_offset() >= offset).unwrap().1.clone())
    }

    fn append(&mut self, batch: &[u8], base_offset: i64) -> WriteOutcome {
        assert_eq!(base_offset, self.offsets().end);
        let (outcome, is_stored) = self.failure.unwrap_or((WriteOutcome::Stored, true));
        if is_stored {
            let bytes = [&base_offset.to_be_bytes(), &batch[8..]].concat();
            self.batches.push((*RecordBatch::read(&bytes).unwrap().header(), bytes));
        }
        outcome
    }

    fn add_aborted(&mut self, aborted: CompletedTransaction, _: i64) -> io::Result<()> {
        self.call()?;
        let entry = (aborted.first_offset, aborted.last_offset);
        if !self.aborted.contains(&entry) {
            self.aborted.push(entry);
        }
        Ok(())
    }

    fn read_checkpoint(&self) -> io::Result<Option<Vec<u8>>> {
        self.call().map(|()| self.checkpoint.clone())
    }

    fn write_checkpoint(&mut self, bytes: Option<&[u8]>) -> io::Result<()> {
        self.call().map(|()| self.checkpoint = bytes.map(<[u8]>::to_vec))
    }

    fn delete_below(&mut self, offset: i64) -> io::Result<()> {
        self.start = self.start.max(offset);
        Ok(())
    }
}

fn header(producer_id: i64, base_sequence: i32) -> BatchHeader {
    BatchHeader { producer_id, producer_epoch: 0, base_sequence, ..BatchHeader::new(TODAY) }
}

fn transactional(producer_id: i64, base_sequence: i32) -> BatchHeader {
    BatchHeader { is_transactional: true, ..header(producer_id, base_sequence) }
}

fn encode(header: BatchHeader, numbers: Range<usize>) -> Vec<u8> {
    let keys: Vec<_> = numbers.map(usize::to_be_bytes).collect();
    encode_records(header, keys.iter().map(|key| (&key[..], None))).unwrap()
}

fn check(connection: &mut ProducerConnection, bytes: Vec<u8>) -> ClientBatch {
    connection.check("orders", 0, bytes).unwrap()
}

impl Partition<Disk> {
    fn restarted(&self) -> Self {
        Self::new(Disk { batches_read: Cell::new(0), ..self.log.clone() })
    }

    /// Sends one record, whose transaction the coordinator knows.
    fn send_on(
        &mut self,
        connection: &mut ProducerConnection,
        header: BatchHeader,
    ) -> Result<i64, ErrorCode> {
        let mut client = check(connection, encode(header, 0..1));
        let guard = if header.is_transactional {
            self.start_verification(&header, EpochBump::Unsupported, TODAY)?
        } else {
            None
        };
        let offsets = produce(self, &client, guard, TODAY)?;
        client.take_receipt().confirm();
        Ok(offsets.start)
    }

    fn send(&mut self, header: BatchHeader) -> Result<i64, ErrorCode> {
        self.send_on(&mut ProducerConnection::new(), header)
    }

    fn end(&mut self, producer_id: i64, kind: MarkerKind) -> Result<Range<i64>, ErrorCode> {
        let marker = EndMarker { kind, coordinator_epoch: 0, timestamp: TODAY };
        let bytes = encode_marker(0, 0, producer_id, 0, marker);
        self.write_marker(&RecordBatch::read(&bytes).unwrap(), TransactionVersion::V1, TODAY)
    }

    /// A log with five batches of an open transaction, which a checkpoint covers, and a further batch.
    fn with_checkpoint() -> Self {
        let mut partition = Self::new(Disk { high_watermark: 5, ..Disk::default() });
        (0..5).for_each(|it| assert_eq!(partition.send(transactional(7, it)), Ok(it.into())));
        partition.checkpoint_and_delete(0, TODAY).unwrap();
        assert_eq!(partition.send(header(8, 0)), Ok(5));
        partition
    }

    fn assert_five_duplicates(&mut self) {
        (0..5).for_each(|it| assert_eq!(self.send(transactional(7, it)), Ok(it.into())));
    }
}

#[test]
fn a_transaction_goes_on_after_a_restart_and_is_stable_once_its_marker_is_replicated() {
    without_host_mistakes(|| {
        let mut partition = Partition::with_checkpoint().restarted();
        partition.assert_five_duplicates();
        assert_eq!(partition.log.batches_read.get(), 2);
        assert_eq!(partition.end(7, MarkerKind::Abort), Ok(6..7));
        for mut partition in [partition.restarted(), partition] {
            assert_eq!(partition.last_stable_offset(TODAY), Ok(0));
            partition.log.high_watermark = 7;
            assert_eq!(partition.last_stable_offset(TODAY), Ok(7));
            assert_eq!(partition.log.aborted, [(0, 6)]);
        }
    });
}

#[test]
fn a_transaction_needs_its_verification_and_a_failed_one_is_not_overtaken() {
    let mut partition = Partition::new(Disk::default());
    let connection = &mut ProducerConnection::new();
    let unverified = check(connection, encode(transactional(7, 0), 0..1));
    assert_eq!(produce(&mut partition, &unverified, None, TODAY), Err(ErrorCode::InvalidTxnState));
    let sent = [1, 0, 1].map(|it| partition.send_on(connection, transactional(7, it)));
    assert_eq!(sent, [Err(HELD), Ok(0), Ok(1)]);
}

#[test]
fn a_batch_that_finds_no_room_for_its_producer_is_not_overtaken() {
    let mut partition = Partition::new(Disk::default());
    partition.states.reconfigure(partition.states.config().clone().with_producers_max(1).unwrap());
    assert_eq!(partition.send(transactional(7, 0)), Ok(0));
    let connection = &mut ProducerConnection::new();
    partition.send_on(connection, header(8, 0)).unwrap_err();
    assert_eq!(partition.end(7, MarkerKind::Commit), Ok(1..2));
    let sent = [1, 0, 1].map(|it| partition.send_on(connection, header(8, it)));
    assert_eq!(sent, [Err(HELD), Ok(2), Ok(3)]);
}

#[test]
fn consumers_wait_for_a_transaction_index_that_cannot_be_written() {
    let mut partition = Partition::with_checkpoint();
    partition.log.calls_left.set(Some(0));
    assert_eq!(partition.end(7, MarkerKind::Abort), Ok(6..7));
    partition.log.high_watermark = 7;
    assert_eq!(partition.last_stable_offset(TODAY), Err(STORAGE_ERROR));
    partition.log.calls_left.set(None);
    assert_eq!(partition.last_stable_offset(TODAY), Ok(7));
    assert_eq!(partition.log.aborted, [(0, 6)]);
}

#[test]
fn a_rebuild_that_fails_at_any_call_keeps_the_checkpoint_and_the_order() {
    // It recovers the log, and reads the checkpoint and its last batch.
    for calls in 0..3 {
        let mut partition = Partition::with_checkpoint();
        partition.log.batches.pop();
        partition.needs_rebuild = true;
        partition.log.calls_left.set(Some(calls));
        let connection = &mut ProducerConnection::new();
        assert_eq!(partition.send_on(connection, header(8, 0)), Err(STORAGE_ERROR));
        partition.log.calls_left.set(None);
        let sent = [1, 0, 1].map(|it| partition.send_on(connection, header(8, it)));
        assert_eq!(sent, [Err(HELD), Ok(5), Ok(6)]);
        assert!(partition.log.checkpoint.is_some());
    }
}

#[test]
fn a_damaged_checkpoint_is_deleted_and_the_log_is_read() {
    let mut partition = Partition::with_checkpoint().restarted();
    partition.log.checkpoint.as_mut().unwrap().pop();
    partition.assert_five_duplicates();
    assert_eq!((partition.log.batches_read.get(), partition.log.checkpoint), (6, None));
}

#[test]
fn a_purge_of_the_whole_log_keeps_the_producers_and_their_transactions() {
    let mut partition = Partition::with_checkpoint();
    partition.log.high_watermark = 6;
    for _ in 0..2 {
        partition.checkpoint_and_delete(6, TODAY).unwrap();
        assert_eq!(partition.log.offsets(), 6..6);
        partition = partition.restarted();
        partition.assert_five_duplicates();
    }
    assert_eq!(partition.end(7, MarkerKind::Abort), Ok(6..7));
    assert_eq!(partition.log.aborted, [(0, 6)]);
}

#[test]
fn a_follower_has_the_producers_and_the_transaction_index_of_its_leader() {
    let mut leader = Partition::with_checkpoint();
    leader.end(7, MarkerKind::Abort).unwrap();
    let mut follower = Partition::new(Disk { is_follower: true, ..Disk::default() });
    for (_, bytes) in &leader.log.batches {
        follower.replicate(&RecordBatch::read(bytes).unwrap(), TODAY).unwrap();
    }
    assert!(follower.states.producers().eq(leader.states.producers()));
    assert_eq!(follower.log.aborted, leader.log.aborted);
    assert_eq!(follower.end(8, MarkerKind::Commit), Err(ErrorCode::NotLeaderOrFollower));
}

struct Client {
    producer: IdempotentProducer,
    connection: ProducerConnection,
    responses: Vec<Result<Receipt, ErrorCode>>,
}

/// The id of each client is its index. Responses wait for the high watermark.
struct Broker {
    partition: Partition<Disk>,
    clients: Vec<Client>,
    random: SeededRandom,
    ms: i64,
}

impl Broker {
    fn step(&mut self) {
        let (log, random) = (&mut self.partition.log, &mut self.random);
        let client = random.random_range(0..self.clients.len());
        match random.random_range(0..40) {
            0..8 => {
                self.clients[client].producer.send(0, random.random_range(1..=3), i64::MAX, false)
            }
            8..10 => {
                let outcomes = [WriteOutcome::NotStored, WriteOutcome::Unknown];
                let outcome = outcomes.get(random.random_range(0..5));
                log.failure = outcome.map(|&it| (it, it == outcomes[1] && random.random()));
                log.calls_left.set(random.random_ratio(1, 3).then(|| random.random_range(0..6)));
                log.is_follower = random.random_ratio(1, 5);
            }
            10 => self.disconnect(client),
            11..13 => {
                log.batches.retain(|it| it.0.base_offset < log.high_watermark);
                self.partition.needs_rebuild = true;
                if random.random() {
                    self.partition = self.partition.restarted();
                }
                // The waiting responses fail, and their connections stay open.
                let waiting = self.clients.iter_mut().flat_map(|it| &mut it.responses);
                waiting
                    .filter(|it| it.is_ok())
                    .for_each(|it| *it = Err(ErrorCode::RequestTimedOut));
            }
            // An error of the storage only delays the deletion.
            13..16 => _ = self.partition.checkpoint_and_delete(random.random_range(0..99), TODAY),
            16..18 => log.high_watermark = log.offsets().end,
            18..21 => self.respond(),
            _ => self.serve(client),
        }
        self.ms += 50;
    }

    fn disconnect(&mut self, client: usize) {
        self.clients[client].responses.clear();
        self.clients[client].connection = ProducerConnection::new();
        self.clients[client].producer.handle_disconnect(BROKER, self.ms);
    }

    fn serve(&mut self, client: usize) {
        let Client { producer, connection, responses } = &mut self.clients[client];
        let Some((_, attempts)) = producer.next_request(&[Some(BROKER)], self.ms) else { return };
        let Attempt { records, epoch, sequence, .. } = attempts[0].clone();
        let header = header(client.try_into().unwrap(), sequence);
        let bytes = encode(BatchHeader { producer_epoch: epoch, ..header }, records);
        let now = TODAY.saturating_add(self.ms);
        let mut batch = check(connection, bytes);
        responses
            .push(produce(&mut self.partition, &batch, None, now).map(|_| batch.take_receipt()));
    }

    fn respond(&mut self) {
        self.partition.log.high_watermark = self.partition.log.offsets().end;
        for Client { producer, responses, .. } in &mut self.clients {
            for response in responses.drain(..) {
                let code = response.map(Receipt::confirm).err().unwrap_or(ErrorCode::None);
                producer.handle_response(BROKER, |_| code, self.ms);
            }
        }
    }

    /// Serves the clients without a fault, until each batch has its report.
    fn drain(&mut self) {
        let log = &mut self.partition.log;
        (log.failure, log.calls_left, log.is_follower) = (None, Cell::new(None), false);
        for _ in 0..1_000 {
            self.respond();
            if self.clients.iter().all(|it| it.producer.is_flushed()) {
                return;
            }
            (0..self.clients.len()).for_each(|client| self.serve(client));
            self.ms += 50;
        }
        panic!("the clients make no progress");
    }
}

#[test]
fn the_host_of_the_lower_level_stores_each_record_once_and_gets_no_warning() {
    for seed in seeds(200) {
        let clients = LIBRARIES.map(|it| Client {
            producer: IdempotentProducer::new(it, 1),
            connection: ProducerConnection::new(),
            responses: Vec::new(),
        });
        let mut broker = Broker {
            partition: Partition::new(Disk::default()),
            clients: clients.into(),
            random: SeededRandom::new(seed),
            ms: 0,
        };
        without_host_mistakes(|| {
            (0..300).for_each(|_| broker.step());
            broker.drain();
        });
        for (id, Client { producer, .. }) in (0..).zip(&broker.clients) {
            let stored = broker.partition.log.numbers_of(id);
            assert_eq!(producer.check(0, &stored), Ok(()), "seed {seed}");
        }
    }
}
