//! A broker without a disk: all its state is in an object store. It is the example to copy for a
//! host that awaits its storage. `docs/diskless.md` has its commands, its objects and its limits.
//!
//! | file | job |
//! | --- | --- |
//! | `connection.rs` | turns frames into calls of `wire::dispatch` |
//! | `state.rs` | runs calls on the logs and the coordinators, which push their batches into one `WriteQueue` |
//! | `broker.rs` | writes all that is queued with one put, reads for fetches, and takes checkpoints |
//! | `takeover.rs` | recovers the logs, and fences their previous owner |
//! | `logs.rs` | the topics, their logs, and where each batch is stored |
//! | `format.rs`, `store.rs` | the bytes of the objects; retries, and puts whose outcome is unknown |

#![allow(clippy::std_instead_of_alloc, clippy::std_instead_of_core, reason = "a program")]

mod broker;
mod connection;
mod format;
mod logs;
mod state;
mod store;
mod takeover;
#[cfg(test)]
mod tests;

use broker::{Broker, Config};
use clap::Parser;
use kafka_coordination::SystemClock;
use std::convert::Infallible;
use std::error::Error;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use store::Store;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tracing::{debug, warn};

const MAX_CONNECTIONS: usize = 1000;

/// A Kafka-compatible broker whose state is in an object store. A second one on the same store
/// takes over, and the first exits.
#[derive(Parser)]
#[command(version)]
struct Args {
    /// A directory, or s3://BUCKET/PREFIX with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY set
    #[arg(long, value_name = "DIRECTORY|URL", default_value = "diskless-data")]
    #[allow(clippy::doc_markdown, reason = "the text of --help")]
    store: String,
    /// Listen address; port 0 picks a free port
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:9092")]
    listen: SocketAddr,
    /// Address that clients are sent to [default: the listen address]
    #[arg(long, value_name = "HOST:PORT", value_parser = host_and_port)]
    advertised: Option<(String, u16)>,
}

fn host_and_port(address: &str) -> Result<(String, u16), &'static str> {
    let parts = address.rsplit_once(':').filter(|(host, _)| !host.is_empty());
    let parsed = parts.and_then(|(host, port)| Some((host.to_owned(), port.parse().ok()?)));
    parsed.ok_or("expected HOST:PORT")
}

async fn accept(listener: TcpListener, broker: &Arc<Broker>) -> Infallible {
    let connections = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    loop {
        let permit = Arc::clone(&connections).acquire_owned().await;
        match listener.accept().await.and_then(|it| it.0.set_nodelay(true).map(|()| it)) {
            Ok((stream, peer)) => {
                let broker = Arc::clone(broker);
                tokio::spawn(async move {
                    if let Err(error) = connection::serve(&broker, stream, peer.ip()).await {
                        debug!(%peer, error = error.to_string(), "connection closed");
                    }
                    drop(permit);
                });
            }
            Err(error) => {
                warn!(error = error.to_string(), "cannot accept a connection");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

async fn run(args: Args) -> Result<Infallible, Box<dyn Error>> {
    if args.listen.ip().is_unspecified() && args.advertised.is_none() {
        return Err(format!("clients cannot connect to {}: add --advertised", args.listen).into());
    }
    // Whatever can be refused comes before the takeover, which stops a running broker.
    let listener = TcpListener::bind(args.listen).await;
    let listener =
        listener.map_err(|error| format!("cannot listen on {}: {error}", args.listen))?;
    let address = listener.local_addr()?;
    let config = Config {
        advertised: args.advertised.unwrap_or_else(|| (address.ip().to_string(), address.port())),
        clock: Arc::new(SystemClock::new()),
        seed: rand::random(),
        queue_bytes: 64 << 20,
        cache_bytes: 64 << 20,
        checkpoint_entries: 200,
    };
    let broker = Arc::new(Broker::take_over(Store::open(&args.store)?, config).await?);
    println!("listening on {address}");
    tokio::select! {
        error = broker.run() => Err(error.into()),
        never = accept(listener, &broker) => Ok(never),
    }
}

#[tokio::main]
async fn main() -> ExitCode {
    let args = Args::parse();
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let Err(error) = run(args).await;
    eprintln!("error: {error}");
    ExitCode::FAILURE
}
