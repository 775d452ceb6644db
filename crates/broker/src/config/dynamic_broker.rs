//! Dynamic broker configs in a cluster: which changes are forwarded, and which have an effect.
//!
//! The controller stores whatever a broker forwards, and Kafka's brokers apply all cluster-wide
//! defaults or none. So one invalid default would block all later ones, and the broker forwards only
//! what it can validate.

use super::access::{PER_IP, PER_IP_OVERRIDES, Reconfigurable, STORE_KEYS, blocks_connections};
use super::definitions::DEFINITIONS;
use super::resource::{ApplyChanges, DELETE};
use super::static_config::{as_topic_value, broker_configs, is_ignored_topic_config};
use super::{BrokerDefaults, ConfigOverrides, group, overrides_in};
use crate::api_error::ApiError;
use kafka_coordination::ErrorCode;
use kafka_coordination::log::{ConfigDefinition, ConfigType};
use kafka_coordination::metadata::{ClusterImage, ConfigResourceType};
use kafka_protocol::messages::incremental_alter_configs_request::AlterableConfig;

const CORDONED: &str = "cordoned.log.dirs";
/// The first `metadata.version` with cordoned directories: 4.3-IV0.
const CORDONING_METADATA_VERSION: i16 = 30;

pub(crate) const CORDONED_LOG_DIRS: ConfigDefinition =
    ConfigDefinition::new(CORDONED, ConfigType::ListOf(&[]), "")
        .with_broker_synonym(CORDONED)
        .with_documentation("The log directories that get no new replicas; '*' is all of them.");

/// The configs that `kafka-reassign-partitions.sh` sets for a throttle.
const THROTTLE_RATES: &[&str] =
    &["follower.replication.throttled.rate", "leader.replication.throttled.rate", LOG_DIR_THROTTLE];

/// It has no effect, since no log moves between directories.
const LOG_DIR_THROTTLE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

/// The configs among [`definitions`] that Kafka updates dynamically, other than topic defaults.
const OTHER_DYNAMIC_CONFIGS: &[&str] = &[
    CORDONED,
    "group.consumer.assignment.interval.ms",
    "group.share.assignment.interval.ms",
    "group.streams.assignment.interval.ms",
    "log.cleaner.backoff.ms",
    "max.connections",
    "producer.id.expiration.ms",
];

/// Well-known static configs that are not among [`definitions`].
const OTHER_STATIC_CONFIGS: &[&str] =
    &["broker.id", "log.dir", "log.dirs", "node.id", "process.roles"];

/// The configs of tiered storage, each with the retention that limits it. That retention may be a
/// static config of Kafka's brokers, which this broker cannot see.
const TIERED_STORAGE_CONFIGS: &[(&str, &str)] = &[
    ("log.local.retention.bytes", "log.retention.bytes"),
    ("log.local.retention.ms", "log.retention.ms"),
    ("log.remote.copy.lag.bytes", "log.retention.bytes"),
    ("log.remote.copy.lag.ms", "log.retention.ms"),
];

/// The definitions of the broker configs that this broker knows, each with that config's name.
pub(crate) fn definitions() -> impl Iterator<Item = (&'static str, &'static ConfigDefinition)> {
    let is_group_default =
        |name| group::DEFINITIONS.iter().any(|it| it.broker_synonym == Some(name));
    let others = broker_configs().filter(move |it| !is_group_default(it.name));
    let all =
        DEFINITIONS.iter().chain(group::DEFINITIONS).chain(others).chain([&CORDONED_LOG_DIRS]);
    all.filter_map(|definition| Some((definition.broker_synonym?, definition)))
}

/// The type of a broker config, if this broker knows it.
pub(crate) fn known_type(name: &str) -> Option<ConfigType> {
    if THROTTLE_RATES.contains(&name) {
        return Some(ConfigType::Long(0));
    }
    // The other keys of a store are sensitive.
    let is_store = matches!(Reconfigurable::of(name), Some(Reconfigurable::Stores(_)));
    if name == PER_IP_OVERRIDES
        || is_store && matches!(name.rsplit('.').next(), Some("location" | "type"))
    {
        return Some(ConfigType::AnyString);
    }
    if name == PER_IP {
        return Some(ConfigType::Int(0, i32::MAX));
    }
    definitions().find(|(known, _)| *known == name).map(|(_, definition)| definition.kind)
}

