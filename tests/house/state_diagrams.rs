//! The state diagrams in the docs are generated from the transition tables against which the code
//! is tested.
//!
//! Each diagram is a file in `docs/diagrams`, which a module includes into its docs. `DRAW=1 cargo
//! test --test house state_diagrams` regenerates them.

use super::svg::{Transition, draw};
use kafka_coordination::topology::{
    Belief, Caller, Life, Mark, StoredEpoch, StreamsGroup, TopologyEpoch, after_delete, after_set,
    mark,
};
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// Asserts that the file `name` in `docs/diagrams` equals the generated `diagram`.
fn assert_diagram_is_current(name: &str, diagram: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/diagrams").join(name);
    if std::env::var_os("DRAW").is_some() {
        fs::write(&path, diagram).unwrap();
    }
    let is_current = fs::read_to_string(path).is_ok_and(|drawn| drawn == diagram);
    assert!(is_current, "{name} is out of date: DRAW=1 cargo test --test house state_diagrams");
}

/// Returns the contents of the only file under `directory` that contains `line`.
fn file_with(directory: &str, line: &str) -> String {
    let files = super::rust_files(&Path::new(env!("CARGO_MANIFEST_DIR")).join(directory));
    let mut matches =
        files.into_iter().map(|(_, contents)| contents).filter(|contents| contents.contains(line));
    let contents = matches.next().unwrap_or_else(|| panic!("{directory} has no {line}"));
    assert!(matches.next().is_none(), "{directory} has several {line}");
    contents
}

/// The stored topology epoch of a streams group.
#[test]
fn the_stored_epoch_diagram_is_current() {
    const CAPTION: &str = "The plugin is only called while the record says Uncertain.";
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
        let written_before = |caller| match mark(Some(&group), caller) {
            Mark::Write(belief) => Some(belief),
            Mark::Covered | Mark::Refused => None,
        };
        let (push, delete) = (written_before(Caller::Push), written_before(Caller::Delete));
        let label = if delete.is_some() { "before any call" } else { "before a push" };
        let mut add = |belief: Option<Belief>, label| {
            let next = belief.map(|belief| belief.stored).filter(|next| *next != stored);
            transitions.extend(next.map(|next| (name(stored), name(next), label)));
        };
        add(push, label);
        // The plugin is not called before the `Uncertain` record is written.
        if stored == StoredEpoch::Uncertain {
            add(Some(after_set(belief, epoch)), "description stored");
            add(after_delete(belief), "description deleted");
        }
    }
    let diagram =
        draw("Stored epoch of a group", &["None", "Uncertain", "Held"], &transitions, CAPTION);
    assert_diagram_is_current("stored_epoch.svg", &diagram);
}

/// The states of a replica, from the table of transitions that the simulation has to cover.
#[test]
fn the_epoch_state_diagram_is_current() {
    const STATES: [&str; 6] =
        ["Unattached", "Prospective", "Candidate", "Leader", "Resigned", "Follower"];
    const CAPTION: &str =
        "In every state, a later epoch makes a replica Unattached, or a Follower of its leader.";
    const TRANSITIONS: [Transition<'_>; 11] = [
        ("Unattached", "Prospective", "election timeout"),
        ("Unattached", "Follower", "leader found"),
        ("Prospective", "Candidate", "pre-vote won"),
        ("Prospective", "Unattached", "pre-vote lost"),
        ("Prospective", "Follower", "leader found"),
        ("Candidate", "Leader", "vote won"),
        ("Candidate", "Prospective", "vote lost"),
        ("Candidate", "Follower", "leader found"),
        ("Leader", "Resigned", "majority lost"),
        ("Resigned", "Prospective", "only voter restarts"),
        ("Follower", "Prospective", "fetch timeout"),
    ];
    let contents = file_with("tests/simulation", "const LEGAL_TRANSITIONS:");
    let table =
        contents.split("const LEGAL_TRANSITIONS:").nth(1).unwrap().split("];").next().unwrap();
    let rows = table.lines().filter_map(|line| {
        let row = line.trim().strip_prefix("transition(")?.strip_suffix("),")?;
        let mut parts = row.split(", ");
        Some([parts.next()?, parts.next()?, parts.next()?.trim_start_matches("EpochChange::")])
    });
    // A later epoch ends every state: the replica is unattached, or follows the epoch's leader.
    let (higher_epoch, same_epoch): (Vec<_>, Vec<_>) =
        rows.partition(|[.., epoch]| *epoch == "Higher");
    for state in STATES {
        for next in ["Unattached", "Follower"] {
            assert!(higher_epoch.contains(&[state, next, "Higher"]), "{state} to {next}");
        }
    }
    assert_eq!(higher_epoch.len(), 2 * STATES.len());
    let pair = |(from, to, _): &Transition<'_>| (from.to_string(), to.to_string());
    let same_epoch = same_epoch.iter().filter(|[from, to, _]| from != to);
    let same_epoch: BTreeSet<_> =
        same_epoch.map(|[from, to, _]| (from.to_string(), to.to_string())).collect();
    assert_eq!(TRANSITIONS.iter().map(pair).collect::<BTreeSet<_>>(), same_epoch);
    assert_diagram_is_current(
        "epoch_states.svg",
        &draw("States within an epoch", &STATES, &TRANSITIONS, CAPTION),
    );
}

/// The states of a partition in a fetch session, from the table in the docs of their enum.
#[test]
fn the_tracked_partition_diagram_is_current() {
    const STATES: [&str; 4] = ["Clean", "CleanInList", "Dirty", "NewlyDirty"];
    const CAPTION: &str =
        "In every state, a change that the host marks makes a partition NewlyDirty.";
    const EVENTS: [&str; 4] = ["mark", "visit", "all reported", "more to report"];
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
            assert!(event != "mark" || next == "NewlyDirty", "`mark` applies in every state");
        }
    }
    assert!(transitions.len() > STATES.len());
    let diagram = draw("Partition of a fetch session", &STATES, &transitions, CAPTION);
    assert_diagram_is_current("tracked_partitions.svg", &diagram);
}
