//! The subject of a certificate, as Java's `X500Principal` writes it (RFC 2253). ACLs name it.

use der::asn1::{AnyRef, ObjectIdentifier};
use der::{Decode, Reader, SliceReader, Tag, Tagged};
use std::fmt::Write;

const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// Formats an X.501 name, given without its outer `SEQUENCE`. `None` if it is malformed.
pub(crate) fn format(name: &[u8]) -> Option<String> {
    let mut rdns = Vec::new();
    for rdn in contents(name, Tag::Set)?.into_iter().rev() {
        let attributes = contents(rdn, Tag::Sequence).filter(|it| !it.is_empty())?;
        rdns.push(attributes.into_iter().map(attribute).collect::<Option<Vec<_>>>()?.join("+"));
    }
    Some(rdns.join(","))
}

/// The contents of consecutive values, all of which have this tag.
fn contents(bytes: &[u8], tag: Tag) -> Option<Vec<&[u8]>> {
    let (mut reader, mut contents) = (SliceReader::new(bytes).ok()?, Vec::new());
    while !reader.is_finished() {
        contents.push(AnyRef::decode(&mut reader).ok().filter(|it| it.tag() == tag)?.value());
    }
    Some(contents)
}

fn attribute(bytes: &[u8]) -> Option<String> {
    let mut reader = SliceReader::new(bytes).ok()?;
    let oid = <ObjectIdentifier>::decode(&mut reader).ok()?.to_string();
    let encoded = reader.read_slice(reader.remaining_len()).ok()?;
    let value = AnyRef::from_der(encoded).ok()?;
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == oid).map(|(_, keyword)| *keyword);
    let mut text = format!("{}=", keyword.unwrap_or(&oid));
    let strings = [Tag::Utf8String, Tag::PrintableString, Tag::TeletexString, Tag::Ia5String];
    if keyword.is_some() && strings.contains(&value.tag()) {
        escape(&String::from_utf8_lossy(value.value()), &mut text);
    } else {
        text.push('#');
        encoded.iter().try_for_each(|byte| write!(text, "{byte:02x}")).ok()?;
    }
    Some(text)
}

fn escape(value: &str, out: &mut String) {
    let inner =
        value.len() - value.trim_start_matches(' ').len()..value.trim_end_matches(' ').len();
    for (index, char) in value.char_indices() {
        if char == '\0' {
            out.push_str("\\00");
            continue;
        }
        if !inner.contains(&index) || ",=+<>#;\"\\".contains(char) {
            out.push('\\');
        }
        out.push(char);
    }
}
