//! The state diagrams in the docs are generated from the transition tables against which the code
//! is tested.
//!
//! Each diagram is a file in `docs/pictures`, which a module includes into its docs. `DRAW=1 cargo
//! test --test house pictures` regenerates them.

use super::diagram::{Transition, draw};
use kafka_coordination::topology::{
    Belief, Caller, Life, Mark, StoredEpoch, StreamsGroup, TopologyEpoch, after_delete, after_set,
    mark,
};
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// Asserts that the file `name` in `docs/pictures` equals the generated `picture`.
fn assert_picture_is_current(name: &str, picture: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/pictures").join(name);
    if std::env::var_os("DRAW").is_some() {
        fs::write(&path, picture).unwrap();
    }
    let is_current = fs::read_to_string(path).is_ok_and(|drawn| drawn == picture);
    assert!(is_current, "{name} is out of date: DRAW=1 cargo test --test house pictures");
}

/// Returns the contents of the only file under `directory` that contains `line`.
fn file_with(directory: &str, line: &str) -> String {
    let files = super::files(&Path::new(env!("CARGO_MANIFEST_DIR")).join(directory));
    let mut texts =
        files.into_iter().map(|(_, contents)| contents).filter(|contents| contents.contains(line));
    let contents = texts.next().unwrap_or_else(|| panic!("{directory} has no {line}"));
    assert!(texts.next().is_none(), "{directory} has several {line}");
    contents
}

/// The stored topology epoch of a streams group.
#[test]
fn the_stored_epoch_diagram_is_current() {
    const NOTE: &str = "The plugin is only called while the record says Uncertain.";
    let epoch = TopologyEpoch::new(1).unwrap();
    let name = |stored| match stored {
        StoredEpoch::None => "None",
        StoredEpoch::Uncertain => "Uncertain",
        StoredEpoch::Held(_) => "Held",
    };
    let mut transitions: Vec<Transition<'_>> = Vec::new();
    for stored in [StoredEpoch::None, StoredEpoch::Uncertain, StoredEpoch::Held(epoch)] {
        let belief = Belief { stored, failed: None };
        let group = StreamsGroup { current: Some(epoch), belief, life: Life::Empty };
        let before = |caller| match mark(Some(&group), caller) {
            Mark::Write(belief) => Some(belief),
            Mark::Covered | Mark::Refused => None,
        };
        let (push, delete) = (before(Caller::Push), before(Caller::Delete));
        let why = if delete.is_some() { "before any call" } else { "before a push" };
        let mut add = |belief: Option<Belief>, why| {
            let next = belief.map(|belief| belief.stored).filter(|next| *next != stored);
            transitions.extend(next.map(|next| (name(stored), name(next), why)));
        };
        add(push, why);
        // The plugin is not called before the `Uncertain` record is written.
        if stored == StoredEpoch::Uncertain {
            add(Some(after_set(belief, epoch)), "description stored");
            add(after_delete(belief), "description deleted");
        }
    }
    let picture =
        draw("Stored epoch of a group", &["None", "Uncertain", "Held"], &transitions, NOTE);
    assert_picture_is_current("stored_epoch.svg", &picture);
}

/// The states of a replica, from the table of transitions that the simulation has to cover.
#[test]
fn the_epoch_state_diagram_is_current() {
    const STATES: [&str; 6] =
        ["Unattached", "Prospective", "Candidate", "Leader", "Resigned", "Follower"];
    const NOTE: &str =
        "In every state, a later epoch makes a replica Unattached, or a Follower of its leader.";
    const REASONS: [Transition<'_>; 11] = [
        ("Unattached", "Prospective", "election time-out"),
        ("Unattached", "Follower", "leader found"),
        ("Prospective", "Candidate", "pre-vote won"),
        ("Prospective", "Unattached", "pre-vote lost"),
        ("Prospective", "Follower", "leader found"),
        ("Candidate", "Leader", "vote won"),
        ("Candidate", "Prospective", "vote lost"),
        ("Candidate", "Follower", "leader found"),
        ("Leader", "Resigned", "majority lost"),
        ("Resigned", "Prospective", "only voter restarts"),
        ("Follower", "Prospective", "fetch time-out"),
    ];
    let contents = file_with("tests/simulation", "const CELLS:");
    let table = contents.split("const CELLS:").nth(1).unwrap().split("];").next().unwrap();
    let cells = table.lines().filter_map(|line| {
        let cell = line.trim().strip_prefix("cell(")?.strip_suffix("),")?;
        let mut parts = cell.split(", ");
        Some([parts.next()?, parts.next()?, parts.next()?.trim_start_matches("Epochs::")])
    });
    // A later epoch ends every state: the replica is unattached, or follows the epoch's leader.
    let (later, within): (Vec<_>, Vec<_>) = cells.partition(|[.., epoch]| *epoch == "Higher");
    for state in STATES {
        for next in ["Unattached", "Follower"] {
            assert!(later.contains(&[state, next, "Higher"]), "{state} to {next}");
        }
    }
    assert_eq!(later.len(), 2 * STATES.len());
    let pair = |(from, to, _): &Transition<'_>| (from.to_string(), to.to_string());
    let within = within.iter().filter(|[from, to, _]| from != to);
    let within: BTreeSet<_> =
        within.map(|[from, to, _]| (from.to_string(), to.to_string())).collect();
    assert_eq!(REASONS.iter().map(pair).collect::<BTreeSet<_>>(), within);
    assert_picture_is_current(
        "epoch_states.svg",
        &draw("States within an epoch", &STATES, &REASONS, NOTE),
    );
}

/// The states of a partition in a fetch session, from the table in the docs of their enum.
#[test]
fn the_tracked_partition_diagram_is_current() {
    const STATES: [&str; 4] = ["Clean", "CleanListed", "Due", "Marked"];
    const NOTE: &str = "In every state, a mark of the host makes a partition Marked.";
    const EVENTS: [&str; 4] = ["mark", "visit", "nothing left", "something left"];
    let contents = file_with("src/fetch", "enum TrackingState {");
    let rows = contents.lines().filter_map(|line| line.strip_prefix("/// | `"));
    let mut transitions: Vec<Transition<'_>> = Vec::new();
    for row in rows {
        let cells: Vec<_> = row.split('|').map(|cell| cell.trim().trim_matches('`')).collect();
        let state = cells[0];
        for (next, event) in cells[2..].iter().copied().zip(EVENTS) {
            if next != state && event != "mark" {
                transitions.push((state, next, event));
            }
            assert!(event != "mark" || next == "Marked", "a mark counts in every state");
        }
    }
    assert!(transitions.len() > STATES.len());
    let picture = draw("Partition of a fetch session", &STATES, &transitions, NOTE);
    assert_picture_is_current("tracked_partitions.svg", &picture);
}
