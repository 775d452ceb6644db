//! The invariants (`always`) and reachability properties (`sometimes`) of the model.

use crate::fixtures::voter_set;
use crate::model::{Bounds, InjectedBug, Quorum, ids_in_mask};
use crate::replica::{Replica, VoterChange};
use stateright::{Expectation, Property};

/// The names of the invariants.
pub(crate) fn invariant_names() -> Vec<&'static str> {
    let always = all().into_iter().filter(|property| property.expectation == Expectation::Always);
    always.map(|property| property.name).collect()
}

pub(crate) fn all() -> Vec<Property<Bounds>> {
    vec![
        Property::<Bounds>::always("an epoch has one leader", |_, state| {
            has_one_leader_per_epoch(state)
        }),
        Property::<Bounds>::always("at most one uncommitted voters record", |_, state| {
            state.replicas.iter().all(|replica| {
                let common = replica.log.iter().zip(&state.committed);
                let prefix_len = common.take_while(|(one, other)| one == other).count();
                let uncommitted = replica.log[prefix_len..].iter();
                uncommitted.filter(|entry| entry.voters.is_some()).count() <= 1
            })
        }),
        Property::<Bounds>::always("majorities overlap", |_, state| majorities_overlap(state)),
        Property::<Bounds>::always("no committed record is lost", |_, state| {
            !state.has_lost_commit
        }),
        Property::<Bounds>::always("a majority of the new voters is alive", |bounds, state| {
            // The leaders with another bug lack this rule too, and are to break another invariant.
            !matches!(bounds.bug, InjectedBug::None | InjectedBug::IgnoresUnavailableVoters)
                || state.leaders().all(|(id, leader)| has_live_majority(id, leader))
        }),
        Property::<Bounds>::always("a voter that is down can be removed", |bounds, state| {
            let removes = |(leader, id): (&Replica, usize)| {
                leader.clone().start_voter_change(VoterChange::Remove(id))
            };
            bounds.bug != InjectedBug::None || removable_voters(state).all(removes)
        }),
        Property::<Bounds>::always("a running majority can elect a leader", |bounds, state| {
            !matches!(bounds.bug, InjectedBug::None | InjectedBug::RemovedVoterStartsNoElection)
                || each_majority_elects(bounds, state)
        }),
        Property::<Bounds>::sometimes(
            "a removed voter is elected, commits and resigns",
            |_, state| {
                state.leaders().any(|(id, replica)| {
                    let leader = &replica.leader_state.as_ref().unwrap().leader;
                    is_elected_after_removal(id, replica) && leader.is_resignation_requested()
                })
            },
        ),
        Property::<Bounds>::sometimes("a leader may remove a voter that is down", |_, state| {
            removable_voters(state).next().is_some()
        }),
        Property::<Bounds>::sometimes("all changes are committed", |bounds, state| {
            let changes = state.committed.iter().filter(|entry| entry.voters.is_some());
            changes.count() == usize::from(bounds.voter_changes) + 1
        }),
        Property::<Bounds>::sometimes(
            "a later leader commits a change of an earlier one",
            |_, state| {
                let leaders =
                    state.leaders().filter_map(|(_, replica)| replica.leader_state.as_ref());
                let mut leaders =
                    leaders.filter(|leader_state| leader_state.leader.high_watermark().is_some());
                leaders.any(|leader_state| {
                    let epoch = u8::try_from(leader_state.leader.epoch()).unwrap();
                    let start = usize::try_from(leader_state.leader.epoch_start_offset()).unwrap();
                    let earlier = state.committed.get(1..start).unwrap_or_default();
                    earlier.iter().any(|entry| entry.voters.is_some() && entry.epoch < epoch)
                })
            },
        ),
        Property::<Bounds>::sometimes("a leader has removed itself", |_, state| {
            let mut leaders =
                state.leaders().filter_map(|(_, replica)| replica.leader_state.as_ref());
            leaders.any(|leader_state| leader_state.leader.is_resignation_requested())
        }),
        Property::<Bounds>::sometimes("two replicas lead, in different epochs", |_, state| {
            state.leaders().count() > 1
        }),
    ]
}

