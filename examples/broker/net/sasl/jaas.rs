//! A value of `sasl.jaas.config`: `Module required key="value" ... ;`. Kafka reads it with Java's
//! `StreamTokenizer`.

use std::collections::BTreeMap;

/// An error says what is expected, and never what was found: that may be a password.
const FORMAT_ERROR: &str = "expected one entry: Module required key=\"value\" ... ;";
const CONTROL_FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

/// It has no `Debug`, since the options are passwords.
pub(crate) struct JaasEntry {
    pub(crate) module: String,
    pub(crate) options: BTreeMap<String, String>,
}

enum Token {
    /// A word, or a string without its quotes.
    Text(String),
    Equals,
    Semicolon,
}

pub(crate) fn parse(line: &str) -> Result<JaasEntry, &'static str> {
    use Token::{Equals, Semicolon, Text};
    let tokens = tokenize(line).ok_or(FORMAT_ERROR)?;
    let [Text(module), Text(flag), options @ .., Semicolon] = &*tokens else {
        return Err(FORMAT_ERROR);
    };
    if !CONTROL_FLAGS.iter().any(|it| it.eq_ignore_ascii_case(flag)) {
        return Err(FORMAT_ERROR);
    }
    let options = options.chunks(3).map(|option| match option {
        [Text(key), Equals, Text(value)] => Ok((key.clone(), value.clone())),
        _ => Err(FORMAT_ERROR),
    });
    Ok(JaasEntry { module: module.clone(), options: options.collect::<Result<_, _>>()? })
}

fn tokenize(mut line: &str) -> Option<Vec<Token>> {
    let is_word = |it: char| it.is_ascii_alphanumeric() || "-_$.".contains(it) || it >= '\u{a0}';
    let mut tokens = Vec::new();
    loop {
        let mut chars = line.chars();
        let Some(first) = chars.next() else { return Some(tokens) };
        line = match (first, chars.as_str()) {
            (..=' ', rest) => rest,
            ('/', rest) => match rest.strip_prefix('*') {
                Some(comment) => comment.split_once("*/").map_or("", |(_, rest)| rest),
                None => rest.split_once(['\n', '\r']).map_or("", |(_, rest)| rest),
            },
            ('=' | ';', rest) => {
                tokens.push(if first == '=' { Token::Equals } else { Token::Semicolon });
                rest
            }
            ('"' | '\'', rest) => {
                let (text, rest) = unquote(rest, first)?;
                tokens.push(Token::Text(text));
                rest
            }
            // Kafka reads a number here, and refuses it.
            ('0'..='9' | '.' | '-', _) => return None,
            _ if is_word(first) => {
                let (word, rest) =
                    line.split_at(line.find(|it| !is_word(it)).unwrap_or(line.len()));
                tokens.push(Token::Text(word.to_owned()));
                rest
            }
            _ => return None,
        };
    }
}

/// Reads a string up to its closing quote, and returns it with the rest of the line.
fn unquote(line: &str, quote: char) -> Option<(String, &str)> {
    let (mut text, mut chars) = (String::new(), line.chars());
    loop {
        text.push(match chars.next()? {
            '\n' | '\r' => return None,
            char if char == quote => return Some((text, chars.as_str())),
            '\\' => match chars.next()? {
                first @ '0'..='7' => {
                    let mut code = first.to_digit(8)?;
                    for _ in 0..if first <= '3' { 2 } else { 1 } {
                        let Some(digit) = chars.clone().next().and_then(|it| it.to_digit(8)) else {
                            break;
                        };
                        code = code * 8 + digit;
                        chars.next();
                    }
                    char::from_u32(code)?
                }
                'a' => '\x07',
                'b' => '\x08',
                'f' => '\x0c',
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                'v' => '\x0b',
                other => other,
            },
            other => other,
        });
    }
}
