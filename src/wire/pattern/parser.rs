//! Parses the syntax of RE2J 1.8 (<https://github.com/google/re2/wiki/Syntax>).
//!
//! Only full matches are needed, so captures and greediness are parsed and discarded. Each function
//! returns `None` if the regex is invalid or exceeds a limit.

use alloc::borrow::ToOwned;
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::string::ToString;
use alloc::vec;
use alloc::vec::Vec;
use regex_syntax::hir::{ClassUnicode, ClassUnicodeRange};

use super::classes::{foldable, perl, posix, range, unicode};

/// Kafka's limit on a string in a request.
const MAX_REGEX_BYTES: usize = i16::MAX as usize;
/// RE2J's limit on `{n,m}`.
const MAX_REPEAT: u32 = 1_000;
/// The maximum nesting depth of groups. The parser and the compiler are recursive.
const MAX_DEPTH: usize = 100;
/// The work limit for character classes, counted in ranges and case-folded characters.
const MAX_CLASS_WORK: usize = 300_000;
/// The work of looking up a Unicode class by its name.
const LOOKUP_WORK: usize = 100;

/// An assertion about the characters on both sides of a position.
#[derive(Clone, Copy, Debug)]
pub(super) enum Look {
    TextStart,
    TextEnd,
    LineStart,
    LineEnd,
    WordBoundary,
    NoWordBoundary,
}

/// A parsed regex. The `Hir` of `regex-syntax` simplifies itself, which can take quadratic time.
#[derive(Debug)]
pub(super) enum Node {
    Class(ClassUnicode),
    Look(Look),
    Concatenation(Vec<Self>),
    Alternation(Vec<Self>),
    Repetition { min: u32, max: Option<u32>, node: Box<Self> },
}

#[derive(Clone, Copy, Default)]
struct Flags {
    ignore_case: bool,
    multi_line: bool,
    dot_matches_newline: bool,
}

#[derive(Default)]
struct Parser<'a> {
    rest: &'a str,
    /// The length of the input from its last `:]` on, so that no `[:` has to search for one.
    last_posix_end: Option<usize>,
    flags: Flags,
    group_names: BTreeSet<&'a str>,
    depth: usize,
    class_work: usize,
}

/// Returns the regex, and the work that its classes have taken.
pub(super) fn parse(regex: &str) -> Option<(Node, usize)> {
    if regex.len() > MAX_REGEX_BYTES {
        return None;
    }
    let last_posix_end = regex.rfind(":]").map(|at| regex.len() - at);
    let mut parser = Parser { rest: regex, last_posix_end, ..Parser::default() };
    let parsed = parser.alternation()?;
    parser.rest.is_empty().then_some((parsed, parser.class_work))
}

impl<'a> Parser<'a> {
    fn eat(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    fn next(&mut self) -> Option<char> {
        let mut chars = self.rest.chars();
        let next = chars.next();
        self.rest = chars.as_str();
        next
    }

    /// Consumes the input through `end`, and returns the part before `end`.
    fn consume_through(&mut self, end: &str) -> Option<&'a str> {
        let (before, rest) = self.rest.split_once(end)?;
        self.rest = rest;
        Some(before)
    }

    /// Parses alternatives up to the end of the group.
    fn alternation(&mut self) -> Option<Node> {
        let mut branches = vec![self.concatenation()?];
        while self.eat("|") {
            branches.push(self.concatenation()?);
        }
        Some(Node::Alternation(branches))
    }

    fn concatenation(&mut self) -> Option<Node> {
        let mut parts = Vec::new();
        // Whether the last token was a repetition, and the part count after the last repetition.
        let (mut follows_repetition, mut len_after_repetition) = (false, 0);
        while !self.rest.is_empty() && !self.rest.starts_with(['|', ')']) {
            let Some((min, max)) = self.repetition() else {
                // RE2J also rejects a repetition of a literal `{`.
                follows_repetition = self.rest.starts_with('{');
                self.atom(&mut parts)?;
                continue;
            };
            if follows_repetition || max.unwrap_or(min) > MAX_REPEAT || max.unwrap_or(min) < min {
                return None;
            }
            if len_after_repetition == parts.len() {
                // As in `a*(?i)*`, which nests without a group.
                self.descend()?;
            }
            self.eat("?");
            let node = Box::new(parts.pop()?);
            parts.push(Node::Repetition { min, max, node });
            (follows_repetition, len_after_repetition) = (true, parts.len());
        }
        Some(Node::Concatenation(parts))
    }

