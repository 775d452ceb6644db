//! Checks that regexes match as in RE2J, and that the limits are enforced.

use super::{Alphabet, Pattern, literal_prefix};

/// Written by `Patterns.java`, which describes the format.
const RE2J_RESULTS: &str = include_str!("re2j.txt");

#[test]
fn regexes_are_valid_and_match_as_in_re2j() {
    let mut lines = RE2J_RESULTS.lines();
    let inputs: Vec<_> = lines.next().unwrap().split(' ').collect();
    let mut differences = Vec::new();
    for (expected, regex) in lines.map(|line| line.split_once(' ').unwrap()) {
        for alphabet in [Alphabet::Ascii, Alphabet::Unicode] {
            let matches_re2j =
                Pattern::new(regex, alphabet).map_or(expected == "invalid", |pattern| {
                    let mut cases = inputs.iter().zip(expected.chars());
                    expected != "invalid"
                        && cases.all(|(input, matches)| {
                            let is_in_alphabet = alphabet == Alphabet::Unicode || input.is_ascii();
                            !is_in_alphabet || pattern.matches(input) == (matches == '1')
                        })
                });
            if !matches_re2j {
                differences.push((regex, alphabet));
            }
        }
        let prefix = literal_prefix(regex);
        for (input, matches) in inputs.iter().zip(expected.chars()) {
            let is_ascii_match = matches == '1' && input.is_ascii();
            assert!(!is_ascii_match || input.as_bytes().starts_with(&prefix), "{regex}");
        }
    }
    assert_eq!(differences, []);
}

#[test]
fn only_the_flag_s_lets_a_dot_match_a_newline() {
    let matches = |regex| Pattern::new(regex, Alphabet::Unicode).unwrap().matches("a\nb");
    assert_eq!(["a.b", "(?s)a.b", "a$\n^b", "(?m)a$\n^b"].map(matches), [false, true, false, true]);
}

#[test]
fn regexes_that_would_exhaust_the_broker_are_rejected() {
    let nested = |depth| format!("{}a{}", "(b".repeat(depth), ")*".repeat(depth));
    assert!(Pattern::new(&nested(100), Alphabet::Ascii).is_some());
    assert!(Pattern::new(r"\pL{1000}", Alphabet::Ascii).is_some());
    for regex in [
        nested(101),
        format!("a{}", "*(?i)".repeat(5_000)),
        "(a{1000}){1000}".to_owned(),
        r"(?i)\p{Any}".repeat(2_000),
    ] {
        assert!(Pattern::new(&regex, Alphabet::Unicode).is_none(), "{regex:.20}");
    }
}
