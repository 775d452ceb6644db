//! Prints the rate of proposals on the leader and on a follower, with three nodes in this process.
//!
//! `cargo run --release -p kafka-coordination-quorum --example proposal_rate -- NEW_DIRECTORY`

#![allow(
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    reason = "a program, which has the standard library"
)]

#[cfg(not(unix))]
fn main() {
    eprintln!("a node needs Unix or WSL");
}

#[cfg(unix)]
fn main() -> Result<(), kafka_coordination_quorum::BoxError> {
    use kafka_coordination_quorum::{
        BoxError, Config, Node, SnapshotReader, SnapshotWriter, StateMachine, bootstrap, format,
    };
    use std::collections::VecDeque;
    use std::net::TcpListener;
    use std::time::{Duration, Instant};

    const TIMEOUT: Duration = Duration::from_secs(30);

    struct Echo;

    impl StateMachine for Echo {
        fn apply(&mut self, _: i64, command: &[u8]) -> Result<Vec<u8>, BoxError> {
            Ok(command.into())
        }

        fn snapshot(&mut self, _: i64, _: &mut SnapshotWriter) -> Result<(), BoxError> {
            Ok(())
        }

        fn restore(&mut self, _: i64, _: &mut SnapshotReader) -> Result<(), BoxError> {
            Ok(())
        }
    }

    let root = std::env::args().nth(1).ok_or("usage: proposal_rate NEW_DIRECTORY")?;
    let (mut addresses, mut voters, mut nodes) = (Vec::new(), Vec::new(), Vec::new());
    for id in 0..3 {
        let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string();
        voters.push(format(format!("{root}/{id}"), "rate", id, &address)?);
        addresses.push(address);
    }
    for id in 0..3 {
        bootstrap(format!("{root}/{id}"), &voters)?;
        nodes.push(Node::start(Config::new(format!("{root}/{id}"), &addresses), Echo)?);
    }
    nodes.iter().try_for_each(|node| node.caught_up(TIMEOUT).wait())?;
    let leads = |node: &Node| node.status().leader_id == Some(node.status().local.node_id());
    for open_count in [1, 32, 250] {
        for (role, is_leader) in [("the leader", true), ("a follower", false)] {
            let node = nodes.iter().find(|it| leads(it) == is_leader).ok_or("no node leads")?;
            let propose = || node.propose("a command", TIMEOUT);
            let mut open: VecDeque<_> = (0..open_count).map(|_| propose()).collect();
            let (start, mut count) = (Instant::now(), 0);
            while let Some(oldest) = open.pop_front() {
                oldest.wait()?;
                count += 1;
                if start.elapsed() < Duration::from_secs(3) {
                    open.push_back(propose());
                }
            }
            let rate = f64::from(count) / start.elapsed().as_secs_f64();
            println!("{open_count:>3} open proposals on {role}: {rate:.0} a second");
        }
    }
    Ok(nodes.iter().try_for_each(|node| node.shut_down(TIMEOUT).wait())?)
}
