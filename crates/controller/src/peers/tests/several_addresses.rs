//! Nodes and clients behind a name of whose addresses only one is the leader's.

#[path = "../../../../../tests/support/silent.rs"]
mod silent;

use super::*;
use crate::lookup::tests::supply_rotating;
use crate::{load, status};
use kafka_coordination::kraft::format::InitialQuorum;

/// Runs the only voter at 127.0.0.1 and an observer at 127.0.0.2, with one name and one port.
/// 127.0.0.3 is silent, and 127.0.0.4 accepts and never responds.
async fn assert_leader_is_found(name: &str, wrong: &[u8]) {
    let parent = std::env::temp_dir().join(format!("controller-{name}-{}", std::process::id()));
    let leader = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = leader.local_addr().unwrap().port();
    let observer = TcpListener::bind(("127.0.0.2", port)).await.unwrap();
    let _silent = silent::bind(("127.0.0.3", port));
    let _hung = TcpListener::bind(("127.0.0.4", port)).await.unwrap();
    let address = |host: &str| Address { host: host.into(), port };
    // In one process, a client would otherwise share what the observer has learned.
    let clients_name = format!("client.{name}");
    supply_rotating(name, wrong);
    supply_rotating(&clients_name, wrong);

    let voter = Args { initial_quorum: InitialQuorum::Standalone, ..Args::default() };
    let mut nodes = Vec::new();
    for (id, listener, args) in [(1, leader, voter), (2, observer, Args::default())] {
        let args = Args {
            advertised: Some(address(name)),
            bootstrap: format!("{name}:{port}").parse().unwrap(),
            ..args
        };
        nodes.push(start(id, &parent, args, listener));
    }
    let joins = timeout(Duration::from_secs(45), async {
        while load::leader(&[address("127.0.0.2")]).await.is_none() {
            sleep(Duration::from_millis(100)).await;
        }
    });
    let for_client = address(&clients_name);
    let (joined, cluster, quorum) =
        tokio::join!(joins, load::describe_cluster(&for_client), status::describe(&for_client));
    for stop in nodes {
        stop.await;
    }
    std::fs::remove_dir_all(parent).unwrap();
    joined.unwrap();
    assert_eq!(*cluster.unwrap().controller_id, 1);
    assert_eq!(status::partition(&quorum.unwrap()).unwrap().error_code, 0);
}

#[tokio::test]
async fn a_node_and_a_client_pass_a_silent_address_and_one_that_never_responds() {
    assert_leader_is_found("unreachable.test", &[3, 4]).await;
}

#[tokio::test]
async fn a_node_leaves_its_own_address_and_a_client_passes_it() {
    assert_leader_is_found("all.test", &[2]).await;
}
