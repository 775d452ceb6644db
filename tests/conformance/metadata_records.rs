//! The records of the metadata log, decoded and encoded.

use crate::fields::{Fields, check_eq};
use crate::runner::{Outcome, VectorSuite};
use crate::transaction_records::hex;
use crate::value::{from_hex, integer_json};
use kafka_coordination::metadata::record::{
    EndpointEntry, EntityEntry, FeatureEntry, List, MetadataRecord, MetadataRecordError, Secret,
    Text,
};
use kafka_coordination::{LogDirectoryId, TopicId};
use serde_json::{Value, json};
use uuid::Uuid;

pub(crate) const SUITE: VectorSuite =
    VectorSuite { folder: "metadata_records", excluded_files: &[], replay };

fn replay(vector: &Fields<'_>) -> Result<Outcome, String> {
    let bytes = from_hex(vector.string("bytes")?)?;
    let decoded = MetadataRecord::decode(&bytes);
    if vector.string("kind")? == "refused" {
        check_eq("error", &Some(vector.string("error")?), &decoded.err().map(error_name))?;
        return Ok(Outcome::MatchesKafka);
    }
    let (id, version) = (vector.integer::<u8>("type")?, vector.integer("version")?);
    let (expected, reencoded) = (vector.value("fields")?, vector.find("rewritten"));
    let has_unknown_tags = vector.find("has_unknown_tags").is_some();
    // `known_window` names a Kafka defect that the vector triggers.
    if let Some(defect) = vector.find("known_window") {
        check_eq("error", &defect.as_str(), &decoded.err().map(error_name))?;
        return Ok(Outcome::Deviated);
    }
    let (record, decoded_version) = decoded.map_err(|error| error.to_string())?;
    check_eq("frame", &(id, version), &(record.record_type() as u8, decoded_version))?;
    check_eq("fields", expected, &fields(&record))?;
    let written = record.to_bytes(version).map_err(|error| error.to_string())?;
    if !has_unknown_tags {
        let expected = reencoded.and_then(Value::as_str).unwrap_or(vector.string("bytes")?);
        check_eq("bytes", &expected, &hex(&written).as_str())?;
    }
    Ok(Outcome::MatchesKafka)
}

fn error_name(error: MetadataRecordError) -> &'static str {
    match error {
        MetadataRecordError::UnknownFrameVersion { .. } => "unknown_frame",
        MetadataRecordError::UnknownType { .. } => "unknown_type",
        MetadataRecordError::UnknownVersion { .. } => "unknown_version",
        MetadataRecordError::TrailingBytes { .. } => "trailing_bytes",
        _ => "malformed",
    }
}

/// Conversion to the JSON of the vectors.
pub(crate) trait ToJson {
    fn to_json(&self) -> Value;
}

macro_rules! object {
    ($it:ident: $($field:ident)*) => {
        json!({ $(stringify!($field): $it.$field.to_json()),* })
    };
}

macro_rules! to_json {
    ($($($type:ty),* => |$it:ident| $value:expr;)*) => {$($(
        impl ToJson for $type {
            fn to_json(&self) -> Value {
                let $it = *self;
                serde_json::to_value($value).expect("it is JSON")
            }
        }
    )*)*};
}

to_json! {
    bool, i8, i16, u16, i32 => |it| it;
    i64 => |it| integer_json(it);
    f64 => |it| hex(&it.to_be_bytes());
    &[u8] => |it| hex(it);
    Text<'_>, TopicId, LogDirectoryId => |it| it.to_string();
    Uuid => |it| TopicId::from(it).to_string();
    EndpointEntry<'_> => |it| object!(it: name host port security_protocol);
    FeatureEntry<'_> => |it| object!(it: name min_supported_version max_supported_version);
    EntityEntry<'_> => |it| object!(it: entity_type entity_name);
    List<'_, i32>, List<'_, LogDirectoryId>, List<'_, Text<'_>>, List<'_, EndpointEntry<'_>>,
    List<'_, FeatureEntry<'_>>, List<'_, EntityEntry<'_>> => |it| {
        it.iter().map(|element| element.to_json()).collect::<Value>()
    };
}

impl<T: ToJson> ToJson for Option<T> {
    fn to_json(&self) -> Value {
        self.as_ref().map_or(Value::Null, T::to_json)
    }
}

impl<T: ToJson> ToJson for Secret<T> {
    fn to_json(&self) -> Value {
        self.0.to_json()
    }
}

fn fields(record: &MetadataRecord<'_>) -> Value {
    macro_rules! records {
        ($($variant:ident: $($field:ident)*;)*) => {
            match record {
                $(MetadataRecord::$variant(it) => object!(it: $($field)*),)*
                MetadataRecord::NoOp(_) | MetadataRecord::EndTransaction(_) => json!({}),
                other => panic!("no fields are listed for {other:?}"),
            }
        };
    }
    records! {
        RegisterBroker: broker_id is_migrating_zk_broker incarnation_id broker_epoch end_points
            features rack fenced in_controlled_shutdown log_dirs cordoned_log_dirs;
        UnregisterBroker: broker_id broker_epoch;
        Topic: name topic_id;
        Partition: partition_id topic_id replicas isr removing_replicas adding_replicas leader
            leader_epoch partition_epoch directories leader_recovery_state
            eligible_leader_replicas last_known_elr;
        Config: resource_type resource_name name value;
        PartitionChange: partition_id topic_id isr leader replicas removing_replicas
            adding_replicas leader_recovery_state eligible_leader_replicas last_known_elr
            directories;
        FenceBroker: id epoch;
        UnfenceBroker: id epoch;
        RemoveTopic: topic_id;
        DelegationToken: owner requester renewers issue_timestamp max_timestamp
            expiration_timestamp token_id;
        UserScramCredential: name mechanism salt stored_key server_key iterations;
        FeatureLevel: name feature_level;
        ClientQuota: entity key value remove;
        ProducerIds: broker_id broker_epoch next_producer_id;
        BrokerRegistrationChange: broker_id broker_epoch fenced in_controlled_shutdown log_dirs
            cordoned_log_dirs;
        AccessControlEntry: id resource_type resource_name pattern_type principal host operation
            permission_type;
        RemoveAccessControlEntry: id;
        ZkMigrationState: zk_migration_state;
        RemoveUserScramCredential: name mechanism;
        BeginTransaction: name;
        AbortTransaction: reason;
        RemoveDelegationToken: token_id;
        RegisterController: controller_id incarnation_id zk_migration_ready end_points features;
        ClearElr: topic_name;
        UnregisterController: controller_id;
    }
}
