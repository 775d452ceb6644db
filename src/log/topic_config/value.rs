//! The types of configs, and their validation. The messages are Kafka's, since programs match on
//! them.

use alloc::borrow::ToOwned;
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::str::FromStr;

use crate::error_code::ErrorCode;

/// The type and the valid range of a config's value. Kafka: `ConfigDef.Type` and a `Validator`.
///
/// Each method is linear in the length of the value, apart from the removal of duplicates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConfigType {
    /// `true` or `false`, in any case.
    Boolean,
    /// A `SHORT` with its minimum.
    Short(i16),
    /// An `INT` with its minimum and maximum.
    Int(i32, i32),
    /// An `INT` from 1 to 9, or -1.
    GzipLevel,
    /// A `LONG` with its minimum.
    Long(i64),
    /// A `DOUBLE` from 0 to 1.
    Ratio,
    /// Any string.
    AnyString,
    /// One of these strings.
    OneOf(&'static [&'static str]),
    /// One of these strings, which are in lower case, in any case.
    OneOfIgnoreCase(&'static [&'static str]),
    /// A comma-separated list of these strings, or of any strings if the slice is empty.
    ListOf(&'static [&'static str]),
    /// A comma-separated list of `PARTITION:BROKER`, or `*`.
    Replicas,
}

/// Why configs are rejected. It displays as Kafka's message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// No topic config has this name.
    #[error("Unknown topic config name: {name}")]
    UnknownName {
        /// The name in the request.
        name: String,
    },
    /// A value has another type, or is out of range.
    #[error("Invalid value {value} for configuration {name}: {reason}")]
    InvalidValue {
        /// The name of the config.
        name: String,
        /// The value, or the invalid item of a list.
        value: String,
        /// What is expected instead.
        reason: String,
    },
    /// A list has an empty item.
    #[error("Configuration '{name}' values must not be empty.")]
    EmptyItem {
        /// The name of the config.
        name: String,
    },
    /// The two compaction lags contradict each other.
    #[error(
        "conflict topic config setting min.compaction.lag.ms ({min_ms}) > \
         max.compaction.lag.ms ({max_ms})"
    )]
    CompactionLag {
        /// `min.compaction.lag.ms`.
        min_ms: i64,
        /// `max.compaction.lag.ms`.
        max_ms: i64,
    },
    /// `remote.storage.enable` is true.
    #[error(
        "Tiered Storage functionality is disabled in the broker. \
         Topic cannot be configured with remote log storage."
    )]
    TieredStorage,
}

impl ConfigError {
    /// The error code for the response.
    pub const fn code(&self) -> ErrorCode {
        ErrorCode::InvalidConfig
    }

    fn invalid(name: &str, value: &str, reason: &str) -> Self {
        Self::InvalidValue { name: name.into(), value: value.into(), reason: reason.into() }
    }
}

impl ConfigType {
    /// The `config_type` in a `DescribeConfigs` response.
    pub const fn id(self) -> i8 {
        match self {
            Self::Boolean => 1,
            Self::AnyString | Self::OneOf(_) | Self::OneOfIgnoreCase(_) => 2,
            Self::Int(..) | Self::GzipLevel => 3,
            Self::Short(_) => 4,
            Self::Long(_) => 5,
            Self::Ratio => 6,
            Self::ListOf(_) | Self::Replicas => 7,
        }
    }

    /// Whether the operations `APPEND` and `SUBTRACT` of `IncrementalAlterConfigs` apply.
    pub const fn is_list(self) -> bool {
        matches!(self, Self::ListOf(_) | Self::Replicas)
    }

    /// The items of a value whose type is a list.
    pub fn list_items(value: &str) -> impl Iterator<Item = &str> {
        let is_empty = trim(value).is_empty();
        value.split(',').map(trim).filter(move |_| !is_empty)
    }

