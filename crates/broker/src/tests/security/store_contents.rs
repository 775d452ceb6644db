//! Stores with damaged or unusual contents. What Kafka reads is read, and what it refuses is refused.

use super::certificates::{Identity, authority, der_of, pem};
use super::store_formats::{ITERATIONS, Scheme, Store};
use super::stores::{both_formats, load_error, mutual, write};
use super::*;
use crate::tests::crash::Directory;

fn with_certificate(identity: &Identity, der: &[u8]) -> Identity {
    let mut changed = identity.clone();
    changed.certificate_pem = pem("CERTIFICATE", der);
    changed
}

fn pem_trust_store(directory: &Directory, text: &str) -> String {
    write(directory, "truststore", text.as_bytes(), "") + "ssl.truststore.type=PEM\n"
}

fn store_warnings(args: &Args) -> String {
    args.warnings.iter().filter(|it| it.starts_with("ssl.")).cloned().collect()
}

#[test]
fn a_store_with_a_damaged_certificate_is_refused() {
    let (directory, root) = (&Directory::new("damaged-ca").unwrap(), Identity::new("root", None));
    let issuer = Identity::with("issuer", Some(&root), &[authority()]);
    let own = Identity::new("own", Some(&issuer));
    // One line of PEM.
    let mut der = der_of(&issuer.certificate_pem);
    der.drain(48..96);
    let damaged = with_certificate(&issuer, &der);

    let store = Store { keys: &[&own], issuers: &[&damaged], ..Store::default() };
    let key_stores = both_formats(store).map(|it| (it, "keystore", root.trust_store()));
    let store = Store { trusted: &[&root, &damaged], ..Store::default() };
    let trust_stores = both_formats(store).map(|it| (it, "truststore", own.key_store()));
    for (bytes, name, other) in key_stores.into_iter().chain(trust_stores) {
        let error = load_error(&(write(directory, name, &bytes, "") + &other)).unwrap();
        assert!(error.starts_with(&format!("ssl.{name}.location: ")), "{error}");
        assert!(error.contains("certificate") && error.contains("is damaged"), "{error}");
    }
    for (keys, key) in [
        (own.clone().followed_by(&damaged).key_store() + &root.trust_store(), "certificate.chain"),
        (own.key_store() + &root.followed_by(&damaged).trust_store(), "truststore.certificates"),
    ] {
        let error = load_error(&keys).unwrap();
        assert!(error.contains(key) && error.contains("certificate 2 is damaged"), "{error}");
    }
}

#[tokio::test]
async fn a_pem_trust_store_trusts_what_kafkas_does() {
    let directory = &Directory::new("pem-sections").unwrap();
    let [root, other] = ["root", "other"].map(|it| Identity::new(it, None));
    let client = mutual(&(Identity::new("client", Some(&other)).key_store() + &root.trust_store()));
    let lines = other.certificate_pem.replace("- ", "-\n").replace(" -", "\n-");
    // OpenSSL appends the purposes for which the certificate is trusted.
    let with_trust = [der_of(&other.certificate_pem), vec![0x30, 0]].concat();
    for (text, is_trusted, warning) in [
        (pem("TRUSTED CERTIFICATE", &with_trust), true, ""),
        (format!("# Each begins with -----BEGIN CERTIFICATE-----\n{lines}"), true, ""),
        (format!("# {}", lines.replace('\n', "\n# ")), false, ""),
        (lines[..100].to_owned(), false, "section at line 2"),
    ] {
        let store = pem_trust_store(directory, &format!("{}\n{text}", root.certificate_pem));
        let server = mutual(&(Identity::new("server", Some(&root)).key_store() + &store));
        assert_eq!(principal_of(&client, &server).await.is_ok(), is_trusted, "{text}");
        let warnings = store_warnings(&server);
        assert!(warnings.contains(warning), "{warnings}");
        assert_eq!(warnings.is_empty(), warning.is_empty(), "{warnings}");
    }
    let store = pem_trust_store(directory, &format!("\n\n{}", pem("CERTIFICATE", b"abc")));
    let error = load_error(&store).unwrap();
    assert!(error.contains("certificate 1 is damaged"), "{error}");
    let store = pem_trust_store(directory, "\n\n-----BEGIN CERTIFICATE-----\nA\n-----END ");
    let error = load_error(&store).unwrap();
    assert!(error.contains("section at line 3 is damaged"), "{error}");
}

#[tokio::test]
async fn a_certificate_may_be_valid_from_before_1970() {
    for start in [&b"\x17\x0d691231230000Z"[..], b"\x18\x0f19000229000000Z"] {
        let root = Identity::valid_from("root", start);
        for own in [&root, &Identity::new("own", Some(&root)).followed_by(&root)] {
            let args = mutual(&(own.key_store() + &root.trust_store()));
            principal_of(&args, &args).await.unwrap();
        }
    }
}

#[tokio::test]
async fn an_empty_password_has_two_encodings() {
    let (directory, own) = (&Directory::new("no-password").unwrap(), Identity::new("own", None));
    let store = Store { keys: &[&own], ..Store::default() };
    for scheme in [Scheme::TripleDes(ITERATIONS), Scheme::TripleDesWithoutPassword] {
        let bytes = store.pkcs12(Some(scheme), ITERATIONS);
        let args = mutual(&(write(directory, "keystore", &bytes, "") + &own.trust_store()));
        principal_of(&args, &args).await.unwrap();
    }
    let scheme = Some(Scheme::TripleDes(ITERATIONS));
    let bytes = Store { password: &PASSWORD, ..store }.pkcs12(scheme, ITERATIONS);
    let error = load_error(&write(directory, "truststore", &bytes, "")).unwrap();
    assert!(error.contains("ssl.truststore.password: line 2: it does not open"), "{error}");
}

#[tokio::test]
async fn an_own_certificate_that_its_trusted_ca_does_not_verify_gets_a_warning() {
    let [root, upper_case, unrelated] =
        ["root", "ROOT", "clients"].map(|it| Identity::new(it, None));
    let own = Identity::new("own", Some(&root.spelled_as(&upper_case)));
    let client_listener = "listeners=A://127.0.0.1:0,B://127.0.0.2:0\nssl.client.auth=required\n\
                           listener.security.protocol.map=A:PLAINTEXT,B:SSL,CONTROLLER:PLAINTEXT";
    for more in ["", client_listener] {
        let load = |trusted: &Identity| {
            member("SSL", &(own.key_store() + &trusted.trust_store() + more)).unwrap()
        };
        let warnings = store_warnings(&load(&root));
        assert!(warnings.contains("\"CN=own") && warnings.contains("same bytes"), "{warnings}");
        // Clients may have another CA than the broker.
        assert_eq!(store_warnings(&load(&unrelated)), "");
    }
    let args = mutual(&(own.key_store() + &root.trust_store()));
    let error = principal_of(&args, &args).await.unwrap_err().to_string();
    assert!(error.contains("same bytes"), "{error}");
}
