//! Tests the variables of config providers.

use super::file::MEMBER;
use crate::args::Args;
use crate::config::file::MAX_FILE_BYTES;
use crate::config::file::Problems;
use crate::tests::crash::Directory;
use std::fs::{self, File};

const PROVIDERS: &str = "\
config.providers=file,dir,env,vault
config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider
config.providers.file.param.allowed.paths=/no/such/path,ROOT/open
config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider
config.providers.dir.param.allowed.paths=ROOT/open
config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider
config.providers.env.param.allowlist.pattern=MY_.*
config.providers.vault.class=io.strimzi.kafka.KubernetesSecretConfigProvider
";
const VARIABLES: &[(&str, &str)] = &[
    ("MY_ID", "7"),
    ("MY_NESTED", "${env:MY_ID}"),
    ("MY_SECRET", "hunter2"),
    ("NOT_MY_ID", "hunter2"),
];

fn files(name: &str) -> Directory {
    let directory = Directory::new(name).unwrap();
    for (name, content) in [
        ("open/values", "a=first\na = café\r\nb\\:c=colon".as_bytes()),
        ("open/rack.id", b"west\n"),
        ("open/latin", b"a=hunter2\xe9"),
        ("open/escape", br"a=\uhunter2"),
        ("opener/values", b"a=hunter2"),
    ] {
        let path = directory.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }
    directory
}

fn load(root: &Directory, more: &str, options: &str) -> Result<Args, String> {
    let content =
        format!("{MEMBER}{PROVIDERS}{more}").replace("ROOT", root.path().to_str().unwrap());
    Args::with_environment(content, options, VARIABLES).map_err(|it| it.to_string())
}

#[test]
fn variables_are_replaced_once_anywhere_in_a_value() {
    let root = files("providers-replaced");
    for (value, expected) in [
        ("${file:ROOT/open/values:a}", "café"),
        ("${file:ROOT/opener/../open/values:b:c}", "colon"),
        ("${dir:ROOT/open:rack.id}", "west"),
        ("a}$${env:MY_ID}-${env::MY_ID}${b}${", "a}$7-7${b}${"),
        ("${env:MY_NESTED}", "${env:MY_ID}"),
        (
            "${other:MY_ID} ${${env:MY_ID}} ${env:MY_ID",
            "${other:MY_ID} ${${env:MY_ID}} ${env:MY_ID",
        ),
        ("${file:ROOT/opener/values:a}\nconfig.providers.file.param.allowed.paths=", "hunter2"),
    ] {
        let args = load(&root, &format!("broker.rack={value}"), "").unwrap();
        assert_eq!(args.cluster.rack.as_deref(), Some(expected));
    }
    let more = "node.id=${env:MY_ID}\nssl.key.password=${env:MY_SECRET}";
    let args = load(&root, more, "--override num.partitions=${env:MY_ID}").unwrap();
    assert_eq!((args.cluster.id, args.partitions), (Some(7), 7));
    assert!(
        !format!("{args:?}").contains("hunter2") && !args.warnings.concat().contains("providers")
    );
}

#[test]
fn a_variable_of_an_unlisted_provider_gets_a_warning() {
    let root = files("providers-unlisted");
    for (value, is_unlisted) in [("${other:hunter2}", true), ("${env:MY_NESTED}${1}", false)] {
        let warnings = load(&root, &format!("broker.rack={value}"), "").unwrap().warnings.concat();
        assert_eq!(warnings.contains("broker.rack: the text of a variable"), is_unlisted);
        assert!(!warnings.contains("hunter2"));
    }
}

#[test]
fn an_override_without_its_equals_sign_is_not_quoted() {
    for words in [&["ssl.key.password", "hunter2"][..], &["ssl.key.passwordhunter2"]] {
        let arguments = ["broker", "server.properties", "--override"].iter().chain(words);
        let error = Args::load(arguments).unwrap_err().to_string();
        assert!(error.contains("(not shown)") && !error.contains("hunter2"), "{error}");
    }
}

