//! `VoterSet` against a map by id: every query and change, on every small set.

use crate::nodes::{endpoints, listener};
use kafka_coordination::kraft::voters::{
    Endpoints, KRaftVersion, ReplicaKey, SupportedVersions, VoterChangeError, VoterNode, VoterSet,
};
use std::collections::BTreeMap;

const IDS: [i32; 3] = [i32::MIN, 0, i32::MAX];

type Model = BTreeMap<i32, VoterNode>;

/// The entries of one id. Some differ only in their directory, endpoints or versions.
fn entries(id: i32) -> [VoterNode; 5] {
    let entry = |directory, endpoints, min, max| VoterNode {
        key: ReplicaKey::from_wire(id, directory),
        endpoints,
        supported_versions: SupportedVersions::new(min, max).unwrap(),
    };
    [
        entry(0, endpoints(1), 0, 1),
        entry(7, endpoints(1), 0, 1),
        entry(7, Endpoints::empty(), 0, 1),
        entry(7, endpoints(1), 1, i16::MAX),
        entry(u128::MAX, endpoints(2), 0, 0),
    ]
}

fn all_entries() -> Vec<VoterNode> {
    IDS.into_iter().flat_map(entries).collect()
}

/// Every set of those entries.
fn all_models() -> Vec<Model> {
    let mut models = vec![Model::new()];
    for id in IDS {
        for model in models.clone() {
            models.extend(entries(id).iter().map(|entry| with(&model, entry)));
        }
    }
    models
}

fn with(model: &Model, entry: &VoterNode) -> Model {
    let mut changed = model.clone();
    changed.insert(entry.key.id, entry.clone());
    changed
}

fn set_of(model: &Model) -> VoterSet {
    VoterSet::new(model.values().cloned())
}

/// The voter that the replica is: a voter without a directory id stands for any directory.
fn voter_of(model: &Model, replica: ReplicaKey) -> Option<&VoterNode> {
    model.get(&replica.id).filter(|it| [None, replica.directory_id].contains(&it.key.directory_id))
}

#[test]
fn a_voter_set_has_the_last_entry_of_each_id_in_the_order_of_ids() {
    let all = all_entries();
    for first in &all {
        for second in &all {
            for third in &all {
                let list = [first, second, third];
                let model: BTreeMap<_, _> = list.iter().map(|it| (it.key.id, *it)).collect();
                let set = VoterSet::new(list.map(VoterNode::clone));
                assert!(set.iter().eq(model.into_values()), "{list:?}");
            }
        }
    }
}

#[test]
fn the_queries_of_a_voter_set_agree_with_a_map() {
    let all = all_entries();
    for model in all_models() {
        let set = set_of(&model);
        assert_eq!((set.len(), set.is_empty()), (model.len(), model.is_empty()));
        assert_eq!(set.majority(), [1, 1, 2, 2][model.len()]);
        assert!((&set).into_iter().eq(model.values()));
        assert!(set.ids().eq(model.keys().copied()));
        assert!(set.keys().eq(model.values().map(|voter| voter.key)));
        for (version, level) in [(KRaftVersion::V0, 0), (KRaftVersion::V1, 1)] {
            let mut ranges = model.values().map(|voter| voter.supported_versions);
            let is_supported = ranges.all(|it| (it.min()..=it.max()).contains(&level));
            assert_eq!(set.supports_version(version), is_supported, "{set:?}");
        }
        for entry in &all {
            let (key, id) = (entry.key, entry.key.id);
            let listed: Vec<_> = model.get(&id).iter().flat_map(|it| &it.endpoints).collect();
            assert_eq!(set.get(id), model.get(&id));
            assert!(set.endpoints(id).iter().eq(listed.iter().copied()));
            assert_eq!(set.endpoint(id, &listener()), listed.first().copied());
            let voter = voter_of(&model, key);
            assert_eq!(set.is_voter(&key), voter.is_some(), "{key} in {set}");
            assert_eq!(set.is_only_voter(&key), voter.is_some() && model.len() == 1);
            assert_eq!(set.voter_needs_update(entry), voter.is_some_and(|it| it != entry));
            assert!(set.iter().filter(|it| it.is_voter(&key)).eq(voter), "{key} in {set}");
        }
    }
}

#[test]
fn the_changes_of_a_voter_set_agree_with_a_map() {
    let all = all_entries();
    for model in all_models() {
        let set = set_of(&model);
        for entry in &all {
            let key = entry.key;
            let same_id = model.get(&key.id).map(|voter| voter.key);
            let not_found = VoterChangeError::NotFound { key, voter: same_id };
            let inserted = set_of(&with(&model, entry));

            let duplicate = same_id.map(|voter| VoterChangeError::Duplicate { key, voter });
            let added = duplicate.map_or_else(|| Ok(inserted.clone()), Err);
            assert_eq!(set.add_voter(entry.clone()), added);

            let updated = voter_of(&model, key).map(|_| inserted.clone()).ok_or(not_found);
            assert_eq!(set.update_voter(entry.clone()), updated);
            let replaced = same_id.map(|_| inserted).ok_or(not_found);
            assert_eq!(set.update_voter_ignoring_directory_id(entry.clone()), replaced);

            let removed = match (same_id == Some(key), model.len()) {
                (false, _) => Err(not_found),
                (true, 1) => Err(VoterChangeError::OnlyVoter { key }),
                (true, _) => Ok(model.values().filter(|it| it.key != key).cloned().collect()),
            };
            assert_eq!(set.remove_voter(&key), removed);
        }
    }
}
