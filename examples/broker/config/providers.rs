//! Kafka's three config providers, which replace `${NAME:[PATH:]KEY}` in a value. Kafka:
//! `ConfigTransformer`.
//!
//! Kafka leaves a variable as it is if its provider does not find it. Here that is an error: the text
//! of the variable would become a password, or a super user.

use super::environment::Environment;
use super::file::{self, ConfigError, ConfigFile, MAX_FILE_BYTES, NO_PLUGINS, Setting};
use super::properties;
use crate::pattern::{Alphabet, Pattern};
use kafka_coordination::metadata::record::Secret;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const PACKAGE: &str = "org.apache.kafka.common.config.provider.";

/// The providers that the config file lists. The config of one matters only once it is used.
#[derive(Clone, Debug, Default)]
pub(crate) struct Providers {
    by_name: Secret<Arc<BTreeMap<String, Provider>>>,
    environment: Environment,
}

enum Provider {
    File(AllowedPaths),
    Directory(AllowedPaths),
    /// With the names that may be read.
    EnvVar(Pattern),
    /// With the reason, and its fix.
    Unusable(String),
}

/// `None` allows all.
struct AllowedPaths(Option<Vec<PathBuf>>);

/// The properties files that the variables of one value have named, so that each is read once.
type PropertiesFiles = BTreeMap<PathBuf, BTreeMap<String, String>>;

impl Providers {
    pub(crate) fn of(file: &ConfigFile) -> Self {
        let names = file.get("config.providers").into_iter().flat_map(Setting::items);
        let providers = names.map(|name| (name.to_owned(), Provider::new(file, name)));
        Self {
            by_name: Secret(Arc::new(providers.collect())),
            environment: file.environment.clone(),
        }
    }

    /// Replaces the variables in the value of a key, but not those in their replacements. It reads
    /// the files that they name.
    pub(crate) fn resolve(&self, key: &str, value: &str) -> Result<String, ConfigError> {
        let (mut resolved, mut files) = (String::new(), PropertiesFiles::new());
        let parts = value.split_inclusive('}').map(|part| {
            if resolved.len() > MAX_FILE_BYTES {
                return Ok(());
            }
            let variable = part.strip_suffix('}').and_then(|part| {
                let (before, variable) = part.split_once("${")?;
                let (name, reference) = variable.split_once(':')?;
                Some((before, self.by_name.0.get(name)?, reference))
            });
            match variable {
                None => resolved.push_str(part),
                Some((before, provider, reference)) => {
                    let found = self.look_up(provider, reference, &mut files);
                    resolved.push_str(before);
                    resolved.push_str(&found.map_err(|it| ConfigError::new(key, it))?);
                }
            }
            Ok(())
        });
        ConfigError::all(parts)?;
        if resolved.len() > MAX_FILE_BYTES {
            return Err(ConfigError::new(key, "its variables amount to more than 16 MiB"));
        }
        Ok(resolved)
    }

    fn look_up(
        &self,
        provider: &Provider,
        reference: &str,
        files: &mut PropertiesFiles,
    ) -> Result<String, String> {
        let (path, key) = reference.split_once(':').unwrap_or(("", reference));
        let (shown_path, shown_key) = (shown(path), shown(key));
        match provider {
            Provider::Unusable(reason) => Err(reason.clone()),
            Provider::EnvVar(_) if !path.is_empty() => {
                Err("expected ${PROVIDER:VARIABLE}, without a path or a default".to_owned())
            }
            Provider::EnvVar(allowed) if !allowed.matches(key) => Err(format!(
                "the environment variable {shown_key} is not allowed. Add it to the provider's \
                 param.allowlist.pattern"
            )),
            Provider::EnvVar(_) => self.environment.get(key).map(str::to_owned).ok_or_else(|| {
                format!("the environment variable {shown_key} is not set. Set it as for Kafka")
            }),
            _ if path.is_empty() => Err("expected ${PROVIDER:PATH:KEY}".to_owned()),
            Provider::File(allowed) => {
                let properties = match files.entry(allowed.resolve(path)?) {
                    Entry::Occupied(entry) => entry.into_mut(),
                    Entry::Vacant(entry) => {
                        let text = file::read_text(entry.key());
                        let text = text.map_err(|it| file::unreadable(shown_path, &it))?;
                        let parsed = properties::parse_text(text.trim_start_matches('\u{feff}'));
                        let parsed = parsed.map_err(|it| format!("{shown_path}: {it}"))?;
                        entry.insert(parsed.into_iter().map(|it| (it.key, it.value)).collect())
                    }
                };
                let missing = || format!("{shown_path} lacks the key {shown_key}. Add it");
                properties.get(key).cloned().ok_or_else(missing)
            }
            Provider::Directory(_) if Path::new(key).file_name().is_none_or(|it| it != key) => {
                Err("expected ${PROVIDER:DIRECTORY:FILE}, with a file in that directory".to_owned())
            }
            Provider::Directory(allowed) => file::read_text(allowed.resolve(path)?.join(key))
                .map_err(|it| file::unreadable(&format!("{shown_path}/{shown_key}"), &it)),
        }
    }
}

impl Provider {
    fn new(file: &ConfigFile, name: &str) -> Self {
        let get = |key: &str| file.get(&format!("config.providers.{name}.{key}"));
        let Some(class) = get("class") else {
            return Self::Unusable(format!(
                "config.providers.{}.class is missing. Add it",
                shown(name)
            ));
        };
        let allowed_paths = || {
            let list = get("param.allowed.paths").filter(|it| !it.value.is_empty());
            AllowedPaths(list.map(|it| it.items().map(PathBuf::from).collect()))
        };
        match class.value.strip_prefix(PACKAGE) {
            Some("FileConfigProvider") => Self::File(allowed_paths()),
            Some("DirectoryConfigProvider") => Self::Directory(allowed_paths()),
            Some("EnvVarConfigProvider") => {
                let regex = get("param.allowlist.pattern").map_or(".*", |it| it.value);
                let reason = "the provider's param.allowlist.pattern is invalid. Write it without \
                              look-around, back references and possessive quantifiers";
                Pattern::new(regex, Alphabet::Unicode)
                    .map_or_else(|| Self::Unusable(reason.to_owned()), Self::EnvVar)
            }
            _ => Self::Unusable(format!(
                "{NO_PLUGINS}, and {} names one. Put the value into a file or a variable, for \
                 Kafka's FileConfigProvider, DirectoryConfigProvider or EnvVarConfigProvider",
                class.key
            )),
        }
    }
}

impl AllowedPaths {
    /// Resolves links and `..`, and checks that the result is allowed.
    fn resolve(&self, path: &str) -> Result<PathBuf, String> {
        let real = fs::canonicalize(path).map_err(|it| file::unreadable(shown(path), &it))?;
        let contains = |allowed: &PathBuf| {
            allowed.is_absolute() && fs::canonicalize(allowed).is_ok_and(|it| real.starts_with(it))
        };
        if self.0.as_ref().is_some_and(|allowed| !allowed.iter().any(contains)) {
            return Err(format!(
                "{} is not allowed. Add its absolute path to the provider's param.allowed.paths",
                shown(path)
            ));
        }
        Ok(real)
    }
}

/// A part of a variable, for a message. One that lacks its brace may run into a password.
fn shown(name: &str) -> &str {
    let is_plain = name.chars().all(|it| it.is_alphanumeric() || "/._-".contains(it));
    if is_plain { name } else { "(not shown)" }
}
