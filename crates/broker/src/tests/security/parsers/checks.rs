//! What holds for any input of the broker's parsers. The fuzz target `broker_parsers` runs it too.

use super::mapper::PrincipalMapper;
use super::messages::{
    ClientFinal, ClientFirst, Plain, ServerFirst, escape_user, server_signature,
};
use super::{jaas, properties, subject};
use std::fmt::Write;

/// No parser panics, and what one accepts can be written and parsed again.
pub(crate) fn check(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    for property in properties::parse(bytes).unwrap_or_default() {
        let escape = |text: &str| {
            text.encode_utf16().fold(String::new(), |mut escaped, unit| {
                write!(escaped, "\\u{unit:04x}").unwrap();
                escaped
            })
        };
        let line = format!("{}={}", escape(&property.key), escape(&property.value));
        let expected = properties::Property { line: 1, ..property };
        assert!(properties::parse(line.as_bytes()).unwrap() == [expected]);
    }
    let sections = jaas::parse_file(&text).unwrap_or_default();
    for entry in sections.into_values().flatten().chain(jaas::parse(&text)) {
        let quote = |text: &str| {
            let escaped = text.replace('\\', r"\\").replace('\'', r"\'");
            format!("'{}'", escaped.replace('\n', r"\n").replace('\r', r"\015"))
        };
        let options = entry.options.iter().map(|(key, value)| [quote(key), quote(value)].join("="));
        let line = format!("{} required {};", quote(&entry.module), options.collect::<String>());
        let again = jaas::parse(&line).unwrap();
        assert!((again.module, again.options) == (entry.module, entry.options));
    }
    let (rules, name) = text.split_once('\0').unwrap_or((&text, "CN=é,O=b"));
    if let Ok(mapper) = PrincipalMapper::parse(rules)
        && let mapped = mapper.map(name)
        && rules.starts_with("DEFAULT")
    {
        assert_eq!(mapped.as_deref(), Some(name));
    }
    assert!(subject::format(bytes).is_none_or(|it| !it.contains('\0')));
    if let Some(Plain { user, password }) = Plain::parse(bytes) {
        assert!(
            [format!("\0{user}\0{password}"), format!("{user}\0{user}\0{password}")]
                .contains(&text.to_string())
        );
    }
    if let Some(ClientFirst { user, nonce, bare }) = ClientFirst::parse(bytes) {
        assert!(
            text.ends_with(bare)
                && bare.starts_with(&format!("n={},r={nonce}", escape_user(&user)))
        );
    }
    if let Some(ServerFirst { nonce, salt, iterations, whole }) = ServerFirst::parse(bytes) {
        assert!(
            whole.starts_with(&format!("r={nonce},"))
                && whole.contains(&iterations.to_string())
                && salt.len() < bytes.len()
        );
    }
    if let Some(ClientFinal { nonce, proof, without_proof }) = ClientFinal::parse(bytes) {
        assert!(
            text.starts_with(&format!("{without_proof},p="))
                && without_proof.contains(nonce)
                && proof.len() < bytes.len()
        );
    }
    assert!(server_signature(bytes).is_none() || text.starts_with("v="));
}
