//! Replays the results of RE2J that `Patterns.java` has printed. The variable `RE2J_RESULTS` can name
//! the file of another seed.

use kafka_coordination::wire::pattern::Pattern;
use std::{env, fs};

/// RE2J has the tables of Unicode 6.0, and no short names of scripts.
const WITH_OTHER_TABLES: [&str; 4] = [r"\p{So}", r"\p{Grek}", r"\p{Common}", r"\p{Adlam}"];

#[test]
fn patterns_are_valid_and_match_as_in_re2j_apart_from_unicode_tables() {
    let results = env::var_os("RE2J_RESULTS").map(|path| fs::read_to_string(path).unwrap());
    let mut lines = results.as_deref().unwrap_or(include_str!("re2j.jsonl")).lines();
    let names: Vec<String> = serde_json::from_str(lines.next().unwrap()).unwrap();
    let differences = lines.filter_map(|line| {
        let (regex, expected): (String, Option<Vec<usize>>) = serde_json::from_str(line).unwrap();
        let matching = Pattern::new(&regex).map(|mut pattern| {
            (0..names.len()).filter(|&it| pattern.matches(&names[it]).unwrap()).collect()
        });
        (matching != expected).then_some(regex)
    });
    assert_eq!(differences.collect::<Vec<_>>(), WITH_OTHER_TABLES);
}

/// RE2J has the opposite results.
#[test]
fn alternatives_with_one_first_letter_keep_their_own_case() {
    assert_eq!(Pattern::new("A|(?i:a).").unwrap().matches("ab"), Some(true));
    assert_eq!(Pattern::new("[aA]b|A.").unwrap().matches("ac"), Some(false));
}
