//! Brokers and controllers in the image.

use super::error::ReplayError;
use super::record::{
    BrokerRegistrationChangeRecord, EndpointEntry, FeatureEntry, List, RegisterBrokerRecord,
    RegisterControllerRecord, Text,
};
use crate::log_directory::LogDirectoryId;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::RangeInclusive;
use uuid::Uuid;

/// The security protocol of a listener.
///
/// Deviation: in Kafka a broker can register with any protocol id, and an unknown id makes the
/// active controller resign. This type cannot hold an unknown id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
#[repr(i16)]
pub enum SecurityProtocol {
    /// Neither authentication nor encryption.
    Plaintext = 0,
    /// TLS.
    Ssl = 1,
    /// SASL without encryption.
    SaslPlaintext = 2,
    /// SASL over TLS.
    SaslSsl = 3,
}

impl SecurityProtocol {
    /// The protocol with this id, as used in records and requests.
    pub fn from_id(id: i16) -> Option<Self> {
        let all = [Self::Plaintext, Self::Ssl, Self::SaslPlaintext, Self::SaslSsl];
        all.into_iter().find(|protocol| protocol.id() == id)
    }

    /// The protocol's id, as used in records and requests.
    pub const fn id(self) -> i16 {
        self as i16
    }
}

/// An advertised listener of a broker or a controller.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[doc(alias = "Endpoint")]
#[non_exhaustive]
pub struct Listener {
    /// The listener's name, such as `PLAINTEXT`.
    pub name: Arc<str>,
    /// The host.
    pub host: Arc<str>,
    /// The port.
    pub port: u16,
    /// The id of its [`SecurityProtocol`].
    pub security_protocol: i16,
}

/// The levels of a feature that a broker or a controller supports.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "a pair of protocol fields")]
pub struct SupportedFeature {
    /// The feature's name, such as `metadata.version`.
    pub name: Arc<str>,
    /// The levels.
    pub levels: RangeInclusive<i16>,
}

/// A registered broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BrokerRegistration {
    epoch: i64,
    incarnation_id: Uuid,
    listeners: Arc<[Listener]>,
    features: Arc<[SupportedFeature]>,
    rack: Option<Arc<str>>,
    is_fenced: bool,
    is_in_controlled_shutdown: bool,
    is_migrating_zk_broker: bool,
    directories: Arc<[LogDirectoryId]>,
    cordoned_directories: Option<Arc<[LogDirectoryId]>>,
}

impl BrokerRegistration {
    /// The broker epoch. Each incarnation of the broker gets a new epoch.
    pub const fn epoch(&self) -> i64 {
        self.epoch
    }

    /// The incarnation id, which the broker process generates at startup.
    pub const fn incarnation_id(&self) -> Uuid {
        self.incarnation_id
    }

    /// The listeners, sorted by name.
    pub fn listeners(&self) -> &[Listener] {
        &self.listeners
    }

    /// The listener with this name.
    pub fn listener(&self, name: &str) -> Option<&Listener> {
        let index = self.listeners.binary_search_by(|listener| (*listener.name).cmp(name));
        self.listeners.get(index.ok()?)
    }

    /// The supported features, sorted by name.
    pub fn features(&self) -> &[SupportedFeature] {
        &self.features
    }

    /// The rack.
    pub fn rack(&self) -> Option<&str> {
        self.rack.as_deref()
    }

    /// Whether the broker is fenced: hidden from clients, not elected and not added to an ISR.
    pub const fn is_fenced(&self) -> bool {
        self.is_fenced
    }

    /// Whether the broker is in controlled shutdown. Such a broker still counts as alive.
    pub const fn is_in_controlled_shutdown(&self) -> bool {
        self.is_in_controlled_shutdown
    }

    /// Whether the broker registered during a migration from `ZooKeeper`.
    pub const fn is_migrating_zk_broker(&self) -> bool {
        self.is_migrating_zk_broker
    }

    /// The online log directories, in ascending order.
    pub fn directories(&self) -> &[LogDirectoryId] {
        &self.directories
    }

    /// The cordoned log directories, which accept no new replicas (KIP-1066); `None` until the
    /// broker reports them.
    pub fn cordoned_directories(&self) -> Option<&[LogDirectoryId]> {
        self.cordoned_directories.as_deref()
    }

    /// Whether a replica in this directory is online. Kafka: `hasOnlineDir`.
    #[doc(alias = "hasOnlineDir")]
    pub fn is_online(&self, directory: LogDirectoryId) -> bool {
        match directory {
            LogDirectoryId::MIGRATING | LogDirectoryId::UNASSIGNED => true,
            LogDirectoryId::LOST => false,
            _ => self.directories.is_empty() || self.directories.binary_search(&directory).is_ok(),
        }
    }

