//! Voters: keys, endpoints and voter sets.

use crate::nodes::{key, key_with_directory, listener, voter, voters};
use kafka_coordination::ErrorCode;
#[cfg(feature = "cluster")]
use kafka_coordination::LogDirectoryId;
use kafka_coordination::kraft::voters::{
    DirectoryId, Endpoint, Endpoints, Host, KRaftVersion, ListenerName, ParseDirectoryIdError,
    ReplicaKey, SupportedVersions, VoterChangeError, VoterNode, VoterSet,
};
use rand_pcg::Pcg64;
use rand_pcg::rand_core::SeedableRng;
use std::collections::{BTreeMap, HashSet};
use std::hash::{BuildHasher, RandomState};

/// Returns voter sets of sizes `a` and `b` that share `common` voters.
fn overlapping_voter_sets(a: i32, b: i32, common: i32) -> (VoterSet, VoterSet) {
    (voters(0..a), voters((a - common)..(a - common + b)))
}

/// Whether every majority of `a` overlaps every majority of `b`, checked by brute force.
fn all_majorities_overlap(a: &VoterSet, b: &VoterSet) -> bool {
    let majorities = |set: &VoterSet| {
        let keys: Vec<_> = set.keys().collect();
        let subsets = (0_u32..1 << keys.len()).map(move |bits| {
            let chosen = keys.iter().enumerate().filter(move |(index, _)| bits >> index & 1 == 1);
            chosen.map(|(_, key)| *key).collect::<HashSet<_>>()
        });
        let majority = set.majority();
        subsets.filter(move |subset| subset.len() >= majority).collect::<Vec<_>>()
    };
    let right_majorities = majorities(b);
    majorities(a).iter().all(|left_majority| {
        right_majorities.iter().all(|right_majority| !left_majority.is_disjoint(right_majority))
    })
}

#[test]
fn a_directory_id_is_parsed_as_in_kafka() {
    let id = DirectoryId::from_u128(0x0007_0000_0000_0000_0065).unwrap();
    let parse = str::parse::<DirectoryId>;
    assert_eq!(id.to_string(), "AAAAAAAAAAcAAAAAAAAAZQ");
    for string in ["AAAAAAAAAAcAAAAAAAAAZQ", "AAAAAAAAAAcAAAAAAAAAZQ==", "AAAAAAAAAAcAAAAAAAAAZR"] {
        assert_eq!(parse(string), Ok(id), "{string}");
    }
    assert_eq!(parse("AAAAAAAAAAAAAAAAAAAAAA"), Err(ParseDirectoryIdError::Zero));
    assert_eq!(parse("AAAAAAAAAAcAAAAAAAAAZQ="), Err(ParseDirectoryIdError::Length { length: 23 }));
    assert_eq!(
        parse("AAAAAAAA+AcAAAAAAAAAZQ"),
        Err(ParseDirectoryIdError::Character { byte: b'+', position: 8 })
    );
    assert_eq!(DirectoryId::from_bytes([0; 16]), None);
    assert_eq!(DirectoryId::from_bytes(id.to_bytes()), Some(id));
    assert_eq!(DirectoryId::from_uuid(uuid::Uuid::nil()), None);
    assert_eq!(DirectoryId::from_uuid(id.into()), Some(id));
}

#[test]
fn new_directory_ids_are_random_uuids_that_do_not_start_with_a_dash() {
    let mut random = Pcg64::seed_from_u64(7);
    let ids: HashSet<_> = (0..1_000).map(|_| DirectoryId::random(&mut random)).collect();
    assert_eq!(ids.len(), 1_000);
    for id in ids {
        let uuid = uuid::Uuid::from(id);
        assert_eq!(uuid.get_version_num(), 4);
        assert_eq!(uuid.get_variant(), uuid::Variant::RFC4122);
        assert!(!id.to_string().starts_with('-'));
    }
}

#[test]
fn a_constant_random_generator_still_yields_a_valid_directory_id() {
    /// Always generates the bits that make an id start with `-`.
    struct LeadingDashRandom;
    impl kafka_coordination::Random for LeadingDashRandom {
        fn below(&mut self, bound: core::num::NonZeroU32) -> u32 {
            0xf800 % bound
        }
    }
    assert!(!DirectoryId::random(&mut LeadingDashRandom).to_string().starts_with('-'));
}

#[test]
fn hosts_are_compared_as_case_insensitive_strings() {
    let endpoints_of = |host: &str| Endpoints::new([Endpoint::new(listener(), host, 1)]);
    assert_eq!(endpoints_of("Host-1.Example"), endpoints_of("host-1.example"));
    assert_ne!(endpoints_of("localhost"), endpoints_of("127.0.0.1"));
    assert_ne!(endpoints_of("::1"), endpoints_of("0:0:0:0:0:0:0:1"));
}

