//! Quorums with slow state machines. A backlog holds up only its own node, and has a bound.

use crate::cluster::{
    Cluster, Hooked, Log, Result, SHORT, WAIT, commit, hanging_from, in_parallel, leader,
    shut_down, wait_until,
};
use crate::warnings::Warnings;
use kafka_coordination_quorum::{
    Config, Guard, GuardedStream, Node, Pending, ProposeError, Socket,
};
use std::io::{self, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// The default.
const FETCH_TIMEOUT: Duration = Duration::from_secs(2);
/// The time of a slow `apply`, of which 100 fit into that timeout.
const SLOW_MS: u64 = 20;
/// A slow node needs longer for these commands than any test waits.
const ENDLESS: usize = 10_000;

type Proposal = Pending<Result<Vec<u8>, ProposeError>>;

/// Nodes whose `apply` takes as many milliseconds as their delay says.
struct Quorum {
    nodes: Vec<Node>,
    logs: Vec<Log>,
    delays: Vec<Arc<AtomicU64>>,
    configs: Vec<Config>,
    cluster: Cluster,
}

impl Quorum {
    fn start(count: usize, configure: impl Fn(usize, &mut Config)) -> Result<Self> {
        let cluster = Cluster::new(count, count)?;
        let mut quorum = Self {
            nodes: Vec::new(),
            logs: (0..count).map(|_| Log::default()).collect(),
            delays: (0..count).map(|_| Arc::default()).collect(),
            configs: (0..count).map(|id| cluster.config(id)).collect(),
            cluster,
        };
        for id in 0..count {
            // A snapshot would spare a node its backlog.
            quorum.configs[id].records_per_snapshot = u32::MAX;
            configure(id, &mut quorum.configs[id]);
            quorum.nodes.push(quorum.start_node(id)?);
        }
        quorum.nodes.iter().try_for_each(|node| node.caught_up(WAIT).wait())?;
        Ok(quorum)
    }

    fn start_node(&self, id: usize) -> Result<Node> {
        let delay = Arc::clone(&self.delays[id]);
        let hook = move |_: &str, _| {
            thread::sleep(Duration::from_millis(delay.load(Ordering::SeqCst)));
            Ok(())
        };
        Ok(Node::start(self.configs[id].clone(), Hooked(self.logs[id].clone(), hook))?)
    }

    fn set_delay(&self, ids: impl IntoIterator<Item = usize>, ms: u64) {
        ids.into_iter().for_each(|id| self.delays[id].store(ms, Ordering::SeqCst));
    }

    fn restart(&mut self, id: usize) -> Result {
        self.nodes[id].shut_down(WAIT).wait()?;
        self.nodes[id] = self.start_node(id)?;
        Ok(())
    }

    fn epoch(&self) -> i32 {
        self.nodes.iter().map(|node| node.status().epoch).max().unwrap()
    }

    /// Returns once the log has this many commands.
    fn fill(&self, id: usize, count: usize) {
        wait_until("the log is long enough", || {
            let missing = count.saturating_sub(self.logs[id].commands().len());
            // The count of the log shows those that an election has lost.
            let _is_counted = results(propose(&self.nodes[id], "old", missing, WAIT));
            missing == 0
        });
    }

    /// Gives each node below `slow_count` an endless backlog, and restarts the leader again and again.
    fn assert_others_commit_after_each_election(mut self, slow_count: usize) -> Result {
        let count = self.nodes.len();
        // A leader that is slow would stay, and would take only what it can apply.
        for node in &self.nodes[..slow_count] {
            node.shut_down(WAIT).wait()?;
        }
        self.fill(slow_count, ENDLESS);
        self.set_delay(0..slow_count, SLOW_MS);
        for id in 0..slow_count {
            self.nodes[id] = self.start_node(id)?;
        }
        for round in 0..3 {
            let former = slow_count + leader(&self.nodes[slow_count..]);
            let other = (slow_count..count).find(|&id| id != former).unwrap();
            // The leader then prefers them as its successors.
            wait_until("the slow nodes have the whole log", || {
                let size = |id| self.cluster.log_size(id);
                let has_all = (0..slow_count).all(|id| size(id) >= size(former));
                thread::sleep(SHORT);
                has_all
            });
            let began_at = Instant::now();
            self.restart(former)?;
            // The time limit is the check. It has room for failed elections on a busy machine.
            let left = || (FETCH_TIMEOUT * 10).saturating_sub(began_at.elapsed());
            while let Err(error) = self.nodes[other].propose("new", left()).wait() {
                assert!(!left().is_zero(), "round {round}: {error}");
            }
            println!("round {round}: {:?}", began_at.elapsed());
        }
        assert!(self.logs[..slow_count].iter().all(|log| log.commands().len() < ENDLESS));
        shut_down(&self.nodes)
    }

    /// Three slow nodes that know their pace, and the index of their leader.
    fn slow(fetch_timeout: Duration) -> Result<(Self, usize)> {
        let quorum = Self::start(3, |_, config| config.fetch_timeout = fetch_timeout)?;
        quorum.set_delay(0..3, SLOW_MS);
        (0..10).try_for_each(|_| commit(&quorum.nodes[0], "first").map(drop))?;
        let id = leader(&quorum.nodes);
        Ok((quorum, id))
    }
}

fn propose(node: &Node, command: &str, count: usize, timeout: Duration) -> Vec<Proposal> {
    (0..count).map(|_| node.propose(command, timeout)).collect()
}

/// How many are applied, how many are not, and how many are unknown.
fn results(proposals: Vec<Proposal>) -> [usize; 3] {
    let mut counts = [0; 3];
    for proposal in proposals {
        match proposal.wait() {
            Ok(_) => counts[0] += 1,
            Err(ProposeError::NotApplied(_)) => counts[1] += 1,
            Err(_) => counts[2] += 1,
        }
    }
    counts
}

fn count_of(log: &Log, command: &str) -> usize {
    log.commands().iter().filter(|it| *it == command).count()
}

#[test]
fn a_slow_voter_that_wins_each_election_holds_up_no_healthy_majority() -> Result {
    let warnings = Warnings::from_now();
    // With this timeout, it is the first candidate even if it waits.
    let shorten = |id, config: &mut Config| {
        config.fetch_timeout = if id == 0 { FETCH_TIMEOUT / 4 } else { FETCH_TIMEOUT };
    };
    Quorum::start(3, shorten)?.assert_others_commit_after_each_election(1)?;
    assert!(warnings.count(&["this new leader resigns"]) > 0);
    Ok(())
}

/// A leader that resigns prefers the lowest ids.
#[test]
fn two_slow_voters_of_five_do_not_take_turns() -> Result {
    Quorum::start(5, |_, _| {})?.assert_others_commit_after_each_election(2)
}

#[test]
fn voters_that_all_have_a_backlog_commit_once_they_have_caught_up() -> Result {
    const COUNT: usize = 300;
    in_parallel([1, 2, 3, 5], |count| {
        let mut quorum = Quorum::start(count, |_, _| {})?;
        quorum.fill(0, COUNT);
        shut_down(&quorum.nodes)?;
        quorum.set_delay(0..count, SLOW_MS);
        quorum.nodes = in_parallel(0..count, |id| quorum.start_node(id))?;
        for (node, log) in quorum.nodes.iter().zip(&quorum.logs) {
            commit(node, "new")?;
            assert!(count_of(log, "old") >= COUNT);
        }
        shut_down(&quorum.nodes)
    })?;
    Ok(())
}

#[test]
fn a_voter_with_a_backlog_that_has_become_the_only_one_stays_in_office() -> Result {
    let quorum = Quorum::start(2, |_, _| {})?;
    let former = leader(&quorum.nodes);
    let last = 1 - former;
    quorum.set_delay([last], SLOW_MS);
    quorum.fill(former, ENDLESS);
    quorum.nodes[former].remove_voter(&quorum.cluster.nodes[former], WAIT).wait()?;
    let last_id = Some(last.try_into()?);
    wait_until("the last voter leads", || quorum.nodes[former].status().leader_id == last_id);
    let epoch = quorum.epoch();
    thread::sleep(FETCH_TIMEOUT * 3);
    assert_eq!(quorum.epoch(), epoch);
    quorum.set_delay([last], 0);
    commit(&quorum.nodes[last], "new")?;
    shut_down(&quorum.nodes)
}

#[test]
fn a_new_leader_without_a_backlog_waits_for_a_follower_that_copies_its_log() -> Result {
    /// Each request waits a tenth of the fetch timeout.
    struct SlowLink(Socket);

    impl Read for SlowLink {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            self.0.read(buffer)
        }
    }

    impl Write for SlowLink {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            thread::sleep(FETCH_TIMEOUT / 5);
            Ok(())
        }
    }

    struct SlowLinks;

    impl Guard for SlowLinks {
        fn connect(&self, _: &str, socket: Socket) -> io::Result<Box<dyn GuardedStream>> {
            Ok(Box::new(SlowLink(socket)))
        }

        fn accept(&self, socket: Socket) -> io::Result<Box<dyn GuardedStream>> {
            Ok(Box::new(socket))
        }
    }

    let mut quorum = Quorum::start(3, |_, config| config.fetch_timeout = FETCH_TIMEOUT * 2)?;
    shut_down(&quorum.nodes[2..])?;
    // Each of these takes a fetch of its own.
    (0..15).try_for_each(|_| commit(&quorum.nodes[0], &"x".repeat(600 << 10)).map(drop))?;
    shut_down(&quorum.nodes)?;
    let size = quorum.cluster.log_size(2);
    quorum.configs[2].set_guard(SlowLinks);
    quorum.nodes = vec![quorum.start_node(0)?, quorum.start_node(2)?];
    wait_until("the follower has begun", || quorum.cluster.log_size(2) > size);
    let epoch = quorum.epoch();
    commit(&quorum.nodes[0], "new")?;
    assert_eq!(quorum.epoch(), epoch);
    shut_down(&quorum.nodes)
}

