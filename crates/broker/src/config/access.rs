//! The broker configs that decide who connects, or as whom: Kafka's `DynamicListenerConfig`, and the
//! connection limits of its `SocketServer`.
//!
//! Those of stores and addresses are [`Reconfigurable`]. This broker takes the others from its file
//! alone. If it ignored a dynamic value, it would serve clients that the operator has shut out. So it
//! does not serve the listeners that such a value concerns.

use super::ConfigOverrides;
use super::environment::Environment;
use super::file::ConfigFile;
use super::providers::{AllowedClasses, PROVIDERS, Providers};
use crate::net::{Connector, Listener, Listeners, protocol_name};
use kafka_coordination::metadata::record::Secret;
use kafka_coordination::metadata::{ClusterImage, ConfigResourceType};
use std::collections::BTreeMap;
use thiserror::Error;

const LISTENER_PREFIX: &str = "listener.name.";
const PRINCIPAL_BUILDER: &str = "principal.builder.class";

pub(crate) const PER_IP: &str = "max.connections.per.ip";
pub(crate) const PER_IP_OVERRIDES: &str = "max.connections.per.ip.overrides";

pub(super) const STORE_KEYS: &[&str] = &[
    "ssl.key.password",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.type",
];

/// The parts of `sasl.*` keys that decide nothing here: those mechanisms are never offered.
const IRRELEVANT: &[&str] = &["gssapi", "kerberos", "oauthbearer", "refresh"];

/// The values of the config file, which dynamic values override or are compared with.
#[derive(Clone, Debug, Default)]
pub(crate) struct FileValues {
    values: Secret<BTreeMap<String, String>>,
    environment: Environment,
    allowed_providers: AllowedClasses,
}

/// What a dynamic config changes in the listeners of a running broker.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reconfigurable {
    /// Those of the listener with this name in its prefix.
    Stores(String),
    AddressLimits,
    /// The config providers for the other dynamic values.
    Providers,
}

impl Reconfigurable {
    pub(crate) fn of(name: &str) -> Option<Self> {
        match split_name(name) {
            (Some(listener), key) => {
                STORE_KEYS.contains(&key).then(|| Self::Stores(listener.to_owned()))
            }
            (None, PER_IP | PER_IP_OVERRIDES) => Some(Self::AddressLimits),
            (None, key) => key.starts_with(PROVIDERS).then_some(Self::Providers),
        }
    }

    /// Whether a config is applied. As in Kafka, a cluster-wide default for a store is not.
    pub(crate) fn applies(name: &str, is_default: bool) -> bool {
        Self::of(name).is_some_and(|it| !(is_default && matches!(it, Self::Stores(_))))
    }
}

/// A dynamic config that this broker does not enforce. It lacks the value, which may be a password.
#[derive(Debug, Error)]
#[error(
    "the dynamic config {name:?} decides who connects on {}, and this broker does not apply it. {}, \
     or delete it with `kafka-configs.sh --bootstrap-controller HOST:PORT --alter --entity-type \
     brokers {} --delete-config {name}`",
    .listeners.join(", "),
    if *.is_limit { "Use a firewall, and raise the limit" } else { "Start with its value in --config-file" },
    .broker_id.map_or_else(|| "--entity-default".to_owned(), |id| format!("--entity-name {id}")),
)]
pub(crate) struct UnenforcedConfig {
    name: String,
    /// `None` for a cluster-wide default.
    broker_id: Option<i32>,
    is_limit: bool,
    /// The names of the listeners that it concerns.
    pub(crate) listeners: Vec<String>,
}

