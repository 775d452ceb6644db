//! Changes of what a topic or a group was given, one setting at a time.

use super::definitions::Definition;
use super::value::parts;
use super::{ConfigOverrides, Defaults};

/// The longest value, in bytes.
const MAX_VALUE: usize = 32_767;

/// What is done to a setting.
#[derive(Clone, Debug)]
pub(crate) enum Change {
    Set(String),
    Delete,
    /// Adds to a list what is not in it yet.
    Append(String),
    /// Takes what is in it out of a list.
    Subtract(String),
}

impl Change {
    /// Makes the change; in Kafka's words why it cannot be made.
    pub(crate) fn apply(
        self,
        definitions: &'static [Definition],
        defaults: &Defaults,
        given: &mut ConfigOverrides,
        name: &str,
    ) -> Result<(), String> {
        let value = match self {
            Self::Set(value) => value,
            Self::Delete => {
                given.remove(name);
                return Ok(());
            }
            Self::Append(more) => {
                let mut list = list(definitions, defaults, given, name, "APPEND")?;
                for part in parts(&more).map(str::to_owned) {
                    if !list.contains(&part) {
                        list.push(part);
                    }
                }
                list.join(",")
            }
            Self::Subtract(less) => {
                let mut list = list(definitions, defaults, given, name, "SUBTRACT")?;
                list.retain(|part| !parts(&less).any(|gone| gone == part));
                list.join(",")
            }
        };
        if value.len() > MAX_VALUE {
            return Err(format!(
                "The configuration value cannot be added because it exceeds the maximum value size of {MAX_VALUE} bytes."
            ));
        }
        given.insert(name.to_owned(), value);
        Ok(())
    }
}

/// The parts of a setting that is a list.
fn list(
    definitions: &'static [Definition],
    defaults: &Defaults,
    given: &ConfigOverrides,
    name: &str,
    operation: &str,
) -> Result<Vec<String>, String> {
    let definition = Definition::find(definitions, name)
        .filter(|definition| definition.kind.is_list())
        .ok_or_else(|| format!("Can't {operation} to key {name} because its type is not LIST."))?;
    let value = given.get(name).cloned().unwrap_or_else(|| defaults.value(definition).0);
    Ok(parts(&value).filter(|part| !part.is_empty()).map(str::to_owned).collect())
}
