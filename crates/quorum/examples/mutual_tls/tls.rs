//! Mutual TLS between the nodes, with rustls.

use kafka_coordination_quorum::{BoxError, Guard, GuardedStream, Socket};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use std::{io, path::Path, sync::Arc};

#[allow(deprecated, reason = "`ring` has no post-quantum key exchange; `aws_lc_rs` has")]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    rustls::crypto::ring::default_provider().into()
}

pub(crate) struct Tls {
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
}

impl Tls {
    /// `folder` has the PEM files `ca.crt`, `tls.crt` and `tls.key`.
    pub(crate) fn load(folder: &Path) -> Result<Self, BoxError> {
        let mut roots = RootCertStore::empty();
        for authority in CertificateDer::pem_file_iter(folder.join("ca.crt"))? {
            roots.add(authority?)?;
        }
        let chain = CertificateDer::pem_file_iter(folder.join("tls.crt"))?;
        let chain = chain.collect::<Result<Vec<_>, _>>()?;
        let key = PrivateKeyDer::from_pem_file(folder.join("tls.key"))?;
        let client = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots.clone())
            .with_client_auth_cert(chain.clone(), key.clone_key())?;
        // Without this verifier, each client is admitted.
        let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider());
        let mut server = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(verifier.build()?)
            .with_single_cert(chain, key)?;
        // A resumed session checks no certificate, so it would admit one that has expired.
        server.session_storage = Arc::new(NoServerSessionStorage {});
        Ok(Self { client: client.into(), server: server.into() })
    }
}

impl Guard for Tls {
    fn connect(&self, host: &str, socket: Socket) -> io::Result<Box<dyn GuardedStream>> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let tls = ClientConnection::new(self.client.clone(), name).map_err(io::Error::other)?;
        Ok(Box::new(StreamOwned::new(tls, socket)))
    }

    fn accept(&self, socket: Socket) -> io::Result<Box<dyn GuardedStream>> {
        let tls = ServerConnection::new(self.server.clone()).map_err(io::Error::other)?;
        Ok(Box::new(StreamOwned::new(tls, socket)))
    }
}
