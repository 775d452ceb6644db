//! TLS on `rustls`, as a server and towards peers, from Kafka's `ssl.*` keys.

pub(crate) mod mapper;
mod stores;
pub(crate) mod subject;
mod trust;
mod verifier;

use super::{Stream, crypto};
use crate::config::file::{ConfigError, ListenerConfig};
use mapper::PrincipalMapper;
use std::fmt::{self, Display};
use std::io;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::version::{TLS12, TLS13};
use tokio_rustls::rustls::{
    self, CertificateError, ClientConfig, ServerConfig, SupportedProtocolVersion,
};
use tokio_rustls::{TlsAcceptor, TlsConnector};
use verifier::{ClientVerifier, ServerVerifier};
use webpki::EndEntityCert;

const PROTOCOLS: &str = "ssl.enabled.protocols";
const CLIENT_AUTH: &str = "ssl.client.auth";

/// What the errors of `rustls` mean, for certificates that Java accepts or that are mixed up.
const EXPLANATIONS: [(&str, &str); 6] = [
    (
        "UnsupportedCertVersion",
        "It is an X.509 version 1 certificate. Issue it again with extensions",
    ),
    ("not valid for", "The host must be a subject alternative name; the common name is not used"),
    (
        "CaUsedAsEndEntity",
        "It is the certificate of a CA. Issue one with CA:FALSE, or put it into the trust store",
    ),
    (
        "UnknownIssuer",
        "Neither it nor its issuer is in the trust store. An issuer needs CA:TRUE and keyCertSign",
    ),
    ("KeyMismatch", "The first certificate of the chain must be that of the key"),
    ("InvalidContentType", "The peer does not use TLS"),
];

/// The TLS of a listener.
pub(crate) struct TlsServer {
    acceptor: TlsAcceptor,
    /// `None` if the principal comes from SASL.
    mapper: Option<PrincipalMapper>,
}

/// The TLS of connections to a listener of other nodes.
pub(crate) struct TlsClient(TlsConnector);

impl TlsServer {
    pub(super) fn new(config: &ListenerConfig<'_>, has_sasl: bool) -> Result<Self, ConfigError> {
        let (provider, versions) = (crypto::tls_provider(), versions(config)?);
        let key = stores::key_store(config, &provider)?.ok_or_else(|| {
            config.missing("ssl.keystore.location", "TLS needs a key and a certificate")
        })?;
        // As in Kafka, a listener with SASL ignores the key without the listener's prefix.
        let client_auth =
            if has_sasl { config.prefixed(CLIENT_AUTH) } else { config.get(CLIENT_AUTH) };
        let verifier = match client_auth.map(|it| (it, it.value.to_ascii_lowercase())) {
            None => WebPkiClientVerifier::no_client_auth(),
            Some((_, mode)) if mode == "none" => WebPkiClientVerifier::no_client_auth(),
            Some((_, mode)) if mode == "requested" || mode == "required" => {
                Arc::new(ClientVerifier {
                    store: stores::trust_store(config)?,
                    algorithms: provider.signature_verification_algorithms,
                    is_required: mode == "required",
                })
            }
            Some((setting, _)) => return Err(setting.error("expected none, requested or required")),
        };
        let server = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&versions)
            .map_err(|error| ConfigError::new(PROTOCOLS, error))?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(key);
        let mapper = (!has_sasl).then(|| {
            let rules = config.get_or("ssl.principal.mapping.rules", "DEFAULT");
            PrincipalMapper::parse(rules.value).map_err(|error| rules.error(error))
        });
        Ok(Self { acceptor: Arc::new(server).into(), mapper: mapper.transpose()? })
    }

    /// Completes the handshake. Returns the user that the client's certificate maps to, if the
    /// client has sent one and the listener has no SASL.
    pub(super) async fn accept(&self, socket: TcpStream) -> io::Result<(Stream, Option<String>)> {
        let stream = self.acceptor.accept(socket).await.map_err(handshake_error)?;
        let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let user = certificate.zip(self.mapper.as_ref()).map(|(certificate, mapper)| {
            let parsed = EndEntityCert::try_from(certificate).ok();
            let subject = parsed.and_then(|it| subject::format(it.subject()));
            let subject = subject.ok_or_else(|| io::Error::other("the subject is malformed"))?;
            mapper.map(&subject).ok_or_else(|| {
                io::Error::other(format!("no ssl.principal.mapping.rules apply to {subject:?}"))
            })
        });
        Ok((Stream::Tls(Box::new(stream.into())), user.transpose()?))
    }
}

impl TlsClient {
    pub(super) fn new(config: &ListenerConfig<'_>) -> Result<Self, ConfigError> {
        let (provider, versions) = (crypto::tls_provider(), versions(config)?);
        let (key, store) = (stores::key_store(config, &provider)?, stores::trust_store(config)?);
        let algorithms = provider.signature_verification_algorithms;
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&versions)
            .map_err(|error| ConfigError::new(PROTOCOLS, error))?;
        let algorithm = config.get_or("ssl.endpoint.identification.algorithm", "https");
        let checks_name = !algorithm.value.is_empty();
        if checks_name && !algorithm.value.eq_ignore_ascii_case("https") {
            return Err(algorithm.error("expected https, or an empty value"));
        }
        let verifier = Arc::new(ServerVerifier { store, algorithms, checks_name });
        let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
        let client = match key {
            Some(key) => builder.with_client_cert_resolver(key),
            None => builder.with_no_client_auth(),
        };
        Ok(Self(Arc::new(client).into()))
    }

    pub(super) async fn connect(&self, host: &str, socket: TcpStream) -> io::Result<Stream> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let stream = self.0.connect(name, socket).await.map_err(handshake_error)?;
        Ok(Stream::Tls(Box::new(stream.into())))
    }
}

/// The enabled versions. Also refuses a choice of cipher suites.
fn versions(
    config: &ListenerConfig<'_>,
) -> Result<Vec<&'static SupportedProtocolVersion>, ConfigError> {
    if let Some(suites) = config.non_empty("ssl.cipher.suites") {
        return Err(suites.error("cipher suites cannot be chosen; only those of rustls are used"));
    }
    let Some(enabled) = config.non_empty(PROTOCOLS) else { return Ok(vec![&TLS13, &TLS12]) };
    let known = [("TLSv1.3", &TLS13), ("TLSv1.2", &TLS12)].into_iter();
    let known = known.filter(|(name, _)| enabled.items().any(|it| it == *name));
    let versions: Vec<_> = known.map(|(_, version)| version).collect();
    if versions.is_empty() {
        Err(enabled.error("expected TLSv1.2 or TLSv1.3"))
    } else {
        Ok(versions)
    }
}

fn explain(error: &impl Display) -> String {
    let message = error.to_string();
    match EXPLANATIONS.iter().find(|(part, _)| message.contains(part)) {
        Some((_, explanation)) => format!("{message}. {explanation}"),
        None => message,
    }
}

/// Explains an error of TLS. A disconnect keeps only its kind.
fn handshake_error(error: io::Error) -> io::Error {
    match error.downcast::<rustls::Error>() {
        Ok(rustls::Error::InvalidCertificate(CertificateError::Other(error))) => {
            io::Error::other(format!("TLS: invalid peer certificate: {}", explain(&error)))
        }
        Ok(error) => io::Error::other(format!("TLS: {}", explain(&error))),
        Err(error) => error.kind().into(),
    }
}

impl fmt::Debug for TlsServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsServer").finish_non_exhaustive()
    }
}

impl fmt::Debug for TlsClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsClient").finish_non_exhaustive()
    }
}
