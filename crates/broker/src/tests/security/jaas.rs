//! Where the users of PLAIN and the broker's own login come from.

use super::*;
use crate::tests::crash::Directory;
use std::fs;

const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";
const OPTION: &str = "-Djava.security.auth.login.config=FILE";

/// Loads a member with PLAIN, a JAAS file with this content, and these `KAFKA_OPTS`.
fn load(root: &Directory, content: &str, options: &str, keys: &str) -> Result<Args, String> {
    let modules = |text: &str| {
        text.replace("Plain ", &format!("{PLAIN_MODULE} "))
            .replace("Scram ", &format!("{SCRAM_MODULE} "))
    };
    let path = root.path().join("jaas.conf");
    fs::create_dir_all(root.path()).unwrap();
    fs::write(&path, modules(content)).unwrap();
    let options = options.replace("FILE", path.to_str().unwrap());
    let keys = format!(
        "sasl.enabled.mechanisms=PLAIN\nsasl.mechanism.inter.broker.protocol=PLAIN\n{keys}"
    );
    member_in(&[("KAFKA_OPTS", &options)], "SASL_PLAINTEXT", &modules(&keys))
        .map_err(|it| it.to_string())
}

async fn admits(server: &Args, user: &str, password: &str) -> bool {
    let client = member("SASL_PLAINTEXT", &sasl_keys("PLAIN", user, password)).unwrap();
    principal_of(&client, server).await.is_ok()
}

#[tokio::test]
async fn the_key_precedes_the_listeners_section_and_that_the_common_one() {
    let root = Directory::new("jaas-order").unwrap();
    let entry = |user| format!("Plain required username={user} password=p user_{user}=p;");
    let common = format!("KafkaServer {{ {} }}; Client {{ a.B required; }};", entry("common"));
    let both = format!("{common} a.KafkaServer {{ {} }};", entry("own"));
    let key = format!("listener.name.a.plain.sasl.jaas.config={}", entry("key"));
    let empty = format!("{common} a.KafkaServer {{}};");
    for (content, keys, expected) in
        [(&common, "", "common"), (&empty, "", "common"), (&both, "", "own"), (&both, &key, "key")]
    {
        let args = load(&root, content, OPTION, keys).unwrap();
        assert_eq!(principal_of(&args, &args).await.unwrap(), format!("User:{expected}"));
        for user in ["common", "own", "key"] {
            assert_eq!(admits(&args, user, "p").await, user == expected, "{user} with {expected}");
        }
    }
    let keys = "listener.security.protocol.map=A:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT\n\
                sasl.mechanism.controller.protocol=SCRAM-SHA-512";
    let listeners = load(&root, &both, OPTION, keys).unwrap().listeners();
    assert_eq!(listeners.controller.login.as_ref().unwrap().user, "common");
}

#[tokio::test]
async fn the_first_module_has_the_login_and_only_those_of_plain_have_users() {
    let root = Directory::new("jaas-modules").unwrap();
    let content = "\u{feff}// A comment.\r\nKafkaServer {\r\n\
        com.sun.security.auth.module.Krb5LoginModule required keyTab=\"${unset}\" principal=*;\n\
        Scram required username=a password=\"é${word}\" user_scram=p; /* ; }; */\n\
        Plain required username=b password=p user_a=\"éx\";\n\
        Plain optional user_a=late \"user_b@c\"=\"${{p}}${/}${\";\n};";
    let args = load(&root, content, &format!("{OPTION} -Dword=x"), "").unwrap();
    assert_eq!(principal_of(&args, &args).await.unwrap(), "User:a");
    assert!(admits(&args, "b@c", "${{p}}/${").await);
    assert!(!admits(&args, "a", "late").await && !admits(&args, "scram", "p").await);

    let key =
        "listener.name.a.plain.sasl.jaas.config=Scram required username=a password=p user_a=p;";
    let args = load(&root, "", "", key).unwrap();
    assert!(!admits(&args, "a", "p").await && args.warnings[0].contains("PLAIN has no users"));
}

#[tokio::test]
async fn a_string_without_its_closing_quote_ends_with_the_line() {
    let root = Directory::new("jaas-quote").unwrap();
    let content = "KafkaServer { Plain required username=a password=p user_a=\"p q\r\nuser_b=r; };";
    let args = load(&root, content, OPTION, "").unwrap();
    assert!(admits(&args, "a", "p q").await && admits(&args, "b", "r").await);
}

#[test]
fn the_path_of_the_file_has_the_forms_of_java() {
    let root = Directory::new("jaas-path").unwrap();
    for location in ["=FILE", "file:FILE", "file://FILE", "${it} -Dit=FILE"] {
        let options = format!("-Xmx1g {OPTION}.old\n\t{} -ea", OPTION.replace("FILE", location));
        load(&root, "KafkaServer { Plain required username=a password=p; };", &options, "")
            .unwrap();
    }
}

#[test]
fn an_error_of_the_file_names_the_property_and_no_password() {
    let root = Directory::new("jaas-errors").unwrap();
    for (content, suffix, expected) in [
        ("", ".none", "cannot read"),
        ("KafkaClient { Plain required; };", "", "no section a.KafkaServer or KafkaServer"),
        ("KafkaServer {\nPlain required password=hunter2\n};\n", "", "line 3: expected Section"),
        ("KafkaServer {\nPlain required password=\"hunter2;\n};", "", "line 2: a closing quote"),
        ("KafkaServer { Plain required; }", "", "line 1: expected Section"),
        ("A {};\nA {};", "", "line 2: an earlier section"),
        ("KafkaServer { Plain required password=hunter2; };", "", "username and password"),
        ("KafkaServer { Plain required password=\"${hunter2}\"; };", "", "Add -DNAME=VALUE"),
        ("KafkaServer { Plain required; a.Ldap required; };", "", "KafkaServer: Java plugins"),
    ] {
        let message = load(&root, content, &format!("{OPTION}{suffix}"), "").unwrap_err();
        assert!(message.starts_with("error: java.security.auth.login.config: "), "{message}");
        assert!(message.contains(expected) && !message.contains("hunter2"), "{message}");
    }
}
