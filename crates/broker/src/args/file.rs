//! `--config-file`: Kafka's `server.properties`, merged with the command line. An option overrides
//! the file, and `--config` overrides both.

use super::{Args, parse_controller, parse_listener_name, unsupported};
use crate::config::access::blocks_connections;
use crate::config::file::{ConfigError, ConfigFile, NEEDS_CLUSTER, NO_PLUGINS, Problems, Setting};
use crate::config::providers::{AllowedClasses, Providers};
use crate::config::static_config;
use crate::net::Listeners;
use clap::ArgMatches;
use clap::parser::ValueSource;
use kafka_coordination::access::AuthorizerConfig;
use kafka_coordination::log;
use std::path::PathBuf;
use std::sync::Arc;

/// The keys that each option overrides, by the name of its field.
const OVERRIDDEN_KEYS: &[(&str, &[&str])] = &[
    ("auto_create", &["auto.create.topics.enable"]),
    ("compaction_check_ms", &["log.cleaner.backoff.ms"]),
    ("connections", &["max.connections"]),
    ("controller_listener", &["controller.listener.names"]),
    ("controllers", &[BOOTSTRAP_SERVERS, VOTERS]),
    ("data_dir", &["log.dirs", "log.dir"]),
    ("heartbeat_ms", &["group.consumer.heartbeat.interval.ms"]),
    ("id", &["node.id", "broker.id"]),
    ("listener", &["inter.broker.listener.name", "security.inter.broker.protocol"]),
    ("partitions", &["num.partitions"]),
    ("rack", &["broker.rack"]),
    ("rebalance_delay_ms", &["group.initial.rebalance.delay.ms"]),
    ("retention_bytes", &["log.retention.bytes"]),
    ("retention_check_ms", &["log.retention.check.interval.ms"]),
    ("segment_bytes", &["log.segment.bytes"]),
    ("sessions", &["max.incremental.fetch.session.cache.slots"]),
];

const BOOTSTRAP_SERVERS: &str = "controller.quorum.bootstrap.servers";
const VOTERS: &str = "controller.quorum.voters";
const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const KAFKA_LOG_DIR: &str = "/tmp/kafka-logs";
const KAFKA_SEGMENT_BYTES: u64 = 1 << 30;

impl Args {
    /// Sets the fields for which the file has a key, and the command line no option. After an error,
    /// those with valid keys are set.
    pub(super) fn merge(
        &mut self,
        mut file: ConfigFile,
        matches: &ArgMatches,
    ) -> Result<(), ConfigError> {
        let is_given = |id: &str| matches.value_source(id) == Some(ValueSource::CommandLine);
        for (_, keys) in OVERRIDDEN_KEYS.iter().filter(|(id, _)| is_given(id)) {
            keys.iter().for_each(|key| file.remove(key));
        }
        self.config.iter().for_each(|(key, value)| file.set(key, value));
        // As in Kafka, the operator's own file may use any provider.
        file.resolve_variables(&Providers::of(&file, &AllowedClasses::default()));
        let mut problems = Problems::default();
        problems.note(unsupported::check(&file));
        problems.note(check_closed_listeners(&file));
        self.config = static_configs(&file).filter_map(|it| problems.note(it)).collect();
        if !is_given("segment_bytes") {
            self.segment_bytes = KAFKA_SEGMENT_BYTES;
        }
        let is_member = file.non_empty("process.roles").is_some()
            || ["cluster_id", "id", "rack", "controller_listener"].into_iter().any(is_given);
        self.cluster.lacks_controllers =
            problems.note(self.merge_controllers(&file, is_member)).is_none();
        if self.is_clustered() {
            problems.note(self.merge_node_id(&file));
            problems.note(self.merge_member(&file));
        } else {
            problems.note(unsupported::check_policies(&file));
        }
        problems.note(self.merge_log_dirs(&file));
        problems.note(self.merge_authorizer(&file));
        let listeners = Listeners::from_file(&file, self, is_given("listen"), is_given("listener"));
        if let Some(listeners) = problems.note(listeners) {
            self.cluster.listener.clone_from(&listeners.inter_broker.listener);
            self.listeners = Some(Arc::new(listeners));
        }
        if let Some(secret) = file.non_empty("delegation.token.secret.key") {
            let message = "clients with delegation tokens cannot authenticate to this broker";
            file.warn(secret.key, message);
        }
        file.check_variables(&mut problems);
        file.check_continued_lines(&mut problems);
        let merged = problems.finish();
        self.warnings = file.into_warnings(merged.is_ok());
        merged
    }

    fn merge_controllers(&mut self, file: &ConfigFile, is_member: bool) -> Result<(), ConfigError> {
        let lists = [BOOTSTRAP_SERVERS, VOTERS].into_iter().filter_map(|key| file.get(key));
        let lists = ConfigError::all(lists.map(|list| list.parse_items(parse_controller)))?;
        if let Some(controllers) = lists.into_iter().find(|it| !it.is_empty()) {
            self.cluster.controllers = controllers;
        }
        if is_member && !self.is_clustered() {
            return Err(ConfigError::new(BOOTSTRAP_SERVERS, "missing. List the controllers"));
        }
        Ok(())
    }

    fn merge_node_id(&mut self, file: &ConfigFile) -> Result<(), ConfigError> {
        // -1 is Kafka's default for both.
        let [node_id, broker_id] = ["node.id", "broker.id"].map(|key| {
            file.get(key).filter(|it| it.value != "-1").map(Setting::number::<i32>).transpose()
        });
        let (node_id, broker_id) = ConfigError::both(node_id, broker_id)?;
        if node_id.zip(broker_id).is_some_and(|(node_id, broker_id)| node_id != broker_id) {
            return Err(ConfigError::new("broker.id", "differs from node.id. Remove it"));
        }
        self.cluster.id = node_id.or(broker_id).or(self.cluster.id);
        if self.cluster.id.is_none() {
            return Err(ConfigError::new("node.id", "missing. A member of a cluster needs an id"));
        }
        Ok(())
    }

