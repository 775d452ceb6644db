//! Warnings of certificates that Java accepts, and this broker refuses.

use super::certificate::Certificate;
use super::explain;
use super::keys::KeyStore;
use super::stores::key_store_source;
use super::trust::{Role, TrustStore};
use crate::config::file::{ListenerConfig, Setting};
use crate::net::crypto;
use std::collections::BTreeMap;
use tokio_rustls::rustls::pki_types::UnixTime;

/// The certificates of a broker's peers are usually made like its own. If it refuses them, a start
/// fails only after Kafka has been stopped.
pub(super) fn warn_of_peers(
    config: &ListenerConfig<'_>,
    keys: &KeyStore,
    store: &TrustStore,
    checks_name: bool,
) {
    let own = keys.certificates();
    let refused = own.filter_map(|it| Some((it, it.unsupported_for_server(store, checks_name)?)));
    let effect = "This broker refuses brokers and controllers that have such a certificate";
    warn_of(config, key_store_source(config), refused, effect);
}

/// Verifies each own chain whose CA is in the trust store by its name. That finds what no list of
/// known causes has, for a CA that also signs for peers or clients.
pub(super) fn warn_of_own_chains(config: &ListenerConfig<'_>, keys: &KeyStore, store: &TrustStore) {
    let algorithms = crypto::tls_provider().signature_verification_algorithms.all;
    for key in keys.0.iter().filter(|key| key.chain.iter().any(|it| store.names_issuer_of(it))) {
        let Some((own, chain)) = key.chain.first().zip(key.certified.cert.split_first()) else {
            continue;
        };
        let verify = |role| store.verify(chain, role, algorithms, UnixTime::now());
        if let (Err(error), Err(_)) = (verify(Role::Server), verify(Role::Client)) {
            let (name, cause) = (own.name(), explain(&error));
            let message = format!(
                "the certificate {name:?} would be refused from a peer or a client: {cause}"
            );
            config.file.warn(key_store_source(config).key, message);
        }
    }
}

/// Warns once for each cause, since a copy of Java's default store has many old certificates.
pub(super) fn warn_of<'a>(
    config: &ListenerConfig<'_>,
    source: Setting<'_>,
    refused: impl Iterator<Item = (&'a Certificate, &'static str)>,
    effect: &str,
) {
    let mut by_cause = BTreeMap::new();
    for (certificate, cause) in refused {
        by_cause.entry(cause).and_modify(|(_, more)| *more += 1).or_insert((certificate, 0));
    }
    for (cause, (first, more)) in by_cause {
        let more = if more == 0 { String::new() } else { format!(" (and {more} more)") };
        let message =
            format!("the certificate {:?}{more} {cause}. {effect}. Replace it", first.name());
        config.file.warn(source.key, message);
    }
}
