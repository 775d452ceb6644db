//! The environment variables, and the system properties that they would give Kafka's JVM.

use kafka_coordination::metadata::record::Secret;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::sync::Arc;

/// The variables from which Java and Kafka's scripts take options. A later option wins.
const JVM_OPTIONS: [&str; 9] = [
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_JMX_OPTS",
    "KAFKA_LOG4J_OPTS",
    "KAFKA_OPTS",
    "EXTRA_ARGS",
    "_JAVA_OPTIONS",
];

#[derive(Clone, Debug, Default)]
pub(crate) struct Environment(Secret<Arc<BTreeMap<String, String>>>);

impl<N: Into<OsString>, V: Into<OsString>> FromIterator<(N, V)> for Environment {
    fn from_iter<I: IntoIterator<Item = (N, V)>>(variables: I) -> Self {
        let text = |it: OsString| it.to_string_lossy().into_owned();
        let variables =
            variables.into_iter().map(|(name, it)| (text(name.into()), text(it.into())));
        Self(Secret(Arc::new(variables.collect())))
    }
}

impl Environment {
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.0.get(name).map(String::as_str)
    }

    /// The value of the option `-DNAME=VALUE`.
    pub(crate) fn system_property(&self, name: &str) -> Option<&str> {
        JVM_OPTIONS.iter().rev().find_map(|variable| {
            // Java removes quotes from the variables that it reads, and Kafka's scripts do not.
            let quotes: &[char] = if variable.contains("JAVA") { &['"', '\''] } else { &[] };
            self.get(variable)?.split_ascii_whitespace().rev().find_map(|option| {
                let rest = option.trim_matches(quotes).strip_prefix("-D")?.strip_prefix(name)?;
                Some(rest.strip_prefix('=')?.trim_matches(quotes))
            })
        })
    }
}