#[test]
fn add_voter_rejects_a_duplicate_id() {
    let three_voters = voters([1, 2, 3]);
    let other_directory = VoterNode { key: key_with_directory(2, 9), ..voter(2) };
    for duplicate in [voter(2), other_directory] {
        let error = three_voters.add_voter(duplicate.clone()).unwrap_err();
        assert_eq!(error, VoterChangeError::Duplicate { key: duplicate.key, voter: key(2) });
        assert_eq!(error.code(), ErrorCode::DuplicateVoter);
    }
    assert_eq!(three_voters.add_voter(voter(4)), Ok(voters([1, 2, 3, 4])));
}

#[test]
fn remove_voter_rejects_an_unknown_voter_and_the_last_voter() {
    let three_voters = voters([1, 2, 3]);
    for (replica, same_id) in [
        (ReplicaKey::without_directory(4), None),
        (key(4), None),
        (key_with_directory(3, 9), Some(key(3))),
    ] {
        let error = three_voters.remove_voter(&replica).unwrap_err();
        assert_eq!(error, VoterChangeError::NotFound { key: replica, voter: same_id });
        assert_eq!(error.code(), ErrorCode::VoterNotFound);
    }
    assert_eq!(three_voters.remove_voter(&key(3)), Ok(voters([1, 2])));
    let last = voters([1]).remove_voter(&key(1)).unwrap_err();
    assert_eq!(last, VoterChangeError::OnlyVoter { key: key(1) });
    assert_eq!(last.code(), ErrorCode::VoterNotFound);
}

#[test]
fn supported_versions_are_a_non_negative_range() {
    for (min, max) in [(-1, 1), (0, -1), (2, 1), (i16::MIN, i16::MAX)] {
        assert!(SupportedVersions::new(min, max).is_err(), "{min} to {max}");
    }
    assert!(SupportedVersions::new(i16::MAX, i16::MAX).is_ok());
    assert_eq!(KRaftVersion::from_level(2).map_err(|error| error.level), Err(2));
    assert!(KRaftVersion::V0 < KRaftVersion::V1);
}

#[test]
fn has_overlapping_majority_matches_brute_force() {
    for a in 1..=5 {
        for b in 1..=5 {
            for common in 0..=a.min(b) {
                let (before, after) = overlapping_voter_sets(a, b, common);
                let expected = all_majorities_overlap(&before, &after);
                assert_eq!(before.has_overlapping_majority(&after), expected, "{a} {b} {common}");
            }
        }
    }
}

#[test]
fn a_voter_set_is_cloned_without_copying_its_voters() {
    let three_voters = voters([1, 2, 3]);
    let shared = three_voters.clone();
    assert_eq!(three_voters.iter().as_slice().as_ptr(), shared.iter().as_slice().as_ptr());
}

#[test]
fn the_hash_of_a_host_depends_on_its_letters_and_not_on_their_case() {
    let state = RandomState::new();
    let hash = |host: &str| state.hash_one(Host::from(host));
    assert_eq!(hash("Node-A"), hash("node-a"));
    assert_ne!(hash("node-a"), hash("node-b"));
}

