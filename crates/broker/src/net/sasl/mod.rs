//! SASL: the mechanisms of a listener, and the broker's own login, from Kafka's `sasl.*` keys.

mod context;
pub(crate) mod jaas;
pub(crate) mod messages;
pub(crate) mod scram;
pub(super) mod session;

use super::crypto::{self, Hash};
use crate::config::file::{ConfigError, ListenerConfig, NEEDS_CLUSTER, Problems, Setting};
use context::{JAAS_CONFIG, JaasContext};
use kafka_coordination::metadata::record::Secret;
use messages::Plain;
use std::collections::BTreeMap;
use std::time::Duration;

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
            let (name, clients) = match name {
                "GSSAPI" => (name, "Kerberos"),
                "OAUTHBEARER" => (name, "OAuth"),
                _ => ("an unknown mechanism", "it"),
            };
            format!(
                "{name} is not supported; use PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512, or keep Kafka \
                 while clients need {clients}"
            )
        })
    }

    /// A key with this mechanism's prefix, which follows that of the listener.
    fn key(self, key: &str) -> String {
        format!("{}.{key}", self.name().to_ascii_lowercase())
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
        let mut problems = Problems::default();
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
                password_digests =
                    problems.note(Self::password_digests(config)).unwrap_or_default();
            } else if !is_clustered {
                problems.add(enabled.error(NEEDS_CLUSTER));
            } else if config.prefixed(&mechanism.key(JAAS_CONFIG)).is_some() {
                // Kafka needs this entry, so a file has it. It must not name a plugin.
                problems.note(JaasContext::load(config, mechanism));
            }
            let key = "connections.max.reauth.ms";
            let lifetime = config.prefixed(&mechanism.key(key)).or_else(|| config.get(key));
            let lifetime_ms = lifetime.and_then(|it| problems.note(it.long()));
            mechanisms.push((mechanism, lifetime_ms.unwrap_or(0).max(0).unsigned_abs()));
        }
        if mechanisms.is_empty() {
            problems.add(enabled.error(error));
        }
        let max_bytes = config.get("sasl.server.max.receive.size");
        // A negative size is no limit.
        let max_bytes: Option<usize> =
            max_bytes.and_then(|it| problems.note(config.file.int(it, i32::MIN))?.try_into().ok());
        let delay = config.file.get("connection.failed.authentication.delay.ms");
        let delay_ms = delay.and_then(|it| problems.note(config.file.int(it, 0)));
        problems.finish()?;
        Ok(Self {
            mechanisms,
            password_digests: Secret(password_digests),
            max_frame_bytes: max_bytes.unwrap_or(MAX_FRAME_BYTES).min(MAX_FRAME_BYTES),
            failure_delay: Duration::from_millis(delay_ms.map_or(100, i32::unsigned_abs).into()),
        })
    }

    fn password_digests(
        config: &ListenerConfig<'_>,
    ) -> Result<BTreeMap<String, Vec<u8>>, ConfigError> {
        let context = JaasContext::load(config, Mechanism::Plain)?;
        let users = context.plain_users();
        if users.is_empty() {
            let message = format!(
                "PLAIN has no users on the listener {}. They are the options user_NAME of a \
                 PlainLoginModule",
                config.listener
            );
            config.file.warn(JAAS_CONFIG, message);
        }
        let digest = |password: &str| Hash::Sha256.digest(password.as_bytes());
        Ok(users.into_iter().map(|(user, password)| (user.to_owned(), digest(password))).collect())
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
        let context = JaasContext::load(config, mechanism)?;
        let (user, password) =
            context.option("username").zip(context.option("password")).ok_or_else(|| {
                context.error("username and password are missing. The broker logs in with them")
            })?;
        Ok(Self { mechanism, user: user.to_owned(), password: Secret(password.to_owned()) })
    }
}
