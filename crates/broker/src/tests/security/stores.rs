//! Key stores and trust stores in each format, and those that are refused.

use super::certificates::{Identity, authority, der_of, extension, pem, tlv};
use super::store_formats::{ITERATIONS, Scheme, Store};
use super::*;
use crate::config::file::{ConfigFile, ListenerConfig};
use crate::net::tls::TlsClient;
use crate::tests::crash::Directory;

const AES: Scheme = Scheme::Aes(ITERATIONS);
const SCHEMES: [Scheme; 3] = [AES, Scheme::TripleDes(ITERATIONS), Scheme::Rc2(ITERATIONS)];

/// Writes the file of `ssl.NAME.location`, and returns the lines for it.
pub(super) fn write(directory: &Directory, name: &str, bytes: &[u8], password: &str) -> String {
    let path = directory.path().join(name);
    std::fs::write(&path, bytes).unwrap();
    let path = path.display().to_string().replace('\\', "/");
    format!("ssl.{name}.location={path}\nssl.{name}.password={password}\n")
}

pub(super) fn both_formats(store: Store<'_>) -> [Vec<u8>; 2] {
    [store.jks(), store.pkcs12(Some(AES), ITERATIONS)]
}

pub(super) fn mutual(keys: &str) -> Args {
    member("SSL", &format!("{keys}\nssl.client.auth=required")).unwrap()
}

pub(super) fn load_error(keys: &str) -> Option<String> {
    let file = ConfigFile::parse(keys.as_bytes()).unwrap();
    TlsClient::new(&ListenerConfig::new(&file, "a")).err().map(|it| it.to_string())
}

#[tokio::test]
async fn each_format_serves_as_a_server_and_as_a_client() {
    let (directory, root) =
        (&Directory::new("store-formats").unwrap(), Identity::new("root", None));
    let issuer = Identity::with("issuer", Some(&root), &[authority()]);
    let own = Identity::with_ec_key("own", &issuer);
    let (password, escaped) =
        (&*format!("{}ä€", *PASSWORD), &format!(r"{}\u00e4\u20ac", *PASSWORD));
    let store = Store {
        keys: &[&own],
        issuers: &[&root, &issuer],
        trusted: &[&root],
        password,
        key_password: password,
        is_ber: false,
    };
    let separate = format!("listener.name.a.ssl.key.password={}", *PASSWORD);
    let mut cases = vec![
        (store.jks(), "ssl.keystore.type=pkcs12"),
        (store.pkcs12(None, ITERATIONS), "ssl.keystore.type=Jks"),
        (Store { is_ber: true, ..store }.pkcs12(Some(AES), ITERATIONS), ""),
    ];
    cases.extend(SCHEMES.map(|it| (store.pkcs12(Some(it), ITERATIONS), "")));
    cases.extend(
        both_formats(Store { key_password: &PASSWORD, ..store }).map(|it| (it, &*separate)),
    );
    let config = |(bytes, more): (Vec<u8>, &str)| {
        mutual(&(write(directory, "keystore", &bytes, escaped) + &root.trust_store() + more))
    };
    let inline = SCHEMES.map(|scheme| {
        let mut reversed = root.clone().followed_by(&issuer).followed_by(&own);
        reversed.key_pem = pem("ENCRYPTED PRIVATE KEY", &scheme.encrypt_key(&own, &PASSWORD));
        mutual(&(reversed.key_store() + &root.trust_store() + &separate))
    });
    for args in cases.into_iter().map(config).chain(inline) {
        assert_eq!(principal_of(&args, &args).await.unwrap(), "User:CN=own,O=Example");
        assert!(args.warnings.iter().all(|it| !it.contains("ssl.")), "{:?}", args.warnings);
    }
}

#[tokio::test]
async fn the_issuer_of_a_key_in_a_trust_store_is_not_trusted() {
    let directory = &Directory::new("trusted-entries").unwrap();
    let [trusted, issuer, server] =
        ["trusted", "issuer", "server"].map(|it| Identity::new(it, None));
    let clients = [&trusted, &issuer, &issuer].map(|it| Identity::new("client", Some(it)));
    let unmarked = Store { issuers: &[&issuer], ..Store::default() };
    let store =
        Store { keys: &[&clients[1]], trusted: &[&trusted], password: &PASSWORD, ..unmarked };
    // Their subjects do not fit into a handshake message.
    let long_name = Identity::new(&"a".repeat(10_000), None);
    let many = [&[&long_name; 7][..], &[&trusted]].concat();
    for (bytes, password, expected) in [
        (store.jks(), &**PASSWORD, [true, true, false]),
        (store.jks(), "", [true, true, false]),
        (store.pkcs12(Some(AES), ITERATIONS), &PASSWORD, [true, true, false]),
        (store.pkcs12(None, ITERATIONS), "", [true, true, false]),
        (Store { trusted: &many, ..store }.jks(), "", [true, true, false]),
        (unmarked.pkcs12(Some(AES), ITERATIONS), "", [false; 3]),
        (Store::default().jks(), "", [false; 3]),
    ] {
        let args =
            mutual(&(server.key_store() + &write(directory, "truststore", &bytes, password)));
        assert_eq!(args.warnings.concat().contains("all are refused"), !expected[0]);
        for (client, expected) in clients.iter().zip(expected) {
            let client = mutual(&(client.key_store() + &server.trust_store()));
            assert_eq!(principal_of(&client, &args).await.is_ok(), expected);
        }
    }
}

