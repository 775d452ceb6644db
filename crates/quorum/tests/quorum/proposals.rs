//! Proposals on the leader, on a follower and on an observer, and their limits.

use crate::cluster::{
    Cluster, Log, Result, SHORT, WAIT, commit, leader, not_applied, shut_down, unknown,
};
use kafka_coordination_quorum::{ErrorKind, Node, ProposeError};
use std::time::Duration;

#[test]
fn each_node_responds_once_its_own_state_has_the_command() -> Result {
    let cluster = Cluster::new(3, 2)?;
    let (nodes, logs) = cluster.start_all()?;
    for (id, (node, log)) in nodes.iter().zip(&logs).enumerate() {
        let largest = "x".repeat(1 << 20);
        let mut commands: Vec<_> = (0..1_200).map(|index| format!("{id}-{index}")).collect();
        commands.splice(5..5, [String::new(), largest.clone(), largest]);
        let pending: Vec<_> = commands.iter().map(|it| node.propose(&**it, WAIT)).collect();
        let mut count = 0;
        for (command, pending) in commands.iter().zip(pending) {
            // A slow machine can cause an election.
            let response = match pending.wait() {
                Err(ProposeError::Unknown(_)) => continue,
                result => result?,
            };
            assert!(log.command_of(&response).as_ref() == Some(command), "node {id}");
            count += 1;
        }
        assert!(count > 0, "node {id} has no response");
    }
    shut_down(&nodes)
}

#[test]
fn a_command_that_no_leader_takes_is_never_applied() -> Result {
    let cluster = Cluster::new(2, 2)?;
    let mut config = cluster.config(0);
    config.max_open_proposals = 2;
    let log = Log::default();
    let node = Node::start(config, log.clone())?;
    let error = node.propose("late", SHORT).wait().unwrap_err();
    assert!(error.to_string().contains("the command is not applied"), "{error}");
    assert_eq!(not_applied(Err(error)), ErrorKind::TimedOut);
    assert_eq!(node.caught_up(SHORT).wait().unwrap_err().kind(), ErrorKind::TimedOut);
    let too_large = node.propose(vec![0; (1 << 20) + 1], Duration::MAX);
    assert_eq!(not_applied(too_large.wait()), ErrorKind::InvalidInput);

    drop(node.propose("dropped", Duration::MAX));
    let waiting = node.propose("waiting", Duration::MAX);
    assert_eq!(not_applied(node.propose("busy", Duration::MAX).wait()), ErrorKind::Busy);
    let (other, _) = cluster.start(1)?;
    waiting.wait()?;
    assert_eq!(not_applied(node.propose("no time", Duration::ZERO).wait()), ErrorKind::TimedOut);
    commit(&node, "last")?;
    let mut commands = log.commands();
    commands.dedup();
    assert_eq!(commands, ["dropped", "waiting", "last"]);
    shut_down(&[node, other])
}

#[test]
fn a_command_that_a_leader_without_a_quorum_has_taken_is_unknown() -> Result {
    let cluster = Cluster::new(2, 2)?;
    let (nodes, _) = cluster.start_all()?;
    let leader = leader(&nodes);
    nodes[1 - leader].shut_down(WAIT).wait()?;
    // The leader resigns after three seconds, which a slow machine can have taken by now.
    let result = nodes[leader].propose("a", Duration::from_secs(1)).wait();
    if nodes[leader].status().leader_id.is_some() {
        assert_eq!(unknown(result), ErrorKind::TimedOut);
    } else {
        result.unwrap_err();
    }
    shut_down(&nodes)
}
