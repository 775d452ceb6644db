//! Follows the metadata log of running Kafka controllers, and prints each change of the cluster.
//!
//! `cargo run --example observer --features cluster,wire -- CLUSTER_ID HOST:PORT[,HOST:PORT...]`
//!
//! It keeps nothing on disk: each start fetches the latest snapshot and the log after it. A copy needs
//! `crates/quorum/src/net/route.rs` and the crate `tracing`.

#[allow(clippy::std_instead_of_alloc, clippy::std_instead_of_core, reason = "part of a program")]
#[path = "../crates/quorum/src/net/route.rs"]
mod route;

use bytes::Bytes;
use kafka_coordination::kraft::format::Address;
use kafka_coordination::kraft::log::{ControlLog, LogIndex, SnapshotReader, encode_log_batch};
use kafka_coordination::kraft::message::{LogBatch, Node, Request, Response};
use kafka_coordination::kraft::voters::{DirectoryId, Endpoints, ListenerName, VoterSet};
use kafka_coordination::kraft::{QuorumConfig, Replica, ReplicaConfig, ReplicaEffect, Storage};
use kafka_coordination::metadata::{ImageUpdate, MetadataLoader};
use kafka_coordination::wire::kraft::{PeerVersions, RequestSender, decode_answer, encode_request};
use kafka_coordination::{Clock, ErrorCode, SeededRandom, SystemClock};
use route::{Route, is_rejection, routes};
use std::io::{Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Instant;

type BoxError = Box<dyn core::error::Error>;

const SOCKET_TIMEOUT: core::time::Duration = core::time::Duration::from_secs(2);

fn main() -> Result<(), BoxError> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [cluster_id, controllers] = arguments.as_slice() else {
        return Err("usage: observer CLUSTER_ID HOST:PORT[,HOST:PORT...]".into());
    };
    let clock = SystemClock::new();
    let random = &mut SeededRandom::new(clock.timestamp().as_millis().cast_unsigned());
    let quorum = QuorumConfig::new(None, DirectoryId::random(random), Endpoints::empty());
    let mut config =
        ReplicaConfig::new(quorum, cluster_id.as_str(), ListenerName::new("CONTROLLER"));
    config.can_become_voter = false;
    // As in Kafka, bootstrap servers get the node ids -2, -3, and so on.
    for (address, index) in controllers.split(',').zip(2..) {
        let Address { host, port } = address.parse().or(Err("an address is HOST:PORT"))?;
        config.bootstrap.push(Node { id: -index, host, port });
    }
    let control = ControlLog::new(VoterSet::empty());
    let storage = Storage { election: None, log: LogIndex::new(), control };
    let mut replica = Replica::start(config, storage, random, clock.monotonic())?;

    let (mut loader, mut connection) = (MetadataLoader::new(), None);
    // The batches that are not committed yet, and the snapshot that is being fetched.
    let (mut log, mut snapshot) = (Vec::<LogBatch>::new(), Vec::new());
    loop {
        let now = clock.monotonic();
        let Some(effect) = replica.poll_effect() else {
            let deadline = replica.next_deadline().ok_or("the replica has stopped")?;
            std::thread::sleep(core::time::Duration::from_millis(
                deadline.millis_since(now).cast_unsigned(),
            ));
            replica.handle_timeout(random, clock.monotonic());
            continue;
        };
        let mut errors = Vec::new();
        match effect {
            ReplicaEffect::Send { correlation, to, request } => {
                let response = send_request(&mut connection, &to, &request, replica.config())
                    .unwrap_or_else(|error| {
                        eprintln!("{}:{}: {error}", to.host, to.port);
                        Response::Failed(ErrorCode::BrokerNotAvailable)
                    });
                if matches!(&response, Response::Fetch(it) if it.error == ErrorCode::InconsistentClusterId)
                {
                    return Err("the controllers have another cluster id".into());
                }
                replica.handle_response(correlation, response, random, clock.monotonic());
            }
            ReplicaEffect::Append(batch) => log.push(batch),
            ReplicaEffect::Flush { end_offset } => replica.flushed(end_offset, random, now),
            ReplicaEffect::Truncate { end_offset } => {
                log.retain(|batch| batch.last_offset < end_offset);
                let end = log.last().map_or_else(|| loader.next_offset(), |it| it.last_offset + 1);
                replica.truncated(end, random, now);
            }
            ReplicaEffect::Deliver { to, .. } => {
                let mut bytes = Vec::new();
                for batch in log.drain(..log.partition_point(|batch| batch.base_offset < to)) {
                    encode_log_batch(&batch, clock.timestamp(), &mut bytes)?;
                }
                errors = loader.load_batches(&bytes)?;
                replica.applied(to, random, now);
            }
            ReplicaEffect::OpenSnapshot(_) | ReplicaEffect::DropSnapshot => snapshot.clear(),
            ReplicaEffect::WriteSnapshot(bytes) => snapshot.extend_from_slice(&bytes),
            ReplicaEffect::InstallSnapshot(id) => {
                let records = SnapshotReader::open(&snapshot)?.control_records()?;
                log.clear();
                replica.snapshot_installed(id, records, random, now);
            }
            ReplicaEffect::LoadSnapshot(id) => {
                errors = loader.load_snapshot(id.offset, id.epoch, &snapshot)?;
                println!("snapshot at offset {}", id.offset);
                replica.applied(id.offset, random, now);
            }
            ReplicaEffect::LeaderChanged { leader_id: Some(id), epoch } => {
                println!("controller {id} is active in epoch {epoch}");
            }
            // An observer casts no vote that it would have to persist, and serves no request.
            ReplicaEffect::Persist(_)
            | ReplicaEffect::Reply { .. }
            | ReplicaEffect::StartEpoch { .. }
            | ReplicaEffect::HighWatermark(_)
            | ReplicaEffect::LeaderChanged { leader_id: None, .. }
            | ReplicaEffect::ShutdownCompleted { .. } => {}
        }
        for error in errors {
            eprintln!("{error}");
        }
        if let Some(update) = loader.publish() {
            print_update(&update);
        }
    }
}

