//! Tests what `--config-file` sets, and which files are refused.

use crate::args::{Args, Endpoint};
use crate::config::environment::Environment;
use crate::tests::security::certificates::Identity;
use kafka_coordination::access::AuthorizerConfig;
use std::net::SocketAddr;
use std::path::PathBuf;

pub(super) const MEMBER: &str = "\
# A broker.
process.roles=broker
node.id=2
controller.quorum.bootstrap.servers=c1:9093,c2:9093
controller.listener.names=QUORUM,OTHER
listeners=INNER://10.0.0.2:9092,outer://:9094
advertised.listeners=INNER://b2:9092,OUTER://[2001:db8::2]:19094
listener.security.protocol.map=QUORUM:PLAINTEXT,INNER:PLAINTEXT,OUTER:PLAINTEXT,SSL:SSL
inter.broker.listener.name=INNER
log.dirs=/a,/b
broker.rack=north
num.partitions=3
num.network.threads=3
";

fn member(more: &str, options: &str) -> Result<Args, clap::Error> {
    Args::with_properties(format!("{MEMBER}{more}"), options)
}

/// The name, the bound address and the advertised address of each listener.
fn listeners(args: &Args) -> Vec<String> {
    let listeners = args.listeners();
    let bound = vec![SocketAddr::from(([127, 0, 0, 1], 7)); listeners.all.len()];
    let advertised = listeners.advertised(&bound).unwrap();
    let describe = |name: &str, address| match advertised.iter().find(|it| it.name == name) {
        Some(it) => format!("{name} {address} {} {}", it.host, it.port),
        None => format!("{name} {address}"),
    };
    listeners.all.iter().map(|it| describe(&it.name, &it.address)).collect()
}

#[test]
fn the_file_of_a_kafka_broker_needs_no_option() {
    let args = member("", "").unwrap();
    let cluster = &args.cluster;
    assert_eq!((cluster.id, &cluster.cluster_id, &cluster.authorizer), (Some(2), &None, &None));
    let controllers = ["c1", "c2"].map(|host| Endpoint { host: host.into(), port: 9093 });
    assert_eq!(cluster.controllers, controllers);
    assert_eq!((&*cluster.listener, &*cluster.controller_listener), ("INNER", "QUORUM"));
    assert_eq!(listeners(&args), ["INNER 10.0.0.2:9092 b2 9092", "OUTER :9094 2001:db8::2 19094"]);
    assert_eq!(args.log_dirs(), ["/a", "/b"].map(PathBuf::from));
    assert_eq!((cluster.rack.as_deref(), args.partitions), (Some("north"), 3));
    assert_eq!(args.warnings, ["these configs have no effect on this broker: num.network.threads"]);
    assert_eq!(args.static_config().ignored().count(), 0);
}

#[test]
fn a_file_as_people_save_it_gives_the_same_result() {
    let without_comment = MEMBER.split_once('\n').unwrap().1;
    let utf_16 = |unit: fn(u16) -> [u8; 2]| {
        format!("\u{feff}{without_comment}").encode_utf16().flat_map(unit).collect()
    };
    let expected = format!("{:?}", member("", "").unwrap());
    for content in [
        MEMBER.replace('\n', "\r\n").into_bytes(),
        MEMBER.replace('\n', "\r").into(),
        MEMBER.trim_end().into(),
        format!("\u{feff}{without_comment}").into(),
        utf_16(u16::to_le_bytes),
        utf_16(u16::to_be_bytes),
        MEMBER.replace('=', ": ").into(),
        MEMBER.replace('=', " \t").into(),
        MEMBER.replace('=', " = ").replace('\n', " \t\n\n  ").into(),
        MEMBER.replace(',', ", \\\r\n    ").into(),
        MEMBER.replace(':', "\\:").replace("north", "n\\u006Frth").into(),
        format!("node.id=9\nnum.network.threads=1\n! a comment \\\n{without_comment}").into(),
        [b"# caf\xe9\n", MEMBER.as_bytes()].concat(),
        MEMBER.replace("node.id", "broker.id").replace("log.dirs", "log.dir").into(),
        format!("{MEMBER}broker.id=2\nlog.dir=/c\nlog.dirs=/a, /b,/a/,").into(),
        MEMBER.replace("bootstrap.servers=c1:9093,", "voters=1@c1:9093,3@").into(),
    ] {
        let text = String::from_utf8_lossy(&content);
        assert_eq!(
            format!("{:?}", Args::with_properties(&content, "").unwrap()),
            expected,
            "{text}"
        );
    }
    let latin_1 = Args::with_properties([MEMBER.as_bytes(), b"broker.rack=caf\xe9"].concat(), "");
    assert_eq!(latin_1.unwrap().cluster.rack.as_deref(), Some("café"));
}

