//! Values that the vectors of several folders share.

use crate::fields::{Fields, integer};
use kafka_coordination::{ErrorCode, TopicId};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The topic ids of a scenario, by their aliases.
pub(crate) struct TopicIds<'a>(BTreeMap<&'a str, TopicId>);

impl<'a> TopicIds<'a> {
    /// Reads the field `topic_ids`: alias to 32 hexadecimal digits.
    pub(crate) fn of(scenario: &Fields<'a>) -> Result<Self, String> {
        let entries = scenario.object("topic_ids")?;
        let ids = entries.entries().map(|(alias, digits)| {
            let bits = digits.as_str().and_then(|digits| u128::from_str_radix(digits, 16).ok());
            let bits = bits.ok_or_else(|| format!("not a topic id: {digits}"))?;
            Ok((alias, TopicId::from_u128(bits)))
        });
        Ok(Self(ids.collect::<Result<_, String>>()?))
    }

    /// The id with this alias.
    pub(crate) fn by_alias(&self, alias: &str) -> Result<TopicId, String> {
        let id = self.0.get(alias).copied();
        id.ok_or_else(|| format!("unknown alias {alias}"))
    }

    /// The id that a tuple names: an alias, or `null` for the all-zero id.
    pub(crate) fn id(&self, value: &Value) -> Result<TopicId, String> {
        match value {
            Value::Null => Ok(TopicId::ZERO),
            Value::String(alias) => self.by_alias(alias),
            _ => Err(format!("not an alias: {value}")),
        }
    }
}

/// The columns of a tuple, which must have exactly `N`.
pub(crate) fn columns<const N: usize>(tuple: &Value) -> Result<&[Value; N], String> {
    let columns = tuple.as_array().and_then(|columns| columns.as_slice().try_into().ok());
    columns.ok_or_else(|| format!("not a tuple of {N}: {tuple}"))
}

/// A string, or `None` for `null`.
pub(crate) fn optional_string(value: &Value) -> Result<Option<&str>, String> {
    match value {
        Value::Null => Ok(None),
        Value::String(string) => Ok(Some(string)),
        _ => Err(format!("not a string: {value}")),
    }
}

/// An integer, or `None` for `null`.
pub(crate) fn optional_integer<T: TryFrom<i64>>(value: &Value) -> Result<Option<T>, String> {
    if value.is_null() {
        return Ok(None);
    }
    integer(value).map(Some)
}

/// Converts an integer to the JSON of the vectors, which use a string beyond 2^53.
pub(crate) fn integer_json(number: i64) -> Value {
    if number.unsigned_abs() > 1 << 53 { json!(number.to_string()) } else { json!(number) }
}

/// The error with this name.
pub(crate) fn error_code(name: &str) -> Result<ErrorCode, String> {
    ErrorCode::from_name(name).ok_or_else(|| format!("unknown error {name}"))
}

/// Decodes a hexadecimal string.
pub(crate) fn from_hex(hex: &str) -> Result<Vec<u8>, String> {
    let pair = |at| u8::from_str_radix(hex.get(at..at + 2).unwrap_or("?"), 16);
    let bytes = (0..hex.len()).step_by(2).map(pair);
    bytes.collect::<Result<_, _>>().map_err(|error| format!("not hexadecimal: {error}"))
}
