//! The configs that stop the start, because neglecting them would weaken security or lose records.

use crate::config::file::{ConfigError, ConfigFile, NO_PLUGINS, Setting};

/// The keys that name a plugin on which security depends, each with what replaces such a plugin.
const PLUGIN_KEYS: &[(&str, &str)] = &[
    ("client.quota.callback.class", "the quotas of kafka-configs.sh"),
    ("principal.builder.class", "ssl.principal.mapping.rules"),
    ("security.providers", "the built-in TLS and SASL"),
    ("ssl.engine.factory.class", "ssl.keystore.location and ssl.truststore.location"),
];
/// What replaces the plugin of a `sasl.*.class`.
const SASL_REPLACEMENT: &str = "SCRAM, or PLAIN with the users in the JAAS config";
/// The classes that Kafka uses by default.
const DEFAULT_PLUGINS: &[&str] = &[
    "",
    "org.apache.kafka.common.security.authenticator.AbstractLogin$DefaultLoginCallbackHandler",
    "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder",
    "org.apache.kafka.common.security.authenticator.DefaultLogin",
    "org.apache.kafka.common.security.authenticator.SaslClientCallbackHandler",
    "org.apache.kafka.common.security.plain.internals.PlainServerCallbackHandler",
    "org.apache.kafka.common.security.scram.internals.ScramServerCallbackHandler",
    "org.apache.kafka.common.security.ssl.DefaultSslEngineFactory",
];

/// The plugins with which a controller guards topics and configs. A single node is its own controller.
pub(super) const POLICY_KEYS: [&str; 2] =
    ["alter.config.policy.class.name", "create.topic.policy.class.name"];
pub(super) const NO_POLICIES: &str = "a single node cannot enforce this policy, since it loads no \
    Java plugins. Remove this key, or join a cluster whose controllers have it";

/// Each switch, its refused value, and the message.
const STORAGE_SWITCHES: [(&str, bool, &str); 2] = [
    (
        "remote.log.storage.system.enable",
        true,
        "tiered storage is not supported. Remove this key if no topic has remote.storage.enable, \
         or else keep Kafka on this node",
    ),
    (
        "log.cleaner.enable",
        false,
        "compaction cannot be turned off. Remove this key, and set cleanup.policy=delete on the \
         topics that must not be compacted",
    ),
];

pub(super) fn check(file: &ConfigFile) -> Result<(), ConfigError> {
    let plugins = file.settings().map(|it| check_plugin(file, it));
    let storage = STORAGE_SWITCHES.map(|(key, refused, message)| match file.get(key) {
        Some(switch) if switch.boolean()? == refused => Err(switch.error(message)),
        _ => Ok(()),
    });
    ConfigError::all([check_roles(file)].into_iter().chain(plugins).chain(storage)).map(drop)
}

/// Refuses the policies in the file of a single node.
pub(super) fn check_policies(file: &ConfigFile) -> Result<(), ConfigError> {
    let policies = POLICY_KEYS.into_iter().filter_map(|key| file.non_empty(key));
    ConfigError::all(policies.map(|it| Err::<(), _>(it.error(NO_POLICIES)))).map(drop)
}

fn check_roles(file: &ConfigFile) -> Result<(), ConfigError> {
    match file.get("process.roles") {
        Some(roles) if roles.items().any(|role| role == "controller") => Err(roles.error(
            "this program is only a broker, without combined mode. Replace a Kafka node that is no \
             controller, or join as a new broker and reassign this node's partitions",
        )),
        Some(roles) if roles.items().any(|role| role != "broker") => {
            Err(roles.error("expected broker, in lower case and without quotes"))
        }
        _ => Ok(()),
    }
}

/// Refuses a plugin of the broker or of any listener. Under another prefix, the same keys configure
/// the client of a metric reporter or the like.
fn check_plugin(file: &ConfigFile, setting: Setting<'_>) -> Result<(), ConfigError> {
    let prefixed = setting.key.strip_prefix("listener.name.").and_then(|it| it.split_once('.'));
    let key = prefixed.map_or(setting.key, |(_, key)| key);
    let parts: Vec<_> = key.split('.').collect();
    let replacement = match *parts {
        // These mechanisms are never offered.
        _ if parts.contains(&"oauthbearer") || parts.contains(&"gssapi") => None,
        ["sasl", .., "class"] | [_, "sasl", .., "class"] => Some(SASL_REPLACEMENT),
        _ => PLUGIN_KEYS.iter().find(|(it, _)| *it == key).map(|it| it.1),
    };
    match replacement {
        Some(it)
            if file.get(setting.key).is_some_and(|it| !DEFAULT_PLUGINS.contains(&it.value)) =>
        {
            Err(setting.error(format_args!(
                "{NO_PLUGINS}. Remove this key and use {it}, or keep Kafka on this node"
            )))
        }
        _ => Ok(()),
    }
}
