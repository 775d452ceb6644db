//! The keys of `--config-file`. A key that nothing has read has no effect.

use super::properties::{self, MalformedEscape, Property};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;
use thiserror::Error;

pub(crate) const NO_PLUGINS: &str = "Java plugins cannot be loaded";
pub(crate) const NEEDS_CLUSTER: &str =
    "needs a cluster: ACLs and SCRAM credentials come from the metadata log";

/// How the keys end whose values are secret.
const SECRET_KEYS: &[&str] =
    &[".jaas.config", ".keystore.key", ".password", ".secret", ".secret.key"];

/// A key that stops the start. The message must not quote a value: after a stray backslash, any
/// value includes the next line, which may have a password.
#[derive(Debug, Error)]
#[error("{key}: {message}")]
pub(crate) struct ConfigError {
    key: String,
    message: String,
}

impl ConfigError {
    pub(crate) fn new(key: &str, message: impl Display) -> Self {
        Self { key: key.to_owned(), message: message.to_string() }
    }
}

/// The last value of each key. It has no `Debug`, since a value may be a password.
pub(crate) struct ConfigFile {
    entries: BTreeMap<String, Entry>,
    warnings: RefCell<Vec<String>>,
}

struct Entry {
    value: String,
    /// `None` for a key from the command line.
    line: Option<usize>,
    is_read: Cell<bool>,
    /// Whether the key may be a password whose line lacks a backslash.
    follows_empty_secret: bool,
}

impl Entry {
    fn setting<'a>(&'a self, key: &'a str) -> Setting<'a> {
        Setting { key, value: &self.value, line: self.line }
    }
}

/// A key that is set, with its value.
#[derive(Clone, Copy)]
pub(crate) struct Setting<'a> {
    pub(crate) key: &'a str,
    pub(crate) value: &'a str,
    /// `None` unless it is from the file.
    pub(crate) line: Option<usize>,
}

/// The keys of one listener: `listener.name.NAME.KEY` overrides `KEY`.
pub(crate) struct ListenerConfig<'a> {
    pub(crate) file: &'a ConfigFile,
    prefix: String,
}

impl<'a> ListenerConfig<'a> {
    pub(crate) fn new(file: &'a ConfigFile, listener: &str) -> Self {
        Self { file, prefix: format!("listener.name.{}.", listener.to_ascii_lowercase()) }
    }

    pub(crate) fn get(&self, key: &str) -> Option<Setting<'a>> {
        self.prefixed(key).or_else(|| self.file.get(key))
    }

    pub(crate) fn get_or(&self, key: &'a str, default: &'a str) -> Setting<'a> {
        self.get(key).unwrap_or(Setting { key, value: default, line: None })
    }

    pub(crate) fn non_empty(&self, key: &str) -> Option<Setting<'a>> {
        self.get(key).filter(|it| !it.value.is_empty())
    }

    /// Reads a key that counts only with the listener's prefix.
    pub(crate) fn prefixed(&self, key: &str) -> Option<Setting<'a>> {
        self.file.get(&format!("{}{key}", self.prefix))
    }

    pub(crate) fn missing(&self, key: &str, advice: &str) -> ConfigError {
        ConfigError::new(&format!("{}{key}", self.prefix), format_args!("missing. {advice}"))
    }
}

impl ConfigFile {
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, MalformedEscape> {
        let mut file = Self { entries: BTreeMap::new(), warnings: RefCell::default() };
        let mut follows_empty_secret = false;
        for Property { key, value, line } in properties::parse(bytes)? {
            file.insert(&key, &value, Some(line), follows_empty_secret);
            follows_empty_secret = is_secret(&key) && value.is_empty();
        }
        Ok(file)
    }

    /// Overrides a key with a value from the command line.
    pub(crate) fn set(&mut self, key: &str, value: &str) {
        self.insert(key, value, None, false);
    }

    fn insert(&mut self, key: &str, value: &str, line: Option<usize>, follows_empty_secret: bool) {
        // Java's `trim`.
        let value = value.trim_matches(|it| it <= ' ').to_owned();
        self.entries.insert(
            key.to_owned(),
            Entry { value, line, is_read: Cell::new(false), follows_empty_secret },
        );
    }

    pub(crate) fn remove(&mut self, key: &str) {
        self.entries.remove(key);
    }