/// The dynamic configs in effect for a broker, each with the broker's id unless it is a default.
type DynamicConfigs<'a> = BTreeMap<&'a str, (&'a str, Option<i32>)>;

/// Whether a config is a limit of 0 connections, with which Kafka keeps clients out.
pub(crate) fn blocks_connections(name: &str, value: &str) -> bool {
    split_name(name).1 == "max.connections" && value.trim().parse::<i32>() == Ok(0)
}

/// Splits `listener.name.NAME.KEY` into the listener's name and the key.
fn split_name(name: &str) -> (Option<&str>, &str) {
    let parts = name.strip_prefix(LISTENER_PREFIX).and_then(|it| it.split_once('.'));
    parts.map_or((None, name), |(listener, key)| (Some(listener), key))
}

/// Whether a key configures TLS or SASL, of those that a listener has, and is for no store.
fn is_security_key(key: &str, has_tls: bool, has_sasl: bool) -> bool {
    let has_part = |part: &&str| key.split('.').any(|it| it == *part);
    let is_sasl = has_part(&"sasl") || key.ends_with("connections.max.reauth.ms");
    let is_used =
        has_tls && key.starts_with("ssl.") && !STORE_KEYS.contains(&key) || has_sasl && is_sasl;
    key == PRINCIPAL_BUILDER || is_used && !IRRELEVANT.iter().any(has_part)
}

impl FileValues {
    pub(crate) fn of(file: &ConfigFile, allowed_providers: AllowedClasses) -> Self {
        let values = file.settings().map(|it| (it.key.to_owned(), it.value.to_owned()));
        Self {
            values: Secret(values.collect()),
            environment: file.environment.clone(),
            allowed_providers,
        }
    }

    /// The file with dynamic values in place of its own. Their variables are replaced.
    pub(crate) fn with_dynamic(&self, dynamic: &ConfigOverrides) -> ConfigFile {
        let [mut unresolved, mut file] = [ConfigFile::default(), ConfigFile::default()];
        unresolved.environment = self.environment.clone();
        self.values.0.iter().chain(dynamic).for_each(|(key, value)| unresolved.set(key, value));
        if let Some((own, more)) = self.get(PROVIDERS).zip(dynamic.get(PROVIDERS)) {
            unresolved.set(PROVIDERS, &format!("{own},{more}"));
        }
        for (key, value) in dynamic {
            file.set(key, value);
        }
        file.resolve_variables(&Providers::of(&unresolved, &self.allowed_providers));
        // The variables of these are replaced already.
        let kept = self.values.0.iter().filter(|(key, _)| !dynamic.contains_key(*key));
        kept.for_each(|(key, value)| file.set(key, value));
        file
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.values.0.get(name).map(String::as_str)
    }

    /// The dynamic configs of a broker that its listeners do not enforce.
    pub(crate) fn unenforced(
        &self,
        image: &ClusterImage,
        broker_id: i32,
        listeners: &Listeners,
    ) -> Vec<UnenforcedConfig> {
        let mut dynamic = DynamicConfigs::new();
        for (resource, id) in [(String::new(), None), (broker_id.to_string(), Some(broker_id))] {
            let configs = image.configs(ConfigResourceType::BROKER, &resource);
            dynamic.extend(configs.map(|(name, value)| (name, (value.trim(), id))));
        }
        let changed = dynamic.iter().filter(|(name, (value, _))| self.get(name) != Some(*value));
        let unenforced = changed.filter_map(|(&name, &(value, broker_id))| {
            let own = listeners.all.iter().filter(|it| self.concerns(it, name, value, &dynamic));
            let controller = self
                .concerns_controller(&listeners.controller, name, value)
                .then_some(&listeners.controller.listener);
            let listeners: Vec<_> = own.map(|it| &it.name).chain(controller).cloned().collect();
            let (name, is_limit) = (name.to_owned(), blocks_connections(name, value));
            (!listeners.is_empty()).then_some(UnenforcedConfig {
                name,
                broker_id,
                is_limit,
                listeners,
            })
        });
        unenforced.collect()
    }

    /// Whether a dynamic config that the file lacks would change who connects on a listener.
    fn concerns(
        &self,
        listener: &Listener,
        name: &str,
        value: &str,
        dynamic: &DynamicConfigs<'_>,
    ) -> bool {
        let own = &listener.name;
        let lacks =
            |item: String| !value.split(',').any(|it| it.trim().eq_ignore_ascii_case(&item));
        match split_name(name) {
            (Some(other), _) if !other.eq_ignore_ascii_case(own) => false,
            _ if blocks_connections(name, value) => true,
            (None, "listeners") => lacks(format!("{own}://{}", listener.address)),
            (None, "listener.security.protocol.map") => {
                lacks(format!("{own}:{}", protocol_name(listener.protocol.id())))
            }
            (_, key) if !is_security_key(key, listener.has_tls(), listener.has_sasl()) => false,
            // With SASL, this key counts only with the listener's prefix.
            (prefix, "ssl.client.auth") if listener.has_sasl() => prefix.is_some(),
            (Some(_), key) => !self.is_inherited(name, key, value),
            (None, key) => {
                let prefixed = format!("{LISTENER_PREFIX}{}.{key}", own.to_ascii_lowercase());
                self.get(&prefixed).is_none() && !dynamic.contains_key(&*prefixed)
            }
        }
    }

    /// Whether such a config would change which controllers the broker trusts, or who it is to them.
    fn concerns_controller(&self, connector: &Connector, name: &str, value: &str) -> bool {
        let (prefix, key) = split_name(name);
        prefix.is_some_and(|it| it.eq_ignore_ascii_case(&connector.listener))
            && is_security_key(key, connector.has_tls(), connector.login.is_some())
            && !self.is_inherited(name, key, value)
    }

    /// Whether the file gives the config `name` of a listener this value through its plain `key`.
    fn is_inherited(&self, name: &str, key: &str, value: &str) -> bool {
        self.get(name).is_none() && self.get(key) == Some(value)
    }
}