#[test]
fn options_override_the_file_and_configs_override_both() {
    let options = "--id 5 --cluster-id c --data-dir /d --rack south --partitions 4 --listen 1 \
                   --advertised h:2 --controllers c9:1 --ignore-acls";
    let args = member("", options).unwrap();
    assert_eq!((args.cluster.id, args.cluster.rack.as_deref()), (Some(5), Some("south")));
    assert_eq!((args.log_dirs(), args.partitions), (vec!["/d".into()], 4));
    assert_eq!(args.cluster.controllers, [Endpoint { host: "c9".into(), port: 1 }]);
    assert_eq!(listeners(&args)[0], "INNER 127.0.0.1:1 h 2");
    let configs = format!("{options} --config num.partitions=6 --config node.id=7");
    let args = member("", &configs).unwrap();
    assert_eq!((args.partitions, args.cluster.id), (6, Some(7)));
    assert_eq!(member("", "--listener outer").unwrap().cluster.listener, "OUTER");
}

#[test]
fn missing_keys_have_the_defaults_of_kafka_in_a_cluster() {
    let load = |more| {
        Args::with_properties(format!("node.id=1\ncontroller.quorum.voters=0@c:1\n{more}"), "")
    };
    let args = load("advertised.listeners=PLAINTEXT://h:1").unwrap();
    assert_eq!(listeners(&args), ["PLAINTEXT :9092 h 1"]);
    assert_eq!((args.log_dirs(), args.segment_bytes), (vec!["/tmp/kafka-logs".into()], 1 << 30));
    assert_eq!(listeners(&load("listeners=PLAINTEXT://h:0").unwrap()), ["PLAINTEXT h:0 h 7"]);
    let args = member("advertised.listeners=INNER://h:1", "").unwrap();
    assert_eq!(listeners(&args), ["INNER 10.0.0.2:9092 h 1", "OUTER :9094"]);

    let single = Args::with_properties("", "").unwrap();
    assert_eq!((&*single.listeners().all[0].address, single.data_dir), ("127.0.0.1:9092", None));
}

#[test]
fn the_authorizer_has_the_super_users_of_the_file() {
    let keys = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
                super.users=User:a;User:CN=b,O=c\nallow.everyone.if.no.acl.found=TRUE";
    let expected = AuthorizerConfig::default()
        .with_super_users("User:a;User:CN=b,O=c")
        .with_allow_everyone_if_no_acl_found(true);
    assert_eq!(member(keys, "").unwrap().cluster.authorizer, Some(expected));
    let error = member(&format!("{keys}\nsuper.users=a"), "").unwrap_err().to_string();
    assert!(error.starts_with("error: super.users: line 17: expected entries"), "{error}");
    let error = Args::with_properties(keys, "").unwrap_err().to_string();
    assert!(error.contains("authorizer.class.name: line 1: needs a cluster"), "{error}");
}

