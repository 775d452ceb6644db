//! The code of `docs/modules/kraft.md`. `tests/house.rs` compares it with that page.

#[path = "../../examples/mutual_tls/host.rs"]
mod host;

use crate::cluster::{Cluster, Result, WAIT, commit, free_address, in_parallel, shut_down};
use crate::mutual_tls::{LAST_STEP, set_guard};
use host::Topics;
use kafka_coordination_quorum::{Config, DynamicVoter, Node, bootstrap, copy_state, format};

#[tokio::test]
async fn the_host_of_the_guide_writes_and_reads_on_each_node_and_after_a_restart() -> Result {
    let cluster = Cluster::unformatted(3)?;
    let start = |id: usize| {
        let mut config = cluster.config(id);
        set_guard(&mut config, LAST_STEP)?;
        host::start(config, id.try_into()?, &cluster.addresses[id])
    };
    let (nodes, _): (Vec<_>, Vec<_>) = in_parallel(0..3, start)?.into_iter().unzip();
    commit(&nodes[0], "orders")?;
    for node in &nodes {
        // A slow machine can cause an election.
        let responses = [host::create(node, "orders").await, host::create(node, "orders").await];
        assert!(responses.contains(&"exists".into()), "{responses:?}");
    }
    shut_down(&nodes)?;
    let (nodes, states): (Vec<_>, Vec<_>) = in_parallel(0..3, start)?.into_iter().unzip();
    for topics in states {
        assert_eq!(Vec::from_iter(&*topics.0.lock().unwrap()), [b"orders"]);
    }
    shut_down(&nodes)
}

#[test]
fn the_state_of_the_guide_survives_a_snapshot() -> Result {
    let mut source = Topics::default();
    source.0.lock().unwrap().insert("orders".into());
    let mut target = Topics::default();
    target.0.lock().unwrap().insert("stale".into());
    copy_state(&mut source, &mut target, 1)?;
    assert_eq!(*source.0.lock().unwrap(), *target.0.lock().unwrap());
    Ok(())
}

#[tokio::test]
async fn the_setup_of_the_guide_gives_a_quorum() -> Result {
    let cluster = Cluster::new(0, 0)?;
    let (path, address) = (cluster.directory(0), free_address());
    let (directory, cluster_id, node_id) = (&*path.to_string_lossy(), "guide", 1);
    // On each node. It prints a line such as `1@10.0.0.1:9093:E7dZ5WDyQpO0vAb5wOgXbw`.
    let line = format(directory, cluster_id, node_id, &address)?.to_string();
    println!("{line}");
    let lines = [line];
    // On each of the first voters, with the lines of all of them.
    let voters = lines.iter().map(|line| line.parse());
    bootstrap(directory, &voters.collect::<Result<Vec<DynamicVoter>, _>>()?)?;
    let node = Node::start(Config::new(directory, [address]), Topics::default())?;
    node.caught_up(WAIT).await?;
    assert_eq!(host::create(&node, "orders").await, "created");
    shut_down(&[node])
}
