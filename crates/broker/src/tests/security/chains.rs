//! Which certificates are accepted, from a client and from a server.

use super::certificates::{Identity, authority, extension, key_usage, tlv};
use super::*;

const DIGITAL_SIGNATURE: u8 = 0x80;
const KEY_ENCIPHERMENT: u8 = 0x20;
const KEY_CERT_SIGN: u8 = 0x04;
const CLIENT_AUTH: &[u8] = b"\x06\x08\x2b\x06\x01\x05\x05\x07\x03\x02";
const SERVER_AUTH: &[u8] = b"\x06\x08\x2b\x06\x01\x05\x05\x07\x03\x01";
const ANY_PURPOSE: &[u8] = b"\x06\x04\x55\x1d\x25\x00";

/// Whether `identity` is accepted as a client, as a server, and as a server of any name, by a peer
/// whose trust store has `trusted`.
async fn is_accepted(identity: &Identity, trusted: &Identity) -> [bool; 3] {
    let other = Identity::with("other", None, &[]);
    let config = |keys: String| member("SSL", &(keys + "ssl.client.auth=required")).unwrap();
    let holder = config(identity.key_store() + &other.trust_store());
    let checker = |more| config(other.key_store() + &trusted.trust_store() + more);
    [
        principal_of(&holder, &checker("")).await.is_ok(),
        principal_of(&checker(""), &holder).await.is_ok(),
        principal_of(&checker("ssl.endpoint.identification.algorithm=\n"), &holder).await.is_ok(),
    ]
}

/// Takes for each case the holder, the trusted certificate, and whether the holder is accepted as a
/// client and as a server.
async fn check(cases: Vec<(&str, Identity, &Identity, [bool; 2])>) {
    let mut failures = Vec::new();
    for (what, identity, trusted, [client, server]) in cases {
        let accepted = is_accepted(&identity, trusted).await;
        if accepted != [client, server, server] {
            failures.push((what, accepted));
        }
    }
    assert_eq!(failures, []);
}

#[tokio::test]
async fn only_a_ca_of_the_trust_store_is_an_issuer() {
    let root = Identity::new("root", None);
    let trusted = [
        ("a CA", Identity::with("a", None, &[authority(), key_usage(KEY_CERT_SIGN)]), true),
        (
            "a path length of 10,000",
            Identity::with(
                "a",
                None,
                &[extension(19, true, b"\x30\x07\x01\x01\xff\x02\x02\x27\x10")],
            ),
            true,
        ),
        ("an intermediate CA", Identity::with("a", Some(&root), &[authority()]), true),
        ("a root of version 1", Identity::with_version("a", None, 1), true),
        ("another of version 1", Identity::with_version("a", Some(&root), 1), false),
        ("no constraints", Identity::with("a", None, &[]), false),
        ("CA:FALSE", Identity::with("a", None, &[extension(19, true, b"\x30\x00")]), false),
        (
            "an explicit CA:FALSE",
            Identity::with("a", None, &[extension(19, true, b"\x30\x03\x01\x01\x00")]),
            false,
        ),
        (
            "no keyCertSign",
            Identity::with("a", None, &[authority(), key_usage(DIGITAL_SIGNATURE)]),
            false,
        ),
    ];
    let cases = trusted.iter().map(|(what, issuer, is_issuer)| {
        (*what, Identity::new("admin", Some(issuer)), issuer, [*is_issuer; 2])
    });
    check(cases.collect()).await;
}

#[tokio::test]
async fn a_certificate_of_the_trust_store_stands_for_itself() {
    let unknown = Identity::new("unknown", None);
    let trusted = [
        ("self-signed", Identity::with("a", None, &[]), true),
        ("CA:TRUE", Identity::new("a", None), true),
        ("of an unknown CA", Identity::new("a", Some(&unknown)), true),
        ("expired", Identity::expired("a"), false),
    ];
    let cases =
        trusted.iter().map(|(what, it, is_accepted)| (*what, it.clone(), it, [*is_accepted; 2]));
    let namesake = ("the same subject", Identity::with("a", None, &[]), &trusted[0].1, [false; 2]);
    check(cases.chain([namesake]).collect()).await;

    let (identity, host) = (&trusted[0].1, "localhost");
    let args = member("SSL", &(identity.key_store() + &identity.trust_store())).unwrap();
    let error = call(&mut peer(&args), host, start(&args).await.0[0]).await.unwrap_err();
    assert!(error.to_string().contains("subject alternative name"), "{error}");
}

#[tokio::test]
async fn the_extensions_of_a_certificate_limit_its_use() {
    let root = Identity::new("root", None);
    let purpose = |oid| extension(37, false, &tlv(0x30, &[oid]));
    let netscape = |bits: [u8; 2]| {
        let oid = b"\x06\x09\x60\x86\x48\x01\x86\xf8\x42\x01\x01";
        tlv(0x30, &[oid, &tlv(4, &[&tlv(3, &[&bits])])])
    };
    let distribution_points = |is_critical| extension(31, is_critical, b"\x30\x00");
    let cases = [
        ("digitalSignature", key_usage(DIGITAL_SIGNATURE), [true; 2]),
        ("keyEncipherment", key_usage(KEY_ENCIPHERMENT), [false; 2]),
        ("a malformed key usage", extension(15, false, b"\x05\x00"), [false; 2]),
        ("clientAuth", purpose(CLIENT_AUTH), [true, false]),
        ("serverAuth", purpose(SERVER_AUTH), [false, true]),
        ("anyExtendedKeyUsage", purpose(ANY_PURPOSE), [true; 2]),
        ("Netscape's client", netscape([7, 0x80]), [true, false]),
        ("Netscape's server", netscape([6, 0x40]), [false, true]),
        ("distribution points", distribution_points(false), [true; 2]),
        ("critical distribution points", distribution_points(true), [false; 2]),
    ];
    let cases = cases.map(|(what, extension, expected)| {
        (what, Identity::with("a", Some(&root), &[extension]), &root, expected)
    });
    let nameless = ("no subject", Identity::new("", Some(&root)), &root, [false; 2]);
    check(cases.into_iter().chain([nameless]).collect()).await;
}

#[tokio::test]
async fn the_extensions_of_an_intermediate_ca_limit_what_it_issues() {
    let root = Identity::new("root", None);
    let only_hosts = || extension(30, true, b"\x30\x0d\xa0\x0b\x30\x09\x82\x07example");
    let any_policy = b"\x06\x04\x55\x1d\x20\x00";
    let mapping = tlv(0x30, &[&tlv(0x30, &[any_policy, b"\x06\x02\x2a\x03"])]);
    let cases = [
        ("keyCertSign", key_usage(KEY_CERT_SIGN), "a", true),
        ("no keyCertSign", key_usage(DIGITAL_SIGNATURE), "a", false),
        ("an explicit policy", extension(36, false, b"\x30\x03\x80\x01\x00"), "a", false),
        ("a mapping of any policy", extension(33, false, &mapping), "a", false),
        ("a common name outside the constraints", only_hosts(), "admin", false),
        ("a common name that is an alternative name", only_hosts(), "127.0.0.1", true),
    ];
    let cases = cases.map(|(what, extension, name, is_accepted)| {
        let issuer = Identity::with("intermediate", Some(&root), &[authority(), extension]);
        (what, Identity::new(name, Some(&issuer)).followed_by(&issuer), &root, [is_accepted; 2])
    });
    check(cases.into()).await;
}
