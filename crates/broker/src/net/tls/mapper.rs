//! `ssl.principal.mapping.rules`, which turn the subject of a certificate into a user name. Kafka:
//! `SslPrincipalMapper`.

use regex_automata::meta::Regex;
use regex_automata::{Input, PatternID};
use regex_syntax::ast::{self, Ast};
use regex_syntax::hir::{self, Hir, Look};

const FORMAT_ERROR: &str = "expected DEFAULT or RULE:pattern/replacement/[LU], separated by commas";
/// Java's `.` and `$` treat all of these as the end of a line, and those of `regex` only the first.
const LINE_TERMINATORS: [char; 5] = ['\n', '\r', '\u{85}', '\u{2028}', '\u{2029}'];

/// The escapes whose meaning in Java differs from that in `regex`. Java's classes are ASCII.
const JAVA_ESCAPES: [(&str, &str); 18] = [
    ("d", "[[:digit:]]"),
    ("D", "[[:^digit:]]"),
    ("s", "[[:space:]]"),
    ("S", "[[:^space:]]"),
    ("w", "[[:word:]]"),
    ("W", "[[:^word:]]"),
    ("b", r"(?-u:\b)"),
    ("B", r"(?-u:\B)"),
    ("v", r"[\n-\r\x85\u2028\u2029]"),
    ("<", r"\x3c"),
    (">", r"\x3e"),
    ("p{Alnum}", "[[:alnum:]]"),
    ("p{Alpha}", "[[:alpha:]]"),
    ("p{Digit}", "[[:digit:]]"),
    ("p{Lower}", "[[:lower:]]"),
    ("p{Punct}", "[[:punct:]]"),
    ("p{Space}", "[[:space:]]"),
    ("p{Upper}", "[[:upper:]]"),
];

/// The rules, in their order. `None` is `DEFAULT`, which keeps the subject.
#[derive(Debug)]
pub(crate) struct PrincipalMapper(Vec<Option<Rule>>);

#[derive(Debug)]
struct Rule {
    /// The pattern, anchored at both ends. It decides whether the rule applies.
    whole: Regex,
    pattern: Regex,
    replacement: Vec<Part>,
    change_case: fn(&str) -> String,
}

#[derive(Debug)]
enum Part {
    Literal(char),
    Group(usize),
}

impl PrincipalMapper {
    pub(crate) fn parse(mut text: &str) -> Result<Self, String> {
        let mut rules = Vec::new();
        loop {
            text = text.trim_start();
            if let Some(rest) = text.strip_prefix("DEFAULT") {
                rules.push(None);
                text = rest;
            } else if let Some(rest) = text.strip_prefix("RULE:") {
                let (pattern, rest) = split_at_slash(rest).ok_or(FORMAT_ERROR)?;
                let (replacement, rest) = split_at_slash(rest).ok_or(FORMAT_ERROR)?;
                let change_case: fn(&str) -> String;
                (change_case, text) = match rest.split_at_checked(1) {
                    Some(("L", rest)) => (str::to_lowercase as _, rest),
                    Some(("U", rest)) => (str::to_uppercase as _, rest),
                    _ => (str::to_owned as _, rest),
                };
                let rule = Rule::new(pattern, replacement, change_case);
                rules.push(Some(rule.map_err(|it| format!("rule {}: {it}", rules.len() + 1))?));
            }
            if text.trim_start().is_empty() {
                return Ok(Self(rules));
            }
            text = text.trim_start().strip_prefix(',').ok_or(FORMAT_ERROR)?;
        }
    }

    /// The result of the first rule that applies.
    pub(crate) fn map(&self, subject: &str) -> Option<String> {
        for rule in &self.0 {
            match rule {
                None => return Some(subject.to_owned()),
                // No client may get another name here than from Kafka.
                Some(_) if subject.contains(LINE_TERMINATORS) => return None,
                Some(rule) if rule.whole.is_match(subject) => {
                    return Some((rule.change_case)(&rule.replace_all(subject)));
                }
                Some(_) => {}
            }
        }
        None
    }
}

