//! TLS and mutual TLS, and the configs that are refused.

use super::certificates::Identity;
use super::*;
use crate::tests::crash::Directory;

fn stores(name: &str, authority: &Identity) -> String {
    Identity::new(name, Some(authority)).key_store() + &authority.trust_store()
}

#[tokio::test]
async fn the_principal_is_the_mapped_subject_of_a_trusted_certificate() {
    let (authority, other) = (Identity::new("ca", None), Identity::new("ca", None));
    let server_keys = stores("server", &authority);
    let client = |keys: String| member("SSL", &(keys + &authority.trust_store())).unwrap();
    let trusted = client(stores("a, b", &authority));
    let untrusted = client(stores("a, b", &other));
    // The listener of the controllers needs no key store, so it stands for a client without one.
    let keys = format!(
        "listener.security.protocol.map=A:PLAINTEXT,CONTROLLER:SSL\n{}",
        authority.trust_store()
    );
    let without_key = Arc::clone(&member("SSL", &keys).unwrap().listeners().controller);
    let (subject, anonymous) = (Some(r"User:CN=a\, b,O=Example"), Some("User:ANONYMOUS"));
    for (keys, expected) in [
        ("", [anonymous; 3]),
        ("ssl.client.auth=requested", [subject, None, anonymous]),
        ("ssl.client.auth=none\nlistener.name.a.ssl.client.auth=REQUIRED", [subject, None, None]),
        ("ssl.client.auth=required\nssl.enabled.protocols=TLSv1.2", [subject, None, None]),
        (
            "ssl.client.auth=required\nssl.principal.mapping.rules=RULE:CN=(a).*/$1/U",
            [Some("User:A"), None, None],
        ),
        ("ssl.client.auth=required\nssl.principal.mapping.rules=RULE:CN=b.*/b/", [None; 3]),
    ] {
        let address = start(&member("SSL", &format!("{server_keys}{keys}")).unwrap()).await.0[0];
        let peers = [peer(&trusted), peer(&untrusted), PeerConnection::new("test", &without_key)];
        for (mut peer, expected) in peers.into_iter().zip(expected) {
            let called = call(&mut peer, "127.0.0.1", address).await;
            assert_eq!(
                called.as_ref().ok().map(|it| it.0.as_str()),
                expected,
                "{keys}: {called:?}"
            );
        }
        assert_eq!(principal(&mut Client::connect(address).await.unwrap()).await, None);
    }
}

#[tokio::test]
async fn a_broker_verifies_the_chain_and_the_name_of_its_peer() {
    let (authority, other) = (Identity::new("ca", None), Identity::new("ca", None));
    let address = start(&member("SSL", &stores("server", &authority)).unwrap()).await.0[0];
    // The certificate has no IPv6 address, so this stands for one with a zone.
    crate::net::lookup::tests::supply("127.0.0.1%1", move || Ok(vec![address]));
    for (trusted, keys, host, error) in [
        (&authority, "", "127.0.0.1", ""),
        (&authority, "", "127.0.0.1%1", ""),
        (&authority, "", "localhost", "subject alternative name"),
        (&authority, "ssl.endpoint.identification.algorithm=", "localhost", ""),
        (&other, "", "127.0.0.1", "Its CA is another of that name"),
        (&other, "ssl.endpoint.identification.algorithm=", "127.0.0.1", "invalid peer certificate"),
    ] {
        let mut peer = peer(&member("SSL", &(stores("client", trusted) + keys)).unwrap());
        match call(&mut peer, host, address).await {
            Ok(first) => {
                // The session tickets of TLS 1.3 are no reason to reconnect.
                assert_eq!((error, call(&mut peer, host, address).await.unwrap()), ("", first));
            }
            Err(found) => {
                assert!(!error.is_empty() && found.to_string().contains(error), "{found}");
            }
        }
    }
}

#[tokio::test]
async fn sasl_over_tls_needs_a_certificate_only_with_the_prefix_of_the_listener() {
    let authority = Identity::new("ca", None);
    let sasl = sasl_keys("SCRAM-SHA-512", "alice", &PASSWORD);
    let keys = stores("client", &Identity::new("ca", None)) + &authority.trust_store() + &sasl;
    let client = member("SASL_SSL", &keys).unwrap();
    for (prefix, expected) in [("", Some("User:alice")), ("listener.name.a.", None)] {
        let keys =
            format!("{}{sasl}{prefix}ssl.client.auth=required", stores("server", &authority));
        let found = principal_of(&client, &member("SASL_SSL", &keys).unwrap()).await;
        assert_eq!(found.ok().as_deref(), expected);
    }
}

#[tokio::test]
async fn one_file_may_have_the_key_and_the_chain() {
    let (identity, directory) = (Identity::new("self", None), Directory::new("pem").unwrap());
    std::fs::create_dir_all(directory.path()).unwrap();
    let path = directory.path().join("store.pem");
    let content =
        format!("Bag Attributes\r\n{}\r\n{}\r\n", identity.certificate_pem, identity.key_pem);
    std::fs::write(&path, content.replace("- ", "-\r\n").replace(" -", "\r\n-")).unwrap();
    let path = path.display().to_string().replace('\\', "/");
    let store = |name| format!("ssl.{name}.type=PEM\nssl.{name}.location={path}\n");
    let args =
        member("SSL", &(store("keystore") + &store("truststore") + "ssl.client.auth=required"))
            .unwrap();
    assert_eq!(principal_of(&args, &args).await.unwrap(), "User:CN=self,O=Example");
}

