//! The types of configs, and their validation. The error messages are exactly Kafka's, since
//! programs match on them.

use std::collections::HashSet;

/// The type and valid range of a config value.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ConfigType {
    Boolean,
    /// An `INT` with its minimum and maximum.
    Int(i32, i32),
    /// A `SHORT` with its minimum.
    Short(i16),
    /// An `INT` whose bounds Kafka takes from broker configs, and reports with a different message.
    BoundedInt(i32, i32),
    /// 1 to 9, or -1.
    GzipLevel,
    /// A `LONG` with its minimum.
    Long(i64),
    /// A `DOUBLE` from 0 to 1.
    Ratio,
    /// One of these strings.
    OneOf(&'static [&'static str]),
    /// One of these strings, which are in lower case, in any case.
    OneOfIgnoreCase(&'static [&'static str]),
    /// Any string.
    AnyString,
    /// `earliest`, `latest` or `by_duration:DURATION`. Only the duration's leading `P` is checked.
    OffsetReset,
    /// A comma-separated list of these strings, or of any strings if the slice is empty.
    ListOf(&'static [&'static str]),
    /// A comma-separated list of `PARTITION:BROKER`, or `*`.
    Replicas,
}

impl ConfigType {
    /// The id of Kafka's `ConfigType`.
    pub(crate) const fn id(self) -> i8 {
        match self {
            Self::Boolean => 1,
            Self::OneOf(_) | Self::OneOfIgnoreCase(_) | Self::AnyString | Self::OffsetReset => 2,
            Self::Int(..) | Self::BoundedInt(..) | Self::GzipLevel => 3,
            Self::Short(_) => 4,
            Self::Long(_) => 5,
            Self::Ratio => 6,
            Self::ListOf(_) | Self::Replicas => 7,
        }
    }

    /// Whether the `APPEND` and `SUBTRACT` operations apply to this type.
    pub(crate) const fn is_list(self) -> bool {
        matches!(self, Self::ListOf(_) | Self::Replicas)
    }

    /// Validates a value for the config of this name.
    pub(crate) fn check(self, name: &str, input: &str) -> Result<(), String> {
        let reject = |value: &str, reason: &str| {
            Err(format!("Invalid value {value} for configuration {name}: {reason}"))
        };
        let trimmed = input.trim();
        match self {
            Self::Boolean => match trimmed.to_ascii_lowercase().as_str() {
                "true" | "false" => Ok(()),
                _ => reject(input, "Expected value to be either true or false"),
            },
            Self::Int(min, max) => match trimmed.parse::<i32>() {
                Ok(value) if value < min => {
                    reject(trimmed, &format!("Value must be at least {min}"))
                }
                Ok(value) if value > max => {
                    reject(trimmed, &format!("Value must be no more than {max}"))
                }
                Ok(_) => Ok(()),
                Err(_) => reject(input, "Not a number of type INT"),
            },
            Self::Short(min) => match trimmed.parse::<i16>() {
                Ok(_) => Self::Long(min.into()).check(name, input),
                Err(_) => reject(input, "Not a number of type SHORT"),
            },
            Self::BoundedInt(min, max) => match trimmed.parse::<i32>() {
                Ok(value) if (min..=max).contains(&value) => Ok(()),
                Ok(_) => Err(format!("{name} must be in the range {min} to {max} inclusive.")),
                Err(_) => reject(input, "Not a number of type INT"),
            },
            Self::GzipLevel => match trimmed.parse::<i32>() {
                Ok(-1 | 1..=9) => Ok(()),
                Ok(_) => reject(trimmed, "Value must be between 1 and 9 or equal to -1"),
                Err(_) => reject(input, "Not a number of type INT"),
            },
            Self::Long(min) => match trimmed.parse::<i64>() {
                Ok(value) if value < min => {
                    reject(trimmed, &format!("Value must be at least {min}"))
                }
                Ok(_) => Ok(()),
                Err(_) => reject(input, "Not a number of type LONG"),
            },
            Self::Ratio => match trimmed.parse::<f64>() {
                // Java parses only this spelling.
                Ok(value) if value.is_nan() && trimmed != "NaN" => {
                    reject(input, "Not a number of type DOUBLE")
                }
                Ok(value) if value < 0.0 => {
                    reject(&format!("{value:?}"), "Value must be at least 0")
                }
                Ok(value) if value > 1.0 => {
                    reject(&format!("{value:?}"), "Value must be no more than 1")
                }
                Ok(_) => Ok(()),
                Err(_) => reject(input, "Not a number of type DOUBLE"),
            },
            Self::OneOf(allowed) if allowed.contains(&trimmed) => Ok(()),
            Self::OneOf(allowed) => {
                reject(trimmed, &format!("String must be one of: {}", allowed.join(", ")))
            }
            Self::OneOfIgnoreCase(allowed) if allowed.contains(&&*self.canonical(input)) => Ok(()),
            Self::OneOfIgnoreCase(allowed) => {
                let allowed = allowed.join(", ").to_ascii_uppercase();
                reject(trimmed, &format!("String must be one of (case insensitive): {allowed}"))
            }
            Self::AnyString => Ok(()),
            Self::OffsetReset if matches!(trimmed, "earliest" | "latest") => Ok(()),
            Self::OffsetReset if trimmed.starts_with("by_duration:P") => Ok(()),
            Self::OffsetReset => reject(
                trimmed,
                "The value must be either 'earliest', 'latest' or of the format \
                 'by_duration:<PnDTnHnMn.nS>'.",
            ),
            Self::ListOf(allowed) => check_list(name, trimmed, allowed),
            Self::Replicas if trimmed == "*" || list_items(trimmed).all(is_replica) => Ok(()),
            Self::Replicas => reject(
                &format!("[{}]", list_items(trimmed).collect::<Vec<_>>().join(", ")),
                &format!(
                    "{name} must be the literal '*' or a list of replicas in the following format: \
                     [partitionId]:[brokerId],[partitionId]:[brokerId],..."
                ),
            ),
        }
    }

