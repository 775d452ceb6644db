//! The login modules of a mechanism on a listener, from its `sasl.jaas.config` or else from the JAAS
//! file. Kafka: `JaasContext`.

use super::Mechanism;
use super::jaas::{self, JaasEntry};
use crate::config::environment::Environment;
use crate::config::file::{self, ConfigError, ListenerConfig, MAX_FILE_BYTES, NO_PLUGINS, Setting};
use std::collections::BTreeMap;
use std::fmt::Display;

pub(super) const JAAS_CONFIG: &str = "sasl.jaas.config";
/// The system property that names the JAAS file.
const LOGIN_CONFIG: &str = "java.security.auth.login.config";
const SERVER_SECTION: &str = "KafkaServer";

const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";
/// The modules that a section has for mechanisms which are never offered.
const UNUSED_MODULES: [&str; 3] = [
    "com.ibm.security.auth.module.Krb5LoginModule",
    "com.sun.security.auth.module.Krb5LoginModule",
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule",
];

pub(super) struct JaasContext<'a> {
    source: Source<'a>,
    entries: Vec<JaasEntry>,
}

enum Source<'a> {
    Key(Setting<'a>),
    /// A section of the JAAS file.
    Section(String),
}

impl<'a> JaasContext<'a> {
    pub(super) fn load(
        config: &ListenerConfig<'a>,
        mechanism: Mechanism,
    ) -> Result<Self, ConfigError> {
        let (key, environment) = (mechanism.key(JAAS_CONFIG), &config.file.environment);
        let context = if let Some(setting) = config.prefixed(&key) {
            let entry = jaas::parse(setting.value).map_err(|error| setting.error(error))?;
            Self { source: Source::Key(setting), entries: vec![entry] }
        } else if let Some(location) = environment.system_property(LOGIN_CONFIG) {
            Self::from_file(location, &config.listener, environment)
                .map_err(|it| ConfigError::new(LOGIN_CONFIG, it))?
        } else {
            let advice = format!("Set it, or name a JAAS file: KAFKA_OPTS=-D{LOGIN_CONFIG}=FILE");
            return Err(config.missing(&key, &advice));
        };
        if context.entries.iter().any(|it| it.module != PLAIN_MODULE && it.module != SCRAM_MODULE) {
            return Err(
                context.error(format_args!("{NO_PLUGINS}; use {PLAIN_MODULE} or {SCRAM_MODULE}"))
            );
        }
        Ok(context)
    }

    fn from_file(
        location: &str,
        listener: &str,
        environment: &Environment,
    ) -> Result<Self, String> {
        // A second `=` only turns off Java's other sources.
        let location = expand(location.strip_prefix('=').unwrap_or(location), environment)?;
        let url_path = location.strip_prefix("file://").or_else(|| location.strip_prefix("file:"));
        let path = url_path.unwrap_or(&location);
        let bytes = file::read(path).map_err(|it| file::unreadable(path, &it))?;
        let sections = jaas::parse_file(&String::from_utf8_lossy(&bytes));
        let mut sections = sections.map_err(|it| format!("{path}: {it}"))?;
        let own = format!("{listener}.{SERVER_SECTION}");
        let mut take = |name: &str| sections.remove_entry(name).filter(|(_, it)| !it.is_empty());
        let (name, mut entries) = take(&own).or_else(|| take(SERVER_SECTION)).ok_or_else(|| {
            format!("{path} has no section {own} or {SERVER_SECTION}. Add one of them")
        })?;
        entries.retain(|it| !UNUSED_MODULES.contains(&it.module.as_str()));
        for value in entries.iter_mut().flat_map(|it| it.options.values_mut()) {
            *value = expand(value, environment).map_err(|it| format!("{name}: {it}"))?;
        }
        Ok(Self { source: Source::Section(name), entries })
    }

    /// The option of the first module that has it, whichever mechanism that module is for.
    pub(super) fn option(&self, key: &str) -> Option<&str> {
        self.entries.iter().find_map(|it| it.options.get(key)).map(String::as_str)
    }

    /// The password of each user of PLAIN, from the first `PlainLoginModule` that has the user.
    pub(super) fn plain_users(&self) -> BTreeMap<&str, &str> {
        let mut users = BTreeMap::new();
        let modules = self.entries.iter().filter(|it| it.module == PLAIN_MODULE);
        for (key, password) in modules.flat_map(|it| &it.options) {
            if let Some(user) = key.strip_prefix("user_") {
                users.entry(user).or_insert(password.as_str());
            }
        }
        users
    }

    pub(super) fn error(&self, message: impl Display) -> ConfigError {
        match &self.source {
            Source::Key(setting) => setting.error(message),
            Source::Section(name) => {
                ConfigError::new(LOGIN_CONFIG, format_args!("{name}: {message}"))
            }
        }
    }
}

/// Replaces each `${NAME}` with that system property, as Java does. `${{...}}` stays.
fn expand(text: &str, environment: &Environment) -> Result<String, &'static str> {
    // The name is not shown: it may be a part of a password.
    const UNSET: &str =
        "the system property of a ${NAME} is not set. Add -DNAME=VALUE to KAFKA_OPTS";
    let mut expanded = String::new();
    for part in text.split_inclusive('}') {
        match part.strip_suffix('}').and_then(|it| it.split_once("${")) {
            Some((before, "/")) => expanded.extend([before, "/"]),
            Some((before, name)) if !name.starts_with('{') => {
                expanded.extend([before, environment.system_property(name).ok_or(UNSET)?]);
            }
            _ => expanded.push_str(part),
        }
        if expanded.len() > MAX_FILE_BYTES {
            return Err("the system properties in a value amount to more than 16 MiB");
        }
    }
    Ok(expanded)
}
