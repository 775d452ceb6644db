//! Java's properties files, as `Properties.load` reads them from bytes.

use thiserror::Error;

const WHITESPACE: [char; 3] = [' ', '\t', '\x0c'];

/// A key and its value. It has no `Debug`, since the value may be a password.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Property {
    pub(crate) key: String,
    pub(crate) value: String,
    /// The number of the line that has the key.
    pub(crate) line: usize,
}

#[derive(Debug, Error, PartialEq, Eq)]
#[error(r"line {line}: \u needs four hexadecimal digits; write a backslash as \\")]
pub(crate) struct MalformedEscape {
    line: usize,
}

/// Returns the properties in the order of the file, with repeated keys.
pub(crate) fn parse(bytes: &[u8]) -> Result<Vec<Property>, MalformedEscape> {
    parse_text(&decode(bytes))
}

/// Like [`parse`], for a file that is decoded already.
pub(crate) fn parse_text(text: &str) -> Result<Vec<Property>, MalformedEscape> {
    let text = text.replace("\r\n", "\n");
    let mut lines = text.split(['\n', '\r']).map(|it| it.trim_start_matches(WHITESPACE)).zip(1..);
    let mut properties = Vec::new();
    while let Some((first, line)) = lines.next() {
        // A lone backslash continues nothing, so the next line may still be a comment.
        if first.is_empty() || first == "\\" || first.starts_with(['#', '!']) {
            continue;
        }
        let (mut joined, mut last) = (first.to_owned(), first);
        while last.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1 {
            joined.pop();
            last = lines.next().map_or("", |(next, _)| next);
            joined.push_str(last);
        }
        let (key, value) = split(&joined);
        let (key, value) = unescape(key).zip(unescape(value)).ok_or(MalformedEscape { line })?;
        properties.push(Property { key, value, line });
    }
    Ok(properties)
}

/// Decodes ISO-8859-1, as Kafka does whatever the editor has meant. Unlike Kafka, it skips a byte
/// order mark, and decodes UTF-16 after one.
pub(crate) fn decode(bytes: &[u8]) -> String {
    let utf_16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let units: Vec<_> = bytes.as_chunks().0.iter().copied().map(unit).collect();
        String::from_utf16_lossy(&units)
    };
    match bytes {
        [0xff, 0xfe, rest @ ..] => utf_16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf_16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => rest.iter().copied().map(char::from).collect(),
    }
}

/// Splits a line at its first separator that is not escaped.
fn split(line: &str) -> (&str, &str) {
    let mut is_escaped = false;
    let end = line.find(|it| {
        let is_separator = !is_escaped && (it == '=' || it == ':' || WHITESPACE.contains(&it));
        is_escaped = !is_escaped && it == '\\';
        is_separator
    });
    let (key, rest) = line.split_at(end.unwrap_or(line.len()));
    let rest = rest.trim_start_matches(WHITESPACE);
    (key, rest.strip_prefix(['=', ':']).unwrap_or(rest).trim_start_matches(WHITESPACE))
}

fn unescape(text: &str) -> Option<String> {
    // Two escapes may form a surrogate pair.
    let (mut units, mut chars) = (Vec::new(), text.chars());
    while let Some(mut char) = chars.next() {
        if char == '\\' {
            char = match chars.next()? {
                'u' => {
                    let unit =
                        (0..4).try_fold(0, |sum, _| Some(sum * 16 + chars.next()?.to_digit(16)?));
                    units.push(unit?.try_into().ok()?);
                    continue;
                }
                't' => '\t',
                'n' => '\n',
                'r' => '\r',
                'f' => '\x0c',
                other => other,
            };
        }
        units.extend_from_slice(char.encode_utf16(&mut [0; 2]));
    }
    Some(String::from_utf16_lossy(&units))
}