    fn merge_member(&mut self, file: &ConfigFile) -> Result<(), ConfigError> {
        if let Some(names) = file.get("controller.listener.names")
            && let Some(first) = names.parse_items(parse_listener_name)?.into_iter().next()
        {
            self.cluster.controller_listener = first;
        }
        // Kafka's copy of the metadata log stays as it is.
        file.get("metadata.log.dir");
        if self.self_test || !self.topics.is_empty() {
            let message = "--topic and --self-test are for a single node";
            return Err(ConfigError::new(BOOTSTRAP_SERVERS, message));
        }
        Ok(())
    }

    fn merge_log_dirs(&mut self, file: &ConfigFile) -> Result<(), ConfigError> {
        let [dirs, dir] = ["log.dirs", "log.dir"].map(|key| file.get(key));
        let Some(list) = dirs.or(dir) else {
            if self.is_clustered() {
                self.data_dir.get_or_insert_with(|| KAFKA_LOG_DIR.into());
            }
            return Ok(());
        };
        let mut dirs: Vec<PathBuf> = Vec::new();
        for dir in list.items().map(PathBuf::from) {
            if !dirs.contains(&dir) {
                dirs.push(dir);
            }
        }
        // A single node creates its directory, and would start empty beside the one that was meant.
        if !self.is_clustered()
            && dirs.iter().any(|it| !it.exists())
            && let Some(message) = misreading(list.value)
        {
            return Err(list.error(message));
        }
        if dirs.len() > 1 && !self.is_clustered() {
            return Err(list.error("a single node has one directory. Keep one"));
        }
        let mut dirs = dirs.into_iter();
        self.data_dir = Some(dirs.next().ok_or_else(|| list.error("expected a directory"))?);
        self.more_log_dirs = dirs.collect();
        Ok(())
    }

    fn merge_authorizer(&mut self, file: &ConfigFile) -> Result<(), ConfigError> {
        let Some(class) = file.non_empty("authorizer.class.name") else { return Ok(()) };
        if class.value != STANDARD_AUTHORIZER {
            return Err(class.error(format_args!(
                "{NO_PLUGINS}. Move the rules to the ACLs of {STANDARD_AUTHORIZER}, or keep Kafka \
                 on this node"
            )));
        }
        if !self.is_clustered() {
            return Err(class.error(NEEDS_CLUSTER));
        }
        let mut problems = Problems::default();
        let allow = file.get("allow.everyone.if.no.acl.found");
        let allow = allow.and_then(|it| problems.note(it.boolean()));
        let super_users = file.get("super.users");
        let config = AuthorizerConfig::default()
            .with_super_users(super_users.map_or("", |it| it.value))
            .with_allow_everyone_if_no_acl_found(allow.unwrap_or(false));
        if let Some(users) = super_users.filter(|_| config.validate().is_err()) {
            problems.add(users.error("expected entries of the form Type:name, such as User:alice"));
        }
        self.cluster.authorizer = Some(config);
        problems.finish()
    }
}

/// Why a path is probably not the one that its author has meant, with the remedy.
fn misreading(path: &str) -> Option<String> {
    const QUOTES: [char; 2] = ['"', '\''];
    let bytes: Vec<u8> = path.chars().map(|it| it.try_into().unwrap_or(b'?')).collect();
    let cause = if path.split([' ', '\t']).skip(1).any(|word| word.starts_with(['#', '!'])) {
        "a comment behind a value is a part of it. Give the comment a line of its own"
    } else if path.starts_with(QUOTES) || path.ends_with(QUOTES) {
        "quotes are a part of its name. Remove them"
    } else if path.starts_with('~') {
        "~ does not stand for the home directory here. Write the whole path"
    } else if bytes.utf8_chunks().any(|it| !it.valid().is_ascii()) {
        // The directory that the operator sees in the file may well exist.
        return Some(
            "the name is in UTF-8, but the file is read as Latin-1 (ISO-8859-1), as in Kafka, so it \
             names another directory. Write a letter such as é as \\u00e9"
                .into(),
        );
    } else if bytes.iter().any(u8::is_ascii_control) {
        r"its name has a control character, as from \t. Write a backslash as \\"
    } else {
        return None;
    };
    Some(format!(
        "the directory does not exist, and {cause}. If the name is right, create the directory"
    ))
}

/// Validates the keys that `--config` takes without a file too.
fn static_configs(
    file: &ConfigFile,
) -> impl Iterator<Item = Result<(String, String), ConfigError>> {
    let supported = file.settings().filter(|it| static_config::is_supported(it.key));
    let validate = |it: Setting<'_>| {
        static_config::validate(it.key, it.value).map_err(|error| match error {
            _ if it.key == "replica.selector.class" => it.error(format_args!(
                "{NO_PLUGINS}. Remove this key, or use Kafka's RackAwareReplicaSelector"
            )),
            log::ConfigError::InvalidValue { reason, .. } => it.error(reason),
            error => it.error(error),
        })
    };
    supported.filter_map(|it| file.get(it.key)).map(validate)
}

/// Refuses `max.connections=0`, with which Kafka keeps all clients of a listener waiting.
fn check_closed_listeners(file: &ConfigFile) -> Result<(), ConfigError> {
    file.settings().find(|it| blocks_connections(it.key, it.value)).map_or(Ok(()), |setting| {
        Err(setting.error("connections cannot be blocked. Use a firewall, and remove this key"))
    })
}