    fn descend(&mut self) -> Option<()> {
        self.depth += 1;
        (self.depth <= MAX_DEPTH).then_some(())
    }

    /// Parses a repetition operator, if one is next. Any other `{` is a literal.
    fn repetition(&mut self) -> Option<(u32, Option<u32>)> {
        for (operator, bounds) in [("*", (0, None)), ("+", (1, None)), ("?", (0, Some(1)))] {
            if self.eat(operator) {
                return Some(bounds);
            }
        }
        let inside = self.rest.strip_prefix('{')?;
        let len = inside.find(|it: char| !it.is_ascii_digit() && it != ',')?;
        let (bounds, rest) = inside.split_at(len);
        let rest = rest.strip_prefix('}')?;
        let parse_bound = |digits: &str| {
            let is_valid = digits == "0" || digits.starts_with(|it| matches!(it, '1'..='9'));
            (is_valid && !digits.contains(',')).then(|| digits.parse().unwrap_or(u32::MAX))
        };
        let bounds = match bounds.split_once(',') {
            None => (parse_bound(bounds)?, parse_bound(bounds)),
            Some((min, "")) => (parse_bound(min)?, None),
            Some((min, max)) => (parse_bound(min)?, Some(parse_bound(max)?)),
        };
        self.rest = rest;
        Some(bounds)
    }

    /// Parses the next atom, and appends it to `parts`. A flag group appends nothing, and `\Q…\E`
    /// appends one part for each character.
    fn atom(&mut self, parts: &mut Vec<Node>) -> Option<()> {
        let (start, end) = if self.flags.multi_line {
            (Look::LineStart, Look::LineEnd)
        } else {
            (Look::TextStart, Look::TextEnd)
        };
        let assertions = [
            ("^", start),
            ("$", end),
            (r"\A", Look::TextStart),
            (r"\z", Look::TextEnd),
            (r"\b", Look::WordBoundary),
            (r"\B", Look::NoWordBoundary),
        ];
        if let Some((_, look)) = assertions.into_iter().find(|(token, _)| self.eat(token)) {
            parts.push(Node::Look(look));
        } else if self.eat("(") {
            self.group(parts)?;
        } else if self.eat(r"\Q") {
            let quoted =
                self.consume_through(r"\E").unwrap_or_else(|| core::mem::take(&mut self.rest));
            for literal in quoted.chars().map(u32::from) {
                parts.push(Node::Class(self.finish_class(range(literal, literal), false)?));
            }
        } else {
            parts.push(Node::Class(self.class()?));
        }
        Some(())
    }

    /// Parses a group after its `(`.
    fn group(&mut self, parts: &mut Vec<Node>) -> Option<()> {
        let outer_flags = self.flags;
        if self.eat("?P<") || self.eat("?<") {
            let name = self.consume_through(">")?;
            let is_word = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
            if name.is_empty() || !is_word || !self.group_names.insert(name) {
                return None;
            }
        } else if self.eat("?") && self.parse_flags()? == ')' {
            return Some(());
        }
        self.descend()?;
        parts.push(self.alternation()?);
        (self.flags, self.depth) = (outer_flags, self.depth - 1);
        self.eat(")").then_some(())
    }

    /// Sets the flags after `(?`, and returns the `:` or `)` that ends them.
    fn parse_flags(&mut self) -> Option<char> {
        let (mut enable, mut follows_minus) = (true, false);
        loop {
            let next = self.next()?;
            match next {
                'i' => self.flags.ignore_case = enable,
                'm' => self.flags.multi_line = enable,
                's' => self.flags.dot_matches_newline = enable,
                'U' => {}
                '-' if enable => enable = false,
                ':' | ')' if !follows_minus => return Some(next),
                _ => return None,
            }
            follows_minus = next == '-';
        }
    }

    /// Parses anything that matches one character.
    fn class(&mut self) -> Option<ClassUnicode> {
        if self.eat("[") {
            self.bracketed_class()
        } else if self.eat(".") {
            let newline = range('\n'.into(), '\n'.into());
            let excluded =
                if self.flags.dot_matches_newline { ClassUnicode::empty() } else { newline };
            self.finish_class(excluded, true)
        } else if self.is_at_named_class() {
            self.named_class()
        } else {
            let literal = self.character()?;
            self.finish_class(range(literal, literal), false)
        }
    }

