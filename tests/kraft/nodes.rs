//! A test fixture: the keys, endpoints and voter sets of numbered replicas.

use kafka_coordination::kraft::voters::{
    Endpoint, Endpoints, ListenerName, ReplicaKey, SupportedVersions, VoterNode, VoterSet,
};

pub(crate) fn listener() -> ListenerName {
    ListenerName::new("CONTROLLER")
}

/// The key of a replica on its first disk.
pub(crate) fn key(id: i32) -> ReplicaKey {
    key_with_directory(id, 1)
}

/// The key of a replica on its `disk`th disk.
pub(crate) fn key_with_directory(id: i32, disk: u32) -> ReplicaKey {
    ReplicaKey::from_wire(id, (u128::from(disk) << 64) + u128::try_from(id).unwrap())
}

pub(crate) fn endpoints(id: i32) -> Endpoints {
    let port = u16::try_from(9_000 + id).unwrap();
    Endpoints::new([Endpoint::new(listener(), format!("host-{id}"), port)])
}

/// A voter with a directory id, which supports `kraft.version` 0 and 1.
pub(crate) fn voter(id: i32) -> VoterNode {
    VoterNode { key: key(id), endpoints: endpoints(id), supported_versions: SupportedVersions::ALL }
}

pub(crate) fn voters(ids: impl IntoIterator<Item = i32>) -> VoterSet {
    ids.into_iter().map(voter).collect()
}

/// A static voter set, as configured by `controller.quorum.voters`.
pub(crate) fn static_voters(ids: impl IntoIterator<Item = i32>) -> VoterSet {
    let addresses = ids.into_iter().map(|id| {
        let endpoint = endpoints(id).get(&listener()).unwrap().clone();
        (id, endpoint.host, endpoint.port)
    });
    VoterSet::from_addresses(&listener(), addresses)
}
