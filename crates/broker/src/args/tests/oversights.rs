//! The starts that are refused for an oversight, and their ordinary neighbours.

use super::file;
use crate::args::Args;
use crate::check;
use crate::tests::crash::Directory;
use std::fs;
use std::process::ExitCode;

const MEMBER: &str = "--controllers 127.0.0.1:1 --cluster-id c --id 7";

/// The keys or options at which a start is refused. `--check` must report the same ones.
#[track_caller]
fn refused(options: &str, variables: &[(&str, &str)], file: &str) -> Vec<String> {
    let load = |more| {
        let line = format!("broker {options} {more}");
        let environment = variables.iter().copied().collect();
        Args::load_with(line.split_whitespace(), &environment, |_| Ok(file.into()))
    };
    let keys = |text: &str| -> Vec<String> {
        let errors = text.lines().filter_map(|it| it.strip_prefix("error: "));
        errors.map(|it| it.split(": ").next().unwrap().to_owned()).collect()
    };
    let at_start = load("").err().map_or_else(Vec::new, |error| {
        assert_eq!(error.exit_code(), 2);
        keys(&error.to_string())
    });
    let mut output = Vec::new();
    let status = check::run(&load("--check").unwrap(), &mut output);
    assert_eq!(status, ExitCode::from(if at_start.is_empty() { 0 } else { 2 }));
    assert_eq!(keys(str::from_utf8(&output).unwrap()), at_start);
    at_start
}

#[test]
fn a_single_node_needs_a_directory_or_in_memory() {
    let root = Directory::new("oversight-storage").unwrap();
    let path = root.path().display();
    let log_dirs = format!("log.dirs={path}");
    for (options, file, expected) in [
        ("", "", &["--data-dir"][..]),
        ("file", "log.dris=/a", &["--data-dir"]),
        ("file", "log.dirs=/a,/b", &["log.dirs"]),
        ("file --in-memory", &log_dirs, &["--in-memory"]),
        ("--in-memory", "", &[]),
        ("file --in-memory", "", &[]),
        (&format!("--data-dir {path}"), "", &[]),
        ("file", &log_dirs, &[]),
    ] {
        assert_eq!(refused(options, &[], file), expected, "{options}, {file}");
    }
    assert_eq!(refused("", &[("KAFKA_LOG_DIRS", "/a")], ""), ["--data-dir"]);
    Args::load(["broker", "--self-test"]).unwrap();
}

#[test]
fn a_single_node_creates_no_directory_whose_name_looks_misread() {
    let root = Directory::new("oversight-misread").unwrap();
    let path = root.path().display();
    for (value, cause) in [
        (format!("{path}/data # the big disk"), "comment"),
        (format!("{path}/data\t! big, and fast"), "comment"),
        (format!("\"{path}/data\""), "quotes"),
        (format!("'{path}/data'"), "quotes"),
        ("~/data".into(), "home directory"),
        (format!("{path}/données"), "ISO-8859-1"),
        // Its last byte reads as a space that does not break.
        (format!("{path}/voilà"), "ISO-8859-1"),
        (format!(r"{path}\topics"), "backslash"),
    ] {
        for key in ["log.dirs", "log.dir"] {
            let file = format!("{key}={value}");
            assert_eq!(refused("file", &[], &file), [key], "{file}");
            let error = Args::with_properties(file, "").unwrap_err().to_string();
            assert!(error.contains(cause) && !error.contains(&value), "{error}");
        }
    }
    for name in ["data", "my data", "disk#1", "o'brien", "a~b", r"donn\u00e9es", r"\u65e5\u5fd7"] {
        assert_eq!(refused("file", &[], &format!("log.dirs={path}/{name}")), [""; 0], "{name}");
    }
    // An earlier start may have created it, and stored records there.
    for (value, name) in [("data # the big disk", "data # the big disk"), ("données", "donnÃ©es")]
    {
        fs::create_dir(root.path().join(name)).unwrap();
        let file = format!("log.dirs={path}/{value}");
        assert_eq!(refused("file", &[], &file), [""; 0], "{value}");
        assert_eq!(Args::with_properties(file, "").unwrap().data_dir, Some(root.path().join(name)));
    }
}