#[test]
fn load_starts_no_election_and_starves_no_node() -> Result {
    // A busy machine must not start an election either.
    let (quorum, id) = Quorum::slow(FETCH_TIMEOUT * 2)?;
    let epoch = quorum.epoch();
    let names = ["a", "b", "c"];
    let proposals = quorum.nodes.iter().zip(names);
    let proposals = proposals.flat_map(|(node, name)| propose(node, name, 1_000, WAIT)).collect();
    // These take two fetch timeouts.
    wait_until("the leader is at work", || quorum.logs[id].commands().len() > 400);
    let counts = names.map(|name| count_of(&quorum.logs[id], name));
    assert!(counts.iter().all(|&count| count >= 40), "{counts:?}");
    quorum.set_delay(0..3, 0);
    assert_eq!(results(proposals), [3_000, 0, 0]);
    assert_eq!(quorum.epoch(), epoch);
    shut_down(&quorum.nodes)
}

#[test]
fn proposals_that_time_out_leave_a_bounded_backlog_and_are_mostly_not_applied() -> Result {
    let (quorum, id) = Quorum::slow(FETCH_TIMEOUT)?;
    let names = ["a", "b", "c"];
    let counts = in_parallel(quorum.nodes.iter().zip(names), |(node, name)| {
        let mut proposals = Vec::new();
        for _ in 0..50 {
            proposals.extend(propose(node, name, 40, FETCH_TIMEOUT / 4));
            thread::sleep(Duration::from_millis(100));
        }
        Ok(results(proposals))
    })?;
    let applied_count = quorum.logs[id].commands().len();
    quorum.set_delay(0..3, 0);
    commit(&quorum.nodes[id], "last")?;
    // Each node has at most an eighth of the 100 commands that fit into a fetch timeout.
    let backlog = quorum.logs[id].commands().len() - applied_count - 1;
    assert!(backlog <= 3 * 13, "{backlog}");
    for ([applied, not_applied, unknown], name) in counts.into_iter().zip(names) {
        println!("{name}: {applied} applied, {not_applied} not applied, {unknown} unknown");
        assert!(not_applied > 2 * unknown, "{name}: {not_applied} against {unknown}");
        assert!((applied..=applied + unknown).contains(&count_of(&quorum.logs[id], name)));
    }
    shut_down(&quorum.nodes)
}

