//! Kafka's three config providers, which replace `${NAME:[PATH:]KEY}` in a value. Kafka:
//! `ConfigTransformer`.
//!
//! Kafka leaves a variable as it is if its provider does not find it. Here that is an error: the text
//! of the variable would become a password, or a super user.

use super::environment::Environment;
use super::file::{self, ConfigError, ConfigFile, MAX_FILE_BYTES, NO_PLUGINS, Setting};
use super::properties;
use kafka_coordination::wire::pattern::Pattern;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs;
use std::path::{Path, PathBuf};

const PACKAGE: &str = "org.apache.kafka.common.config.provider.";
pub(super) const PROVIDERS: &str = "config.providers";
const ALLOWLIST: &str = "org.apache.kafka.automatic.config.providers";
const MAX_PROVIDERS: usize = 64;
/// The limit for all variables of a config: the files that they read, and their replacements.
const MAX_TOTAL_BYTES: u64 = 64 << 20;

/// The providers that the config file lists. The config of one matters only once it is used.
pub(crate) struct Providers {
    by_name: BTreeMap<String, Provider>,
    environment: Environment,
    spent_bytes: Cell<u64>,
}

enum Provider {
    File(AllowedPaths),
    Directory(AllowedPaths),
    /// With the names that may be read.
    EnvVar(Box<RefCell<Pattern>>),
    /// With the reason, and its fix.
    Unusable(String),
}

/// The classes of the providers that dynamic values may use, separated by commas. `None` allows all.
#[derive(Clone, Debug, Default)]
pub(crate) struct AllowedClasses(Option<String>);

impl AllowedClasses {
    pub(crate) fn of(environment: &Environment) -> Self {
        Self(environment.system_property(ALLOWLIST).map(str::to_owned))
    }

    fn contains(&self, class: &str) -> bool {
        self.0.as_ref().is_none_or(|list| list.split(',').any(|it| it == class))
    }
}

/// `None` allows all.
struct AllowedPaths(Option<Vec<PathBuf>>);

/// The properties files that the variables of one value have named, so that each is read once.
type PropertiesFiles = BTreeMap<PathBuf, BTreeMap<String, String>>;

impl Providers {
    pub(crate) fn of(file: &ConfigFile, allowed: &AllowedClasses) -> Self {
        let mut by_name = BTreeMap::new();
        for name in file.get(PROVIDERS).into_iter().flat_map(Setting::items) {
            let has_room = by_name.len() < MAX_PROVIDERS;
            by_name.entry(name.to_owned()).or_insert_with(|| {
                if has_room {
                    Provider::new(file, name, allowed)
                } else {
                    Provider::Unusable(format!(
                        "{PROVIDERS} has over {MAX_PROVIDERS} names. Remove some"
                    ))
                }
            });
        }
        Self { by_name, environment: file.environment.clone(), spent_bytes: Cell::new(0) }
    }

    /// Replaces the variables in the value of a key, but not those in their replacements. It reads
    /// the files that they name.
    pub(crate) fn resolve(&self, key: &str, value: &str) -> Result<String, ConfigError> {
        let (mut resolved, mut files) = (String::new(), PropertiesFiles::new());
        let parts = value.split_inclusive('}').map(|part| {
            if resolved.len() > MAX_FILE_BYTES {
                return Ok(());
            }
            let variable = split_variable(part).and_then(|(before, name, reference)| {
                Some((before, self.by_name.get(name)?, reference))
            });
            match variable {
                None => resolved.push_str(part),
                Some((before, provider, reference)) => {
                    let found = self.look_up(provider, reference, &mut files);
                    let found = found.and_then(|it| self.spend(it.len() as u64).map(|()| it));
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

    /// Whether a variable names a provider that is not listed, and so stays as it is.
    pub(crate) fn lacks_one_for(&self, value: &str) -> bool {
        let mut variables = value.split_inclusive('}').filter_map(split_variable);
        variables.any(|(_, name, _)| !self.by_name.contains_key(name))
    }

    fn spend(&self, bytes: u64) -> Result<(), String> {
        self.spent_bytes.set(self.spent_bytes.get().saturating_add(bytes));
        self.check_spent()
    }

    fn check_spent(&self) -> Result<(), String> {
        if self.spent_bytes.get() > MAX_TOTAL_BYTES {
            return Err("all variables and their files exceed 64 MiB. Use smaller files".to_owned());
        }
        Ok(())
    }

    /// A file counts also if it is then refused.
    fn read(&self, path: &Path, shown_path: &str) -> Result<String, String> {
        self.spend(fs::metadata(path).map_or(0, |it| it.len().min(MAX_FILE_BYTES as u64)))?;
        file::read_text(path).map_err(|it| file::unreadable(shown_path, &it))
    }

    fn look_up(
        &self,
        provider: &Provider,
        reference: &str,
        files: &mut PropertiesFiles,
    ) -> Result<String, String> {
        self.check_spent()?;
        let (path, key) = reference.split_once(':').unwrap_or(("", reference));
        let (shown_path, shown_key) = (shown(path), shown(key));
        match provider {
            Provider::Unusable(reason) => Err(reason.clone()),
            Provider::EnvVar(_) if !path.is_empty() => {
                Err("expected ${PROVIDER:VARIABLE}, without a path or a default".to_owned())
            }
            Provider::EnvVar(allowed) if allowed.borrow_mut().matches(key) != Some(true) => {
                Err(format!(
                    "the environment variable {shown_key} is not allowed. Add it to the provider's \
                 param.allowlist.pattern"
                ))
            }
            Provider::EnvVar(_) => self.environment.get(key).map(str::to_owned).ok_or_else(|| {
                format!("the environment variable {shown_key} is not set. Set it as for Kafka")
            }),
            _ if path.is_empty() => Err("expected ${PROVIDER:PATH:KEY}".to_owned()),
            Provider::File(allowed) => {
                let properties = match files.entry(allowed.resolve(path)?) {
                    Entry::Occupied(entry) => entry.into_mut(),
                    Entry::Vacant(entry) => {
                        let text = self.read(entry.key(), shown_path)?;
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
            Provider::Directory(allowed) => {
                self.read(&allowed.resolve(path)?.join(key), &format!("{shown_path}/{shown_key}"))
            }
        }
    }
}

impl Provider {
    fn new(file: &ConfigFile, name: &str, allowed: &AllowedClasses) -> Self {
        let get = |key: &str| file.get(&format!("config.providers.{name}.{key}"));
        let Some(class) = get("class") else {
            return Self::Unusable(format!(
                "config.providers.{}.class is missing. Add it",
                shown(name)
            ));
        };
        if !allowed.contains(class.value) {
            return Self::Unusable(format!(
                "the class of the provider {} is not allowed. Add it to the option -D{ALLOWLIST}",
                shown(name)
            ));
        }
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
                Pattern::new(regex)
                    .map(|it| Box::new(RefCell::new(it)))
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

/// Splits `BEFORE${NAME:REFERENCE}`.
fn split_variable(text: &str) -> Option<(&str, &str, &str)> {
    let (before, variable) = text.strip_suffix('}')?.split_once("${")?;
    let (name, reference) = variable.split_once(':')?;
    Some((before, name, reference))
}

/// A part of a variable, for a message. One that lacks its brace may run into a password.
fn shown(name: &str) -> &str {
    let is_plain = name.chars().all(|it| it.is_alphanumeric() || "/._-".contains(it));
    if is_plain { name } else { "(not shown)" }
}
