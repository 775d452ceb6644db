//! The changes that fail no check, and why.

use super::Outcome;

/// A reason, and its changes. A name without `wrong` or `unset` stands for both, and for the fields
/// under it. `*` stands for each API.
const SURVIVORS: &[(&str, &[&str])] =
    &[("Any time is right under a quota", &["*.throttle_time_ms"])];

fn covers(entry: &str, case: &str) -> bool {
    let case = if entry.starts_with('*') { &case[case.find('.').unwrap()..] } else { case };
    let rest = case.strip_prefix(entry.trim_start_matches('*'));
    rest.is_some_and(|it| it.is_empty() || it.starts_with(['.', ' ']))
}

/// The differences between the list and the outcomes, which may be those of only some APIs.
pub(super) fn compare(outcomes: &[(&str, Outcome)], is_complete: bool) -> Vec<String> {
    let entries =
        || SURVIVORS.iter().flat_map(|(reason, it)| it.iter().map(move |it| (it, reason)));
    let mut problems = Vec::new();
    for (case, outcome) in outcomes {
        match (outcome, entries().find(|(entry, _)| covers(entry, case))) {
            (Outcome::Caught(check), Some((_, reason))) => {
                problems.push(format!("{case} fails {check}, but is listed: {reason}"));
            }
            (Outcome::Survived | Outcome::NeverSent, None) => {
                problems.push(format!("{case} needs a check or a reason ({outcome:?})"));
            }
            _ => {}
        }
    }
    for (entry, _) in entries().filter(|_| is_complete) {
        if !outcomes.iter().any(|(case, _)| covers(entry, case)) {
            problems.push(format!("{entry} is listed, but is no field"));
        }
    }
    problems.sort();
    problems
}
