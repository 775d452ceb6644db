//! `--check`: what would stop the start, found without changing a file or opening a port.

use crate::args::Args;
use crate::broker::Broker;
use crate::config::file::ConfigError;
use crate::{console, storage};
use kafka_coordination::TopicName;
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::ExitCode;

/// Prints the warnings and the problems.
pub(crate) fn run(args: &Args, mut stderr: impl Write) -> ExitCode {
    let problems = problems(args);
    for (level, lines) in [("warning", &args.startup_warnings()), ("error", &problems)] {
        for line in lines {
            // The status has the result, also if nothing reads this.
            let _ = writeln!(stderr, "{level}: {}", line.replace(char::is_control, " "));
        }
    }
    if problems.is_empty() {
        console::print("no problems found");
        ExitCode::SUCCESS
    } else {
        ExitCode::from(2)
    }
}

fn problems(args: &Args) -> Vec<String> {
    let mut problems: Vec<_> = args.problems.iter().flat_map(ConfigError::lines).collect();
    for (name, _) in &args.topics {
        problems.extend(TopicName::validate(name).err().map(|it| format!("--topic {name}: {it}")));
    }
    if args.config_file.is_none() || args.listeners.is_some() {
        problems.extend(address_problems(args));
    }
    // An invalid value is no path, and may include a password.
    if !args.problems.as_ref().is_some_and(|it| it.concerns("log.dirs") || it.concerns("log.dir")) {
        let key = if args.config_file.is_some() { "log.dirs" } else { "--data-dir" };
        let (node_id, cluster_id) = (args.cluster.id, args.cluster.cluster_id.as_deref());
        let errors = storage::inspect(&args.log_dirs(), args.is_clustered(), node_id, cluster_id);
        problems.extend(errors.iter().map(|error| format!("{key}: {error}")));
    }
    // A broker in memory meets the remaining rules of a single node, such as those for `--topic`.
    if problems.is_empty() && !args.is_clustered() {
        let started = Broker::new(Args { data_dir: None, ..args.clone() });
        problems.extend(started.err().map(|error| error.to_string()));
    }
    problems
}

/// What a start finds only when it has bound the listeners.
fn address_problems(args: &Args) -> Vec<String> {
    let (listeners, mut problems) = (args.listeners(), Vec::new());
    let sockets = listeners.all.iter().map(|it| (it.source, &*it.name, &*it.address));
    let metrics = args.metrics.as_deref().map(|address| ("--metrics", "it", address));
    let sockets: Vec<_> = sockets.chain(metrics).collect();
    for (count, (source, name, address)) in sockets.iter().enumerate() {
        if let Some((_, other, _)) = sockets.iter().take(count).find(|it| overlap(it.2, address)) {
            problems
                .push(format!("{source}: {name} has the address of {other}. Choose another port"));
        }
    }
    if args.is_clustered() {
        // Only a wildcard matters, which a host name is not.
        let named = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let bound: Vec<_> =
            listeners.all.iter().map(|it| it.address.parse().unwrap_or(named)).collect();
        problems.extend(listeners.advertised(&bound).err());
    }
    problems
}

/// Whether two addresses cannot both be bound. No host name is looked up.
fn overlap(one: &str, other: &str) -> bool {
    let (Some((one, port)), Some((other, other_port))) =
        (one.rsplit_once(':'), other.rsplit_once(':'))
    else {
        return false;
    };
    let [one, other] = [one, other].map(|it| if it == "localhost" { "127.0.0.1" } else { it });
    let covers = |wildcard: &str, host: &str| {
        wildcard.is_empty() || wildcard == "0.0.0.0" && host.parse::<Ipv4Addr>().is_ok()
    };
    port == other_port && port != "0" && (one == other || covers(one, other) || covers(other, one))
}