pub(crate) fn removal_is_truncated() -> Property<Bounds> {
    Property::<Bounds>::sometimes(
        "an elected removed voter must truncate its removal",
        |_, state| {
            state.leaders().any(|(id, removed)| {
                let removal = usize::try_from(removed.voters().0).unwrap();
                let replaced = state.committed.get(removal);
                is_elected_after_removal(id, removed)
                    && replaced.is_some_and(|record| *record != removed.log[removal])
            })
        },
    )
}

fn is_elected_after_removal(id: usize, replica: &Replica) -> bool {
    let (offset, voters) = replica.voters();
    let leader = &replica.leader_state.as_ref().unwrap().leader;
    voters >> id & 1 == 0 && offset < leader.epoch_start_offset()
}

/// Whether any replicas can elect one of them, if each is or was a voter by its own log, and they are
/// a majority of the latest voters of each of these logs.
fn each_majority_elects(bounds: &Bounds, state: &Quorum) -> bool {
    let majorities: Vec<_> =
        (0..bounds.replicas).flat_map(|id| bounds.majorities_for(state, id)).collect();
    (1..1_u8 << bounds.replicas).all(|running| {
        let is_majority_for = |id: usize| {
            let (replica, (_, voters)) = (&state.replicas[id], state.replicas[id].voters());
            2 * (running & voters).count_ones() > voters.count_ones()
                && replica.all_voters() >> id & 1 == 1
        };
        majorities.iter().any(|majority| majority & !running == 0)
            || !ids_in_mask(running).all(is_majority_for)
    })
}

/// Whether a replica has not fetched in the epoch of `leader`. The clock stands still, so the others
/// are alive.
fn is_down(id: usize, (leader_id, leader): (usize, &Replica)) -> bool {
    id != leader_id && leader.replica_end_offset(id).is_none()
}

/// Whether the voter set that a leader has accepted, if any, can commit its own record.
fn has_live_majority(leader_id: usize, leader: &Replica) -> bool {
    leader.leader_state.as_ref().unwrap().queued.is_none_or(|voters| {
        let live = ids_in_mask(voters).filter(|&id| !is_down(id, (leader_id, leader)));
        live.count() >= voter_set(voters).majority()
    })
}

/// Each leader whose epoch and voters are committed, with each of its voters that is down.
fn removable_voters(state: &Quorum) -> impl Iterator<Item = (&Replica, usize)> {
    let ready = state.leaders().filter(|(_, replica)| {
        let leader_state = replica.leader_state.as_ref().unwrap();
        leader_state.queued.is_none()
            && leader_state.leader.high_watermark() > Some(replica.voters().0)
    });
    ready.flat_map(|leader| {
        let down = ids_in_mask(leader.1.voters().1).filter(move |&id| is_down(id, leader));
        down.map(move |id| (leader.1, id))
    })
}

fn has_one_leader_per_epoch(state: &Quorum) -> bool {
    let epochs: Vec<_> = state.leaders().map(|(_, replica)| replica.epoch).collect();
    (1..epochs.len()).all(|index| !epochs[..index].contains(&epochs[index]))
}

/// Whether majorities overlap between consecutive voter sets in each log, and between the latest
/// committed voter set and the voter set of the newest leader, once that leader has a high
/// watermark.
fn majorities_overlap(state: &Quorum) -> bool {
    let overlap = |one: u8, other: u8| {
        one == other || voter_set(one).has_overlapping_majority(&voter_set(other))
    };
    let consecutive_overlap = state.replicas.iter().all(|replica| {
        let voter_sets: Vec<_> = replica.log.iter().filter_map(|entry| entry.voters).collect();
        voter_sets.windows(2).all(|pair| overlap(pair[0], pair[1]))
    });
    let newest = state.leaders().max_by_key(|(_, replica)| replica.epoch);
    let leader_with_hwm = newest.filter(|(_, replica)| {
        let leader_state = replica.leader_state.as_ref().unwrap();
        leader_state.leader.high_watermark().is_some()
    });
    let committed = state.committed.iter().rev().find_map(|entry| entry.voters).unwrap();
    consecutive_overlap
        && leader_with_hwm.is_none_or(|(_, replica)| overlap(replica.voters().1, committed))
}