#[test]
fn a_refusal_names_the_key_and_the_fix() {
    for (line, expected) in [
        ("process.roles=broker,controller", "only a broker"),
        ("process.roles=controller", "only a broker"),
        ("process.roles=\"broker\"", "expected broker"),
        ("process.roles=Broker", "expected broker"),
        ("controller.quorum.bootstrap.servers=", "missing"),
        ("controller.quorum.voters=1@c", "line 14: item 1: expected HOST:PORT"),
        ("node.id=-1", "missing"),
        ("node.id=two", "expected a number"),
        ("broker.id=3", "differs from node.id"),
        ("log.dirs=,", "expected a directory"),
        ("log.retention.hours=a week", "line 14: Not a number"),
        ("log.cleanup.policy=compacted", "one of"),
        ("log.cleaner.enable=false", "cannot be turned off"),
        ("remote.log.storage.system.enable=True", "tiered storage"),
        ("listeners=INNER:9092", "expected NAME://HOST:PORT"),
        ("listeners=INNER://:1,inner://:2", "INNER is listed twice"),
        ("listeners=INNER://:1,OUTER://:2,QUORUM://:3", "listener of the controllers"),
        ("advertised.listeners=INNER://0.0.0.0:1", "INNER needs a host"),
        ("advertised.listeners=OUTER://h:1", "INNER is missing"),
        ("advertised.listeners=INNER://h:1,A://h:2", "A is not among"),
        ("inter.broker.listener.name=A", "A is not among"),
        ("security.inter.broker.protocol=SSL", "inter.broker.listener.name is set too"),
        ("listener.security.protocol.map=INNER:PLAINTEXT,OUTER:PLAINTEXT", "QUORUM is missing"),
        ("listener.security.protocol.map=INNER:TLS", "expected PLAINTEXT"),
        ("authorizer.class.name=kafka.security.authorizer.AclAuthorizer", "Java plugins"),
        ("principal.builder.class=a.B", "Java plugins cannot be loaded"),
        ("listener.name.outer.ssl.engine.factory.class=a.B", "Java plugins"),
        ("listener.name.outer.plain.sasl.server.callback.handler.class=a.B", "Java plugins"),
        ("sasl.login.class=a.B", "Java plugins"),
        ("client.quota.callback.class=a.B", "Java plugins"),
        ("security.providers=a.B", "Java plugins"),
        ("max.connections.per.ip=0", "blocks all addresses"),
        ("max.connections.per.ip.overrides=::1:10,no host:0", "item 2: expected HOST:COUNT"),
        ("max.connections=0", "Use a firewall"),
        ("listener.name.outer.max.connections=00", "Use a firewall"),
        ("broker.rack=${env:RACK}\nconfig.providers=file,env", "config.providers"),
    ] {
        let error = member(line, "").unwrap_err();
        let (message, key) = (error.to_string(), line.split('=').next().unwrap());
        assert!(message.starts_with(&format!("error: {key}: ")), "{line}: {message}");
        assert!(message.contains(expected) && error.exit_code() == 2, "{line}: {message}");
    }
    let error = member(r"log.dirs=C:\users", "").unwrap_err().to_string();
    assert!(error.contains("server.properties: line 14"), "{error}");
    assert!(member("", "--topic a").unwrap_err().to_string().contains("single node"));
    let error = Args::load(["b", "--config-file", "no-such-file"]).unwrap_err().to_string();
    assert!(error.contains("--config-file no-such-file: "), "{error}");
}

#[test]
fn a_line_that_is_no_key_is_named_by_its_number() {
    let more = "ssl.keystore.key=-----BEGIN PRIVATE KEY-----\nMIIEvQIBADAN\n\
                delegation.token.secret.key=MIIE";
    let args = member(more, "").unwrap();
    assert!(args.warnings[0].contains("delegation tokens cannot authenticate"));
    assert!(args.warnings[1].ends_with(": line 15, num.network.threads, ssl.keystore.key"));
    assert!(!format!("{args:?}").contains("MIIE"));
}

#[test]
fn a_stray_backslash_shows_nothing_of_the_next_line() {
    const AUTHORIZER: &str =
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    const SASL: &str =
        "listener.security.protocol.map=QUORUM:PLAINTEXT,INNER:PLAINTEXT,OUTER:SASL_PLAINTEXT";
    let identity = Identity::new("a", None).key_store();
    let tls = SASL.replace("SASL_PLAINTEXT", "SSL") + "\n" + &identity;
    let mut shown = Vec::new();
    for (line, others) in [
        ("listeners=INNER://:1,", ""),
        ("advertised.listeners=INNER://h:1", ""),
        ("listener.security.protocol.map=", ""),
        ("controller.quorum.bootstrap.servers=c:1,", ""),
        ("controller.listener.names=QUORUM", ""),
        ("num.partitions=3", ""),
        ("log.cleanup.policy=delete,", ""),
        ("log.dirs=/a", ""),
        ("broker.rack=north", ""),
        ("super.users=User:a;", AUTHORIZER),
        ("sasl.enabled.mechanisms=", SASL),
        ("sasl.enabled.mechanisms=SCRAM-SHA-256,", SASL),
        ("ssl.principal.mapping.rules=RULE:(", &tls),
    ] {
        for next in ["ssl.key.password = hunter2//", "a.sasl.jaas.config=M required b=\"hunter2\";"]
        {
            let loaded = member(&format!("{line}\\\n{next}\n{others}"), "");
            let text = loaded.map_or_else(|it| it.to_string(), |args| format!("{args:?}"));
            let place = format!("{}: line 14: ", line.split('=').next().unwrap());
            if text.contains("hunter2") || !text.contains(&place) {
                shown.push(line);
            }
        }
    }
    assert_eq!(shown, [""; 0]);
}

