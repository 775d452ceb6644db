//! Subjects, mapping rules and SCRAM against the results of Java and Kafka.

use super::*;
use crate::net::sasl::scram::{ScramClient, ScramServer};
use crate::net::tls::mapper::PrincipalMapper;
use crate::net::tls::subject;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use kafka_coordination::metadata::record::RemoveUserScramCredentialRecord;
use serde_json::{Value, json};

const PRINCIPALS: &str =
    include_str!("../../../../../tests/golden/authorizer/broker_principals.jsonl");
const SCRAM: &str = include_str!("../../../../../tests/golden/authorizer/broker_scram.jsonl");

fn vectors(file: &str) -> impl Iterator<Item = Value> {
    file.lines().map(|line| serde_json::from_str(line).unwrap())
}

fn hex(text: &str) -> Vec<u8> {
    (0..text.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(&text[at..at + 2], 16).unwrap())
        .collect()
}

#[test]
fn subjects_are_written_and_mapped_as_in_kafka() {
    for vector in vectors(PRINCIPALS) {
        let text = |key: &str| vector[key].as_str().unwrap();
        let found = match text("op") {
            "subject" => json!(subject::format(&hex(text("der"))[2..])),
            _ => PrincipalMapper::parse(text("rules")).map_or_else(
                |_| json!({"error": "INVALID_CONFIG"}),
                |it| json!(it.map(text("name"))),
            ),
        };
        assert_eq!(found, vector["expect"], "{vector}");
    }
}

#[test]
fn a_pattern_has_the_meaning_of_java_or_is_refused() {
    let mapper = PrincipalMapper::parse(r"RULE:\QCN=\E(\w+)\d/$1/, RULE:CN=(.*)/$1/U").unwrap();
    let names = ["CN=ab1", "CN=éb1", "CN=a\rb"].map(|it| mapper.map(it));
    assert_eq!(names, [Some("ab".to_owned()), Some("ÉB1".to_owned()), None]);
    for rules in ["RULE:(?=a)a/b/", "RULE:a*+a/b/", "RULE:a/$b/", "RULE:a/${b}/", "RULE:a/b/X"] {
        assert!(PrincipalMapper::parse(rules).is_err(), "{rules}");
    }
}

#[test]
fn scram_has_the_messages_of_kafka_and_refuses_altered_ones() {
    for vector in vectors(SCRAM) {
        let text = |key: &str| vector[key].as_str().unwrap();
        let messages = [0, 1, 2, 3].map(|index| vector["messages"][index].as_str().unwrap());
        let hash = if text("mechanism") == "SCRAM-SHA-256" { Hash::Sha256 } else { Hash::Sha512 };
        let keys = ["salt", "stored_key", "server_key"].map(|key| hex(text(key)));
        let (user, iterations) = (text("user"), vector["iterations"].as_i64().unwrap());
        let mut credentials = Credentials::default();
        credentials.apply([credential_record(user, hash, &keys, iterations.try_into().unwrap())]);
        let start = |first: &str, credentials: &_| {
            ScramServer::start(hash, first.as_bytes(), credentials, text("server_nonce"))
        };
        let (server, challenge) = start(messages[0], &credentials).unwrap();
        assert_eq!(challenge, messages[1]);
        assert_eq!(server.finish(messages[2].as_bytes()), Some((user.into(), messages[3].into())));
        for index in 0..messages[2].len() {
            let mut altered = messages[2].as_bytes().to_vec();
            altered[index] ^= 4;
            assert!(start(messages[0], &credentials).unwrap().0.finish(&altered).is_none());
        }
        let first = messages[0];
        for first in [
            format!("{first},tokenauth=true"),
            first.replace("n,,", "n,a=x,"),
            first.replace("n,,", "y,,"),
        ] {
            assert!(start(&first, &credentials).is_none(), "{first}");
        }
        let removal =
            RemoveUserScramCredentialRecord { name: user.into(), mechanism: mechanism_id(hash) };
        credentials.apply([removal.into()]);
        assert!(credentials.users().next().is_none());
        assert_eq!(start(first, &credentials).unwrap().0.finish(messages[2].as_bytes()), None);

        let client = || ScramClient::start(hash, user, text("client_nonce").to_owned());
        let respond = |challenge: &str| client().0.respond(text("password"), challenge.as_bytes());
        for altered in [
            challenge.replace("r=", "r=x"),
            challenge.replace(",i=", ",i=1000"),
            challenge[..challenge.len() - 1].into(),
        ] {
            assert!(respond(&altered).is_none(), "{altered}");
        }
        if !first.contains("tokenauth") {
            let (signature, last) = respond(&challenge).unwrap();
            assert_eq!([client().1, last], [first, messages[2]]);
            assert!(signature.is_in(messages[3].as_bytes()) && !signature.is_in(b"v="));
        }
    }
}

#[test]
fn scram_refuses_an_unknown_user_only_after_a_challenge_that_looks_real() {
    for hash in [Hash::Sha256, Hash::Sha512] {
        let salt_of = |user| {
            let (client, first) = ScramClient::start(hash, user, "client".to_owned());
            let started = ScramServer::start(hash, first.as_bytes(), &<_>::default(), "server");
            let (server, challenge) = started.unwrap();
            let (_, last) = client.respond("", challenge.as_bytes()).unwrap();
            assert_eq!(server.finish(last.as_bytes()), None);
            let salt = challenge.strip_prefix("r=clientserver,s=").unwrap();
            BASE64_STANDARD.decode(salt.strip_suffix(",i=4096").unwrap()).unwrap()
        };
        let [first, again, other] = ["mallory", "mallory", "trudy"].map(salt_of);
        assert!(first == again && first != other);
        // Kafka's tools write 130 random bits in base 36.
        let is_digit = |it: &u8| it.is_ascii_digit() || it.is_ascii_lowercase();
        assert!((16..=26).contains(&first.len()) && first.iter().all(is_digit), "{first:?}");
    }
}
