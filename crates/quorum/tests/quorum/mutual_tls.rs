//! The guard of the example `mutual_tls`, and the one with which a running quorum turns it on.
//!
//! The certificates are only for these tests. They name 127.0.0.1, and are valid from 1970 to 9999.
//! Both folders trust one authority, but another one has issued the certificate of `foreign`.

#[path = "../../examples/mutual_tls/tls.rs"]
mod tls;

use crate::cluster::{Cluster, Log, Result, SHORT, WAIT, shut_down, wait_until};
use crate::peers::{IDENTIFY, connect, exchange};
use kafka_coordination_quorum::{Config, ErrorKind, Guard, GuardedStream, Node, Socket};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use std::fs;
use std::io::{self, BufRead};
use std::path::{Path, PathBuf};
use tls::{Tls, provider};

fn certificates(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/quorum/certificates").join(name)
}

/// Accepts connections with and without TLS, so it authenticates no peer.
struct Transition {
    tls: Tls,
    connects_by_tls: bool,
}

impl Guard for Transition {
    fn connect(&self, host: &str, socket: Socket) -> io::Result<Box<dyn GuardedStream>> {
        if self.connects_by_tls { self.tls.connect(host, socket) } else { Ok(Box::new(socket)) }
    }

    fn accept(&self, mut socket: Socket) -> io::Result<Box<dyn GuardedStream>> {
        // TLS begins with this byte, and a plain frame with 0.
        let is_tls = socket.fill_buf()?.starts_with(&[0x16]);
        if is_tls { self.tls.accept(socket) } else { Ok(Box::new(socket)) }
    }
}

/// The number of restarts after which a node has only TLS.
pub(crate) const LAST_STEP: u8 = 3;

/// Gives a node the guard that it has after this many of those restarts.
pub(crate) fn set_guard(config: &mut Config, step: u8) -> Result {
    let tls = Tls::load(&certificates("trusted"))?;
    match step {
        0 => {}
        LAST_STEP => config.set_guard(tls),
        _ => config.set_guard(Transition { tls, connects_by_tls: step == 2 }),
    }
    Ok(())
}

fn with_tls(mut config: Config, name: &str) -> Result<Config> {
    config.set_guard(Tls::load(&certificates(name))?);
    Ok(config)
}

#[test]
fn a_client_without_a_certificate_is_refused() -> Result {
    let cluster = Cluster::new(1, 1)?;
    let node = Node::start(with_tls(cluster.config(0), "trusted")?, Log::default())?;
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(certificates("trusted").join("ca.crt"))?)?;
    let config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    let ask = || {
        let tls = ClientConnection::new(config.clone().into(), "127.0.0.1".try_into()?)?;
        exchange(StreamOwned::new(tls, connect(&cluster.addresses[0])?), IDENTIFY)
    };
    // A reset of the connection can overtake the alert.
    wait_until("the node asks for a certificate", || {
        ask().unwrap_err().to_string().contains("CertificateRequired")
    });
    shut_down(&[node])
}

/// An empty node gets the cluster id from a running one only if each admits the other.
#[test]
fn a_foreign_certificate_and_a_wrong_name_are_refused() -> Result {
    for (client, server, host, refusal) in [
        ("foreign", "trusted", "127.0.0.1", Some("UnknownCA")),
        ("trusted", "foreign", "127.0.0.1", Some("UnknownIssuer")),
        ("trusted", "trusted", "localhost", Some("not valid for name")),
        ("trusted", "trusted", "127.0.0.1", None),
    ] {
        let cluster = Cluster::new(2, 1)?;
        fs::remove_dir_all(cluster.directory(1))?;
        let node = Node::start(with_tls(cluster.config(0), server)?, Log::default())?;
        let nodes = [cluster.addresses[0].replace("127.0.0.1", host)];
        let config = with_tls(Config::new(cluster.directory(1), nodes), client)?;
        if let Some(refusal) = refusal {
            wait_until(refusal, || {
                let error = cluster.prepare(1, &config, SHORT).unwrap_err();
                assert_eq!(error.kind(), ErrorKind::TimedOut);
                error.to_string().contains(refusal)
            });
        } else {
            assert_eq!(cluster.prepare(1, &config, WAIT)?, cluster.name());
        }
        shut_down(&[node])?;
    }
    Ok(())
}
