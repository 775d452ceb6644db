//! Regular expressions that clients send. Each is to match a whole name or id.

use regex::bytes::{Regex, RegexBuilder};

/// The memory that a compiled expression may take, and again while it matches.
const MAX_COMPILED: usize = 1 << 20;

/// The characters of what an expression is matched against.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Alphabet {
    /// Those of topic names.
    Ascii,
    /// Those of transactional ids.
    Unicode,
}

/// Compiles an expression that matches whole texts.
pub(crate) fn compile(text: &str, alphabet: Alphabet) -> Result<Regex, regex::Error> {
    let build = |text: &str, unicode: bool| {
        RegexBuilder::new(text)
            .unicode(unicode)
            .size_limit(MAX_COMPILED)
            .dfa_size_limit(MAX_COMPILED)
            .build()
    };
    // By itself too: its brackets must not pair with those around it.
    let whole =
        |unicode| build(text, unicode).and_then(|_| build(&format!("^(?:{text})$"), unicode));
    match alphabet {
        Alphabet::Ascii => whole(false),
        // The engine is built without Unicode's tables, so `\d`, `\w` and `(?i)` work only on bytes.
        Alphabet::Unicode => whole(true).or_else(|_| whole(false)),
    }
}

#[cfg(test)]
mod tests {
    use super::{Alphabet, compile};

    #[test]
    fn expressions_match_whole_names_and_stand_for_themselves() {
        for alphabet in [Alphabet::Ascii, Alphabet::Unicode] {
            let matches = |text: &str, name: &str| {
                compile(text, alphabet).ok().map(|it| it.is_match(name.as_bytes()))
            };
            assert_eq!(matches("orders|bills", "orders"), Some(true));
            assert_eq!(matches("orders|bills", "orders-old"), Some(false));
            assert_eq!(matches("old", "orders-old"), Some(false));
            assert_eq!(matches("a)|(b", "a"), None);
            assert_eq!(matches("(a{1000}){1000}", "a"), None, "too large");
            assert_eq!(matches(".", "é"), Some(alphabet == Alphabet::Unicode));
            assert_eq!(matches(r"(?i)tx-\d+", "TX-17"), Some(true));
        }
    }
}
