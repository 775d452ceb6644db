//! Which stores may replace those of a running listener. Kafka: `SslFactory`.

use super::certificate::Certificate;
use super::keys::KeyStore;
use super::trust::Role;
use super::{TlsClient, TlsServer, stores};
use crate::config::file::{ConfigError, ListenerConfig};
use crate::net::crypto;
use tokio_rustls::rustls::pki_types::UnixTime;
use x509_cert::ext::pkix::SubjectAltName;

/// Whether the subject may change, and whether alternative names may be dropped.
pub(super) fn allowed_changes(config: &ListenerConfig<'_>) -> [bool; 2] {
    ["ssl.allow.dn.changes", "ssl.allow.san.changes"]
        .map(|key| config.get(key).is_some_and(|it| it.value.eq_ignore_ascii_case("true")))
}

fn key_store_error(config: &ListenerConfig<'_>, message: &str) -> ConfigError {
    stores::key_store_source(config).error(message)
}

fn trust_store_key<'a>(config: &ListenerConfig<'a>) -> Option<&'a str> {
    ["ssl.truststore.location", "ssl.truststore.certificates"]
        .iter()
        .find_map(|it| Some(config.non_empty(it)?.key))
}

/// Kafka loads a trust store even if the listener has no use for it.
pub(in crate::net) fn check_trust_store(config: &ListenerConfig<'_>) -> Result<(), ConfigError> {
    trust_store_key(config).map_or(Ok(()), |_| stores::trust_store(config).map(drop))
}

/// Checks that the broker stays the same principal, and keeps its host names.
fn check_names(
    config: &ListenerConfig<'_>,
    old: &KeyStore,
    new: &KeyStore,
) -> Result<(), ConfigError> {
    let [may_rename, may_drop_hosts] = allowed_changes(config);
    let each_has_match =
        |left: &KeyStore, right: &KeyStore, matches: fn(&Certificate, &Certificate) -> bool| {
            left.certificates().all(|left| right.certificates().any(|right| matches(left, right)))
        };
    let keeps_subjects =
        each_has_match(old, new, has_same_subject) && each_has_match(new, old, has_same_subject);
    let message = if old.0.is_empty() != new.0.is_empty() {
        "a key store cannot be added or removed without a restart"
    } else if !may_rename && !keeps_subjects {
        "the subject differs. Keep it, or start with ssl.allow.dn.changes=true"
    } else if !may_drop_hosts && !each_has_match(old, new, keeps_hosts) {
        "an alternative name is missing. Keep it, or start with ssl.allow.san.changes=true"
    } else {
        return Ok(());
    };
    Err(key_store_error(config, message))
}

fn has_same_subject(left: &Certificate, right: &Certificate) -> bool {
    left.name().to_lowercase() == right.name().to_lowercase()
}

fn keeps_hosts(old: &Certificate, new: &Certificate) -> bool {
    let [old, new] =
        [old, new].map(|it| it.get::<SubjectAltName>().ok().flatten().unwrap_or_default().0);
    old.iter().all(|name| new.contains(name))
}

impl TlsServer {
    pub(in crate::net) fn check_successor(
        &self,
        new: &Self,
        config: &ListenerConfig<'_>,
    ) -> Result<(), ConfigError> {
        check_names(config, &self.keys, &new.keys)
    }
}

impl TlsClient {
    /// With the broker's own `server` of this listener, its peers are taken to have the old stores.
    pub(in crate::net) fn check_successor(
        &self,
        new: &Self,
        server: Option<&TlsServer>,
        config: &ListenerConfig<'_>,
    ) -> Result<(), ConfigError> {
        check_names(config, &self.keys, &new.keys)?;
        let Some(server) = server else { return Ok(()) };
        let roles =
            [Role::Server].into_iter().chain(server.verifies_clients.then_some(Role::Client));
        // Unlike in Kafka, a certificate that has expired can be replaced.
        for role in roles {
            let was_trusted = self.trusts(self, role);
            if !new.trusts(self, role) && was_trusted {
                let message = "it does not trust the broker's certificate. Replace that first";
                return Err(ConfigError::new(trust_store_key(config).unwrap_or_default(), message));
            }
            let is_trusted = self.trusts(new, role) && new.trusts(new, role);
            let is_unchanged = self
                .keys
                .certificates()
                .map(|it| &it.der)
                .eq(new.keys.certificates().map(|it| &it.der));
            if !is_trusted && !is_unchanged {
                let message = "other brokers would refuse it. Check its dates and uses, and add its CA to the trust stores first";
                return Err(key_store_error(config, message));
            }
        }
        Ok(())
    }

    fn trusts(&self, peer: &Self, role: Role) -> bool {
        let algorithms = crypto::tls_provider().signature_verification_algorithms.all;
        let mut chains = peer.keys.0.iter().filter_map(|it| it.certified.cert.split_first());
        chains.any(|chain| {
            self.verifier.store.verify(chain, role, algorithms, UnixTime::now()).is_ok()
        })
    }
}