#[tokio::test]
async fn only_the_listed_suites_and_versions_are_used() {
    const OLD: &str = "cipher.suites=TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
    const NEW: &str = "cipher.suites=TLS_RSA_WITH_AES_128_CBC_SHA, TLS_AES_128_GCM_SHA256";
    let keys = stores("a", &Identity::new("ca", None));
    let config = |line| member("SSL", &format!("{keys}ssl.{line}")).unwrap();
    assert_eq!(
        config(NEW).warnings[0],
        "ssl.cipher.suites: only these are supported: TLS_AES_128_GCM_SHA256"
    );
    for (one, other, connects) in [
        (NEW, "cipher.suites=", true),
        (OLD, "cipher.suites=", true),
        (NEW, "cipher.suites=TLS_AES_256_GCM_SHA384", false),
        (NEW, OLD, false),
        (OLD, "enabled.protocols=TLSv1.3", false),
        (NEW, "enabled.protocols=TLSv1.2", false),
    ] {
        for (client, server) in [(one, other), (other, one)] {
            let result = principal_of(&config(client), &config(server)).await;
            assert_eq!(result.is_ok(), connects, "{client} to {server}: {result:?}");
        }
    }
}

#[test]
fn a_refusal_has_the_fix_and_no_secret() {
    let (identity, password) = (Identity::new("self", None), &**PASSWORD);
    let valid =
        identity.key_store() + &identity.trust_store() + &sasl_keys("PLAIN", "alice", password);
    let key = identity.key_pem.split(' ').nth(3).unwrap();
    let assert_no_secret = |shown: &str| {
        let bytes = format!("{:?}", password.as_bytes());
        assert!([password, key, &bytes].iter().all(|it| !shown.contains(it)), "{shown}");
    };
    let args = member("SASL_SSL", &format!("{valid}sasl.enabled.mechanisms=GSSAPI,PLAIN")).unwrap();
    assert!(args.warnings[0].starts_with("sasl.enabled.mechanisms: GSSAPI is not supported"));
    // `Args` has all that the broker logs, describes and exports of its config.
    assert_no_secret(&format!("{args:?}"));

    let (jaas, version_1) =
        ("listener.name.a.plain.sasl.jaas.config", Identity::with_version("old", None, 1));
    for (line, expected) in [
        ("ssl.keystore.type=JKS".to_owned(), "Set the type to PEM"),
        ("ssl.truststore.type=JCEKS".to_owned(), "expected JKS, PKCS12 or PEM. Convert"),
        (
            format!("ssl.keystore.key={}", identity.key_pem.replace("PRIV", "ENCRYPTED PRIV")),
            "damaged",
        ),
        (
            format!("ssl.keystore.key={}", identity.key_pem.replace(key, "Proc-Type: 4,ENCRYPTED")),
            "openssl pkcs8 -topk8",
        ),
        (format!("ssl.keystore.key=-----BEGIN PRIVATE KEY {key}"), "damaged"),
        (format!("ssl.keystore.key={key}"), "expected a private key"),
        (format!("ssl.keystore.key={}", identity.key_pem.replace(key, "MAA=")), "such as P-521"),
        (format!("ssl.keystore.key={}", version_1.key_pem), "no certificate is that of the key"),
        (format!("ssl.keystore.location={key}\nssl.keystore.key="), "os error"),
        ("ssl.keystore.location=file".to_owned(), "ssl.keystore.key is set too"),
        ("listener.name.a.ssl.keystore.location=\nssl.keystore.key=".to_owned(), "missing"),
        (
            "listener.name.a.ssl.truststore.location=\nssl.truststore.certificates=".to_owned(),
            "missing",
        ),
        (format!("ssl.truststore.certificates={}", identity.key_pem), "expected certificates"),
        ("ssl.cipher.suites=TLS_RSA_WITH_AES_128_CBC_SHA".to_owned(), "Add one of TLS_AES_256"),
        ("ssl.cipher.suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256".to_owned(), "type of the key"),
        ("ssl.enabled.protocols=TLSv1.1".to_owned(), "expected TLSv1.2 or TLSv1.3"),
        ("ssl.endpoint.identification.algorithm=none".to_owned(), "expected https"),
        ("listener.name.a.ssl.client.auth=true".to_owned(), "expected none, requested or required"),
        ("sasl.enabled.mechanisms=".to_owned(), "GSSAPI is not supported; use PLAIN"),
        (
            "sasl.mechanism.inter.broker.protocol=OAUTHBEARER".to_owned(),
            "OAUTHBEARER is not supported",
        ),
        ("connections.max.reauth.ms=soon".to_owned(), "expected a number"),
        (format!("{jaas}={PLAIN_MODULE} required password=\"{password}\""), "expected one entry"),
        (
            format!("{jaas}={PLAIN_MODULE} required password=\"{password}\";"),
            "username and password",
        ),
        (
            format!("{jaas}=a.Ldap required password=\"{password}\";"),
            "Java plugins cannot be loaded",
        ),
    ] {
        let message = member("SASL_SSL", &format!("{valid}{line}")).unwrap_err().to_string();
        let start = format!("error: {}: ", line.split('=').next().unwrap());
        assert!(message.starts_with(&start) && message.contains(expected), "{line}: {message}");
        assert_no_secret(&message);
    }
    let error = member("SASL_PLAINTEXT", "sasl.enabled.mechanisms=PLAIN").unwrap_err().to_string();
    assert!(error.contains(&format!("{jaas}: missing. Set it, or name a JAAS file")), "{error}");
    let single = "listeners=SASL_PLAINTEXT://127.0.0.1:0\nsasl.enabled.mechanisms=SCRAM-SHA-256";
    assert!(Args::with_properties(single, "").unwrap_err().to_string().contains("needs a cluster"));
}