impl Rule {
    fn new(
        pattern: &str,
        replacement: &str,
        change_case: fn(&str) -> String,
    ) -> Result<Self, String> {
        let translated = translate(pattern);
        let ast =
            ast::parse::Parser::new().parse(&translated).map_err(|it| it.kind().to_string())?;
        ast::visit(&ast, NoPossessiveQuantifier)?;
        let hir = hir::translate::Translator::new().translate(&translated, &ast);
        let hir = hir.map_err(|it| it.kind().to_string())?;
        let compile = |hir: &Hir| Regex::builder().build_from_hir(hir).map_err(|it| it.to_string());
        let pattern = compile(&hir)?;
        Ok(Self {
            whole: compile(&Hir::concat(vec![Hir::look(Look::Start), hir, Hir::look(Look::End)]))?,
            replacement: parse_replacement(replacement, &pattern)
                .ok_or("$ must be followed by the number or the {name} of a group")?,
            pattern,
            change_case,
        })
    }

    /// Java's `replaceAll`, in which an empty match may directly follow another match.
    fn replace_all(&self, subject: &str) -> String {
        let (mut result, mut groups) = (String::new(), self.pattern.create_captures());
        let (mut copied, mut start) = (0, 0);
        while start <= subject.len() {
            self.pattern.search_captures(&Input::new(subject).range(start..), &mut groups);
            let Some(found) = groups.get_match() else { break };
            result.extend(subject.get(copied..found.start()));
            for part in &self.replacement {
                match *part {
                    Part::Literal(char) => result.push(char),
                    Part::Group(index) => {
                        result
                            .extend(groups.get_group(index).and_then(|it| subject.get(it.range())));
                    }
                }
            }
            (copied, start) = (found.end(), found.end() + usize::from(found.is_empty()));
        }
        result.extend(subject.get(copied..));
        result
    }
}

/// Splits at the first slash that is not escaped.
fn split_at_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    text.split_once(|it| {
        let is_end = !is_escaped && it == '/';
        is_escaped = !is_escaped && it == '\\';
        is_end
    })
}

/// Rewrites the escapes of a Java pattern in the syntax of `regex`.
fn translate(mut pattern: &str) -> String {
    let mut result = String::new();
    while let Some((before, escape)) = pattern.split_once('\\') {
        result.push_str(before);
        let known = JAVA_ESCAPES.iter().find_map(|(it, to)| Some((to, escape.strip_prefix(it)?)));
        if let Some((translated, rest)) = known {
            result.push_str(translated);
            pattern = rest;
        } else if let Some(rest) = escape.strip_prefix('Q') {
            let (quoted, rest) = rest.split_once(r"\E").unwrap_or((rest, ""));
            regex_syntax::escape_into(quoted, &mut result);
            pattern = rest;
        } else {
            let mut chars = escape.chars();
            result.push('\\');
            result.extend(chars.next());
            pattern = chars.as_str();
        }
    }
    result + pattern
}

/// `regex` would read Java's `a*+` as `(a*)+`, which matches more.
struct NoPossessiveQuantifier;

impl ast::Visitor for NoPossessiveQuantifier {
    type Output = ();
    type Err = &'static str;

    fn visit_pre(&mut self, ast: &Ast) -> Result<(), Self::Err> {
        match ast {
            Ast::Repetition(outer) if matches!(*outer.ast, Ast::Repetition(_)) => {
                Err("possessive quantifiers are not supported")
            }
            _ => Ok(()),
        }
    }

    fn finish(self) -> Result<(), Self::Err> {
        Ok(())
    }
}

fn parse_replacement(replacement: &str, pattern: &Regex) -> Option<Vec<Part>> {
    let (groups, group_count) = (pattern.group_info(), pattern.captures_len());
    let (mut parts, mut chars) = (Vec::new(), replacement.chars());
    while let Some(char) = chars.next() {
        let rest = chars.as_str();
        parts.push(match char {
            '\\' => Part::Literal(chars.next()?),
            '$' if rest.starts_with(|it: char| it.is_ascii_digit()) => {
                // The longest number that is a group's, if there is one.
                let (mut part, mut index) = (Part::Literal('$'), 0);
                for digit in rest.bytes().take_while(u8::is_ascii_digit) {
                    index = index * 10 + usize::from(digit - b'0');
                    if index >= group_count {
                        break;
                    }
                    part = Part::Group(index);
                    chars.next();
                }
                part
            }
            '$' => {
                let (name, rest) = rest.strip_prefix('{')?.split_once('}')?;
                chars = rest.chars();
                Part::Group(groups.to_index(PatternID::ZERO, name)?)
            }
            char => Part::Literal(char),
        });
    }
    Some(parts)
}