#[test]
fn a_variable_that_cannot_be_replaced_is_the_one_error_of_its_key() {
    let root = files("providers-refused");
    for (name, size) in [("open/huge", MAX_FILE_BYTES + 1), ("open/large", MAX_FILE_BYTES)] {
        File::create(root.path().join(name)).unwrap().set_len(size as u64).unwrap();
    }
    #[cfg(unix)]
    std::os::unix::fs::symlink("../opener/values", root.path().join("open/link")).unwrap();
    for (value, expected) in [
        ("${env:MY_OTHER}", "MY_OTHER is not set"),
        ("${env:NOT_MY_ID}", "NOT_MY_ID is not allowed"),
        ("${env:MY_ID:-hunter2}", "without a path or a default"),
        ("${env:MY_ID a=hunter2}", "is not set"),
        ("${env:MY_ID}\nconfig.providers.env.param.allowlist.pattern=(", "pattern is invalid"),
        ("${env:MY_SECRET}", "Not a number"),
        ("${file:a}", "expected ${PROVIDER:PATH:KEY}"),
        ("${file:ROOT/open/none:a}", "cannot read"),
        ("${file:ROOT/open:a}", "not a regular file"),
        ("${file:ROOT/open/values:z}", "lacks the key z"),
        ("${file:ROOT/open/latin:a}", "not UTF-8"),
        ("${file:ROOT/open/escape:a}", "line 1"),
        ("${file:ROOT/open/huge:a}", "larger than 16 MiB"),
        ("${file:ROOT/open/../opener/values:a}", "param.allowed.paths"),
        #[cfg(unix)]
        ("${file:ROOT/open/link:a}", "param.allowed.paths"),
        ("${dir:ROOT/opener:values}", "param.allowed.paths"),
        ("${dir:ROOT/open:../opener/values}", "a file in that directory"),
        ("${dir:ROOT/open:none}", "cannot read"),
        ("${dir:ROOT/open:large}${env:MY_ID}", "more than 16 MiB"),
        ("${vault:a/b:c}", "Java plugins cannot be loaded, and config.providers.vault.class"),
    ] {
        let message = load(&root, &format!("num.partitions={value}"), "").unwrap_err();
        assert!(
            message.starts_with("error: num.partitions: ") && message.contains(expected),
            "{message}"
        );
        assert!(message.lines().count() == 1 && !message.contains("hunter2"), "{message}");
    }
}

#[test]
fn the_work_for_all_values_together_is_limited() {
    let root = files("providers-limited");
    File::create(root.path().join("open/huge"))
        .unwrap()
        .set_len(MAX_FILE_BYTES as u64 + 1)
        .unwrap();
    let reads = ["a", "b", "c", "d", "e"].map(|it| format!("a.{it}=${{dir:ROOT/open:huge}}\n"));
    let names: Vec<_> = (0..64).map(|it| it.to_string()).collect();
    for (more, expected) in [
        (reads.concat(), "exceed 64 MiB"),
        (format!("config.providers={},env\n", names.join(",")), "over 64 names"),
    ] {
        let message = load(&root, &(more + "broker.rack=${env:MY_ID}"), "").unwrap_err();
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn dynamic_providers_add_to_those_of_the_file() {
    let args = load(&files("providers-dynamic"), "", "").unwrap();
    let dynamic = [
        ("config.providers", "e"),
        (
            "config.providers.e.class",
            "org.apache.kafka.common.config.provider.EnvVarConfigProvider",
        ),
        ("max.connections.per.ip", "${e:MY_ID}${env:MY_ID}"),
    ];
    let dynamic = dynamic.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    let file = args.listeners().file_values.with_dynamic(&dynamic);
    assert_eq!(file.get("max.connections.per.ip").unwrap().value, "77");
}

#[test]
fn a_dynamic_value_uses_only_the_providers_that_the_system_property_allows() {
    const KEY: &str = "max.connections.per.ip.overrides";
    const PACKAGE: &str = "org.apache.kafka.common.config.provider";
    let root = files("providers-allowed");
    let (path, class) = (root.path().display(), format!("{PACKAGE}.DirectoryConfigProvider"));
    let file = format!(
        "config.providers=own\nconfig.providers.own.class={class}\nbroker.rack=${{own:{path}/open:rack.id}}"
    );
    let resolve = |options: &str, provider: &str, list: &str| {
        let option = format!("-Xmx1g -Dorg.apache.kafka.automatic.config.providers={list}");
        let environment = std::iter::once(("KAFKA_OPTS", option)).collect();
        let line =
            format!("broker {options} --controllers c:1 --cluster-id c --id 7 --data-dir /a");
        let line = line.split_whitespace().chain(["--config", "log.retention.hours=1"]);
        // As in Kafka, the list does not apply to the values of the file.
        let args = Args::load_with(line, &environment, |_| Ok(file.clone().into())).unwrap();
        let dynamic = [
            ("config.providers", "added".to_owned()),
            ("config.providers.added.class", class.clone()),
            (KEY, format!("${{{provider}:{path}/open:rack.id}}")),
        ];
        let dynamic = dynamic.map(|(key, value)| (key.to_owned(), value)).into();
        let file = args.listeners().file_values.with_dynamic(&dynamic);
        let (value, mut problems) = (file.get(KEY).unwrap().value.to_owned(), Problems::default());
        file.check_variables(&mut problems);
        problems.finish().map(|()| value).map_err(|error| error.to_string())
    };
    let other = format!("{PACKAGE}.FileConfigProvider");
    for (options, provider) in [("file", "added"), ("file", "own"), ("", "added")] {
        for list in ["none", "", "DirectoryConfigProvider", &other] {
            let error = resolve(options, provider, list).unwrap_err();
            assert!(error.contains("org.apache.kafka.automatic.config.providers"), "{error}");
        }
        assert_eq!(resolve(options, provider, &format!("{other},{class}")).unwrap(), "west");
    }
}

#[test]
fn a_missing_variable_in_a_key_without_effect_is_a_warning() {
    let args = load(&files("providers-unused"), "reporter.token=${env:MY_TOKEN}", "").unwrap();
    assert!(args.warnings[0].starts_with("reporter.token: the environment variable MY_TOKEN"));
}
