//! Measures `kraft::Replica` beside raft-rs: three voters in one thread, with logs in memory and
//! messages as values. `benches/README.md` has the results.

mod kraft;
mod raft_rs;
mod store;

use bytes::Bytes;
use kraft::KRaft;
use raft_rs::RaftRs;

/// The interval of raft-rs's heartbeats, and the longest wait of a replica's fetch.
const HEARTBEAT_MS: i64 = 500;
const VOTERS: usize = 3;
const RECORD: Bytes = Bytes::from_static(&[7; 100]);

/// What a quorum has done since its start.
#[derive(Debug, Default)]
struct Counts {
    /// The bytes of the records that each node has applied.
    applied_bytes: Vec<usize>,
    proposed_bytes: usize,
    messages: usize,
}

/// A quorum whose first node leads. A node beyond the [`VOTERS`] replicates, and does not vote.
trait Quorum {
    /// With `has_slow_flush` a flush ends in the next step. Otherwise it ends at once.
    fn start(nodes: usize, has_slow_flush: bool) -> Self
    where
        Self: Sized;
    fn propose(&mut self, records: usize);
    /// Asks the leader to make the last node a voter, or no voter.
    fn change_last_node(&mut self, is_voter: bool);
    /// Delivers the messages and flushes of the previous step. Returns whether there were any.
    fn step(&mut self) -> bool;
    /// Lets [`HEARTBEAT_MS`] pass.
    fn tick(&mut self);
    /// The number of voters that each node knows.
    fn voter_counts(&self) -> impl Iterator<Item = usize>;
    fn counts(&self) -> &Counts;

    /// Runs until no message is left, and checks that each node has applied each record.
    fn settle(&mut self) {
        while self.step() {}
        let Counts { applied_bytes, proposed_bytes, .. } = self.counts();
        assert!(applied_bytes.iter().all(|bytes| bytes == proposed_bytes), "{:?}", self.counts());
    }
}

#[derive(Clone, Copy)]
enum Case {
    Records(usize),
    IdleSecond,
    VoterChange,
}

/// Each case, with the number of operations in one round.
const CASES: [(&str, Case, u32); 4] = [
    ("one record of 100 bytes, until all three have applied it", Case::Records(1), 10_000),
    ("100 such records together", Case::Records(100), 1_000),
    ("an idle second", Case::IdleSecond, 10_000),
    ("a voter is added and removed", Case::VoterChange, 1_000),
];

impl Case {
    fn start<Q: Quorum>(self) -> Q {
        Q::start(VOTERS + usize::from(matches!(self, Self::VoterChange)), false)
    }

    fn run(self, quorum: &mut impl Quorum) {
        match self {
            Self::Records(count) => {
                quorum.propose(count);
                quorum.settle();
            }
            Self::IdleSecond => {
                for _ in 0..1_000 / HEARTBEAT_MS {
                    quorum.tick();
                    quorum.settle();
                }
            }
            Self::VoterChange => {
                for is_voter in [true, false] {
                    quorum.change_last_node(is_voter);
                    quorum.settle();
                    assert!(quorum.voter_counts().all(|it| it == VOTERS + usize::from(is_voter)));
                }
            }
        }
    }
}

#[cfg(feature = "allocations")]
const UNIT: &str = "allocations";
#[cfg(not(feature = "allocations"))]
const UNIT: &str = "µs";

#[cfg(feature = "allocations")]
#[allow(clippy::cast_precision_loss, reason = "the counts are small")]
fn cost(run: impl FnOnce()) -> f64 {
    allocation_counter::measure(run).count_total as f64
}

#[cfg(not(feature = "allocations"))]
fn cost(run: impl FnOnce()) -> f64 {
    let start = cpu_time::ThreadTime::now();
    run();
    start.elapsed().as_secs_f64() * 1e6
}

/// The cost and the messages of one operation, on a new quorum after a warm-up.
fn round<Q: Quorum>(case: Case, operations: u32) -> (f64, usize) {
    let mut quorum: Q = case.start();
    (0..operations / 10).for_each(|_| case.run(&mut quorum));
    let messages_before = quorum.counts().messages;
    let total = cost(|| (0..operations).for_each(|_| case.run(&mut quorum)));
    let messages = quorum.counts().messages - messages_before;
    (total / f64::from(operations), messages / operations as usize)
}

fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<_> = values.collect();
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Formats with two significant digits.
fn two_digits(number: f64) -> String {
    let rounded: f64 = format!("{number:.1e}").parse().expect("a number");
    let decimals = [10.0, 1.0, 0.1].into_iter().filter(|&limit| rounded < limit).count();
    format!("{rounded:.decimals$}")
}

/// The steps until the leader has applied a record: in an idle quorum, and right after a commit.
fn commit_latencies<Q: Quorum>() -> [usize; 2] {
    let mut quorum = Q::start(VOTERS, true);
    let latencies = [(); 2].map(|()| {
        quorum.propose(1);
        let mut steps = 0;
        while quorum.counts().applied_bytes[0] < quorum.counts().proposed_bytes {
            assert!(quorum.step(), "the record is not committed");
            steps += 1;
        }
        steps
    });
    quorum.settle();
    latencies
}

fn main() {
    let count: usize = std::env::args().nth(1).map_or(21, |it| it.parse().expect("the rounds"));
    println!("| operation | `kraft`, {UNIT} | raft-rs, {UNIT} | ratio | messages of each |");
    println!("| --- | --- | --- | --- | --- |");
    for (name, case, operations) in CASES {
        let both = |_| (round::<KRaft>(case, operations), round::<RaftRs>(case, operations));
        let rounds: Vec<_> = (0..count).map(both).collect();
        let ours = median(rounds.iter().map(|(ours, _)| ours.0));
        let theirs = median(rounds.iter().map(|(_, theirs)| theirs.0));
        let ratio = median(rounds.iter().map(|(ours, theirs)| ours.0 / theirs.0));
        let ((_, our_messages), (_, their_messages)) = rounds[0];
        let [ours, theirs, ratio] = [ours, theirs, ratio].map(two_digits);
        println!("| {name} | {ours} | {theirs} | {ratio}× | {our_messages}, {their_messages} |");
    }
    let (ours, theirs) = (commit_latencies::<KRaft>(), commit_latencies::<RaftRs>());
    println!("\nWith 1 ms for a hop and for a flush, a commit takes:");
    println!("in an idle quorum {} ms, and with raft-rs {} ms", ours[0], theirs[0]);
    println!("right after another one {} ms, and with raft-rs {} ms", ours[1], theirs[1]);
}
