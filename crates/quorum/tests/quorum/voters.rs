//! Changes of the voters and of their addresses.

use crate::cluster::{
    Cluster, Log, Result, SHORT, WAIT, commit, free_address, leader, shut_down, wait_until,
};
use kafka_coordination_quorum::{Config, ErrorKind, Node};

#[test]
fn a_change_works_on_any_node_and_can_be_repeated() -> Result {
    let cluster = Cluster::new(3, 1)?;
    // The config of the new node lacks the later leader, which is that node itself.
    let config = Config::new(cluster.directory(1), &cluster.addresses[..1]);
    let nodes = [cluster.start(0)?.0, Node::start(config, Log::default())?];
    let only = nodes[1].remove_voter(&cluster.nodes[0], WAIT).wait();
    assert_eq!(only.unwrap_err().kind(), ErrorKind::Rejected);
    let absent = nodes[1].add_voter(&cluster.nodes[2], SHORT).wait();
    assert_eq!(absent.unwrap_err().kind(), ErrorKind::TimedOut);
    for _ in 0..2 {
        nodes[1].add_voter(&cluster.nodes[1], WAIT).wait()?;
    }
    for node in &nodes {
        node.remove_voter(&cluster.nodes[0], WAIT).wait()?;
    }
    commit(&nodes[0], "a")?;
    assert_eq!(nodes[0].status().voters, cluster.nodes[1..2]);
    assert_eq!(leader(&nodes), 1);

    nodes[0].add_voter(&cluster.nodes[0], WAIT).wait()?;
    // A node with another directory is not that voter.
    let stranger = cluster.nodes[2].to_string().replacen('2', "0", 1).parse()?;
    for change in [nodes[1].add_voter(&stranger, WAIT), nodes[1].remove_voter(&stranger, WAIT)] {
        assert_eq!(change.wait().unwrap_err().kind(), ErrorKind::Rejected);
    }
    shut_down(&nodes)
}

#[test]
fn a_change_does_not_reach_a_quorum_with_another_cluster_id() -> Result {
    let (own, other) = (Cluster::new(1, 0)?, Cluster::new(2, 2)?);
    let (others, _) = other.start_all()?;
    let node = Node::start(Config::new(own.directory(0), &other.addresses), Log::default())?;
    wait_until("the change has tried the other quorum", || {
        let error = node.remove_voter(&other.nodes[1], SHORT).wait().unwrap_err();
        error.to_string().contains("another cluster")
    });
    assert!(others.iter().all(|it| it.status().voters == other.nodes));
    shut_down(&[node])?;
    shut_down(&others)
}

#[test]
fn a_voter_moves_to_the_address_in_its_file_identity() -> Result {
    for count in [1, 3] {
        let mut cluster = Cluster::new(count, count)?;
        let (mut nodes, _) = cluster.start_all()?;
        let (id, address) = (leader(&nodes), free_address());
        nodes[id].shut_down(WAIT).wait()?;
        cluster.edit_address(id, &cluster.addresses[id], &address)?;
        cluster.addresses[id].clone_from(&address);
        nodes[id] = cluster.start(id)?.0;
        wait_until("all nodes have the new address", || {
            nodes.iter().all(|node| node.status().voters[id].to_string().contains(&address))
        });
        commit(&nodes[id], "a")?;
        shut_down(&nodes)?;
    }
    Ok(())
}