    /// Normalizes a valid value, as Kafka's `DescribeConfigs` returns it.
    pub(crate) fn canonical(self, input: &str) -> String {
        let input = input.trim();
        let canonical = match self {
            Self::Boolean | Self::OneOfIgnoreCase(_) => Some(input.to_ascii_lowercase()),
            Self::Int(..)
            | Self::BoundedInt(..)
            | Self::GzipLevel
            | Self::Short(_)
            | Self::Long(_) => input.parse::<i64>().ok().map(|value| value.to_string()),
            Self::Ratio => input.parse::<f64>().ok().map(|value| format!("{value:?}")),
            Self::ListOf(_) => {
                let mut seen = HashSet::new();
                Some(
                    list_items(input)
                        .filter(|item| seen.insert(*item))
                        .collect::<Vec<_>>()
                        .join(","),
                )
            }
            Self::Replicas => Some(list_items(input).collect::<Vec<_>>().join(",")),
            Self::OneOf(_) | Self::AnyString | Self::OffsetReset => None,
        };
        canonical.unwrap_or_else(|| input.to_owned())
    }
}

fn check_list(name: &str, input: &str, allowed: &[&str]) -> Result<(), String> {
    for item in list_items(input) {
        if item.is_empty() {
            return Err(format!("Configuration '{name}' values must not be empty."));
        }
        if !allowed.is_empty() && !allowed.contains(&item) {
            let allowed = allowed.join(", ");
            return Err(format!(
                "Invalid value {item} for configuration {name}: String must be one of: {allowed}"
            ));
        }
    }
    Ok(())
}

/// The items of a list.
pub(crate) fn list_items(input: &str) -> impl Iterator<Item = &str> {
    let is_empty = input.trim().is_empty();
    input.split(',').map(str::trim).filter(move |_| !is_empty)
}

fn is_replica(input: &str) -> bool {
    let is_number =
        |input: &str| input.bytes().all(|byte| byte.is_ascii_digit()) && !input.is_empty();
    input.is_empty()
        || input
            .split_once(':')
            .is_some_and(|(partition, broker)| is_number(partition) && is_number(broker))
}
