//! The schemas of all records of Kafka 4.4.0.

use super::FieldError;
use super::field::{Field, Secret};
use super::macros::{array_element_structs, first_argument, records};
use crate::codec::{
    Element, Encoding, List, Malformed, Reader, Text, TextTooLong, put_tagged_field_with,
    put_uvarint,
};
use crate::log_directory::LogDirectoryId;
use crate::topic::TopicId;
use alloc::vec::Vec;
use uuid::Uuid;

const TAGGED_FIELDS: &str = "tagged fields";

/// The fields of a record, which follow its frame version, type and version.
trait RecordBody<'a>: Sized {
    fn decode(reader: &mut Reader<'a>, version: i16) -> Result<Self, FieldError>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), FieldError>;
}

const fn require_version(version: i16, since: i16, field: &'static str) -> Result<(), FieldError> {
    if version < since { Err(FieldError::NotInVersion { field, since }) } else { Ok(()) }
}

impl PartitionChangeRecord<'_> {
    /// The value of `leader` that leaves the leader and its epoch unchanged.
    pub const NO_LEADER_CHANGE: i32 = -2;
    /// The value of `leader_recovery_state` that leaves the state unchanged.
    pub const NO_RECOVERY_CHANGE: i8 = -1;
}

array_element_structs! {
    /// A listener of a broker or a controller.
    EndpointEntry {
        /// The listener's name.
        name: Text<'a>,
        /// The advertised host.
        host: Text<'a>,
        /// The advertised port.
        port: u16,
        /// 0 is `PLAINTEXT`, 1 `SSL`, 2 `SASL_PLAINTEXT` and 3 `SASL_SSL`.
        security_protocol: i16,
    }

    /// The levels of a feature that a broker or a controller supports.
    FeatureEntry {
        /// The feature's name.
        name: Text<'a>,
        /// The lowest level.
        min_supported_version: i16,
        /// The highest level.
        max_supported_version: i16,
    }

    /// One component of the entity that a quota applies to.
    EntityEntry {
        /// `user`, `client-id` or `ip`.
        entity_type: Text<'a>,
        /// `None` for the default entity.
        entity_name: Option<Text<'a>>,
    }
}