#[test]
fn a_leader_takes_no_command_while_its_backlog_is_full() -> Result {
    let quorum = Quorum::start(3, |_, config| config.fetch_timeout = FETCH_TIMEOUT * 2)?;
    let id = leader(&quorum.nodes);
    // The leader takes these at once, since it has been fast.
    quorum.fill(id, 1_000);
    // They need fifteen fetch timeouts, and four fill the backlog.
    quorum.set_delay([id], 3 * SLOW_MS);
    let burst = propose(&quorum.nodes[id], "burst", 1_000, WAIT);
    wait_until("the leader knows its pace", || count_of(&quorum.logs[id], "burst") > 20);
    let follower = &quorum.nodes[(id + 1) % 3];
    let [applied, ..] = results(propose(follower, "late", 100, FETCH_TIMEOUT / 2));
    assert_eq!(applied, 0);
    quorum.set_delay([id], 0);
    assert_eq!(results(burst), [1_000, 0, 0]);
    commit(follower, "last")?;
    assert_eq!(count_of(&quorum.logs[id], "late"), 0);
    shut_down(&quorum.nodes)
}

/// The shares of more than eight busy nodes are such a backlog. If the leader refused commands then,
/// the nodes that it has just served would always be the first to return, and the others would starve.
#[test]
fn a_leader_takes_commands_while_its_backlog_needs_two_fetch_timeouts() -> Result {
    let quorum = Quorum::start(3, |_, config| config.fetch_timeout = FETCH_TIMEOUT * 4)?;
    let id = leader(&quorum.nodes);
    // The leader takes the burst at once, since it has been fast.
    quorum.fill(id, 1_000);
    quorum.set_delay([id], 4 * SLOW_MS);
    let burst = propose(&quorum.nodes[id], "burst", 200, WAIT);
    wait_until("the leader knows its pace", || count_of(&quorum.logs[id], "burst") > 20);
    let follower = &quorum.nodes[(id + 1) % 3];
    assert_eq!(results(propose(follower, "late", 1, FETCH_TIMEOUT)), [0, 0, 1]);
    quorum.set_delay([id], 0);
    assert_eq!(results(burst), [200, 0, 0]);
    commit(follower, "last")?;
    assert_eq!(count_of(&quorum.logs[id], "late"), 1);
    shut_down(&quorum.nodes)
}

#[test]
fn a_leader_that_commits_nothing_takes_only_so_many_of_its_own_proposals() -> Result {
    const LIMIT: usize = 10;
    let cluster = Cluster::new(2, 1)?;
    let mut config = cluster.config(0);
    config.max_open_proposals = LIMIT;
    config.fetch_timeout = FETCH_TIMEOUT * 30;
    let log = Log::default();
    let first = Node::start(config, log.clone())?;
    let (release, state) = hanging_from(0);
    let second = Node::start(cluster.config(1), state)?;
    first.add_voter(&cluster.nodes[1], WAIT).wait()?;
    commit(&first, "first")?;
    wait_until("the follower hangs", || second.status().stalled > FETCH_TIMEOUT / 4);
    for _ in 0..20 {
        assert_eq!(results(propose(&first, "a", LIMIT, Duration::from_millis(30)))[0], 0);
    }
    drop(release);
    commit(&first, "last")?;
    assert!((1..=LIMIT).contains(&count_of(&log, "a")), "{:?}", log.commands());
    shut_down(&[first, second])
}