#[test]
fn a_missing_password_is_not_an_empty_one() {
    let (directory, root) =
        (&Directory::new("empty-password").unwrap(), Identity::new("root", None));
    let bytes = Store { trusted: &[&root], ..Store::default() }.pkcs12(Some(AES), ITERATIONS);
    let keys = write(directory, "truststore", &bytes, "");
    assert_eq!(load_error(&keys), None);
    let error = load_error(&keys.replace("ssl.truststore.password=", "")).unwrap();
    assert!(error.contains("ssl.truststore.password: missing"), "{error}");
}

#[test]
fn javas_check_of_revocations_gets_a_warning() {
    let own = Identity::new("own", None);
    for (variable, value, is_on) in [
        ("KAFKA_OPTS", "false", false),
        ("KAFKA_OPTS", "true", true),
        ("KAFKA_OPTS", "'true'", false),
        ("JAVA_TOOL_OPTIONS", "'true'", true),
    ] {
        let option = format!("-Dcom.sun.net.ssl.checkRevocation={value}");
        let args =
            member_in(&[(variable, &option)], "SSL", &(own.key_store() + &own.trust_store()));
        assert_eq!(args.unwrap().warnings.concat().contains("revoked"), is_on);
    }
}

#[tokio::test]
async fn of_several_keys_one_is_used_that_the_peer_accepts() {
    let (directory, root) = (&Directory::new("several-keys").unwrap(), Identity::new("root", None));
    let purpose = |id| [extension(37, false, &[0x30, 10, 6, 8, 0x2b, 6, 1, 5, 5, 7, 3, id])];
    let keys = &[
        &Identity::expired("expired"),
        &Identity::with("foreign", None, &purpose(2)),
        &Identity::with("server", Some(&root), &purpose(1)),
        &Identity::with("client", Some(&root), &purpose(2)),
    ];
    for bytes in both_formats(Store { keys, ..Store::default() }) {
        let args = mutual(&(write(directory, "keystore", &bytes, "") + &root.trust_store()));
        assert_eq!(principal_of(&args, &args).await.unwrap(), "User:CN=client,O=Example");
    }
}