#[test]
fn an_existing_directory_whose_name_is_in_utf_8_is_not_reported_as_missing() {
    let root = Directory::new("oversight-latin").unwrap();
    let path = root.path().join("josé/kafka");
    fs::create_dir_all(&path).unwrap();
    let file = format!("log.dirs={}", path.display());
    let error = Args::with_properties(file.clone(), "").unwrap_err().to_string();
    assert!(error.contains("the file is read as Latin-1 (ISO-8859-1), as in Kafka"), "{error}");
    assert!(!error.contains("not exist") && !error.contains("create"), "{error}");
    let escaped = Args::with_properties(file.replace("josé", r"jos\u00e9"), "").unwrap();
    assert_eq!(escaped.data_dir, Some(path));
}

#[test]
fn without_a_file_the_keys_of_a_file_are_refused() {
    for key in ["log.dirs", "listeners", "authorizer.class.name", "ssl.keystore.location"] {
        assert_eq!(refused(&format!("--in-memory --override {key}=a"), &[], ""), [key]);
    }
    let others = "--in-memory --config log.dir.failure.timeout.ms=4 --config log.retention.hours=1";
    assert_eq!(refused(others, &[], ""), [""; 0]);
    let with_file = "file --in-memory --override listeners=PLAINTEXT://127.0.0.1:0";
    assert_eq!(refused(with_file, &[], ""), [""; 0]);
}

