//! The named character classes of RE2J.

use alloc::format;
use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, HirKind, Literal};

/// Unicode's general categories, except surrogates.
const CATEGORIES: [&str; 35] = [
    "C", "Cc", "Cf", "Co", "L", "Ll", "Lm", "Lo", "Lt", "Lu", "M", "Mc", "Me", "Mn", "N", "Nd",
    "Nl", "No", "P", "Pc", "Pd", "Pe", "Pf", "Pi", "Po", "Ps", "S", "Sc", "Sk", "Sm", "So", "Z",
    "Zl", "Zp", "Zs",
];

/// The code points from `first` to `last`. Surrogates are skipped: no string contains them.
pub(super) fn range(first: u32, last: u32) -> ClassUnicode {
    let first = char::from_u32(first).unwrap_or('\u{e000}');
    let last = char::from_u32(last).unwrap_or('\u{d7ff}');
    ClassUnicode::new((first <= last).then(|| ClassUnicodeRange::new(first, last)))
}

/// The part of a class that can have another case in RE2J. Folding visits each character of it.
pub(super) fn foldable(class: &ClassUnicode) -> ClassUnicode {
    let blocks = [
        ('A', '\u{2dff}'),
        ('\u{a640}', '\u{abff}'),
        ('\u{ff21}', '\u{ff5a}'),
        ('\u{10400}', '\u{1044f}'),
    ];
    let mut part =
        ClassUnicode::new(blocks.map(|(first, last)| ClassUnicodeRange::new(first, last)));
    part.intersect(class);
    part
}

/// A class of ASCII characters, given as the first and last character of each range.
fn ascii(bounds: &[u8]) -> ClassUnicode {
    let ranges = bounds.as_chunks().0.iter();
    ClassUnicode::new(
        ranges.map(|&[first, last]| ClassUnicodeRange::new(first.into(), last.into())),
    )
}

/// `\d`, `\s` or `\w`.
pub(super) fn perl(letter: char) -> Option<ClassUnicode> {
    match letter {
        'd' => posix("digit"),
        's' => Some(ascii(b"\t\n\x0c\r  ")),
        'w' => posix("word"),
        _ => None,
    }
}

/// `[:name:]`.
pub(super) fn posix(name: &str) -> Option<ClassUnicode> {
    Some(ascii(match name {
        "alnum" => b"09AZaz",
        "alpha" => b"AZaz",
        "ascii" => b"\x00\x7f",
        "blank" => b"\t\t  ",
        "cntrl" => b"\x00\x1f\x7f\x7f",
        "digit" => b"09",
        "graph" => b"!~",
        "lower" => b"az",
        "print" => b" ~",
        "punct" => b"!/:@[`{~",
        "space" => b"\t\r  ",
        "upper" => b"AZ",
        "word" => b"09AZ__az",
        "xdigit" => b"09AFaf",
        _ => return None,
    }))
}

/// `\p{name}`: a general category or a script.
pub(super) fn unicode(name: &str) -> Option<ClassUnicode> {
    let may_be_script = name.starts_with(|first: char| first.is_ascii_uppercase())
        && name.bytes().all(|byte| byte.is_ascii_alphabetic() || byte == b'_');
    let property = match name {
        "Any" => return Some(range(0, char::MAX.into())),
        "Cs" => return Some(ClassUnicode::empty()),
        _ if CATEGORIES.contains(&name) => "gc",
        _ if may_be_script => "sc",
        _ => return None,
    };
    match regex_syntax::parse(&format!(r"\p{{{property}={name}}}")).ok()?.into_kind() {
        HirKind::Class(Class::Unicode(class)) => Some(class),
        HirKind::Literal(Literal(bytes)) => {
            let only_char = str::from_utf8(&bytes).ok()?.chars().next()?;
            Some(range(only_char.into(), only_char.into()))
        }
        _ => None,
    }
}
