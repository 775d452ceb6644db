//! The client of a tool that is no node.

use crate::cluster::{
    Cluster, Result, commit, leader, not_applied, shut_down, unknown, wait_until,
};
use crate::peers::{Peer, connect, exchange, read_frame, write_frame};
use kafka_coordination_quorum::{Client, DynamicVoter, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

#[test]
fn a_client_that_knows_only_an_observer_sends_commands_and_changes_the_voters() -> Result {
    let cluster = Cluster::new(2, 1)?;
    let (nodes, logs) = cluster.start_all()?;
    let client = Client::new(&cluster.addresses[1..])?;
    let response = client.send(b"a")?;
    assert_eq!(logs[0].command_of(&response).unwrap(), "a");
    assert_eq!(client.describe()?, (0, cluster.nodes[..1].to_vec()));
    assert_eq!(client.remove_voter(&cluster.nodes[0]).unwrap_err().kind(), ErrorKind::Rejected);

    // Each change can be repeated.
    (0..2).try_for_each(|_| client.add_voter(&cluster.nodes[1]))?;
    assert_eq!(client.describe()?.1, cluster.nodes);
    let (place, directory_id) = (&cluster.addresses[1], cluster.nodes[0].directory_id());
    let other: DynamicVoter = format!("1@{place}:{directory_id}").parse()?;
    assert_eq!(client.add_voter(&other).unwrap_err().kind(), ErrorKind::Rejected);
    let mistyped: DynamicVoter = format!("9@{place}:{directory_id}").parse()?;
    assert_eq!(client.remove_voter(&mistyped).unwrap_err().kind(), ErrorKind::Rejected);
    (0..2).try_for_each(|_| client.remove_voter(&cluster.nodes[0]))?;
    wait_until("the last voter leads", || leader(&nodes) == 1);
    assert_eq!(client.describe()?, (1, cluster.nodes[1..].to_vec()));
    shut_down(&nodes)
}

#[test]
fn a_client_refuses_an_invalid_list_and_a_command_that_is_too_large() -> Result {
    for nodes in [&[][..], &["no port"], &["a:1 b:2"]] {
        assert_eq!(Client::new(nodes).unwrap_err().kind(), ErrorKind::InvalidInput, "{nodes:?}");
    }
    let cluster = Cluster::new(1, 1)?;
    let (node, log) = cluster.start(0)?;
    let client = Client::new(&cluster.addresses)?;
    let command = vec![b'x'; (1 << 20) - 1];
    assert_eq!(not_applied(client.send(&command)), ErrorKind::InvalidInput);
    client.send(&command[1..])?;
    assert_eq!(log.commands().len(), 1);
    shut_down(&[node])
}

#[test]
fn a_command_whose_response_is_lost_is_unknown_and_is_not_sent_again() -> Result {
    let cluster = Cluster::new(2, 1)?;
    let (node, log) = cluster.start(0)?;
    commit(&node, "first")?;
    let (target, count) = (cluster.addresses[0].clone(), Arc::new(AtomicUsize::new(0)));
    let counted = Arc::clone(&count);
    let _relay = Peer::new(&cluster.addresses[1], move |socket| {
        let upstream = connect(&target)?;
        loop {
            let request = read_frame(&socket)?;
            let response = exchange(&upstream, &request)?;
            if request == b"\xff\xffa" {
                counted.fetch_add(1, Ordering::SeqCst);
                return Ok(());
            }
            write_frame(&socket, &response)?;
        }
    })?;
    unknown(Client::new(&cluster.addresses[1..])?.send(b"a"));
    assert_eq!(count.load(Ordering::SeqCst), 1);
    assert_eq!(log.commands().last().unwrap(), "a");
    shut_down(&[node])
}