#[test]
fn a_password_on_a_line_of_its_own_is_named_by_its_number() {
    for more in [
        "ssl.keystore.password=\nhunter.2",
        "ssl.keystore.password=\nhunter.2=a",
        "ssl.keystore.password=a\nhunter.2",
    ] {
        let expected = "these configs have no effect on this broker: line 15, num.network.threads, \
                        ssl.keystore.password";
        assert_eq!(member(more, "").unwrap().warnings, [expected]);
    }
}

#[test]
fn the_arguments_of_kafka_server_start_are_accepted() {
    let line = "b server.properties --override num.partitions=4 --config num.partitions=5 \
                --override node.id=8 --override num.partitions=6 --rack south";
    let args = Args::load_with(line.split_whitespace(), &Environment::default(), |path| {
        assert_eq!(path.to_str(), Some("server.properties"));
        Ok(MEMBER.into())
    });
    let args = args.unwrap();
    assert_eq!((args.partitions, args.cluster.id), (6, Some(8)));
    assert_eq!(args.cluster.rack.as_deref(), Some("south"));
    assert!(member("", "another.properties").unwrap_err().to_string().contains("--config-file"));
}

#[test]
fn listen_warns_that_the_advertised_address_of_the_file_stays() {
    let warns = |options| member("", options).unwrap().warnings.concat().contains("--advertised");
    assert!(warns("--listen 9097"));
    assert!(!warns("--listen 9097 --advertised b7:9097") && !warns(""));
}

#[test]
fn what_is_not_supported_has_a_way_out() {
    let sasl = "listener.security.protocol.map=QUORUM:PLAINTEXT,INNER:PLAINTEXT,OUTER:SASL_PLAINTEXT\n\
                sasl.enabled.mechanisms=SCRAM-SHA-256";
    for (line, subject, way_out) in [
        ("process.roles=broker,controller", "combined mode", "join as a new broker"),
        ("remote.log.storage.system.enable=true", "tiered storage", "Remove this key if"),
        ("sasl.enabled.mechanisms=GSSAPI", "Kerberos", "use PLAIN"),
        ("sasl.enabled.mechanisms=OAUTHBEARER", "OAuth", "use PLAIN"),
        ("authorizer.class.name=a.B", "Java plugins", "StandardAuthorizer"),
        ("principal.builder.class=a.B", "Java plugins", "ssl.principal.mapping.rules"),
        ("replica.selector.class=a.B", "Java plugins", "RackAwareReplicaSelector"),
        ("sasl.server.callback.handler.class=a.B", "Java plugins", "use SCRAM"),
    ] {
        let message = member(&format!("{sasl}\n{line}"), "").unwrap_err().to_string();
        assert!(message.contains(subject) && message.contains(way_out), "{message}");
    }
}

#[test]
fn the_plugins_of_a_reporters_client_are_ignored() {
    let key = "confluent.metrics.reporter.sasl.login.callback.handler.class";
    assert!(member(&format!("{key}=a.B"), "").unwrap().warnings[0].contains(key));
}

#[test]
fn all_problems_are_reported_once() {
    let wrong = [
        "principal.builder.class=a.B",
        "remote.log.storage.system.enable=true",
        "log.retention.hours=x",
        "num.partitions=0",
        "controller.quorum.bootstrap.servers=c",
        "node.id=x",
        "authorizer.class.name=a.B",
        "advertised.listeners=x",
        "listener.name.inner.plain.sasl.jaas.config=x",
        "connections.max.reauth.ms=x",
        "listener.name.outer.plain.sasl.jaas.config=x",
        "sasl.mechanism.inter.broker.protocol=x",
    ];
    let sasl = "listener.security.protocol.map=QUORUM:PLAINTEXT,INNER:SASL_PLAINTEXT,OUTER:SASL_PLAINTEXT\n\
                sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256";
    let message = member(&format!("{sasl}\n{}", wrong.join("\n")), "").unwrap_err().to_string();
    let keys: Vec<_> = message.lines().map(|it| it.split(": ").nth(1).unwrap()).collect();
    assert_eq!(keys, wrong.map(|it| it.split('=').next().unwrap()));
}