#[test]
fn only_the_variables_that_ask_for_security_are_refused() {
    const LISTENERS: &str = "KAFKA_LISTENERS";
    const ADVERTISED: &str = "KAFKA_ADVERTISED_LISTENERS";
    const MAP: &str = "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP";
    const AUTHORIZER: &str = "KAFKA_CFG_AUTHORIZER_CLASS_NAME";
    const INTER_BROKER: &str = "KAFKA_SECURITY_INTER_BROKER_PROTOCOL";
    let named = (LISTENERS, "INNER://:1, outer://:2");
    for (variables, expected) in [
        (&[(LISTENERS, "PLAINTEXT://:1,SASL_PLAINTEXT://:2")][..], &[LISTENERS][..]),
        (&[named, (MAP, "INNER:PLAINTEXT, OUTER:ssl")], &[LISTENERS]),
        (&[(ADVERTISED, "SASL_PLAINTEXT://host:2")], &[ADVERTISED]),
        (&[(ADVERTISED, "PLAINTEXT://host:2")], &[]),
        // `docker --env-file` keeps quotes.
        (&[(LISTENERS, r#""SASL_PLAINTEXT://:2""#)], &[LISTENERS]),
        (&[named, (MAP, "'OUTER:SSL'")], &[LISTENERS]),
        (&[(LISTENERS, r#""PLAINTEXT://:2""#)], &[]),
        (&[("KAFKA_CFG_LISTENERS", "C://:2"), (MAP, "C:SASL_SSL")], &["KAFKA_CFG_LISTENERS"]),
        (&[(INTER_BROKER, "SASL_SSL")], &[INTER_BROKER]),
        (&[(INTER_BROKER, "PLAINTEXT")], &[]),
        (&[(AUTHORIZER, "StandardAuthorizer")], &[AUTHORIZER]),
        (&[named, (MAP, "INNER:PLAINTEXT,OUTER:PLAINTEXT,SSL:SSL")], &[]),
        (&[(AUTHORIZER, ""), ("KAFKA_NODE_ID", "1"), ("KAFKA_SASL_PASSWORD", "a")], &[]),
    ] {
        assert_eq!(refused("--in-memory", variables, ""), expected, "{variables:?}");
        assert_eq!(refused("file --in-memory", variables, "num.partitions=2"), expected);
    }
}

#[test]
fn a_variable_passes_if_the_file_gives_its_listener_the_protection() {
    const FILE: &str = "\
listeners=INNER://127.0.0.1:9092,OUTER://127.0.0.2:9093
listener.security.protocol.map=INNER:PLAINTEXT,OUTER:SASL_PLAINTEXT
sasl.enabled.mechanisms=PLAIN
listener.name.outer.plain.sasl.jaas.config=\
org.apache.kafka.common.security.plain.PlainLoginModule required user_a=\"b\";
";
    let refused = |listeners, map, file: &str| {
        let variables =
            [("KAFKA_LISTENERS", listeners), ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", map)];
        refused("file --in-memory", &variables, file)
    };
    let both = "INNER://:1,outer://:2";
    for (listeners, map, passes) in [
        (both, "INNER:PLAINTEXT,OUTER:SASL_PLAINTEXT", true),
        // The file has another name for it.
        ("SASL_PLAINTEXT://:2", "", true),
        (both, "INNER:SASL_PLAINTEXT,OUTER:SASL_PLAINTEXT", false),
        (both, "INNER:PLAINTEXT,OUTER:SASL_SSL", false),
        ("SSL://:2", "", false),
        ("SASL_PLAINTEXT://:9093", "", true),
        // Its clients would reach the listener without a login.
        ("SASL_PLAINTEXT://:9092", "", false),
        ("OUTER://:9092", "OUTER:SASL_PLAINTEXT", false),
    ] {
        let expected: &[_] = if passes { &[] } else { &["KAFKA_LISTENERS"] };
        assert_eq!(refused(listeners, map, FILE), expected, "{listeners}, {map}");
    }
    let map = ["KAFKA_LISTENER_SECURITY_PROTOCOL_MAP"];
    assert_eq!(refused("", "INNER:SASL_PLAINTEXT", FILE), map);
    assert_eq!(refused("", "OUTER:SASL_PLAINTEXT,SSL:SSL", FILE), [""; 0]);
    // The file has the listener, and only its own mistake is reported.
    assert_eq!(refused("SSL://:2", "", "listeners=SSL://:x"), ["listeners"]);
}

#[test]
fn a_member_needs_the_authorizer_of_a_variable_but_not_the_listener_of_its_controllers() {
    const CLASS: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let variables = [
        ("KAFKA_AUTHORIZER_CLASS_NAME", CLASS),
        ("KAFKA_LISTENERS", "INNER://:1,QUORUM://:2"),
        ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "INNER:PLAINTEXT,QUORUM:SSL"),
    ];
    let load = |more: &str| Args::with_environment([file::MEMBER, more].concat(), "", &variables);
    load(&format!("authorizer.class.name={CLASS}")).unwrap();
    assert!(load("").unwrap_err().to_string().contains("KAFKA_AUTHORIZER_CLASS_NAME: "));
}

#[test]
fn a_new_member_without_a_file_needs_a_retention() {
    let root = Directory::new("oversight-retention").unwrap();
    let member = format!("{MEMBER} --data-dir {}", root.path().display());
    assert_eq!(refused(&member, &[], ""), ["log.retention.hours"]);
    for options in ["--config log.retention.hours=-1", "--config log.retention.ms=9", "file"] {
        let file = "listeners=PLAINTEXT://127.0.0.1:0";
        assert_eq!(refused(&format!("{member} {options}"), &[], file), [""; 0], "{options}");
    }
    fs::write(root.path().join("meta.properties"), "version=1\ncluster.id=c\nnode.id=7").unwrap();
    assert_eq!(refused(&member, &[], ""), [""; 0]);
}

#[test]
fn only_a_single_node_refuses_the_policies_of_a_controller() {
    let root = Directory::new("oversight-policies").unwrap();
    let member = format!("{MEMBER} --data-dir {}", root.path().display());
    for key in ["alter.config.policy.class.name", "create.topic.policy.class.name"] {
        let file = format!("listeners=PLAINTEXT://127.0.0.1:0\n{key}=a.Policy");
        assert_eq!(refused("file --in-memory", &[], &file), [key]);
        assert_eq!(refused(&format!("--in-memory --config {key}=a.Policy"), &[], ""), [key]);
        assert_eq!(refused("file --in-memory", &[], &format!("{key}=")), [""; 0]);
        assert_eq!(refused(&format!("file {member}"), &[], &file), [""; 0]);
    }
}

#[test]
fn the_check_finds_topics_that_a_start_cannot_create() {
    for (topics, code) in [("a.b --topic a_b", 2), ("a:100001", 2), ("a.b --topic a.b:3", 0)] {
        let line = format!("broker --check --in-memory --topic {topics}");
        let status = check::run(&Args::load(line.split(' ')).unwrap(), Vec::new());
        assert_eq!(status, ExitCode::from(code), "{topics}");
    }
}