    /// The registration for a broker of an [`ImageDelta`](super::ImageDelta): unfenced, without
    /// listeners.
    pub(super) fn with_rack(rack: Option<Arc<str>>) -> Self {
        Self { rack, ..Self::default() }
    }

    pub(super) fn from_record(record: &RegisterBrokerRecord<'_>) -> Result<Self, ReplayError> {
        if record.end_points.iter().any(|entry| entry.name.is_empty()) {
            return Err(ReplayError::EmptyListenerName);
        }
        Ok(Self {
            epoch: record.broker_epoch,
            incarnation_id: record.incarnation_id,
            listeners: listeners(record.end_points),
            features: features(record.features),
            rack: record.rack.map(to_arc_str),
            is_fenced: record.fenced,
            is_in_controlled_shutdown: record.in_controlled_shutdown,
            is_migrating_zk_broker: record.is_migrating_zk_broker,
            directories: sorted_directories(record.log_dirs),
            cordoned_directories: record.cordoned_log_dirs.map(|list| list.iter().collect()),
        })
    }

    /// Returns the registration with a change record applied.
    pub(super) fn merge(
        &self,
        record: &BrokerRegistrationChangeRecord<'_>,
    ) -> Result<Self, ReplayError> {
        if record.broker_epoch != self.epoch {
            let (broker, epoch) = (record.broker_id, record.broker_epoch);
            return Err(ReplayError::BrokerEpoch { broker, epoch, registered: self.epoch });
        }
        let mut next = self.clone();
        match record.fenced {
            0 => {}
            -1 | 1 => next.is_fenced = record.fenced == 1,
            value => return Err(ReplayError::InvalidValue { field: "fenced", value }),
        }
        match record.in_controlled_shutdown {
            0 => {}
            1 => next.is_in_controlled_shutdown = true,
            value => {
                return Err(ReplayError::InvalidValue { field: "in_controlled_shutdown", value });
            }
        }
        if !record.log_dirs.is_empty() {
            next.directories = sorted_directories(record.log_dirs);
        }
        if let Some(cordoned) = record.cordoned_log_dirs {
            next.cordoned_directories = Some(cordoned.iter().collect());
        }
        Ok(next)
    }
}

/// A registered controller (KIP-919). It need not be a voter: [`kraft`](crate::kraft) has the voter
/// set.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ControllerRegistration {
    /// The incarnation id, which the controller process generates at startup.
    pub incarnation_id: Uuid,
    /// The listeners, sorted by name.
    pub listeners: Arc<[Listener]>,
    /// The supported features, sorted by name.
    pub features: Arc<[SupportedFeature]>,
    /// Whether the controller is configured for a migration from `ZooKeeper`.
    pub is_zk_migration_ready: bool,
}

impl ControllerRegistration {
    pub(super) fn from_record(record: &RegisterControllerRecord<'_>) -> Self {
        Self {
            incarnation_id: record.incarnation_id,
            listeners: listeners(record.end_points),
            features: features(record.features),
            is_zk_migration_ready: record.zk_migration_ready,
        }
    }
}

pub(super) fn to_arc_str(string: Text<'_>) -> Arc<str> {
    Arc::from(&*string.to_str_lossy())
}

fn sorted_directories(directories: List<'_, LogDirectoryId>) -> Arc<[LogDirectoryId]> {
    let mut directories: Vec<_> = directories.iter().collect();
    crate::sort::sort(&mut directories);
    directories.into()
}

/// Sorts the listeners by name. If several entries have the same name, the last one wins.
fn listeners<'a>(entries: List<'a, EndpointEntry<'a>>) -> Arc<[Listener]> {
    let mut by_name = BTreeMap::new();
    by_name.extend(entries.iter().map(|entry| (to_arc_str(entry.name), entry)));
    let listener = |(name, EndpointEntry { host, port, security_protocol, .. })| Listener {
        name,
        host: to_arc_str(host),
        port,
        security_protocol,
    };
    by_name.into_iter().map(listener).collect()
}

/// Sorts the features by name. If several entries have the same name, the last one wins.
fn features<'a>(entries: List<'a, FeatureEntry<'a>>) -> Arc<[SupportedFeature]> {
    let mut by_name = BTreeMap::new();
    by_name.extend(entries.iter().map(|entry| {
        (to_arc_str(entry.name), entry.min_supported_version..=entry.max_supported_version)
    }));
    by_name.into_iter().map(|(name, levels)| SupportedFeature { name, levels }).collect()
}

#[cfg(test)]
mod tests {
    use super::SecurityProtocol;

    #[test]
    fn only_known_security_protocols_can_be_represented() {
        let known = (i16::MIN..=i16::MAX).filter_map(SecurityProtocol::from_id);
        assert!(known.map(SecurityProtocol::id).eq(0..=3));
    }
}