#[test]
fn listeners_and_hosts_are_formatted_like_strings() {
    let (listener, host) = (ListenerName::from("INNER"), Host::from("Node"));
    assert_eq!(format!("{listener:6}{host}"), "INNER Node");
    assert_eq!(format!("{listener:?} {host:?}"), r#""INNER" "Node""#);
    assert_eq!((listener.as_str(), host.as_str()), ("INNER", "Node"));
    assert!(HashSet::from([listener]).contains("INNER"));
}

/// The results of Java's `InetSocketAddress.equals`, which folds each letter to one letter.
#[test]
fn hosts_beyond_ascii_are_compared_as_in_java() {
    let state = RandomState::new();
    for (a, b, is_equal) in [
        ("Ä", "ä", true),
        ("ä", "ö", false),
        ("ς", "σ", true),
        ("\u{212a}", "k", true),
        ("ı", "I", true),
        ("İ", "i", true),
        ("ß", "ẞ", true),
        ("ß", "s", false),
        ("ß", "ss", false),
    ] {
        let (a, b) = (Host::from(a), Host::from(b));
        assert_eq!(a == b, is_equal, "{a} {b}");
        assert_eq!(state.hash_one(&a) == state.hash_one(&b), is_equal, "{a} {b}");
    }
}

#[test]
fn endpoints_have_the_last_entry_of_each_name_in_the_order_of_names() {
    // Every list of up to four of three names. An entry's port is its position.
    let mut lists: Vec<Vec<Endpoint>> = vec![Vec::new()];
    for port in 0..4 {
        for list in lists.clone() {
            let longer = |name| [list.clone(), vec![Endpoint::new(name, "h", port)]].concat();
            lists.extend(["A", "B", "a"].map(longer));
        }
    }
    for list in &lists {
        let by_name: BTreeMap<_, _> = list.iter().map(|it| (it.listener.as_str(), it)).collect();
        let endpoints = Endpoints::new(list.iter().cloned());
        assert!(endpoints.iter().eq(by_name.values().copied()), "{list:?}");
        assert_eq!(endpoints.get(&"B".into()), by_name.get("B").copied());
    }
}

#[test]
fn an_update_response_has_an_address_only_if_its_leader_host_and_port_are_valid() {
    let address = |leader_id, host, port| {
        let endpoints = Endpoints::from_update_response(&listener(), leader_id, host, port);
        endpoints.iter().cloned().collect::<Vec<_>>()
    };
    for (leader_id, port) in [(0, 0), (i32::MAX, u16::MAX)] {
        assert_eq!(address(leader_id, "h", port.into()), [Endpoint::new(listener(), "h", port)]);
    }
    for (leader_id, host, port) in [(-1, "h", 1), (1, "", 1), (1, "h", -1), (1, "h", 65_536)] {
        assert_eq!(address(leader_id, host, port), [], "{leader_id} {host} {port}");
    }
}

#[test]
fn keys_are_ordered_by_id_and_then_by_the_signed_halves_of_their_directory_ids() {
    let halves = [i64::MIN, -1, 0, 1, i64::MAX];
    let pairs = halves.into_iter().flat_map(|high| halves.map(|low| (high, low)));
    let ascending: Vec<_> = pairs
        .map(|(high, low)| u128::from(high.cast_unsigned()) << 64 | u128::from(low.cast_unsigned()))
        .collect();
    for (left, &a) in ascending.iter().enumerate() {
        for (right, &b) in ascending.iter().enumerate() {
            let order = left.partial_cmp(&right);
            assert_eq!(
                ReplicaKey::from_wire(1, a).partial_cmp(&ReplicaKey::from_wire(1, b)),
                order
            );
            assert!(ReplicaKey::from_wire(-1, a) < ReplicaKey::from_wire(1, b));
            if let (Some(a), Some(b)) = (DirectoryId::from_u128(a), DirectoryId::from_u128(b)) {
                assert_eq!(a.partial_cmp(&b), order);
            }
        }
    }
}

#[cfg(feature = "cluster")]
#[test]
fn a_directory_id_converts_to_and_from_a_log_directory_id_that_is_not_zero() {
    let id = DirectoryId::from_u128(700).unwrap();
    assert_eq!(LogDirectoryId::from(id).as_u128(), 700);
    assert_eq!(DirectoryId::try_from(LogDirectoryId::from_u128(700)), Ok(id));
    assert_eq!(DirectoryId::try_from(LogDirectoryId::MIGRATING), Err(ParseDirectoryIdError::Zero));
}

/// Kafka's `KRaftVersion`: the levels 7 and 21 of `metadata.version` are 3.3-IV3 and 3.9-IV0.
#[test]
fn each_kraft_version_has_its_quorum_state_version_and_its_first_metadata_version() {
    let versions = |it: KRaftVersion| (it.quorum_state_version(), it.bootstrap_metadata_version());
    assert_eq!([KRaftVersion::V0, KRaftVersion::V1].map(versions), [(0, 7), (1, 21)]);
}

#[test]
fn voters_and_their_parts_are_formatted_for_an_operator() {
    const DIRECTORY: &str = "K90IZ-0DRNazJ49kCZ1EMQ";
    let id: DirectoryId = DIRECTORY.parse().unwrap();
    assert_eq!(format!("{id:?}"), format!("DirectoryId({DIRECTORY})"));
    assert_eq!(Endpoint::new("A", "h", 1).to_string(), "A://h:1");
    assert_eq!(Endpoint::new("A", "::1", 1).to_string(), "A://[::1]:1");
    assert_eq!(format!("{} {}", KRaftVersion::V1, SupportedVersions::ALL), "1 0-1");

    let keys = [ReplicaKey::new(1, id), ReplicaKey::without_directory(2)];
    let set = VoterSet::new(keys.map(|key| VoterNode { key, ..voter(1) }));
    assert_eq!(set.to_string(), format!("[1/{DIRECTORY}, 2]"));
    let message =
        |id| set.remove_voter(&ReplicaKey::without_directory(id)).unwrap_err().to_string();
    assert_eq!(message(1), format!("1 is not a voter, but 1/{DIRECTORY} is"));
    assert_eq!(message(3), "3 is not a voter");
}
