//! Reads the fields of a JSON object and checks that none is left unread.

use serde_json::{Map, Value};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::LazyLock;

/// A JSON object that tracks which of its fields were read.
pub(crate) struct Fields<'a> {
    object: &'a Map<String, Value>,
    read_keys: RefCell<BTreeSet<&'a str>>,
}

impl<'a> Fields<'a> {
    /// The fields of `value`, which must be an object.
    pub(crate) fn of(value: &'a Value) -> Result<Self, String> {
        let object = value.as_object().ok_or_else(|| format!("not an object: {value}"))?;
        Ok(Self { object, read_keys: RefCell::default() })
    }

    /// An object without fields.
    pub(crate) fn empty() -> Self {
        static EMPTY: LazyLock<Map<String, Value>> = LazyLock::new(Map::new);
        Self { object: &EMPTY, read_keys: RefCell::default() }
    }

    /// The field `key`, if the object has it.
    pub(crate) fn find(&self, key: &str) -> Option<&'a Value> {
        let (key, value) = self.object.get_key_value(key)?;
        self.read_keys.borrow_mut().insert(key);
        Some(value)
    }

    /// The field `key`.
    pub(crate) fn value(&self, key: &str) -> Result<&'a Value, String> {
        self.find(key).ok_or_else(|| format!("no field {key}"))
    }

    /// The field `key` as a list.
    pub(crate) fn list(&self, key: &str) -> Result<&'a [Value], String> {
        let value = self.value(key)?;
        let list = value.as_array().ok_or_else(|| format!("{key} is not a list: {value}"))?;
        Ok(list)
    }

    /// The field `key` as a string.
    pub(crate) fn string(&self, key: &str) -> Result<&'a str, String> {
        let value = self.value(key)?;
        value.as_str().ok_or_else(|| format!("{key} is not a string: {value}"))
    }

    /// The field `key` as a Boolean.
    pub(crate) fn boolean(&self, key: &str) -> Result<bool, String> {
        let value = self.value(key)?;
        value.as_bool().ok_or_else(|| format!("{key} is not a Boolean: {value}"))
    }

    /// The field `key` as an integer of type `T`.
    pub(crate) fn integer<T: TryFrom<i64>>(&self, key: &str) -> Result<T, String> {
        integer(self.value(key)?).map_err(|error| format!("{key}: {error}"))
    }

    /// The field `key` as an object.
    pub(crate) fn object(&self, key: &str) -> Result<Self, String> {
        Self::of(self.value(key)?).map_err(|error| format!("{key}: {error}"))
    }

    /// The names and values of all fields, for an object that is a map.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (&'a str, &'a Value)> {
        let object = self.object;
        self.read_keys.borrow_mut().extend(object.keys().map(String::as_str));
        object.iter().map(|(key, value)| (key.as_str(), value))
    }

    /// Fails if a field was never read, since the replay would then ignore it.
    pub(crate) fn check_all_read(&self) -> Result<(), String> {
        let read_keys = self.read_keys.borrow();
        let mut unread = self.object.keys().filter(|key| !read_keys.contains(key.as_str()));
        unread.next().map_or(Ok(()), |key| Err(format!("unknown field {key}")))
    }
}

/// An integer, written as a number or, if it is large, as a decimal string.
pub(crate) fn integer<T: TryFrom<i64>>(value: &Value) -> Result<T, String> {
    let number = match value {
        Value::Number(number) => number.as_i64(),
        Value::String(string) => string.parse().ok(),
        _ => None,
    };
    number
        .and_then(|number| T::try_from(number).ok())
        .ok_or_else(|| format!("not an integer of its type: {value}"))
}

/// Fails if `actual` differs from `expected`. The error shows both values.
pub(crate) fn check_eq<T: PartialEq + Debug>(
    what: &str,
    expected: &T,
    actual: &T,
) -> Result<(), String> {
    if expected == actual {
        return Ok(());
    }
    Err(format!("{what}\n  expected {expected:?}\n  actual   {actual:?}"))
}

/// Runs `replay` on each step of a scenario. An error names the step, and an unread field is an
/// error.
pub(crate) fn each_step(
    scenario: &Fields<'_>,
    mut replay: impl FnMut(&str, &Fields<'_>, &Fields<'_>) -> Result<(), String>,
) -> Result<(), String> {
    each_step_with_optional_expect(scenario, |op, step, expect| {
        step.value("expect")?;
        replay(op, step, expect)
    })
}

/// Like [`each_step`], but the field `expect` of a step is optional.
pub(crate) fn each_step_with_optional_expect(
    scenario: &Fields<'_>,
    mut replay: impl FnMut(&str, &Fields<'_>, &Fields<'_>) -> Result<(), String>,
) -> Result<(), String> {
    let empty = Value::Object(Map::new());
    for (number, step) in scenario.list("steps")?.iter().enumerate() {
        let mut run = || {
            let step = Fields::of(step)?;
            let expect = Fields::of(step.find("expect").unwrap_or(&empty))?;
            replay(step.string("op")?, &step, &expect)?;
            step.check_all_read()?;
            expect.check_all_read()
        };
        run().map_err(|error| format!("step {} ({}): {error}", number + 1, step["op"]))?;
    }
    Ok(())
}