records! {
    /// Registers a broker, replacing its previous registration.
    RegisterBroker = 0, ..=4, RegisterBrokerRecord<'a> {
        /// The broker's id.
        broker_id: i32,
        /// Whether the broker is migrating from `ZooKeeper`.
        is_migrating_zk_broker [since 2]: bool,
        /// The incarnation id of the broker process.
        incarnation_id: Uuid,
        /// The epoch that the controller assigned.
        broker_epoch: i64,
        /// The listeners.
        end_points: List<'a, EndpointEntry<'a>>,
        /// The supported features.
        features: List<'a, FeatureEntry<'a>>,
        /// The rack.
        rack: Option<Text<'a>>,
        /// Whether the broker is fenced.
        fenced: bool,
        /// Whether the broker is in controlled shutdown.
        in_controlled_shutdown [since 1]: bool,
    } + tagged {
        /// The online log directories.
        0 => log_dirs [since 3]: List<'a, LogDirectoryId>,
        /// The cordoned log directories, which accept no new replicas.
        1 => cordoned_log_dirs [since 4]: Option<List<'a, LogDirectoryId>>,
    }

    /// Removes a broker's registration.
    UnregisterBroker = 1, ..=0, UnregisterBrokerRecord {
        /// The broker's id.
        broker_id: i32,
        /// The broker's epoch.
        broker_epoch: i64,
    }

    /// Creates a topic without partitions.
    Topic = 2, ..=0, TopicRecord<'a> {
        /// The topic's name.
        name: Text<'a>,
        /// The topic's id.
        topic_id: TopicId,
    }

    /// Creates or replaces a partition.
    Partition = 3, ..=2, PartitionRecord<'a> {
        /// The partition's index.
        partition_id: i32,
        /// The topic's id.
        topic_id: TopicId,
        /// The replicas, the preferred leader first.
        replicas: List<'a, i32>,
        /// The in-sync replicas.
        isr: List<'a, i32>,
        /// The replicas that a reassignment is removing.
        removing_replicas: List<'a, i32>,
        /// The replicas that a reassignment is adding.
        adding_replicas: List<'a, i32>,
        /// The leader, or -1.
        leader: i32,
        /// The leader epoch.
        leader_epoch: i32,
        /// The partition epoch.
        partition_epoch: i32,
        /// The log directory of each replica.
        directories [since 1]: List<'a, LogDirectoryId>,
    } + tagged {
        /// 1 while the leader recovers from an unclean election, otherwise 0.
        0 => leader_recovery_state: i8,
        /// The eligible leader replicas (ELR).
        1 => eligible_leader_replicas [since 2]: Option<List<'a, i32>>,
        /// The last known ELR.
        2 => last_known_elr [since 2]: Option<List<'a, i32>>,
    }

    /// Sets or removes a config.
    Config = 4, ..=0, ConfigRecord<'a> {
        /// See [`ConfigResourceType`](crate::metadata::ConfigResourceType).
        resource_type: i8,
        /// The resource's name.
        resource_name: Text<'a>,
        /// The config's key.
        name: Text<'a>,
        /// `None` removes the config.
        value: Secret<Option<Text<'a>>>,
    }

    /// Changes a partition and increments its partition epoch. `None` leaves a list unchanged.
    PartitionChange = 5, ..=2, PartitionChangeRecord<'a> {
        /// The partition's index.
        partition_id: i32,
        /// The topic's id.
        topic_id: TopicId,
    } + tagged {
        /// The in-sync replicas.
        0 => isr: Option<List<'a, i32>>,
        /// The leader, or -1. Any value but -2 increments the leader epoch.
        1 => leader: i32 = Self::NO_LEADER_CHANGE,
        /// The replicas.
        2 => replicas: Option<List<'a, i32>>,
        /// The replicas that a reassignment is removing.
        3 => removing_replicas: Option<List<'a, i32>>,
        /// The replicas that a reassignment is adding.
        4 => adding_replicas: Option<List<'a, i32>>,
        /// 1 for recovering, 0 for recovered, -1 for unchanged.
        5 => leader_recovery_state: i8 = Self::NO_RECOVERY_CHANGE,
        /// The eligible leader replicas (ELR).
        6 => eligible_leader_replicas [since 2]: Option<List<'a, i32>>,
        /// The last known ELR.
        7 => last_known_elr [since 2]: Option<List<'a, i32>>,
        /// The log directory of each replica.
        8 => directories [since 1]: Option<List<'a, LogDirectoryId>>,
    }

    /// Fences a broker. Controllers of Kafka 4 write [`BrokerRegistrationChangeRecord`] instead.
    FenceBroker = 7, ..=0, FenceBrokerRecord {
        /// The broker's id.
        id: i32,
        /// The broker's epoch.
        epoch: i64,
    }

    /// Unfences a broker. Controllers of Kafka 4 write [`BrokerRegistrationChangeRecord`] instead.
    UnfenceBroker = 8, ..=0, UnfenceBrokerRecord {
        /// The broker's id.
        id: i32,
        /// The broker's epoch.
        epoch: i64,
    }

    /// Deletes a topic with its partitions and configs.
    RemoveTopic = 9, ..=0, RemoveTopicRecord {
        /// The topic's id.
        topic_id: TopicId,
    }

    /// Creates or renews a delegation token.
    DelegationToken = 10, ..=0, DelegationTokenRecord<'a> {
        /// The principal that owns the token.
        owner: Text<'a>,
        /// The principal that requested the token.
        requester: Text<'a>,
        /// The principals that may renew the token.
        renewers: List<'a, Text<'a>>,
        /// When the token was issued, in milliseconds since the Unix epoch.
        issue_timestamp: i64,
        /// The time beyond which the token cannot be renewed.
        max_timestamp: i64,
        /// When the token expires unless it is renewed.
        expiration_timestamp: i64,
        /// The token's id.
        token_id: Text<'a>,
    }

    /// Sets a user's SCRAM credential.
    UserScramCredential = 11, ..=0, UserScramCredentialRecord<'a> {
        /// The user's name.
        name: Text<'a>,
        /// 1 is `SCRAM-SHA-256`, 2 is `SCRAM-SHA-512`.
        mechanism: i8,
        /// The salt.
        salt: Secret<&'a [u8]>,
        /// The stored key.
        stored_key: Secret<&'a [u8]>,
        /// The server key.
        server_key: Secret<&'a [u8]>,
        /// The number of iterations.
        iterations: i32,
    }

    /// Sets the finalized level of a feature.
    FeatureLevel = 12, ..=0, FeatureLevelRecord<'a> {
        /// The feature's name.
        name: Text<'a>,
        /// 0 removes the feature.
        feature_level: i16,
    }

    /// Sets or removes a client quota.
    ClientQuota = 14, ..=0, ClientQuotaRecord<'a> {
        /// The entity that the quota applies to.
        entity: List<'a, EntityEntry<'a>>,
        /// The quota's key, such as `producer_byte_rate`.
        key: Text<'a>,
        /// The quota.
        value: f64,
        /// Whether the quota is removed.
        remove: bool,
    }

    /// Allocates a block of producer ids to a broker.
    ProducerIds = 15, ..=0, ProducerIdsRecord {
        /// The broker's id.
        broker_id: i32,
        /// The broker's epoch.
        broker_epoch: i64,
        /// The first id of the next block.
        next_producer_id: i64,
    }

    /// Changes a broker's registration.
    BrokerRegistrationChange = 17, ..=3, BrokerRegistrationChangeRecord<'a> {
        /// The broker's id.
        broker_id: i32,
        /// The broker's epoch.
        broker_epoch: i64,
    } + tagged {
        /// 1 fences, -1 unfences, 0 is unchanged.
        0 => fenced: i8,
        /// 1 starts a controlled shutdown, 0 is unchanged.
        1 => in_controlled_shutdown [since 1]: i8,
        /// The online log directories; empty for unchanged.
        2 => log_dirs [since 2]: List<'a, LogDirectoryId>,
        /// The cordoned log directories, which accept no new replicas; `None` for unchanged.
        3 => cordoned_log_dirs [since 3]: Option<List<'a, LogDirectoryId>>,
    }

    /// Creates an ACL. The codes are the same as in the `CreateAcls` request.
    AccessControlEntry = 18, ..=0, AccessControlEntryRecord<'a> {
        /// The ACL's id.
        id: Uuid,
        /// The code of the resource type.
        resource_type: i8,
        /// The resource's name or prefix.
        resource_name: Text<'a>,
        /// The code of the pattern type.
        pattern_type: i8,
        /// The principal.
        principal: Text<'a>,
        /// The client's host.
        host: Text<'a>,
        /// The code of the operation.
        operation: i8,
        /// The code of the permission type.
        permission_type: i8,
    }

    /// Deletes an ACL.
    RemoveAccessControlEntry = 19, ..=0, RemoveAccessControlEntryRecord {
        /// The ACL's id.
        id: Uuid,
    }

    /// Changes nothing. An idle controller writes this record every 500 ms.
    NoOp = 20, ..=0, NoOpRecord {}

    /// A step of a migration from `ZooKeeper`. Kafka 4 ignores it.
    ZkMigrationState = 21, ..=0, ZkMigrationStateRecord {
        /// The state of the migration.
        zk_migration_state: i8,
    }

    /// Deletes a user's SCRAM credential.
    RemoveUserScramCredential = 22, ..=0, RemoveUserScramCredentialRecord<'a> {
        /// The user's name.
        name: Text<'a>,
        /// The mechanism.
        mechanism: i8,
    }

    /// Begins a metadata transaction (KIP-868).
    BeginTransaction = 23, ..=0, BeginTransactionRecord<'a> {} + tagged {
        /// A description.
        0 => name: Option<Text<'a>>,
    }

    /// Commits the open metadata transaction.
    EndTransaction = 24, ..=0, EndTransactionRecord {}

    /// Aborts the open metadata transaction.
    AbortTransaction = 25, ..=0, AbortTransactionRecord<'a> {} + tagged {
        /// The reason.
        0 => reason: Option<Text<'a>>,
    }

    /// Deletes a delegation token.
    RemoveDelegationToken = 26, ..=0, RemoveDelegationTokenRecord<'a> {
        /// The token's id.
        token_id: Text<'a>,
    }

    /// Registers a controller, replacing its previous registration.
    RegisterController = 27, ..=0, RegisterControllerRecord<'a> {
        /// The controller's id.
        controller_id: i32,
        /// The incarnation id of the controller process.
        incarnation_id: Uuid,
        /// Whether the controller is configured for a migration from `ZooKeeper`.
        zk_migration_ready: bool,
        /// The listeners.
        end_points: List<'a, EndpointEntry<'a>>,
        /// The supported features.
        features: List<'a, FeatureEntry<'a>>,
    }

    /// Clears the eligible leader replicas of a topic's partitions.
    ClearElr = 28, ..=0, ClearElrRecord<'a> {
        /// Empty for all topics.
        topic_name: Text<'a>,
    }

    /// Removes a controller's registration.
    UnregisterController = 29, ..=0, UnregisterControllerRecord {
        /// The controller's id.
        controller_id: i32,
    }
}
