//! The keys of `--config-file`. A key that nothing has read has no effect.

use super::bounds::KAFKA_REFUSES;
use super::environment::Environment;
pub(crate) use super::problems::{ConfigError, Problems};
use super::properties::{self, MalformedEscape, Property};
use super::providers::Providers;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;
use std::str::FromStr;

pub(crate) const NO_PLUGINS: &str = "Java plugins cannot be loaded";
pub(crate) const NEEDS_CLUSTER: &str = "needs a cluster: ACLs and SCRAM credentials come from the metadata log. List the \
     controllers in controller.quorum.bootstrap.servers";
/// The size limit of the config file, and of each file that it names.
pub(crate) const MAX_FILE_BYTES: usize = 16 << 20;

/// How the keys end whose values are secret.
const SECRET_KEYS: &[&str] =
    &[".jaas.config", ".keystore.key", ".password", ".secret", ".secret.key"];

/// The last value of each key. It has no `Debug`, since a value may be a password.
#[derive(Default)]
pub(crate) struct ConfigFile {
    entries: BTreeMap<String, Entry>,
    warnings: RefCell<Vec<String>>,
    /// For config providers, and for the path of the JAAS file.
    pub(crate) environment: Environment,
}

struct Entry {
    value: String,
    /// `None` for a key from the command line.
    line: Option<usize>,
    is_read: Cell<bool>,
    /// Whether the key may be a password whose line lacks a backslash.
    follows_empty_secret: bool,
    /// Why the variables in the value are not replaced.
    unresolved: Option<ConfigError>,
    has_unlisted_provider: bool,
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
    /// The name, in lower case.
    pub(crate) listener: String,
    prefix: String,
}

impl<'a> ListenerConfig<'a> {
    pub(crate) fn new(file: &'a ConfigFile, listener: &str) -> Self {
        let listener = listener.to_ascii_lowercase();
        Self { file, prefix: format!("listener.name.{listener}."), listener }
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
        let mut file = Self::default();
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
        let (value, is_read) = (trim(value), Cell::new(false));
        let entry = Entry {
            value,
            line,
            is_read,
            follows_empty_secret,
            unresolved: None,
            has_unlisted_provider: false,
        };
        self.entries.insert(key.to_owned(), entry);
    }

    /// Replaces the variables in all values. [`Self::check_variables`] reports the failures.
    pub(crate) fn resolve_variables(&mut self, providers: &Providers) {
        for (key, entry) in &mut self.entries {
            entry.has_unlisted_provider = providers.lacks_one_for(&entry.value);
            match providers.resolve(key, &entry.value) {
                Ok(value) => entry.value = trim(&value),
                Err(error) => entry.unresolved = Some(error),
            }
        }
    }

    /// Refuses each value that was read and still has a variable, and warns of the others.
    pub(crate) fn check_variables(&self, problems: &mut Problems) {
        for (key, entry) in &self.entries {
            match &entry.unresolved {
                Some(error) if entry.is_read.get() => problems.replace(key, error.clone()),
                Some(error) if is_config_name(key) => {
                    self.warnings.borrow_mut().extend(error.lines());
                }
                None if entry.has_unlisted_provider && entry.is_read.get() => self.warn(
                    key,
                    "the text of a variable is taken as the value, as by Kafka. Add its provider \
                     to config.providers",
                ),
                _ => {}
            }
        }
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

    /// Parses an `INT` of Kafka. A larger number is capped, since an error would stop a broker that can run.
    pub(crate) fn int(&self, setting: Setting<'_>, min: i32) -> Result<i32, ConfigError> {
        let expected = format!("expected a number from {min} to {}", i32::MAX);
        let number = setting.value.parse().ok().filter(|it: &i128| *it >= min.into());
        Ok(number.ok_or_else(|| setting.error(&expected))?.try_into().unwrap_or_else(|_| {
            self.warn(setting.key, format_args!("{expected}. {KAFKA_REFUSES}"));
            i32::MAX
        }))
    }

    /// Refuses a value that was read and includes the line of a secret, after a stray backslash. A
    /// path or a rack is shown in the log and to clients.
    pub(crate) fn check_continued_lines(&self, problems: &mut Problems) {
        let has_secret = |value: &str| {
            let mut rests = SECRET_KEYS.iter().flat_map(|it| value.split(it).skip(1));
            rests.any(|rest| rest.trim_start().starts_with(['=', ':']))
        };
        let message = "it runs into the next key. Remove the backslash between them";
        let entries = self.entries.iter().filter(|(key, it)| it.is_read.get() && !is_secret(key));
        for (key, entry) in entries.filter(|(_, it)| has_secret(&it.value)) {
            problems.replace(key, entry.setting(key).error(message));
        }
    }

    /// The warnings so far.
    pub(crate) fn take_warnings(&self) -> Vec<String> {
        self.warnings.take()
    }

    /// The warnings, the last of which names the keys that were not read. An error leaves keys
    /// unread that do have an effect, so none is named unless the file `is_valid`.
    pub(crate) fn into_warnings(self, is_valid: bool) -> Vec<String> {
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
        if is_valid && !names.is_empty() {
            warnings.push(format!("these configs have no effect on this broker: {names}"));
        }
        warnings
    }
}

/// Reads a file that a config names. It must be a regular one, since a pipe could block for good.
pub(crate) fn read(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    if !fs::metadata(&path)?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    read_stream(path.as_ref())
}

/// Like [`read`], but also from a pipe.
pub(crate) fn read_stream(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if File::open(path)?.take(MAX_FILE_BYTES as u64 + 1).read_to_end(&mut bytes)? > MAX_FILE_BYTES {
        return Err(io::Error::other("it is larger than 16 MiB"));
    }
    Ok(bytes)
}

pub(super) fn read_text(path: impl AsRef<Path>) -> io::Result<String> {
    String::from_utf8(read(path)?).map_err(|_| io::Error::other("it is not UTF-8"))
}

/// The message for an error of [`read`].
pub(crate) fn unreadable(path: &str, error: &io::Error) -> String {
    format!("cannot read {path}: {error}. Check the path, the file and its permissions")
}

/// Java's `trim`.
fn trim(value: &str) -> String {
    value.trim_matches(|it| it <= ' ').to_owned()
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
        ConfigError::all(self.items().zip(1..).map(parse))
    }

    pub(crate) fn number<T: FromStr + Default + PartialOrd>(self) -> Result<T, ConfigError> {
        let number = self.value.parse().ok().filter(|number| *number >= T::default());
        number.ok_or_else(|| self.error("expected a number of 0 or more"))
    }

    pub(crate) fn long(self) -> Result<i64, ConfigError> {
        self.value.parse().map_err(|_| self.error("expected a number"))
    }

    pub(crate) fn boolean(self) -> Result<bool, ConfigError> {
        self.value.to_ascii_lowercase().parse().map_err(|_| self.error("expected true or false"))
    }
}
