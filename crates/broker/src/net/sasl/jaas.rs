//! A value of `sasl.jaas.config`, `Module required key="value" ... ;`, and a JAAS file, which has
//! sections of such entries. Kafka and Java read them with `StreamTokenizer`.

use std::collections::BTreeMap;

/// An error says what is expected, and never what was found: that may be a password.
const FORMAT_ERROR: &str = "expected one entry: Module required key=\"value\" ... ;";
const FILE_FORMAT_ERROR: &str = "expected Section { Module required key=\"value\" ... ; ... };";
const QUOTE_ERROR: &str = "a closing quote is missing";
const CONTROL_FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

/// It has no `Debug`, since the options are passwords.
pub(crate) struct JaasEntry {
    pub(crate) module: String,
    pub(crate) options: BTreeMap<String, String>,
}

enum Token {
    /// A word, or a string without its quotes.
    Text(String),
    Symbol(char),
    End,
}

struct Tokenizer<'a> {
    rest: &'a str,
    /// What a word may have, other than letters and digits.
    word_symbols: &'static str,
    /// What follows the first string that lacks its closing quote.
    after_open_string: Option<&'a str>,
}

pub(crate) fn parse(line: &str) -> Result<JaasEntry, &'static str> {
    let mut tokens = Tokenizer { rest: line, word_symbols: "-_$.", after_open_string: None };
    let entry = tokens.text().and_then(|module| tokens.entry(module));
    entry.filter(|_| matches!(tokens.token(), Some(Token::End))).ok_or(FORMAT_ERROR)
}

/// Returns the entries of each section.
pub(crate) fn parse_file(text: &str) -> Result<BTreeMap<String, Vec<JaasEntry>>, String> {
    let mut tokens = Tokenizer {
        rest: text.trim_start_matches('\u{feff}'),
        word_symbols: "-_$.*",
        after_open_string: None,
    };
    tokens.sections().map_err(|error| {
        let (rest, error) =
            tokens.after_open_string.map_or((tokens.rest, error), |it| (it, QUOTE_ERROR));
        let line = text.split('\n').count() - rest.matches('\n').count();
        format!("line {line}: {error}")
    })
}

impl Tokenizer<'_> {
    fn sections(&mut self) -> Result<BTreeMap<String, Vec<JaasEntry>>, &'static str> {
        let mut sections = BTreeMap::new();
        loop {
            match self.token() {
                Some(Token::End) => return Ok(sections),
                Some(Token::Text(name)) if sections.contains_key(&name) => {
                    return Err("an earlier section has the same name. Keep one of them");
                }
                Some(Token::Text(name)) => {
                    sections.insert(name, self.section().ok_or(FILE_FORMAT_ERROR)?)
                }
                _ => return Err(FILE_FORMAT_ERROR),
            };
        }
    }

    /// Reads what follows the name of a section.
    fn section(&mut self) -> Option<Vec<JaasEntry>> {
        self.symbol('{')?;
        let mut entries = Vec::new();
        loop {
            match self.token()? {
                Token::Text(module) => entries.push(self.entry(module)?),
                Token::Symbol('}') => return self.symbol(';').map(|()| entries),
                _ => return None,
            }
        }
    }

    /// Reads what follows the name of a module.
    fn entry(&mut self, module: String) -> Option<JaasEntry> {
        self.text().filter(|flag| CONTROL_FLAGS.iter().any(|it| it.eq_ignore_ascii_case(flag)))?;
        let mut options = BTreeMap::new();
        loop {
            match self.token()? {
                Token::Text(key) => {
                    options.insert(key, self.symbol('=').and_then(|()| self.text())?)
                }
                Token::Symbol(';') => return Some(JaasEntry { module, options }),
                _ => return None,
            };
        }
    }

    fn text(&mut self) -> Option<String> {
        if let Token::Text(text) = self.token()? { Some(text) } else { None }
    }

    fn symbol(&mut self, expected: char) -> Option<()> {
        matches!(self.token()?, Token::Symbol(it) if it == expected).then_some(())
    }

    fn token(&mut self) -> Option<Token> {
        let symbols = self.word_symbols;
        let is_word =
            |it: char| it.is_ascii_alphanumeric() || symbols.contains(it) || it >= '\u{a0}';
        let mut token = None;
        while token.is_none() {
            let mut chars = self.rest.chars();
            let Some(first) = chars.next() else { return Some(Token::End) };
            (token, self.rest) = match (first, chars.as_str()) {
                (..=' ', rest) => (None, rest),
                ('/', rest) => match rest.strip_prefix('*') {
                    Some(comment) => (None, comment.split_once("*/").map_or("", |it| it.1)),
                    None => (None, rest.split_once(['\n', '\r']).map_or("", |it| it.1)),
                },
                ('"' | '\'', rest) => {
                    let (text, rest) = unquote(rest, first)?;
                    // As in Java, the string ends with its line at the latest.
                    let rest = rest.strip_prefix(first).unwrap_or_else(|| {
                        self.after_open_string.get_or_insert(rest);
                        rest
                    });
                    (Some(Token::Text(text)), rest)
                }
                // Kafka reads a number here, and refuses it.
                ('0'..='9' | '.' | '-', _) => return None,
                _ if is_word(first) => {
                    let end = self.rest.find(|it| !is_word(it)).unwrap_or(self.rest.len());
                    let (word, rest) = self.rest.split_at(end);
                    (Some(Token::Text(word.to_owned())), rest)
                }
                (_, rest) => (Some(Token::Symbol(first)), rest),
            };
        }
        token
    }
}

/// Reads a string up to its closing quote or the end of its line, and returns it with the rest from
/// there on.
fn unquote(line: &str, quote: char) -> Option<(String, &str)> {
    let (mut text, mut chars) = (String::new(), line.chars());
    loop {
        if chars.as_str().is_empty() || chars.as_str().starts_with([quote, '\n', '\r']) {
            return Some((text, chars.as_str()));
        }
        text.push(match chars.next()? {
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
