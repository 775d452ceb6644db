//! Peers whose names are slow to look up, or cannot be.

#[path = "../../../../tests/support/events.rs"]
mod events;
// On macOS, loopback has only one address.
#[cfg(not(target_os = "macos"))]
mod several_addresses;

use crate::args::Args;
use crate::load::writer::LoadRun;
use crate::lookup::resolve;
use crate::lookup::tests::{supply, supply_slowly};
use crate::node::{Input, Node};
use crate::server;
use crate::watchdog::Watchdog;
use kafka_coordination::kraft::format::Address;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::net::TcpListener;
use tokio::runtime::Builder;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

/// Starts a node in a new directory under `parent`. Awaiting the result stops it.
fn start(
    id: i32,
    parent: &Path,
    args: Args,
    listener: TcpListener,
) -> impl Future<Output = ()> + use<> {
    let data_dir = Some(parent.join(id.to_string()));
    let args = Args { id: Some(id), data_dir, cluster_id: Some("cluster".into()), ..args };
    let (inputs, receiver) = mpsc::channel(16);
    let address = listener.local_addr().unwrap();
    crate::node::format(&Args { listen: address.to_string(), ..args.clone() }).unwrap();
    let node = Node::start(&args, address, inputs.clone(), Watchdog::spawn()).unwrap();
    tokio::spawn(server::run(vec![listener], 100, inputs.clone()));
    let node = spawn_blocking(move || node.run(receiver));
    async move {
        inputs.send(Input::ShutDown).await.unwrap();
        node.await.unwrap().unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quorum_commits_with_lookups_of_five_seconds() {
    let parent = std::env::temp_dir().join(format!("controller-lookups-{}", std::process::id()));
    let (mut listeners, mut voters) = (Vec::new(), Vec::new());
    for id in [1, 2] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let name = format!("voter-{id}.test");
        supply_slowly(&name);
        voters.push(format!("{id}@{name}:{}", listener.local_addr().unwrap().port()));
        listeners.push((id, listener));
    }
    let (mut nodes, mut addresses) = (Vec::new(), Vec::<Address>::new());
    for (id, listener) in listeners {
        let voters = voters.join(",").parse().unwrap();
        let args = Args { voters, accepts_load: true, ..Args::default() };
        addresses.push(listener.local_addr().unwrap().to_string().parse().unwrap());
        nodes.push(start(id, &parent, args, listener));
    }
    // The client too has to look the leader up.
    let load = LoadRun::start(addresses, 0, 1);
    let deadline = Instant::now() + Duration::from_secs(90);
    while load.acknowledged() == 0 && Instant::now() < deadline {
        sleep(Duration::from_millis(20)).await;
    }
    let acknowledged = load.acknowledged();
    load.stop().await;
    for stop in nodes {
        stop.await;
    }
    std::fs::remove_dir_all(parent).unwrap();
    assert!(acknowledged > 0);
}

#[test]
fn a_lookup_that_fails_or_outlasts_its_request_is_named_at_a_bounded_rate() {
    supply("unknown.test", || Err(io::Error::other("no such name")));
    supply("silent.test", || {
        loop {
            std::thread::park();
        }
    });
    let runtime = Builder::new_current_thread().enable_time().build().unwrap();
    let start = Instant::now();
    let warnings = events::events(|| {
        runtime.block_on(async {
            for _ in 0..3 {
                resolve("unknown.test", 1).await.unwrap_err();
                timeout(Duration::from_millis(150), resolve("silent.test", 1)).await.unwrap_err();
            }
        });
    });
    let intervals = 1 + start.elapsed().as_secs() / 10;
    for fields in
        [r#"name="unknown.test" problem="no such name""#, r#"name="silent.test" problem="it has"#]
    {
        let count =
            warnings.iter().filter(|it| it.starts_with("WARN") && it.contains(fields)).count();
        assert!((1..=intervals).contains(&(count as u64)), "{warnings:?}");
    }
}
