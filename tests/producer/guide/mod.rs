//! Runs the code of `docs/modules/producer.md` for simulated clients, on slow storage that fails,
//! with retention, slow loads, crashes, and a follower that takes over.

include!("host.rs");

use crate::events::host_mistakes;
use crate::host::{LIBRARIES, TODAY, YEARS_AGO};
use crate::idempotent_producer::{Attempt, IdempotentProducer};
use crate::seed::seeds;
use core::mem;
use kafka_coordination::SeededRandom;
use kafka_coordination::producer::{BatchHeader, encode_records};
use rand::RngExt;
use std::collections::VecDeque;

const BROKER: i32 = 1;
const STEPS: usize = 300;
const DAY_MS: i64 = 86_400_000;

#[derive(Default)]
struct Disk {
    /// All batches that were ever stored, also those that retention has deleted.
    batches: Vec<Vec<u8>>,
    /// How many of them are deleted, and how many no crash can remove.
    deleted: usize,
    flushed: usize,
    is_follower: bool,
    is_failing: bool,
}

impl Disk {
    /// The offset, the producer and the number of each record.
    fn records(&self) -> Vec<(i64, i64, usize)> {
        let mut all = Vec::new();
        for batch in self.batches.iter().map(|it| RecordBatch::read(it).unwrap()) {
            let &BatchHeader { base_offset, producer_id, .. } = batch.header();
            for record in batch.records().unwrap().map(Result::unwrap) {
                let number = usize::from_be_bytes(record.key.unwrap().try_into().unwrap());
                all.push((base_offset + i64::from(record.offset_delta), producer_id, number));
            }
        }
        all
    }
}

impl Log for Disk {
    fn is_leader(&self) -> bool {
        !self.is_follower
    }

    fn end_offset(&self) -> i64 {
        self.batches
            .last()
            .map_or(0, |it| RecordBatch::read(it).unwrap().header().last_offset() + 1)
    }

    fn batches(&self) -> impl Iterator<Item = Vec<u8>> {
        self.batches[self.deleted..].iter().cloned()
    }

    fn write(&mut self, batch: &[u8]) -> Result<(), ErrorCode> {
        if self.is_failing {
            return Err(ErrorCode::KafkaStorageError);
        }
        self.batches.push(batch.to_vec());
        Ok(())
    }
}

struct Client {
    id: i64,
    producer: IdempotentProducer,
    /// The responses that are not sent yet.
    responses: VecDeque<Result<Stored, ErrorCode>>,
}

struct Broker {
    disk: Disk,
    /// `None` while the log loads.
    states: Option<ProducerStates>,
    /// It copies flushed batches, and flushes each at once. Its log ends at the high watermark.
    follower: Disk,
    follower_states: ProducerStates,
    clients: Vec<Client>,
    /// The offset in each response without an error, with the producer and its first record.
    acknowledged: Vec<(i64, i64, usize)>,
    record_time: Timestamp,
    random: SeededRandom,
    ms: i64,
}

impl Broker {
    const fn now(&self) -> Timestamp {
        TODAY.saturating_add(self.ms)
    }

    fn step(&mut self) {
        let client = self.random.random_range(0..self.clients.len());
        match self.random.random_range(0..50) {
            0..6 => {
                let records = self.random.random_range(1..=3);
                self.clients[client].producer.send(0, records, i64::MAX, false);
            }
            6..12 => self.disk.flushed = self.disk.batches.len(),
            12 | 13 => self.disk.is_failing = self.random.random_ratio(1, 3),
            14 => self.disk.is_follower = self.random.random_ratio(1, 3),
            15 => self.disconnect(client),
            16 => self.crash(),
            17..21 => self.load(),
            21 => {
                // Retention deletes only records that no client will retry.
                self.drain();
                let deletable = self.disk.batches.len() - self.disk.deleted;
                self.disk.deleted += self.random.random_range(0..=2 * deletable).min(deletable);
                self.ms += [0, DAY_MS][self.random.random_range(0..2)];
            }
            22 => {
                let now = self.now();
                _ = self.states.as_mut().map(|it| it.expire(now));
            }
            23..28 => self.replicate(),
            28..32 => self.respond(),
            32 => self.fail_over(),
            _ => self.serve(client),
        }
        self.ms += 50;
    }

    fn load(&mut self) {
        if self.states.is_none() {
            self.states = Some(load(&self.disk, self.now()).unwrap());
        }
    }

    /// The log loses some of the batches that are not flushed.
    fn crash(&mut self) {
        self.disk.flushed = self.random.random_range(self.disk.flushed..=self.disk.batches.len());
        self.disk.batches.truncate(self.disk.flushed);
        self.states = None;
        (0..self.clients.len()).for_each(|client| self.disconnect(client));
    }

    fn replicate(&mut self) {
        let now = self.now();
        if let Some(bytes) = self.disk.batches[..self.disk.flushed].get(self.follower.flushed) {
            replicate(&mut self.follower, &mut self.follower_states, bytes, now).unwrap();
            self.follower.flushed += 1;
        }
    }