fn print_update(update: &ImageUpdate) {
    let (image, topics) = (update.image(), update.topics());
    if update.has_feature_changes() {
        println!("features {:?}", image.features().collect::<Vec<_>>());
    }
    for id in update.brokers() {
        let state =
            image.broker(id).map(|broker| if broker.is_fenced() { "fenced" } else { "alive" });
        println!("broker {id} {}", state.unwrap_or("unregistered"));
    }
    for (change, topics) in [("deleted", topics.deleted()), ("created", topics.created())] {
        for topic in topics {
            println!("topic {} {change} {}", topic.name, topic.id);
        }
    }
    for changed in update.partitions() {
        let Some(it) = changed.after else { continue };
        let (leader, replicas, isr) = (it.leader().unwrap_or(-1), it.replicas(), it.isr());
        let (topic, index) = (changed.topic, changed.partition);
        println!("partition {topic} {index} leader {leader} replicas {replicas:?} isr {isr:?}");
    }
    // Values may be passwords.
    for (kind, resource) in update.configs() {
        let keys: Vec<_> = image.configs(kind, resource).map(|(key, _)| key).collect();
        println!("configs {} {resource:?} {keys:?}", kind.0);
    }
}

/// Sends a request, reusing the open connection if it is to the same node. An error closes the
/// connection.
fn send_request(
    connection: &mut Option<(Node, TcpStream, PeerVersions, Route)>,
    to: &Node,
    request: &Request,
    config: &ReplicaConfig,
) -> Result<Response, BoxError> {
    let sender = RequestSender { cluster_id: &config.cluster_id, client_id: "observer" };
    let open_connection = connection.take().filter(|(node, ..)| node == to);
    let (node, mut stream, versions, mut route) = if let Some(open_connection) = open_connection {
        open_connection
    } else {
        let found: Vec<_> = (to.host.as_str(), to.port).to_socket_addrs()?.collect();
        let route = routes(&to.host, to.port, &found).next().ok_or("no address")?;
        let mut stream = TcpStream::connect_timeout(&route.address, SOCKET_TIMEOUT)?;
        stream.set_read_timeout(Some(SOCKET_TIMEOUT))?;
        let (header_prefix, bytes) =
            encode_request(&Request::ApiVersions, &sender, &PeerVersions::default(), 0)?;
        let (_, versions) = PeerVersions::decode(header_prefix, exchange(&mut stream, &bytes)?)?;
        (to.clone(), stream, versions, route)
    };
    let (header_prefix, bytes) = encode_request(request, &sender, &versions, 0)?;
    let response = decode_answer(header_prefix, exchange(&mut stream, &bytes)?, &config.listener)?;
    if route.keep_after(is_rejection(&response), Instant::now()) {
        *connection = Some((node, stream, versions, route));
    } else {
        eprintln!("{}:{}: {} keeps rejecting requests", to.host, to.port, route.address);
    }
    Ok(response)
}

/// Sends one length-prefixed request, and reads the response.
fn exchange(stream: &mut TcpStream, request: &[u8]) -> Result<Bytes, BoxError> {
    stream.write_all(&[&u32::try_from(request.len())?.to_be_bytes(), request].concat())?;
    let (mut length, mut response) = ([0; 4], Vec::new());
    stream.read_exact(&mut length)?;
    stream.take(u32::from_be_bytes(length).into()).read_to_end(&mut response)?;
    Ok(response.into())
}