    /// Validates a value for the config `name`.
    ///
    /// Deviation: Java also parses digits of other scripts, and hexadecimal fractions.
    ///
    /// # Errors
    /// [`ConfigError::InvalidValue`] and [`ConfigError::EmptyItem`].
    pub fn check(self, name: &str, value: &str) -> Result<(), ConfigError> {
        let reject = |value: &str, reason: &str| Err(ConfigError::invalid(name, value, reason));
        let in_range = |number: i64, min: i64, max: i64| match number {
            _ if number < min => {
                reject(&number.to_string(), &format!("Value must be at least {min}"))
            }
            _ if number > max => {
                reject(&number.to_string(), &format!("Value must be no more than {max}"))
            }
            _ => Ok(()),
        };
        match self {
            Self::Boolean if matches!(&*self.canonical(value), "true" | "false") => Ok(()),
            Self::Boolean => reject(value, "Expected value to be either true or false"),
            Self::Short(min) => {
                in_range(parse::<i16>(name, value, "SHORT")?.into(), min.into(), i64::MAX)
            }
            Self::Int(min, max) => {
                in_range(parse::<i32>(name, value, "INT")?.into(), min.into(), max.into())
            }
            Self::GzipLevel => match parse::<i32>(name, value, "INT")? {
                -1 | 1..=9 => Ok(()),
                level => reject(&level.to_string(), "Value must be between 1 and 9 or equal to -1"),
            },
            Self::Long(min) => in_range(parse(name, value, "LONG")?, min, i64::MAX),
            Self::Ratio => match parse_double(value) {
                Some(ratio) if ratio < 0.0 => {
                    reject(&format_double(ratio), "Value must be at least 0")
                }
                Some(ratio) if ratio > 1.0 => {
                    reject(&format_double(ratio), "Value must be no more than 1")
                }
                Some(_) => Ok(()),
                None => reject(value, "Not a number of type DOUBLE"),
            },
            Self::AnyString => Ok(()),
            Self::OneOf(allowed) if allowed.contains(&trim(value)) => Ok(()),
            Self::OneOf(allowed) => {
                reject(trim(value), &format!("String must be one of: {}", allowed.join(", ")))
            }
            Self::OneOfIgnoreCase(allowed) if allowed.contains(&&*self.canonical(value)) => Ok(()),
            Self::OneOfIgnoreCase(allowed) => {
                let allowed = allowed.join(", ").to_ascii_uppercase();
                reject(trim(value), &format!("String must be one of (case insensitive): {allowed}"))
            }
            Self::ListOf(allowed) => Self::list_items(value).try_for_each(|item| match item {
                "" => Err(ConfigError::EmptyItem { name: name.into() }),
                _ if allowed.is_empty() => Ok(()),
                _ => Self::OneOf(allowed).check(name, item),
            }),
            Self::Replicas => {
                let items: Vec<_> = Self::list_items(value).collect();
                if items.concat() == "*" || items.iter().copied().all(is_replica) {
                    return Ok(());
                }
                let reason = format!(
                    "{name} must be the literal '*' or a list of replicas in the following format: \
                     [partitionId]:[brokerId],[partitionId]:[brokerId],..."
                );
                reject(&format!("[{}]", items.join(", ")), &reason)
            }
        }
    }

    /// The value as `DescribeConfigs` returns it. One that has another type is only trimmed.
    pub fn canonical(self, value: &str) -> String {
        self.parsed(value).unwrap_or_else(|| trim(value).to_owned())
    }

    /// The canonical form of a value, in or out of range; `None` if a number cannot be parsed.
    pub(super) fn parsed(self, value: &str) -> Option<String> {
        let value = trim(value);
        Some(match self {
            Self::Boolean | Self::OneOfIgnoreCase(_) => value.to_ascii_lowercase(),
            Self::Short(_) | Self::Int(..) | Self::GzipLevel | Self::Long(_) => {
                value.parse::<i64>().ok()?.to_string()
            }
            Self::Ratio => format_double(parse_double(value)?),
            Self::AnyString | Self::OneOf(_) => value.to_owned(),
            Self::ListOf(_) => {
                let mut seen = BTreeSet::new();
                Self::list_items(value).filter(|it| seen.insert(*it)).collect::<Vec<_>>().join(",")
            }
            Self::Replicas => Self::list_items(value).collect::<Vec<_>>().join(","),
        })
    }
}

/// Java's `String.trim`, which removes control characters, and no spaces outside ASCII.
pub(super) fn trim(value: &str) -> &str {
    value.trim_matches(|character| character <= ' ')
}

fn parse<T: FromStr>(name: &str, value: &str, type_name: &str) -> Result<T, ConfigError> {
    let invalid =
        |_| ConfigError::invalid(name, value, &format!("Not a number of type {type_name}"));
    trim(value).parse().map_err(invalid)
}

/// Java's `Double.parseDouble`, for decimal numbers.
fn parse_double(value: &str) -> Option<f64> {
    let value = trim(value);
    let unsigned = value.strip_prefix(['+', '-']).unwrap_or(value);
    if unsigned.starts_with(char::is_alphabetic) {
        // Rust has more spellings of these.
        return value.parse().ok().filter(|_| matches!(unsigned, "NaN" | "Infinity"));
    }
    value.strip_suffix(['d', 'D', 'f', 'F']).unwrap_or(value).parse().ok()
}

/// Java's `Double.toString`.
fn format_double(value: f64) -> String {
    if value == 0.0 || (1e-3..1e7).contains(&value.abs()) {
        return format!("{value:?}");
    }
    let scientific = format!("{value:E}");
    match scientific.split_once('E') {
        Some((digits, exponent)) if !digits.contains('.') => format!("{digits}.0E{exponent}"),
        _ => scientific.replace("inf", "Infinity"),
    }
}

fn is_replica(item: &str) -> bool {
    let is_number = |it: &str| !it.is_empty() && it.bytes().all(|byte| byte.is_ascii_digit());
    item.is_empty()
        || item
            .split_once(':')
            .is_some_and(|(partition, broker)| is_number(partition) && is_number(broker))
}
