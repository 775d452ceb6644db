//! A consume-transform-produce loop: each input is in the output exactly once, whatever is delayed,
//! refused or lost, and however often leaders change and the client crashes.

use crate::cluster::{Cluster, Message, OFFSETS, OUTPUT, Reply, Request, Response, STATE};
use crate::replica::batch;
use core::num::NonZeroU32;
use kafka_coordination::broker::IsolationLevel;
use kafka_coordination::transaction::ProducerKey;
use kafka_coordination::{ErrorCode, Random as _, SeededRandom, TransactionVersion};

const INPUTS: i64 = 12;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    None,
    /// The output's leader acknowledges batches and markers that are not committed.
    EarlyResponse,
    /// The client fetches its position without `require_stable`.
    UnstableFetch,
    /// A new leader lacks a committed batch.
    UncleanElection,
}

struct Run {
    cluster: Cluster,
    random: SeededRandom,
    fault: Fault,
    /// The client's request that has no response yet, and its correlation id.
    request: Request,
    id: u64,
    producer: ProducerKey,
    sequence: i32,
    position: i64,
}

impl Run {
    fn below(&mut self, bound: usize) -> usize {
        self.random.below(NonZeroU32::new(bound as u32).unwrap()) as usize
    }

    fn send(&mut self, request: Request) {
        (self.request, self.id) = (request.clone(), self.id + 1);
        self.cluster.network.push(Message::Request(self.id, request));
    }

    /// The client gives up on its request. At transaction version 0 nothing tells a late `EndTxn`
    /// or offset commit from one of the next transaction, so there it starts over.
    fn time_out(&mut self) {
        let retries =
            self.cluster.version.raises_epoch() || matches!(self.request, Request::Produce(_));
        self.send(if retries { self.request.clone() } else { Request::Init });
    }

    fn receive(&mut self, response: Response) {
        let fetch = Request::FetchOffset { require_stable: self.fault != Fault::UnstableFetch };
        let next = match (self.request.clone(), response) {
            (request, Err(code))
                if code.is_retriable() || code == ErrorCode::ConcurrentTransactions =>
            {
                request
            }
            (_, Err(_)) => Request::Init,
            (_, Ok(Reply::Producer(producer))) => {
                (self.producer, self.sequence) = (producer, 0);
                fetch
            }
            (_, Ok(Reply::Offset(position))) => {
                self.position = position;
                if position >= INPUTS {
                    return;
                }
                if self.cluster.version.raises_epoch() {
                    self.produce()
                } else {
                    Request::AddPartitions(self.producer)
                }
            }
            (Request::AddPartitions(_), _) => self.produce(),
            (Request::Produce(_), _) => {
                self.sequence += 1;
                Request::CommitOffset(self.producer, self.position + 1)
            }
            (Request::CommitOffset(..), _) => Request::End(self.producer, self.below(4) > 0),
            _ => fetch,
        };
        self.send(next);
    }

    fn produce(&self) -> Request {
        Request::Produce(batch(self.producer, self.sequence, true, self.position))
    }

    fn step(&mut self) {
        let topic = [OUTPUT, OFFSETS, STATE][self.below(3)];
        match self.below(200) {
            0 => self.send(Request::Init),
            1 | 2 => self.time_out(),
            3..6 => {
                let log = &self.cluster.replica(topic).log;
                let (committed, end) = (log.high_watermark(), log.end_offset());
                let kept = committed + self.below((end - committed + 1) as usize) as i64;
                self.cluster
                    .fail_over(topic, kept - i64::from(self.fault == Fault::UncleanElection));
            }
            6..10 => {
                let ms = self.below(3_000);
                self.cluster.clock.advance(ms as i64);
            }
            10..14 => self.cluster.replica(topic).disk.is_refusing = true,
            14..70 => {
                self.cluster.replica(topic).disk.is_refusing = false;
                self.cluster.replica(topic).replicate();
            }
            roll if !self.cluster.network.is_empty() => {
                let index = self.below(self.cluster.network.len());
                match self.cluster.network.swap_remove(index) {
                    message if roll < 73 => self.cluster.network.extend(message.lost()),
                    Message::Response(id, response) if id == self.id => self.receive(response),
                    Message::Response(..) => {}
                    message => self.cluster.deliver(message),
                }
            }
            _ => {}
        }
        self.cluster.poll();
    }
}

/// What a `read_committed` consumer gets, and the number of abort markers.
fn run(seed: u64, version: TransactionVersion, fault: Fault) -> (Vec<i64>, usize) {
    let mut run = Run {
        cluster: Cluster::new(version),
        random: SeededRandom::new(seed),
        fault,
        request: Request::Init,
        id: 0,
        producer: ProducerKey::new(-1, -1),
        sequence: 0,
        position: 0,
    };
    run.cluster.responds_early = fault == Fault::EarlyResponse;
    run.send(Request::Init);
    for _ in 0..30_000 {
        if run.position < INPUTS {
            run.step();
        }
    }
    for topic in [OUTPUT, OFFSETS, STATE] {
        run.cluster.replica(topic).disk.is_refusing = false;
    }
    for _ in 0..10 {
        run.cluster.clock.advance(11_000);
        run.cluster.settle();
    }
    (run.cluster.output.consume(IsolationLevel::ReadCommitted), run.cluster.output.aborts())
}

#[test]
fn each_input_is_in_the_output_exactly_once() {
    let mut aborts = 0;
    for seed in crate::seed::seeds(40) {
        for version in [TransactionVersion::V0, TransactionVersion::V2] {
            let (output, aborted) = run(seed, version, Fault::None);
            assert_eq!(output, (0..INPUTS).collect::<Vec<_>>(), "seed {seed}, {version:?}");
            aborts += aborted;
        }
    }
    assert!(aborts > 100, "{aborts}");
}

#[test]
fn planted_faults_are_found() {
    for fault in [Fault::EarlyResponse, Fault::UnstableFetch, Fault::UncleanElection] {
        let is_found =
            |seed| run(seed, TransactionVersion::V2, fault).0 != (0..INPUTS).collect::<Vec<_>>();
        assert!((0..100).any(is_found), "{fault:?}");
    }
}