/// The type of a broker config, if this broker knows it and Kafka updates it dynamically.
pub(crate) fn dynamic_type(name: &str) -> Option<ConfigType> {
    let is_dynamic = DEFINITIONS.iter().any(|it| it.broker_synonym == Some(name))
        || OTHER_DYNAMIC_CONFIGS.contains(&name)
        || THROTTLE_RATES.contains(&name);
    is_dynamic.then(|| known_type(name))?
}

/// Validates changes of the configs of a broker, or of the cluster-wide defaults if `resource` is
/// empty. A deletion is always valid. Where Kafka rejects a change too, the error is Kafka's.
///
/// Returns the resulting configs, for the listeners to validate those that are [`Reconfigurable`].
pub(crate) fn validate(
    defaults: &BrokerDefaults,
    image: &ClusterImage,
    resource: &str,
    changes: &[AlterableConfig],
    apply: ApplyChanges<'_>,
) -> Result<ConfigOverrides, ApiError> {
    let invalid = |reason: String| ApiError::of(ErrorCode::InvalidRequest, &reason);
    let mut written = Vec::new();
    for change in changes.iter().filter(|it| it.config_operation != DELETE) {
        let name = change.name.as_str();
        written.extend(check_name(resource, name).map_err(invalid)?.map(|kind| (name, kind)));
    }
    let known = definitions().map(|(name, it)| ConfigDefinition::new(name, it.kind, it.default));
    let current = overrides_in(image, ConfigResourceType::BROKER, resource);
    let configs = apply(&current, &known.collect::<Vec<_>>())?;
    // `AlterConfigs` deletes the configs that it omits, but a value must still fit them.
    let mut combined = current;
    combined.retain(|name, _| changes.iter().all(|change| change.name.as_str() != name));
    combined.extend(configs.clone());
    for (name, kind) in written {
        let value = configs.get(name).map_or("", String::as_str);
        kind.check(name, as_topic_value(name, value))
            .map_err(|error| invalid(error.to_string()))?;
        group::check_bounds(defaults, name, &kind.canonical(value)).map_err(invalid)?;
        if blocks_connections(name, value) {
            return Err(invalid(format!("{name}=0 would keep all clients out")));
        }
        if name == CORDONED {
            check_cordoned(defaults, image, value)?;
        } else {
            check_value(&combined, name).map_err(invalid)?;
        }
    }
    Ok(configs)
}

/// Checks that a config can be set through this broker, and returns its type if that is known.
fn check_name(resource: &str, name: &str) -> Result<Option<ConfigType>, String> {
    let is_tiered_storage = TIERED_STORAGE_CONFIGS.iter().any(|(tiered, _)| *tiered == name);
    let part = Reconfigurable::of(name);
    let is_per_broker = name == CORDONED || matches!(part, Some(Reconfigurable::Stores(_)));
    match dynamic_type(name) {
        _ if is_per_broker && resource.is_empty() => Err(format!(
            "Cannot update these configs at default cluster level, broker id must be specified: \
             [{name}]"
        )),
        _ if STORE_KEYS.contains(&name) => Err(format!(
            "These security configs can be dynamically updated only per-listener using the \
             listener prefix: [{name}]"
        )),
        _ if part == Some(Reconfigurable::Providers) && resource.is_empty() => {
            Err(cannot_validate(name))
        }
        _ if part.is_some() => Ok(known_type(name)),
        Some(kind) if !is_tiered_storage => Ok(Some(kind)),
        None if known_type(name).is_some() || OTHER_STATIC_CONFIGS.contains(&name) => {
            Err(format!("Cannot update these configs dynamically: [{name}]"))
        }
        _ if resource.is_empty() => Err(cannot_validate(name)),
        _ => Err(format!("{name} has no effect on this broker")),
    }
}

fn cannot_validate(name: &str) -> String {
    format!("This broker cannot validate {name}. Set it through a Kafka broker")
}

/// Checks what Kafka requires beyond the type of a config.
fn check_value(configs: &ConfigOverrides, name: &str) -> Result<(), String> {
    const MIN_LAG: &str = "log.cleaner.min.compaction.lag.ms";
    const MAX_LAG: &str = "log.cleaner.max.compaction.lag.ms";
    let long = |name| configs.get(name)?.trim().parse::<i64>().ok();
    if name == "log.retention.ms" && long(name) == Some(0) {
        return Err(format!("{name} must be unlimited (-1) or, greater than or equal to 1"));
    }
    if let (MIN_LAG | MAX_LAG, Some(min), Some(max)) = (name, long(MIN_LAG), long(MAX_LAG))
        && min > max
    {
        return Err(format!("conflict config setting {MIN_LAG} ({min}) > {MAX_LAG} ({max})"));
    }
    let limits_tiered_storage = TIERED_STORAGE_CONFIGS
        .iter()
        .any(|(tiered, limit)| *limit == name && configs.contains_key(*tiered));
    if limits_tiered_storage { Err(cannot_validate(name)) } else { Ok(()) }
}