    /// Reads a key, which thereby has an effect.
    pub(crate) fn get(&self, key: &str) -> Option<Setting<'_>> {
        let (key, entry) = self.entries.get_key_value(key)?;
        entry.is_read.set(true);
        Some(entry.setting(key))
    }

    /// Like [`get`](Self::get), for a key whose empty value means that it is not set.
    pub(crate) fn non_empty(&self, key: &str) -> Option<Setting<'_>> {
        self.get(key).filter(|it| !it.value.is_empty())
    }

    /// All keys. This does not count as reading them.
    pub(crate) fn settings(&self) -> impl Iterator<Item = Setting<'_>> {
        self.entries.iter().map(|(key, entry)| entry.setting(key))
    }

    /// Adds a warning for the start of the broker, unless it is a repeat.
    pub(crate) fn warn(&self, key: &str, message: impl Display) {
        let (mut warnings, warning) = (self.warnings.borrow_mut(), format!("{key}: {message}"));
        if !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }

    /// Refuses a value that was read and includes the line of a secret, after a stray backslash. A
    /// path or a rack is shown in the log and to clients.
    pub(crate) fn check_continued_lines(&self) -> Result<(), ConfigError> {
        let has_secret = |value: &str| {
            let mut rests = SECRET_KEYS.iter().flat_map(|it| value.split(it).skip(1));
            rests.any(|rest| rest.trim_start().starts_with(['=', ':']))
        };
        let mut entries =
            self.entries.iter().filter(|(key, it)| it.is_read.get() && !is_secret(key));
        entries.find(|(_, it)| has_secret(&it.value)).map_or(Ok(()), |(key, entry)| {
            Err(entry
                .setting(key)
                .error("it runs into the next key. Remove the backslash between them"))
        })
    }

    /// The warnings, the last of which names the keys that were not read.
    pub(crate) fn into_warnings(self) -> Vec<String> {
        let unread = self.entries.iter().filter(|(_, entry)| !entry.is_read.get());
        let names = unread.map(|(key, entry)| match entry.line {
            // After a forgotten backslash, a password or a line of a private key is read as a key.
            Some(line)
                if !is_config_name(key)
                    || entry.follows_empty_secret
                    || entry.value.is_empty() && !is_secret(key) =>
            {
                format!("line {line}")
            }
            _ => key.clone(),
        });
        let names = names.collect::<Vec<_>>().join(", ");
        let mut warnings = self.warnings.into_inner();
        if !names.is_empty() {
            warnings.push(format!("these configs have no effect on this broker: {names}"));
        }
        warnings
    }
}

fn is_secret(key: &str) -> bool {
    SECRET_KEYS.iter().any(|it| key.ends_with(it))
}

fn is_config_name(key: &str) -> bool {
    key.contains('.') && key.bytes().all(|it| it.is_ascii_alphanumeric() || b".-_".contains(&it))
}

impl<'a> Setting<'a> {
    pub(crate) fn error(self, message: impl Display) -> ConfigError {
        match self.line {
            Some(line) => ConfigError::new(self.key, format_args!("line {line}: {message}")),
            None => ConfigError::new(self.key, message),
        }
    }

    /// The items of a list, without empty ones.
    pub(crate) fn items(self) -> impl Iterator<Item = &'a str> {
        self.value.split(',').map(str::trim).filter(|item| !item.is_empty())
    }

    /// Parses each item of a list. An error has the position of the item.
    pub(crate) fn parse_items<T, E: Display>(
        self,
        parse: impl Fn(&'a str) -> Result<T, E>,
    ) -> Result<Vec<T>, ConfigError> {
        let parse = |(item, position): (_, usize)| {
            parse(item).map_err(|it| self.error(format_args!("item {position}: {it}")))
        };
        self.items().zip(1..).map(parse).collect()
    }

    pub(crate) fn number<T: FromStr + Default + PartialOrd>(self) -> Result<T, ConfigError> {
        let number = self.value.parse().ok().filter(|number| *number >= T::default());
        number.ok_or_else(|| self.error("expected a number of 0 or more"))
    }

    pub(crate) fn boolean(self) -> Result<bool, ConfigError> {
        self.value.to_ascii_lowercase().parse().map_err(|_| self.error("expected true or false"))
    }
}
