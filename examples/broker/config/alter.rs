//! Incremental changes of the config overrides of a topic, a group or a broker.

use super::definitions::find;
use super::{BrokerDefaults, ConfigOverrides};
use kafka_coordination::log::{ConfigDefinition, ConfigType};

/// The maximum length of a config value, in bytes.
const MAX_VALUE_BYTES: usize = 32_767;

/// An operation on one config.
#[derive(Clone, Debug)]
pub(crate) enum AlterConfigOp {
    Set(String),
    Delete,
    /// Adds items to a list, skipping duplicates.
    Append(String),
    /// Removes items from a list.
    Subtract(String),
}

impl AlterConfigOp {
    /// Applies the change. The error is Kafka's message.
    pub(crate) fn apply(
        self,
        definitions: &'static [ConfigDefinition],
        defaults: &BrokerDefaults,
        overrides: &mut ConfigOverrides,
        name: &str,
    ) -> Result<(), String> {
        self.apply_to(find(definitions, name), defaults, overrides, name)
    }

    /// Like [`apply`](Self::apply), with the definition of the config if there is one.
    pub(super) fn apply_to(
        self,
        definition: Option<&ConfigDefinition>,
        defaults: &BrokerDefaults,
        overrides: &mut ConfigOverrides,
        name: &str,
    ) -> Result<(), String> {
        let value = match self {
            Self::Set(value) => value,
            Self::Delete => {
                overrides.remove(name);
                return Ok(());
            }
            Self::Append(added) => {
                let mut list = current_items(definition, defaults, overrides, name, "APPEND")?;
                for part in ConfigType::list_items(&added).map(str::to_owned) {
                    if !list.contains(&part) {
                        list.push(part);
                    }
                }
                list.join(",")
            }
            Self::Subtract(removed) => {
                let mut list = current_items(definition, defaults, overrides, name, "SUBTRACT")?;
                list.retain(|part| !ConfigType::list_items(&removed).any(|item| item == part));
                list.join(",")
            }
        };
        if value.len() > MAX_VALUE_BYTES {
            return Err(format!(
                "The configuration value cannot be added because it exceeds the maximum value size of {MAX_VALUE_BYTES} bytes."
            ));
        }
        overrides.insert(name.to_owned(), value);
        Ok(())
    }
}

/// The items of a config whose type is `LIST`.
fn current_items(
    definition: Option<&ConfigDefinition>,
    defaults: &BrokerDefaults,
    overrides: &ConfigOverrides,
    name: &str,
    operation: &str,
) -> Result<Vec<String>, String> {
    let definition = definition
        .filter(|definition| definition.kind.is_list())
        .ok_or_else(|| format!("Can't {operation} to key {name} because its type is not LIST."))?;
    let value = overrides.get(name).cloned().unwrap_or_else(|| defaults.value(definition).0);
    Ok(ConfigType::list_items(&value).filter(|part| !part.is_empty()).map(str::to_owned).collect())
}