fn check_cordoned(
    defaults: &BrokerDefaults,
    image: &ClusterImage,
    value: &str,
) -> Result<(), ApiError> {
    let dirs: Vec<_> = ConfigType::list_items(value).collect();
    let unknown = dirs.iter().find(|dir| **dir != "*" && !defaults.is_log_dir(dir));
    let (code, reason) = if dirs.contains(&"*") && dirs.len() > 1 {
        let reason = format!("When {CORDONED} is set to *, it must not contain other values");
        (ErrorCode::InvalidRequest, reason)
    } else if let Some(dir) = unknown {
        let reason = format!(
            "All entries in {CORDONED} must be present in log.dirs or log.dir. Missing entries : {dir}"
        );
        (ErrorCode::InvalidRequest, reason)
    } else if image.metadata_version() < Some(CORDONING_METADATA_VERSION) {
        // Older controllers would store the config without cordoning the broker.
        let reason = format!(
            "The {CORDONED} configuration value cannot be set because it requires \
             metadata.version >= 4.3-IV0"
        );
        (ErrorCode::InvalidConfig, reason)
    } else {
        return Ok(());
    };
    Err(ApiError::of(code, &reason))
}

/// The names of the dynamic configs for this broker that have changed since `before`, and that have
/// no effect on it.
pub(crate) fn newly_ignored<'a>(
    before: &ClusterImage,
    image: &'a ClusterImage,
    broker_id: i32,
) -> Vec<&'a str> {
    let mut names = Vec::new();
    for resource in [String::new(), broker_id.to_string()] {
        for (name, value) in image.configs(ConfigResourceType::BROKER, &resource) {
            let topic_config = DEFINITIONS.iter().find(|it| it.broker_synonym == Some(name));
            let is_replication_throttle = THROTTLE_RATES.contains(&name)
                && name != LOG_DIR_THROTTLE
                && known_type(name).is_some_and(|it| it.check(name, value).is_ok());
            let has_effect = topic_config.is_some_and(|it| {
                !is_ignored_topic_config(it.name) && it.kind.check(name, value).is_ok()
            }) || (name == CORDONED && !resource.is_empty())
                || is_replication_throttle
                || Reconfigurable::applies(name, resource.is_empty());
            let has_changed =
                before.config(ConfigResourceType::BROKER, &resource, name) != Some(value);
            if has_changed && !has_effect && !names.contains(&name) {
                names.push(name);
            }
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_coordination::metadata::MetadataLoader;
    use kafka_coordination::metadata::record::{ConfigRecord, Secret};

    #[test]
    fn each_change_of_an_ignored_config_is_reported_once() {
        let (mut loader, mut before) = (MetadataLoader::new(), ClusterImage::default());
        for (resource, name, value, is_reported) in [
            ("", "num.io.threads", "4", true),
            ("", "message.max.bytes", "2000", false),
            ("", "num.io.threads", "8", true),
            ("", "log.retention.ms", "soon", true),
            ("", "log.flush.interval.messages", "1", false),
            ("", "log.segment.delete.delay.ms", "1", true),
            ("", "unclean.leader.election.enable", "true", false),
            ("", "cordoned.log.dirs", "*", true),
            ("7", "cordoned.log.dirs", "*", false),
            ("7", "leader.replication.throttled.rate", "1", false),
            ("", "follower.replication.throttled.rate", "fast", true),
            ("7", LOG_DIR_THROTTLE, "1", true),
            ("8", "num.io.threads", "4", false),
        ] {
            let (resource_name, value) = (resource.into(), Secret(Some(value.into())));
            let record = ConfigRecord { resource_type: 4, resource_name, name: name.into(), value };
            assert!(loader.load_records(0, [record.into()]).is_empty());
            let image = loader.publish().unwrap().image().clone();
            assert_eq!(newly_ignored(&before, &image, 7), is_reported.then_some(name).as_slice());
            before = image;
        }
    }
}
