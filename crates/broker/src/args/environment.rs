//! The variables from which Kafka's container images write `server.properties`. The broker does not
//! read them.

use crate::config::static_config;
use std::ffi::OsString;

/// How the keys start that only a config file can set.
const FILE_KEYS: &[&str] = &[
    "advertised.listeners",
    "authorizer.",
    "broker.id",
    "controller.listener.",
    "controller.quorum.",
    "inter.broker.",
    "listener",
    "log.dir",
    "node.id",
    "process.roles",
    "sasl.",
    "security.",
    "ssl.",
    "super.users",
];

/// A warning that names the variables that stand for broker configs, if there are any.
pub(crate) fn environment_warning(
    variables: impl IntoIterator<Item = (OsString, OsString)>,
) -> Option<String> {
    let names = variables.into_iter().filter_map(|(name, _)| name.into_string().ok());
    let mut names: Vec<_> = names.filter(|name| is_config(name)).collect();
    names.sort_unstable();
    (!names.is_empty()).then(|| {
        format!(
            "these environment variables are not read: {}. Set their configs with --config-file",
            names.join(", ")
        )
    })
}

fn is_config(variable: &str) -> bool {
    let name = variable.strip_prefix("KAFKA_CFG_").or_else(|| variable.strip_prefix("KAFKA_"));
    name.map(|name| name.to_ascii_lowercase().replace('_', ".")).is_some_and(|key| {
        static_config::is_supported(&key) || FILE_KEYS.iter().any(|start| key.starts_with(start))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_variables_of_configs_are_named_and_no_value() {
        let warning = |names: &str| {
            environment_warning(names.split(' ').map(|name| (name.into(), "secret".into())))
        };
        let others = "PATH NODE_ID KAFKA_HOME KAFKA_HEAP_OPTS KAFKA_LOG4J_OPTS KAFKA_SERVICE_HOST";
        assert_eq!(warning(others), None);
        let configs = "KAFKA_CFG_LISTENERS KAFKA_LOG_DIRS KAFKA_NODE_ID KAFKA_NUM_PARTITIONS";
        let message = warning(&format!("{others} {configs}")).unwrap();
        assert!(message.contains(&format!(": {}.", configs.replace(' ', ", "))), "{message}");
        assert!(!message.contains("secret"));
    }
}
