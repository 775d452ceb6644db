//! A regular expression, and after a zero byte a text, for the parser and the matcher of
//! `wire::pattern`. The result is that of a plain evaluation of the parsed regex, also if the match
//! pauses at each step, and a text that matches has the regex's literal prefix.
#![no_main]
#![allow(dead_code, reason = "the library uses the rest")]

extern crate alloc;

/// The matcher is visible within a module of this name.
#[path = "../../src/wire/pattern"]
mod wire {
    mod classes;
    mod matcher;
    mod parser;
    mod program;

    use matcher::{Budget, Matcher};
    use parser::{Look, Node};
    use program::Program;

    /// A set of positions in the text, as bits.
    type Positions = u32;

    /// The positions at which a match of `node` can end, if it begins at one of `starts`.
    fn ends(node: &Node, text: &[char], starts: Positions) -> Positions {
        let select = |keeps: &dyn Fn(usize) -> bool| {
            (0..=text.len())
                .filter(|&at| starts >> at & 1 == 1 && keeps(at))
                .map(|at| 1 << at)
                .sum::<Positions>()
        };
        match node {
            Node::Class(class) => {
                let contains =
                    |it| class.iter().any(|range| (range.start()..=range.end()).contains(it));
                select(&|at| text.get(at).is_some_and(contains)) << 1
            }
            Node::Look(look) => select(&|at| holds(*look, text[..at].last(), text.get(at))),
            Node::Concatenation(parts) => parts.iter().fold(starts, |at, it| ends(it, text, at)),
            Node::Alternation(branches) => {
                branches.iter().fold(0, |all, it| all | ends(it, text, starts))
            }
            Node::Repetition { min, max, node } => {
                let mut all = (0..*min).fold(starts, |at, _| ends(node, text, at));
                let mut new = all;
                for _ in *min..max.unwrap_or(u32::MAX) {
                    new = ends(node, text, new) & !all;
                    all |= new;
                    if new == 0 {
                        break;
                    }
                }
                all
            }
        }
    }

    /// How often `ends` may be called.
    fn cost(node: &Node) -> usize {
        match node {
            Node::Class(_) | Node::Look(_) => 1,
            Node::Concatenation(nodes) | Node::Alternation(nodes) => {
                nodes.iter().map(cost).fold(1, usize::saturating_add)
            }
            Node::Repetition { min, node, .. } => cost(node).saturating_mul(*min as usize + 8),
        }
    }

    fn holds(look: Look, before: Option<&char>, after: Option<&char>) -> bool {
        let is_word =
            |it: Option<&char>| it.is_some_and(|&it| it.is_ascii_alphanumeric() || it == '_');
        match look {
            Look::TextStart => before.is_none(),
            Look::TextEnd => after.is_none(),
            Look::LineStart => before.is_none_or(|&it| it == '\n'),
            Look::LineEnd => after.is_none_or(|&it| it == '\n'),
            Look::WordBoundary => is_word(before) != is_word(after),
            Look::NoWordBoundary => is_word(before) == is_word(after),
        }
    }

    pub fn check(regex: &str, text: &str) {
        let Some((node, _)) = parser::parse(regex) else { return };
        let Some(program) = Program::compile(&node) else { return };
        let characters: Vec<char> = text.chars().take(24).collect();
        let (text, mut matcher) = (String::from_iter(&characters), Matcher::new(program));
        let mut result = matcher.matches(&text, None, &mut Budget(1));
        while let Err(pause) = result {
            result = matcher.matches(&text, Some(pause), &mut Budget(1));
        }
        let matches = result.unwrap();
        assert_eq!(matcher.matches(&text, None, &mut Budget(0)).ok(), Some(matches));
        assert!(!matches || text.starts_with(&matcher.program.literal_prefix()));
        if cost(&node) < 100_000 {
            assert_eq!(matches, ends(&node, &characters, 1) >> characters.len() == 1);
        }
    }
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let input = String::from_utf8_lossy(bytes);
    let (regex, text) = input.split_once('\0').unwrap_or((&input, ""));
    wire::check(regex, text);
});
