//! The parsers of configs, subjects and SASL messages, on valid inputs with random edits.

mod checks;

use crate::config::properties;
use crate::net::sasl::{jaas, messages};
use crate::net::tls::{mapper, subject};
use proptest::prelude::*;
use proptest::sample::{Index, select};

const VALID: &[&[u8]] = &[
    b"\xef\xbb\xbfa\\ b = c\\\r\n  \\u00e9\\t\n# d\ne:f",
    b"a.B required /* c */ d=\"e\\\"\\101\" f='g' h=i; // j",
    b"RULE:^CN=(?<n>\\w*)(.*?)$/${n}$2\\//L, RULE:(.*)/$1/,DEFAULT\0CN=a\xc3\xa9",
    b"\x31\x14\x30\x08\x06\x03\x55\x04\x03\x13\x01a\x30\x08\x06\x03\x2a\x03\x04\x0c\x01b",
    b"a\0a\0b",
    b"n,a=a=2Cb,n=a=2Cb,r=c,d=e",
    b"r=ab,s=YWJj,i=4096",
    b"c=biws,r=ab,p=YWJj",
    b"v=YWJj",
    b"a.S {\n b.C optional d=* e=\"f\";\n G required; };\nT {};",
];

proptest! {
    #![proptest_config(crate::log::tests::seed::cases(2_000))]

    #[test]
    fn edited_inputs_are_refused_or_parse_again(
        valid in select(VALID),
        edits in prop::collection::vec((any::<Index>(), 0..3_usize, prop_oneof![any::<u8>(), select(VALID.concat())]), 0..4),
    ) {
        let mut bytes = valid.to_vec();
        for (index, removed, byte) in edits {
            let at = index.index(bytes.len());
            bytes.splice(at..bytes.len().min(at + removed), [byte]);
        }
        checks::check(&bytes);
    }
}

#[test]
fn a_jaas_entry_has_the_tokens_of_java() {
    let entry = jaas::parse(str::from_utf8(VALID[1]).unwrap()).unwrap();
    let options: Vec<_> =
        entry.options.iter().map(|(key, value)| format!("{key}={value}")).collect();
    assert_eq!((&*entry.module, &*options.join(" ")), ("a.B", "d=e\"A f=g h=i"));
    for line in [
        "",
        "a required",
        "a needed;",
        "a required b;",
        "a required b=1;",
        "a required b=\"c;",
        "a required; b required;",
    ] {
        assert!(jaas::parse(line).is_err(), "{line}");
    }
}
