//! `ssl.enabled.protocols` and `ssl.cipher.suites`.

use crate::config::file::{ConfigError, ListenerConfig};
use crate::net::crypto;
use std::sync::Arc;
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::version::{TLS12, TLS13};
use tokio_rustls::rustls::{SupportedCipherSuite, SupportedProtocolVersion};

pub(super) const SUITES: &str = "ssl.cipher.suites";

/// A provider with the enabled suites of the enabled versions. `rustls` offers no version for which
/// it has no suite.
pub(super) fn provider(config: &ListenerConfig<'_>) -> Result<Arc<CryptoProvider>, ConfigError> {
    let (mut provider, versions) =
        (Arc::unwrap_or_clone(crypto::tls_provider()), versions(config)?);
    let known = provider.cipher_suites.clone();
    let suites = &mut provider.cipher_suites;
    suites.retain(|it| versions.contains(&it.version()));
    if let Some(listed) = config.non_empty(SUITES) {
        let available = names(suites);
        let position =
            |suite: &SupportedCipherSuite| listed.items().position(|it| it == name(*suite));
        suites.retain(|it| position(it).is_some());
        suites.sort_by_key(position);
        if suites.is_empty() {
            return Err(listed.error(format_args!("none is supported. Add one of {available}")));
        }
        if listed.items().any(|item| known.iter().all(|it| name(*it) != item)) {
            config
                .file
                .warn(listed.key, format_args!("only these are supported: {}", names(suites)));
        }
    }
    Ok(Arc::new(provider))
}

fn versions(
    config: &ListenerConfig<'_>,
) -> Result<Vec<&'static SupportedProtocolVersion>, ConfigError> {
    let Some(enabled) = config.non_empty("ssl.enabled.protocols") else {
        return Ok(vec![&TLS13, &TLS12]);
    };
    let known = [("TLSv1.3", &TLS13), ("TLSv1.2", &TLS12)].into_iter();
    let known = known.filter(|(name, _)| enabled.items().any(|it| it == *name));
    let versions: Vec<_> = known.map(|(_, version)| version).collect();
    if versions.is_empty() {
        Err(enabled.error("expected TLSv1.2 or TLSv1.3"))
    } else {
        Ok(versions)
    }
}

/// The name that IANA and Java use.
fn name(suite: SupportedCipherSuite) -> String {
    suite.suite().as_str().unwrap_or_default().replace("TLS13_", "TLS_")
}

fn names(suites: &[SupportedCipherSuite]) -> String {
    suites.iter().copied().map(name).collect::<Vec<_>>().join(", ")
}
