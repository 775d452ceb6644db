//! What the values of settings may be. The refusals are Kafka's, word for word: programs and people look for them.

use std::collections::HashSet;

/// A kind of value.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    Boolean,
    /// A number of 32 bits, no less than this and no more than that.
    Int(i32, i32),
    /// The same, within bounds that Kafka takes from the broker's configs and words differently.
    Bounded(i32, i32),
    /// 1 to 9, or -1.
    GzipLevel,
    /// A number of 64 bits, no less than this.
    Long(i64),
    /// A share of 1.
    Ratio,
    /// One of these words.
    Word(&'static [&'static str]),
    /// Any string.
    Text,
    /// `earliest`, `latest` or `by_duration:` and a duration, of which only the `P` is checked.
    OffsetReset,
    /// Any of these words, or any at all if there are none, with commas between them.
    Words(&'static [&'static str]),
    /// Replicas as `PARTITION:BROKER`, with commas between them, or `*`.
    Replicas,
}

impl Kind {
    /// The number by which a client knows the type of the value.
    pub(crate) const fn id(self) -> i8 {
        match self {
            Self::Boolean => 1,
            Self::Word(_) | Self::Text | Self::OffsetReset => 2,
            Self::Int(..) | Self::Bounded(..) | Self::GzipLevel => 3,
            Self::Long(_) => 5,
            Self::Ratio => 6,
            Self::Words(_) | Self::Replicas => 7,
        }
    }

    /// Whether values can be added to it and taken away.
    pub(crate) const fn is_list(self) -> bool {
        matches!(self, Self::Words(_) | Self::Replicas)
    }

    /// Checks a value that is to be given to the setting of this name.
    pub(crate) fn check(self, name: &str, text: &str) -> Result<(), String> {
        let refuse = |value: &str, why: &str| {
            Err(format!("Invalid value {value} for configuration {name}: {why}"))
        };
        let trimmed = text.trim();
        match self {
            Self::Boolean => match trimmed.to_ascii_lowercase().as_str() {
                "true" | "false" => Ok(()),
                _ => refuse(text, "Expected value to be either true or false"),
            },
            Self::Int(least, most) => match trimmed.parse::<i32>() {
                Ok(value) if value < least => {
                    refuse(trimmed, &format!("Value must be at least {least}"))
                }
                Ok(value) if value > most => {
                    refuse(trimmed, &format!("Value must be no more than {most}"))
                }
                Ok(_) => Ok(()),
                Err(_) => refuse(text, "Not a number of type INT"),
            },
            Self::Bounded(least, most) => match trimmed.parse::<i32>() {
                Ok(value) if (least..=most).contains(&value) => Ok(()),
                Ok(_) => Err(format!("{name} must be in the range {least} to {most} inclusive.")),
                Err(_) => refuse(text, "Not a number of type INT"),
            },
            Self::GzipLevel => match trimmed.parse::<i32>() {
                Ok(-1 | 1..=9) => Ok(()),
                Ok(_) => refuse(trimmed, "Value must be between 1 and 9 or equal to -1"),
                Err(_) => refuse(text, "Not a number of type INT"),
            },
            Self::Long(least) => match trimmed.parse::<i64>() {
                Ok(value) if value < least => {
                    refuse(trimmed, &format!("Value must be at least {least}"))
                }
                Ok(_) => Ok(()),
                Err(_) => refuse(text, "Not a number of type LONG"),
            },
            Self::Ratio => match trimmed.parse::<f64>() {
                Ok(value) if value < 0.0 => {
                    refuse(&format!("{value:?}"), "Value must be at least 0")
                }
                Ok(value) if value > 1.0 => {
                    refuse(&format!("{value:?}"), "Value must be no more than 1")
                }
                Ok(_) => Ok(()),
                Err(_) => refuse(text, "Not a number of type DOUBLE"),
            },
            Self::Word(words) if words.contains(&trimmed) => Ok(()),
            Self::Word(words) => {
                refuse(trimmed, &format!("String must be one of: {}", words.join(", ")))
            }
            Self::Text => Ok(()),
            Self::OffsetReset if matches!(trimmed, "earliest" | "latest") => Ok(()),
            Self::OffsetReset if trimmed.starts_with("by_duration:P") => Ok(()),
            Self::OffsetReset => refuse(
                trimmed,
                "The value must be either 'earliest', 'latest' or of the format \
                 'by_duration:<PnDTnHnMn.nS>'.",
            ),
            Self::Words(words) => check_words(name, trimmed, words),
            Self::Replicas if trimmed == "*" || parts(trimmed).all(is_replica) => Ok(()),
            Self::Replicas => refuse(
                &format!("[{}]", parts(trimmed).collect::<Vec<_>>().join(", ")),
                &format!(
                    "{name} must be the literal '*' or a list of replicas in the following format: \
                     [partitionId]:[brokerId],[partitionId]:[brokerId],..."
                ),
            ),
        }
    }

    /// A valid value as Kafka describes it: parsed, and printed again.
    pub(crate) fn canonical(self, text: &str) -> String {
        let text = text.trim();
        let canonical = match self {
            Self::Boolean => Some(text.to_ascii_lowercase()),
            Self::Int(..) | Self::Bounded(..) | Self::GzipLevel | Self::Long(_) => {
                text.parse::<i64>().ok().map(|value| value.to_string())
            }
            Self::Ratio => text.parse::<f64>().ok().map(|value| format!("{value:?}")),
            Self::Words(_) => {
                let mut seen = HashSet::new();
                Some(parts(text).filter(|part| seen.insert(*part)).collect::<Vec<_>>().join(","))
            }
            Self::Replicas => Some(parts(text).collect::<Vec<_>>().join(",")),
            Self::Word(_) | Self::Text | Self::OffsetReset => None,
        };
        canonical.unwrap_or_else(|| text.to_owned())
    }
}

fn check_words(name: &str, text: &str, words: &[&str]) -> Result<(), String> {
    for word in parts(text) {
        if word.is_empty() {
            return Err(format!("Configuration '{name}' values must not be empty."));
        }
        if !words.is_empty() && !words.contains(&word) {
            let words = words.join(", ");
            return Err(format!(
                "Invalid value {word} for configuration {name}: String must be one of: {words}"
            ));
        }
    }
    Ok(())
}

/// The parts of a list.
pub(crate) fn parts(text: &str) -> impl Iterator<Item = &str> {
    let is_empty = text.trim().is_empty();
    text.split(',').map(str::trim).filter(move |_| !is_empty)
}

fn is_replica(text: &str) -> bool {
    let is_number = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit()) && !text.is_empty();
    text.is_empty()
        || text
            .split_once(':')
            .is_some_and(|(partition, broker)| is_number(partition) && is_number(broker))
}
