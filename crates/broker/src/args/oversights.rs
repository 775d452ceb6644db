//! The starts that are refused, since an oversight would lose records or leave out a protection.

use super::Args;
use super::environment::{
    SecuredListener, authorizer_variables, is_file_key, unmet_listener_variables,
};
use super::unsupported::{NO_POLICIES, POLICY_KEYS};
use crate::config::environment::Environment;
use crate::config::file::{ConfigError, Problems};
use crate::net::Listener;
use kafka_coordination::lifecycle::MetaProperties;
use std::sync::Arc;

const RETENTION_KEYS: [&str; 3] =
    ["log.retention.hours", "log.retention.minutes", "log.retention.ms"];

pub(super) fn check(args: &Args, environment: &Environment, problems: &mut Problems) {
    // It starts brokers of its own.
    if args.self_test {
        return;
    }
    check_variables(args, environment, problems);
    if args.config_file.is_none() {
        check_ignored(args, problems);
        problems.note(check_retention(args));
    }
    if !problems.concerns("log.dirs") && !problems.concerns("log.dir") {
        problems.note(check_storage(args));
    }
}

/// Refuses what only a config file can set, and what a single node would have to enforce.
fn check_ignored(args: &Args, problems: &mut Problems) {
    for key in args.static_config().ignored() {
        if is_file_key(key) {
            let message = "this config has no effect without --config-file. Set it in that file";
            problems.add(ConfigError::new(key, message));
        } else if POLICY_KEYS.contains(&key) && !args.is_clustered() {
            problems.add(ConfigError::new(key, NO_POLICIES));
        }
    }
}

/// Refuses a variable that asks for a protection which the broker would not have. A script may have
/// written the config file from these variables.
fn check_variables(args: &Args, environment: &Environment, problems: &mut Problems) {
    let is_met = |wanted: &SecuredListener<'_>| {
        // The listeners of a file are missing only after an error, which stops the start.
        let Some(listeners) = &args.listeners else {
            return args.config_file.is_some() || !wanted.must_exist;
        };
        // A member does not serve the listener of its controllers.
        if args.is_clustered() && wanted.name == args.cluster.controller_listener {
            return true;
        }
        let is_secured = |it: &Arc<Listener>| {
            (it.has_tls() || !wanted.needs_tls) && (it.has_sasl() || !wanted.needs_sasl)
        };
        let is_same = |it: &&Arc<Listener>| {
            it.name == wanted.name || wanted.port == it.address.rsplit(':').next()
        };
        let mut same = listeners.all.iter().filter(is_same).peekable();
        if same.peek().is_some() {
            return same.all(is_secured);
        }
        // Any listener may stand for one that the file has renamed and moved.
        !wanted.must_exist || listeners.all.iter().any(is_secured)
    };
    let lacks_authorizer =
        args.cluster.authorizer.is_none() && !problems.concerns("authorizer.class.name");
    let authorizers = authorizer_variables(environment).filter(|_| lacks_authorizer);
    for name in unmet_listener_variables(environment, is_met).chain(authorizers) {
        let message = "this variable is not read, so the broker would lack the protection that it \
                       asks for. Set its config with --config-file, or unset it";
        problems.add(ConfigError::new(&name, message));
    }
}

/// A leader's retention also deletes the records of its followers, whatever their configs are. A
/// formatted directory has run with its retention before, so an upgrade does not stop its broker.
fn check_retention(args: &Args) -> Result<(), ConfigError> {
    let is_set = args.config.iter().any(|(key, _)| RETENTION_KEYS.contains(&key.as_str()));
    let is_formatted = || args.log_dirs().iter().any(|it| it.join(MetaProperties::FILE).exists());
    if !args.is_clustered() || is_set || is_formatted() {
        return Ok(());
    }
    Err(ConfigError::new(
        "log.retention.hours",
        "missing. A new member would delete records after a week, also on its followers. Pass the \
         retention of the other brokers with --config, or their --config-file",
    ))
}

fn check_storage(args: &Args) -> Result<(), ConfigError> {
    match (&args.data_dir, args.in_memory) {
        (None, false) => Err(ConfigError::new(
            "--data-dir",
            "missing. Pass a directory, or set log.dirs in a config file. With --in-memory instead, \
             all records are lost when the broker stops",
        )),
        (Some(_), true) => Err(ConfigError::new(
            "--in-memory",
            "it is for a single node without log.dirs. Remove this option",
        )),
        _ => Ok(()),
    }
}
