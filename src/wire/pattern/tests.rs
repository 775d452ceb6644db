//! The limits and the counted work. `tests/wire/patterns` compares the results with RE2J's.

use alloc::borrow::ToOwned;
use alloc::format;
use alloc::string::String;

use super::{Budget, Pattern};

/// Zeros and ones without a short period.
pub(super) fn irregular(seed: usize, len: usize) -> String {
    let digit =
        |at: usize| if ((seed + at).pow(3) % 100_003).is_multiple_of(2) { '0' } else { '1' };
    (0..len).map(digit).collect()
}

fn work(pattern: &mut Pattern, text: &str) -> usize {
    let mut budget = Budget(usize::MAX);
    pattern.matches_within(text, &mut budget).unwrap();
    usize::MAX - budget.0
}

#[test]
fn only_a_regex_that_would_exhaust_the_broker_is_too_large() {
    let nested = |depth| format!("{}a{}", "(b".repeat(depth), ")*".repeat(depth));
    for regex in [
        nested(100),
        "|".repeat(32_767),
        "a*".repeat(16_383),
        "(a{1000}){65}".to_owned(),
        "((){1000}){1000}".to_owned(),
        r"\pL{1000}".to_owned(),
        r"[\p{L}\p{N}._-]+|".repeat(230),
    ] {
        assert!(Pattern::new(&regex).is_some(), "{regex:.20}");
    }
    for regex in [
        nested(101),
        "a".repeat(32_768),
        format!("a{}", "*(?i)".repeat(5_000)),
        "(a{1000}){66}".to_owned(),
        "(((a{1000}){1000}){1000}){1000}".to_owned(),
        r"\pL".repeat(1_000),
        r"(?i)\p{Any}".repeat(100),
    ] {
        assert!(Pattern::new(&regex).is_none(), "{regex:.20}");
    }
}

#[test]
fn the_last_address_can_be_reached() {
    let regex = |extra| format!("(a{{1000}}){{65}}a{{{extra}}}");
    assert_eq!(Pattern::new(&regex(534)).unwrap().matcher.program.len(), 65_535);
    assert!(Pattern::new(&regex(535)).is_none());
    let mut pattern = Pattern::new(&"|".repeat(32_767)).unwrap();
    assert_eq!(["", "a"].map(|it| pattern.matches(it)), [Some(true), Some(false)]);
}

#[test]
fn instructions_that_leave_no_thread_are_counted_too() {
    for regex in [r"(?:(?:\B){1000}0)*", "(?:(?:|){500}0)*", "(?:(?:x?){500}0)*"] {
        assert!(work(&mut Pattern::new(&format!("0{regex}")).unwrap(), "00") > 1_000, "{regex}");
    }
}

#[test]
fn a_known_transition_is_free() {
    let mut pattern = Pattern::new("(?:(?:.*){1000}){4}x").unwrap();
    assert!(work(&mut pattern, "0é00éé0") > 0);
    assert_eq!(work(&mut pattern, "0é00éé0"), 0);
    assert!(work(&mut pattern, &"0é".repeat(10_000)) < 100_000);
}

#[test]
fn a_paused_match_goes_on_in_another_matcher_one_transition_at_a_time() {
    let regex = r"(?:.*){20}é\b1.{9}";
    for (ending, expected) in [("é1000000000", true), ("é0100000000", false)] {
        let text = irregular(0, 30) + ending;
        let (mut pause, mut calls) = (None, 1);
        let matches = loop {
            match Pattern::new(regex).unwrap().matcher.matches(&text, pause, &mut Budget(1)) {
                Ok(matches) => break matches,
                Err(paused) => (pause, calls) = (Some(paused), calls + 1),
            }
        };
        assert_eq!(matches, expected);
        assert!(calls > 10, "{calls}");
    }
}

#[test]
fn the_literal_prefix_ends_at_the_first_choice() {
    for (regex, prefix) in [
        ("ab.*", "ab"),
        (r"(^a\.b)+c", "a.b"),
        ("ab?", "a"),
        ("a{2,3}", "aa"),
        ("ab|ac", ""),
        ("(?i)1a", "1"),
    ] {
        assert_eq!(Pattern::new(regex).unwrap().matcher.program.literal_prefix(), prefix);
    }
}