#[tokio::test]
async fn an_unsupported_certificate_gets_a_warning_and_its_handshake_names_the_cause() {
    let root = Identity::new("root", None);
    let mut ed448 = der_of(&root.certificate_pem);
    let key_type = ed448.windows(5).position(|it| it == b"\x2b\x65\x70\x03\x21").unwrap();
    ed448[key_type + 2] += 1;
    let mut unsupported = root.clone();
    unsupported.certificate_pem = pem("CERTIFICATE", &ed448);
    for (own, trusted, key, cause) in [
        (
            Identity::with_version("own", Some(&root), 1),
            &root,
            "ssl.keystore.key: the certificate \"CN=own",
            "version 1",
        ),
        (Identity::new("own", Some(&root)), &unsupported, "ssl.truststore.certificates: ", "Ed448"),
    ] {
        let args = mutual(&(own.key_store() + &trusted.trust_store()));
        assert!(
            args.warnings.iter().any(|it| it.starts_with(key) && it.contains(cause)),
            "{:?}",
            args.warnings
        );
        let error = principal_of(&args, &args).await.unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[tokio::test]
async fn a_certificate_that_is_refused_from_a_server_gets_a_warning() {
    let root = Identity::new("root", None);
    let only_mail = extension(17, false, &tlv(0x30, &[&tlv(0x81, &[b"a@example"])]));
    let [nameless, ca] =
        [only_mail, authority()].map(|it| Identity::with("own", Some(&root), &[it]));
    for (own, trusted, more, cause) in [
        (&nameless, &root, "", Some("alternative name")),
        (&nameless, &root, "ssl.endpoint.identification.algorithm=", None),
        (&ca, &root, "", Some("CA:TRUE")),
        (&ca, &ca, "", None),
    ] {
        let args = member("SSL", &(own.key_store() + &trusted.trust_store() + more)).unwrap();
        let warning = args.warnings.iter().find(|it| it.starts_with("ssl.keystore.key: "));
        assert_eq!(warning.is_some(), principal_of(&args, &args).await.is_err());
        assert_eq!(warning.map(|it| it.contains(cause.unwrap())), cause.map(|_| true));
    }
}

/// Java's own store has the public CAs, which the property has kept from issuing client certificates.
#[test]
fn the_advice_for_a_missing_trust_store_follows_javas_property() {
    let keys = Identity::new("own", None).key_store();
    for (options, file) in [("", "cacerts"), ("-Djavax.net.ssl.trustStore=own", "javax.net.ssl")] {
        let error = member_in(&[("KAFKA_OPTS", options)], "SSL", &keys).unwrap_err().to_string();
        assert!(error.contains(file) && error.contains("cacerts") == options.is_empty(), "{error}");
    }
}

#[test]
fn a_binary_store_of_the_type_pem_is_told_its_type() {
    let (directory, root) = (&Directory::new("not-pem").unwrap(), Identity::new("root", None));
    for bytes in both_formats(Store { trusted: &[&root], ..Store::default() }) {
        let keys = write(directory, "truststore", &bytes, "") + "ssl.truststore.type=PEM";
        assert!(load_error(&keys).unwrap().contains("Set the type to JKS or PKCS12"));
    }
}

#[test]
fn each_wrong_password_is_named() {
    let (directory, own) =
        (&Directory::new("wrong-passwords").unwrap(), Identity::new("own", None));
    let (password, wrong) = (&**PASSWORD, &*format!("{}x", *PASSWORD));
    for bytes in both_formats(Store {
        keys: &[&own],
        password,
        key_password: &password[1..],
        ..Store::default()
    }) {
        for (store_password, key_password, expected) in [
            (wrong, "", "ssl.keystore.password: line 2: it does not open"),
            (password, wrong, "ssl.key.password: line 5: it does not open"),
            (password, "", "ssl.key.password: missing"),
            (password, &wrong.repeat(1_024), "ssl.key.password: line 5: it is longer than"),
        ] {
            let stores = write(directory, "keystore", &bytes, store_password)
                + &write(directory, "truststore", &bytes, wrong);
            let error = load_error(&format!("{stores}ssl.key.password={key_password}")).unwrap();
            assert!(
                error.contains(expected) && error.contains("ssl.truststore.password: "),
                "{error}"
            );
            assert!(!error.contains(password));
        }
    }
}

#[test]
fn a_store_cannot_ask_for_unbounded_work() {
    let (directory, own) = (&Directory::new("large-stores").unwrap(), Identity::new("own", None));
    let store = Store { keys: &[&own], password: &PASSWORD, ..Store::default() };
    let mut cases = vec![
        (store.pkcs12(None, i32::MAX), "iterations"),
        (store.pkcs12(None, -1), "damaged"),
        (store.pkcs12(Some(Scheme::Rc2(i32::MAX)), ITERATIONS), "iterations"),
        // The MAC has used some of the limit.
        (store.pkcs12(Some(Scheme::Aes(5_000_000)), ITERATIONS), "iterations"),
        (b"\x30\x80".repeat(100_000), "damaged"),
        (vec![0; 17 << 20], "16 MiB"),
    ];
    cases.extend(both_formats(Store { keys: &[&own; 33], ..store }).map(|it| (it, "over 32 keys")));
    for (bytes, expected) in cases {
        let error = load_error(&write(directory, "keystore", &bytes, &PASSWORD)).unwrap();
        assert!(
            error.starts_with("ssl.keystore.location: ") && error.contains(expected),
            "{error}"
        );
    }
}

#[test]
fn a_jks_key_of_any_length_and_parameters_is_refused_without_a_panic() {
    const PROTECTOR: &[u8] = b"\x06\x0a\x2b\x06\x01\x04\x01\x2a\x02\x11\x01\x01";
    let mut own = Identity::new("own", None);
    for parameters in [Vec::new(), tlv(5, &[]), tlv(4, &[&[0; 200]])] {
        for len in [0, 1, 39, 40, 41, 128, 256] {
            let key =
                tlv(0x30, &[&tlv(0x30, &[PROTECTOR, &parameters]), &tlv(4, &[&vec![0; len]])]);
            own.key_pem = pem("ENCRYPTED PRIVATE KEY", &key);
            let error = load_error(&(own.key_store() + &own.trust_store())).unwrap();
            assert!(
                error.contains(if len < 40 { "damaged" } else { "ssl.key.password" }),
                "{error}"
            );
        }
    }
}

#[test]
fn a_damaged_store_is_refused_without_a_panic_or_a_large_allocation() {
    let (directory, own) = (&Directory::new("damaged-stores").unwrap(), Identity::new("own", None));
    let store = Store { keys: &[&own], password: &PASSWORD, ..Store::default() };
    let is_refused = |bytes: &[u8], password| {
        let (keys, mut error) =
            (write(directory, "keystore", bytes, password) + &own.trust_store(), None);
        assert!(allocation_counter::measure(|| error = load_error(&keys)).bytes_max < 1 << 20);
        error.inspect(|it| assert!(it.contains("ssl.key"), "{it}")).is_some()
    };
    for bytes in [store.jks(), Store { is_ber: true, ..store }.pkcs12(None, ITERATIONS)] {
        assert!(!is_refused(&bytes, ""));
        for index in 0..bytes.len() {
            assert!(is_refused(&bytes[..index], ""), "{index}");
            // A length of 128 MiB in ASN.1, and more in JKS. With no password, no digest is checked.
            let mut damaged = bytes.clone();
            damaged.splice(index..=index, [0x84, 8, 0, 0, 0]);
            is_refused(&damaged, "");
        }
    }
}