    /// The follower leads with the state that it has. The former leader truncates its log.
    fn fail_over(&mut self) {
        let former = mem::replace(&mut self.disk, mem::take(&mut self.follower));
        let Disk { mut batches, deleted, .. } = former;
        batches.truncate(self.disk.flushed);
        self.follower = Disk { batches, deleted, flushed: self.disk.flushed, ..Disk::default() };
        let loaded = load(&self.follower, self.now()).unwrap();
        self.states = Some(mem::replace(&mut self.follower_states, loaded));
        (0..self.clients.len()).for_each(|client| self.disconnect(client));
    }

    fn disconnect(&mut self, client: usize) {
        self.clients[client].responses.clear();
        self.clients[client].producer.handle_disconnect(BROKER, self.ms);
    }

    fn serve(&mut self, index: usize) {
        let (now, client) = (self.now(), &mut self.clients[index]);
        let Some((_, attempts)) = client.producer.next_request(&[Some(BROKER)], self.ms) else {
            return;
        };
        let partition = self.states.as_mut().map(|states| (&mut self.disk, states));
        let bytes = encode(client.id, &attempts[0], self.record_time);
        match produce(partition, &bytes, now) {
            Ok(stored) => client.responses.push_back(Ok(stored)),
            Err(Failure::Respond(code)) => client.responses.push_back(Err(code)),
            Err(Failure::CloseConnection) => self.disconnect(index),
        }
    }

    fn respond(&mut self) {
        let high_watermark = self.follower.end_offset();
        let is_waiting = |it: &Stored| it.last_offset >= high_watermark;
        for Client { id, producer, responses } in &mut self.clients {
            let due = responses.iter().take_while(|it| !it.as_ref().is_ok_and(is_waiting)).count();
            for response in responses.drain(..due).map(|it| it.map(|it| it.base_offset)) {
                let result = |attempt: &Attempt| {
                    self.acknowledged.extend(response.map(|it| (it, *id, attempt.records.start)));
                    response.err().unwrap_or(ErrorCode::None)
                };
                producer.handle_response(BROKER, result, self.ms);
            }
        }
    }

    /// Serves the clients without a fault, until each batch has its report.
    fn drain(&mut self) {
        self.disk.is_failing = false;
        self.disk.is_follower = false;
        self.load();
        for _ in 0..1_000 {
            self.disk.flushed = self.disk.batches.len();
            (self.follower.flushed..self.disk.flushed).for_each(|_| self.replicate());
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

fn encode(producer_id: i64, attempt: &Attempt, time: Timestamp) -> Vec<u8> {
    let &Attempt { epoch: producer_epoch, sequence: base_sequence, .. } = attempt;
    let header =
        BatchHeader { producer_id, producer_epoch, base_sequence, ..BatchHeader::new(time) };
    let keys: Vec<_> = attempt.records.clone().map(usize::to_be_bytes).collect();
    encode_records(header, keys.iter().map(|key| (&key[..], None))).unwrap()
}

#[test]
fn the_guides_host_stores_each_record_once_and_gets_no_warning() {
    for seed in seeds(200) {
        let clients = (0..).zip(LIBRARIES).map(|(id, library)| Client {
            id,
            producer: IdempotentProducer::new(library, 1),
            responses: VecDeque::new(),
        });
        let mut broker = Broker {
            disk: Disk::default(),
            states: None,
            follower: Disk::default(),
            follower_states: load(&Disk::default(), TODAY).unwrap(),
            clients: clients.collect(),
            acknowledged: Vec::new(),
            record_time: if seed % 2 == 0 { TODAY } else { YEARS_AGO },
            random: SeededRandom::new(seed),
            ms: 0,
        };
        let ((), warnings) = host_mistakes(|| {
            (0..STEPS).for_each(|_| broker.step());
            broker.drain();
        });
        assert_eq!(warnings, [""; 0], "seed {seed}");
        let records = broker.disk.records();
        for Client { id, producer, .. } in &broker.clients {
            let stored: Vec<_> = records.iter().filter(|it| it.1 == *id).map(|it| it.2).collect();
            assert_eq!(producer.check(0, &stored), Ok(()), "seed {seed}");
        }
        assert_eq!(
            broker.acknowledged.iter().find(|it| !records.contains(it)),
            None,
            "seed {seed}"
        );
    }
}

#[test]
fn the_control_batch_of_a_client_is_not_stored() {
    let mut disk = Disk::default();
    let mut states = load(&disk, TODAY).unwrap();
    let header = BatchHeader { is_control: true, ..BatchHeader::new(TODAY) };
    let batch = encode_records(header, [(&b"key"[..], None)]).unwrap();
    let result = produce(Some((&mut disk, &mut states)), &batch, TODAY);
    assert!(matches!(result, Err(Failure::Respond(ErrorCode::InvalidRecord))));
}
