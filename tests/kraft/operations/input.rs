//! Generates arbitrary values from the fuzz input bytes.

use super::{LISTENER, OTHER_LISTENER};
use kafka_coordination::kraft::log::{ControlRecord, LeaderChange};
use kafka_coordination::kraft::voters::{
    DirectoryId, Endpoint, Endpoints, KRaftVersion, ReplicaKey, SupportedVersions, VoterNode,
    VoterSet,
};
use kafka_coordination::{ErrorCode, Random};
use std::num::NonZeroU32;

/// The remaining input bytes. Yields 0 when they are exhausted.
pub(super) struct Input<'a>(pub(super) &'a [u8]);

impl Input<'_> {
    pub(super) fn byte(&mut self) -> u8 {
        let Some((&byte, rest)) = self.0.split_first() else { return 0 };
        self.0 = rest;
        byte
    }

    pub(super) fn boolean(&mut self) -> bool {
        self.byte() & 1 == 1
    }

    /// Returns an index below `bound`, which must be small.
    pub(super) fn below(&mut self, bound: usize) -> usize {
        usize::from(self.byte()) % bound.max(1)
    }

    pub(super) fn pick<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.below(values.len())]
    }

    /// Returns `true` for about one input byte in 17.
    pub(super) fn one_in_17(&mut self) -> bool {
        self.byte() > 240
    }

    /// Returns `true` for about one input byte in 6.
    pub(super) fn one_in_6(&mut self) -> bool {
        self.byte() > 215
    }

    /// Returns a value that is usually near `base`, and sometimes extreme or arbitrary.
    pub(super) fn value_near(&mut self, base: i64) -> i64 {
        match self.byte() {
            255 => i64::from_be_bytes(std::array::from_fn(|_| self.byte())),
            254 => i64::MAX - i64::from(self.byte() % 4),
            253 => i64::from(i32::MAX) - i64::from(self.byte() % 4),
            252 => -i64::from(self.byte()),
            small if small < 160 => base,
            small => base.saturating_add(i64::from(small % 8) - 4),
        }
    }

    #[allow(clippy::cast_possible_truncation, reason = "any number will do")]
    pub(super) fn i32_near(&mut self, base: i32) -> i32 {
        self.value_near(base.into()) as i32
    }

    /// Returns a node id, usually 1 to 4.
    pub(super) fn node_id(&mut self) -> i32 {
        if self.one_in_17() { self.i32_near(-1) } else { 1 + i32::from(self.byte() % 4) }
    }

    pub(super) fn directory_id(&mut self, id: i32) -> Option<DirectoryId> {
        let wrong_disk = u128::from(self.one_in_17()) << 64;
        let directory = DirectoryId::from_u128(wrong_disk + 0xd0 + u128::from(id.unsigned_abs()));
        directory.filter(|_| !self.one_in_17())
    }

    pub(super) fn replica_key(&mut self) -> ReplicaKey {
        let id = self.node_id();
        ReplicaKey { id, directory_id: self.directory_id(id) }
    }

    pub(super) fn endpoints(&mut self, id: i32) -> Endpoints {
        if self.one_in_17() {
            return Endpoints::empty();
        }
        let other = Endpoint::new(OTHER_LISTENER, format!("a{id}"), 9);
        let controller = Endpoint::new(LISTENER, format!("h{id}"), 9_000);
        match self.byte() {
            0..130 => Endpoints::new([controller]),
            port @ 130..160 => Endpoints::new([Endpoint::new(LISTENER, "moved", port.into())]),
            160..230 => Endpoints::new([controller, other]),
            _ => Endpoints::new([other]),
        }
    }

    pub(super) fn supported_versions(&mut self) -> SupportedVersions {
        let (min, max) = self.pick(&[(0, 1), (0, 1), (0, 1), (0, 1), (1, 1), (0, 2)]);
        SupportedVersions::new(min, max).expect("a range")
    }

    pub(super) fn voter(&mut self, id: i32) -> VoterNode {
        let key = ReplicaKey { id, directory_id: self.directory_id(id) };
        let endpoints = self.endpoints(id);
        VoterNode { key, endpoints, supported_versions: self.supported_versions() }
    }

    pub(super) fn voters(&mut self) -> VoterSet {
        let bits = if self.boolean() { 0b111 } else { self.byte() };
        let ids = (1..=4).filter(|id| bits & (1 << (id - 1)) != 0);
        VoterSet::new(ids.map(|id| self.voter(id)).collect::<Vec<_>>())
    }

    pub(super) fn control_records(&mut self) -> Vec<ControlRecord> {
        let count = self.below(4);
        let records = (0..count).map(|_| match self.below(4) {
            0 => ControlRecord::KRaftVersion(KRaftVersion::V1),
            1 => ControlRecord::Voters(self.voters()),
            2 => ControlRecord::SnapshotFooter,
            _ => ControlRecord::LeaderChange(LeaderChange {
                leader_id: 2,
                voters: vec![1, 2, 3],
                granting_voters: vec![2],
            }),
        });
        records.collect()
    }

    pub(super) fn error(&mut self) -> ErrorCode {
        const ERROR_CODES: [ErrorCode; 14] = [
            ErrorCode::UnknownServerError,
            ErrorCode::UnknownTopicOrPartition,
            ErrorCode::NotLeaderOrFollower,
            ErrorCode::RequestTimedOut,
            ErrorCode::BrokerNotAvailable,
            ErrorCode::NetworkException,
            ErrorCode::UnsupportedVersion,
            ErrorCode::InvalidRequest,
            ErrorCode::FencedLeaderEpoch,
            ErrorCode::UnknownLeaderEpoch,
            ErrorCode::SnapshotNotFound,
            ErrorCode::InconsistentClusterId,
            ErrorCode::InvalidVoterKey,
            ErrorCode::ClusterAuthorizationFailed,
        ];
        match self.byte() {
            0..180 => ErrorCode::None,
            other => ERROR_CODES[usize::from(other) % ERROR_CODES.len()],
        }
    }
}

impl Random for Input<'_> {
    fn below(&mut self, bound: NonZeroU32) -> u32 {
        u32::from(self.byte()) % bound
    }
}
