//! The code of `docs/modules/kraft.md`. `tests/house.rs` compares it with that page.

mod host;

use crate::cluster::{Cluster, Result, free_address, shut_down};
use kafka_coordination_quorum::{DynamicVoter, bootstrap, format};

#[tokio::test]
async fn the_host_of_the_guide_writes_and_reads_on_a_follower_and_after_a_restart() -> Result {
    let cluster = Cluster::new(2, 1)?;
    let (leader, log) = cluster.start(0)?;
    let directory = cluster.directory(1);
    for _ in 0..2 {
        assert_eq!(host::run(&directory.to_string_lossy(), &cluster.addresses).await?, 1);
    }
    assert_eq!(log.commands(), ["orders"; 2]);
    shut_down(&[leader])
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
    assert_eq!(host::run(directory, &[address]).await?, 1);
    Ok(())
}
