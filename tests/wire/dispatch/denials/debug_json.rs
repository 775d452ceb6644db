//! Compares a message with JSON that has Kafka's field names. The messages of `kafka-protocol` have
//! no reflection other than `Debug`.

use core::fmt::Debug;
use serde_json::{Map, Value};

/// The fields of a message, with names in lower case and without underscores. UUIDs are in hex.
pub(super) fn to_json(message: &impl Debug) -> Value {
    value(&mut format!("{message:?}").as_str())
}

/// Whether `actual` has all fields of `kafka`, apart from error messages. Lists are sets.
pub(super) fn has_fields(actual: &Value, kafka: &Value) -> bool {
    match (actual, kafka) {
        (Value::Object(actual), Value::Object(kafka)) => kafka.iter().all(|(name, kafka)| {
            name == "ErrorMessage"
                || actual.get(&name.to_lowercase()).is_some_and(|it| has_fields(it, kafka))
        }),
        (Value::Array(actual), Value::Array(kafka)) => {
            actual.len() == kafka.len()
                && kafka.iter().all(|kafka| actual.iter().any(|it| has_fields(it, kafka)))
        }
        _ => actual == kafka,
    }
}

fn skip(text: &mut &str, token: &str) -> bool {
    text.trim_start().strip_prefix(token).map(|rest| *text = rest).is_some()
}

fn word<'a>(text: &mut &'a str) -> &'a str {
    let rest = text.trim_start();
    let end = rest.find(|it: char| !it.is_alphanumeric() && !"_-".contains(it));
    let (word, rest) = rest.split_at(end.unwrap_or(rest.len()));
    *text = rest;
    word
}

/// Parses items that are separated by commas, up to `end`.
fn items<T>(text: &mut &str, end: &str, item: impl Fn(&mut &str) -> T) -> Vec<T> {
    let mut items = Vec::new();
    while !skip(text, end) {
        items.push(item(text));
        skip(text, ",");
    }
    items
}

fn value(text: &mut &str) -> Value {
    let word = word(text);
    if skip(text, "\"") {
        let mut is_escaped = false;
        let end = text.find(|it| {
            let is_end = it == '"' && !is_escaped;
            is_escaped = it == '\\' && !is_escaped;
            is_end
        });
        let (string, rest) = text.split_at(end.unwrap());
        *text = &rest[1..];
        string.into()
    } else if skip(text, "(") {
        items(text, ")", value).remove(0)
    } else if skip(text, "[") {
        items(text, "]", value).into()
    } else if skip(text, "{") {
        Map::from_iter(items(text, "}", field)).into()
    } else if word == "None" {
        Value::Null
    } else {
        assert!(!word.is_empty(), "{text}");
        word.parse().unwrap_or_else(|_| word.replace('-', "").into())
    }
}

fn field(text: &mut &str) -> (String, Value) {
    let name = word(text).replace('_', "");
    assert!(skip(text, ":"), "{text}");
    (name, value(text))
}