    /// Parses a bracketed class after its `[`.
    fn bracketed_class(&mut self) -> Option<ClassUnicode> {
        let is_negated = self.eat("^");
        let mut ranges = Vec::new();
        // A `]` that comes first is a literal.
        loop {
            ranges.extend_from_slice(self.bracketed_item()?.ranges());
            if self.eat("]") {
                return Some(negated_if(ClassUnicode::new(ranges), is_negated));
            }
        }
    }

    fn bracketed_item(&mut self) -> Option<ClassUnicode> {
        if self.rest.starts_with("[:")
            && self.last_posix_end.is_some_and(|it| it <= self.rest.len())
        {
            let name = self.consume_through(":]")?.strip_prefix("[:")?;
            let (name, is_negated) = without_caret(name);
            return self.finish_class(posix(name)?, is_negated);
        }
        if self.is_at_named_class() {
            return self.named_class();
        }
        let first = self.character()?;
        let is_range = !self.rest.starts_with("-]") && self.eat("-");
        let last = if is_range { self.character()? } else { first };
        self.finish_class((first <= last).then(|| range(first, last))?, false)
    }

    fn is_at_named_class(&self) -> bool {
        let escaped = self.rest.strip_prefix('\\');
        escaped.is_some_and(|it| it.starts_with(['d', 'D', 's', 'S', 'w', 'W', 'p', 'P']))
    }

    /// Parses a named class, such as `\d`, `\pL` or `\P{Greek}`.
    fn named_class(&mut self) -> Option<ClassUnicode> {
        self.eat("\\");
        let letter = self.next()?;
        let is_negated = letter.is_ascii_uppercase();
        if let Some(class) = perl(letter.to_ascii_lowercase()) {
            return self.finish_class(class, is_negated);
        }
        let name = if self.eat("{") {
            self.consume_through("}")?.to_owned()
        } else {
            self.next()?.to_string()
        };
        let (name, has_caret) = without_caret(&name);
        self.add_class_work(LOOKUP_WORK)?;
        self.finish_class(unicode(name)?, is_negated != has_caret)
    }

    /// Parses a code point, literal or escaped.
    fn character(&mut self) -> Option<u32> {
        if !self.eat("\\") {
            return self.next().map(u32::from);
        }
        let octal_digits =
            self.rest.bytes().take(3).take_while(|it| matches!(it, b'0'..=b'7')).count();
        // One digit other than 0 would be a backreference.
        if octal_digits > 1 || self.rest.starts_with('0') {
            return self.digits(octal_digits, 8);
        }
        if self.eat("x{") {
            let code = self.digits(self.rest.find('}')?, 16)?;
            return (self.eat("}") && code <= char::MAX.into()).then_some(code);
        }
        match self.next()? {
            'x' => self.digits(2, 16),
            'a' => Some(0x07),
            't' => Some(0x09),
            'n' => Some(0x0a),
            'v' => Some(0x0b),
            'f' => Some(0x0c),
            'r' => Some(0x0d),
            other => (!other.is_ascii_alphanumeric()).then_some(other.into()),
        }
    }

    fn digits(&mut self, len: usize, radix: u32) -> Option<u32> {
        let (digits, rest) = self.rest.split_at_checked(len)?;
        self.rest = rest;
        u32::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+'))
    }

    /// Case-folds a class if the flag `i` is set, and then negates it if `is_negated`.
    fn finish_class(&mut self, mut class: ClassUnicode, is_negated: bool) -> Option<ClassUnicode> {
        self.add_class_work(class.ranges().len())?;
        if self.flags.ignore_case {
            let mut folded = foldable(&class);
            self.add_class_work(folded.iter().map(ClassUnicodeRange::len).sum())?;
            folded.case_fold_simple();
            class.union(&folded);
        }
        Some(negated_if(class, is_negated))
    }

    fn add_class_work(&mut self, class_work: usize) -> Option<()> {
        self.class_work += class_work;
        (self.class_work <= MAX_CLASS_WORK).then_some(())
    }
}

fn negated_if(mut class: ClassUnicode, is_negated: bool) -> ClassUnicode {
    if is_negated {
        class.negate();
    }
    class
}

fn without_caret(name: &str) -> (&str, bool) {
    name.strip_prefix('^').map_or((name, false), |name| (name, true))
}
