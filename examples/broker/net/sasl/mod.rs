//! SASL: the mechanisms of a listener, and the broker's own login, from Kafka's `sasl.*` keys.

pub(crate) mod jaas;
pub(crate) mod messages;
pub(crate) mod scram;
pub(super) mod session;

use super::crypto::{self, Hash};
use crate::config::file::{ConfigError, ListenerConfig, NEEDS_CLUSTER, NO_PLUGINS, Setting};
use jaas::JaasEntry;
use kafka_coordination::metadata::record::Secret;
use messages::Plain;
use std::collections::BTreeMap;
use std::time::Duration;

const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";
/// Kafka's default, wherever a key names a mechanism.
const DEFAULT_MECHANISM: &str = "GSSAPI";
/// The largest frame before authentication, whatever `sasl.server.max.receive.size` allows.
const MAX_FRAME_BYTES: usize = 64 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mechanism {
    Plain,
    Scram(Hash),
}

/// The SASL of a listener.
#[derive(Debug)]
pub(crate) struct SaslServer {
    /// The offered mechanisms, each with its `connections.max.reauth.ms`.
    mechanisms: Vec<(Mechanism, u64)>,
    /// The digest of each PLAIN user's password. Digests have one length, unlike passwords.
    password_digests: Secret<BTreeMap<String, Vec<u8>>>,
    max_frame_bytes: usize,
    failure_delay: Duration,
}

/// How the broker authenticates to a listener of other nodes.
#[derive(Debug)]
pub(crate) struct Login {
    pub(crate) mechanism: Mechanism,
    pub(crate) user: String,
    pub(crate) password: Secret<String>,
}

impl Mechanism {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(Hash::Sha256) => "SCRAM-SHA-256",
            Self::Scram(Hash::Sha512) => "SCRAM-SHA-512",
        }
    }

    fn parse(name: &str) -> Result<Self, String> {
        let all = [Self::Plain, Self::Scram(Hash::Sha256), Self::Scram(Hash::Sha512)];
        let found = all.into_iter().find(|it| it.name() == name);
        found.ok_or_else(|| {
            let name = if ["GSSAPI", "OAUTHBEARER"].contains(&name) {
                name
            } else {
                "an unknown mechanism"
            };
            format!("{name} is not supported; use PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512")
        })
    }

    /// A key with this mechanism's prefix, which follows that of the listener.
    fn key(self, key: &str) -> String {
        format!("{}.{key}", self.name().to_ascii_lowercase())
    }

    /// The JAAS entry of this mechanism on a listener, with its key.
    fn jaas<'a>(
        self,
        config: &ListenerConfig<'a>,
    ) -> Result<(Setting<'a>, JaasEntry), ConfigError> {
        let key = self.key("sasl.jaas.config");
        let advice = "JAAS files are not read; copy the entry of KafkaServer to this key";
        let setting = config.prefixed(&key).ok_or_else(|| config.missing(&key, advice))?;
        let entry = jaas::parse(setting.value).map_err(|error| setting.error(error))?;
        if ![PLAIN_MODULE, SCRAM_MODULE].contains(&entry.module.as_str()) {
            return Err(
                setting.error(format_args!("{NO_PLUGINS}; use {PLAIN_MODULE} or {SCRAM_MODULE}"))
            );
        }
        Ok((setting, entry))
    }
}

impl SaslServer {
    pub(super) fn new(
        config: &ListenerConfig<'_>,
        is_clustered: bool,
    ) -> Result<Self, ConfigError> {
        let key = "sasl.enabled.mechanisms";
        let enabled =
            config.non_empty(key).unwrap_or(Setting { key, value: DEFAULT_MECHANISM, line: None });
        let (mut mechanisms, mut password_digests) = (Vec::new(), BTreeMap::new());
        let mut error = "expected PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512".to_owned();
        for name in enabled.items() {
            let mechanism = match Mechanism::parse(name) {
                Ok(mechanism) => mechanism,
                Err(unsupported) => {
                    config.file.warn(enabled.key, &unsupported);
                    error = unsupported;
                    continue;
                }
            };
            if mechanism == Mechanism::Plain {
                let users =
                    mechanism.jaas(config)?.1.options.into_iter().filter_map(|(key, value)| {
                        Some((
                            key.strip_prefix("user_")?.to_owned(),
                            Hash::Sha256.digest(value.as_bytes()),
                        ))
                    });
                password_digests.extend(users);
            } else if !is_clustered {
                return Err(enabled.error(NEEDS_CLUSTER));
            } else if config.prefixed(&mechanism.key("sasl.jaas.config")).is_some() {
                // Kafka needs this entry, so a file has it. It must not name a plugin.
                mechanism.jaas(config)?;
            }
            let key = "connections.max.reauth.ms";
            let lifetime = config.prefixed(&mechanism.key(key)).or_else(|| config.get(key));
            let lifetime_ms = lifetime.map_or(Ok(0), Setting::number::<i64>)?;
            mechanisms.push((mechanism, lifetime_ms.unsigned_abs()));
        }
        if mechanisms.is_empty() {
            return Err(enabled.error(error));
        }
        let max_bytes = config.get("sasl.server.max.receive.size");
        let delay = config.file.get("connection.failed.authentication.delay.ms");
        Ok(Self {
            mechanisms,
            password_digests: Secret(password_digests),
            max_frame_bytes: max_bytes
                .map_or(Ok(MAX_FRAME_BYTES), Setting::number)?
                .min(MAX_FRAME_BYTES),
            failure_delay: Duration::from_millis(
                delay.map_or(Ok(100), Setting::number::<u32>)?.into(),
            ),
        })
    }

    /// Returns the user of a PLAIN message, if its password is right.
    fn verify_plain(&self, message: &[u8]) -> Option<String> {
        let Plain { user, password } = Plain::parse(message)?;
        // An unknown user takes the same steps as a wrong password.
        let (digest, known) =
            (Hash::Sha256.digest(password.as_bytes()), self.password_digests.0.get(user));
        let is_equal = crypto::are_equal(&digest, known.unwrap_or(&digest));
        (is_equal && known.is_some()).then(|| user.to_owned())
    }
}

impl Login {
    /// `mechanism_key` is the key that names the mechanism for this listener.
    pub(super) fn new(
        config: &ListenerConfig<'_>,
        mechanism_key: &str,
    ) -> Result<Self, ConfigError> {
        let name = config.file.non_empty(mechanism_key).map_or(DEFAULT_MECHANISM, |it| it.value);
        let mechanism = Mechanism::parse(name).map_err(|it| ConfigError::new(mechanism_key, it))?;
        let (setting, JaasEntry { mut options, .. }) = mechanism.jaas(config)?;
        let (user, password) =
            options.remove("username").zip(options.remove("password")).ok_or_else(|| {
                setting.error("username and password are missing. The broker logs in with them")
            })?;
        Ok(Self { mechanism, user, password: Secret(password) })
    }
}
