//! A broker's registration, and the timeouts of its lifecycle.

use crate::base64_id;
use crate::log_directory::LogDirectoryId;
use crate::metadata::features::{
    ELR_VERSION, KRAFT_VERSION, METADATA_VERSION, TRANSACTION_VERSION,
};
use crate::metadata::{ClusterImage, METADATA_VERSIONS, SecurityProtocol, SupportedFeature};
use crate::random::Random;
use alloc::string::String;
use alloc::vec::Vec;
use thiserror::Error;
use uuid::Uuid;

/// The features of Kafka 4.4.0, with the levels that its brokers support.
///
/// A new cluster enables all these features, and rejects a broker that does not support one of
/// them. A broker without share groups must either list `share.version` anyway, or the operator
/// must lower that feature's level to 0.
pub fn kafka_features() -> Vec<SupportedFeature> {
    let features = [
        (METADATA_VERSION, METADATA_VERSIONS),
        (KRAFT_VERSION, 0..=1),
        (TRANSACTION_VERSION, 0..=2),
        ("group.version", 0..=1),
        (ELR_VERSION, 0..=1),
        ("share.version", 0..=2),
        ("streams.version", 0..=1),
    ];
    features.map(|(name, levels)| SupportedFeature { name: name.into(), levels }).into()
}

/// One of `advertised.listeners`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AdvertisedListener {
    /// The listener name, in upper case. It must match the name that the other brokers use.
    pub name: String,
    /// The host.
    pub host: String,
    /// The port.
    pub port: u16,
    /// The security protocol.
    pub security_protocol: SecurityProtocol,
}

impl AdvertisedListener {
    /// The listener `name://host:port`.
    pub fn new(name: &str, host: &str, port: u16, security_protocol: SecurityProtocol) -> Self {
        Self { name: name.into(), host: host.into(), port, security_protocol }
    }
}

/// The content of a `BrokerRegistration` request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Registration {
    /// `node.id`. It must differ from the node ids of the controllers. The controllers do not check
    /// this.
    pub broker_id: i32,
    /// The cluster id.
    pub cluster_id: String,
    /// The incarnation id of this process, new at each start.
    pub incarnation_id: Uuid,
    /// At least one listener.
    pub listeners: Vec<AdvertisedListener>,
    /// The supported features; [`kafka_features`] by default.
    pub features: Vec<SupportedFeature>,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// The ids of the log directories, at least one.
    pub directories: Vec<LogDirectoryId>,
    /// The result of [`CleanShutdown::previous_epoch`](super::CleanShutdown::previous_epoch).
    /// It must be `None` unless all records of the previous incarnation were flushed to disk.
    pub previous_epoch: Option<i64>,
}

impl Registration {
    /// Creates a registration with a new incarnation id, and no listeners or directories yet.
    pub fn new(broker_id: i32, cluster_id: &str, random: &mut (impl Random + ?Sized)) -> Self {
        Self {
            broker_id,
            cluster_id: cluster_id.into(),
            incarnation_id: Uuid::from_u128(base64_id::random(random).get()),
            listeners: Vec::new(),
            features: kafka_features(),
            rack: None,
            directories: Vec::new(),
            previous_epoch: None,
        }
    }

    /// Returns each feature whose finalized level this broker does not support, with that level.
    ///
    /// The controller rejects such a registration with `UNSUPPORTED_VERSION` and names no feature.
    /// A broker can fetch the metadata log without being registered, so it can report these
    /// features to the operator.
    pub fn unsupported_features<'a>(&'a self, image: &'a ClusterImage) -> Vec<(&'a str, i16)> {
        let is_listed = |name: &str| self.features.iter().any(|feature| &*feature.name == name);
        let unsupported_listed = self.features.iter().filter_map(|feature| {
            let level = image.feature(&feature.name);
            // The image has no level of `kraft.version`, and no levels before `metadata.version`.
            let is_checked = &*feature.name != KRAFT_VERSION && image.metadata_version().is_some();
            (is_checked && !feature.levels.contains(&level)).then_some((&*feature.name, level))
        });
        unsupported_listed.chain(image.features().filter(|(name, _)| !is_listed(name))).collect()
    }
}

/// The config of a [`BrokerLifecycle`](super::BrokerLifecycle). The defaults are Kafka's.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LifecycleConfig {
    /// The content of the broker's `BrokerRegistration` request.
    pub registration: Registration,
    /// `broker.heartbeat.interval.ms`: 2,000.
    pub heartbeat_interval_ms: u32,
    /// `initial.broker.registration.timeout.ms`: 60,000.
    pub registration_timeout_ms: u32,
    /// `log.dir.failure.timeout.ms`: 30,000.
    pub directory_failure_timeout_ms: u32,
}

impl LifecycleConfig {
    /// Creates the config for this registration, with Kafka's default timeouts.
    pub const fn new(registration: Registration) -> Self {
        Self {
            registration,
            heartbeat_interval_ms: 2_000,
            registration_timeout_ms: 60_000,
            directory_failure_timeout_ms: 30_000,
        }
    }

    /// Checks for errors that the controller would reject without a message, or would not detect.
    ///
    /// # Errors
    /// [`LifecycleConfigError`].
    pub fn validate(&self) -> Result<(), LifecycleConfigError> {
        let Registration { broker_id, listeners, features, directories, .. } = &self.registration;
        if *broker_id < 0 {
            return Err(LifecycleConfigError::NegativeBrokerId { broker_id: *broker_id });
        }
        if self.heartbeat_interval_ms == 0 {
            return Err(LifecycleConfigError::ZeroHeartbeatInterval);
        }
        if listeners.is_empty() {
            return Err(LifecycleConfigError::NoListener);
        }
        for (index, AdvertisedListener { name, .. }) in listeners.iter().enumerate() {
            let is_duplicate = listeners.iter().take(index).any(|other| other.name == *name);
            if is_duplicate || name.is_empty() || name.chars().any(char::is_lowercase) {
                return Err(LifecycleConfigError::ListenerName { name: name.clone() });
            }
        }
        if directories.is_empty() {
            return Err(LifecycleConfigError::NoDirectory);
        }
        for (index, &directory) in directories.iter().enumerate() {
            if directory.is_reserved() || directories.iter().take(index).any(|&it| it == directory)
            {
                return Err(LifecycleConfigError::Directory { directory });
            }
        }
        let is_valid_metadata_version = |SupportedFeature { name, levels }: &SupportedFeature| {
            &**name == METADATA_VERSION
                && !levels.is_empty()
                && [levels.start(), levels.end()].iter().all(|end| METADATA_VERSIONS.contains(end))
        };
        if !features.iter().any(is_valid_metadata_version) {
            return Err(LifecycleConfigError::MetadataVersion);
        }
        Ok(())
    }
}

/// Why a [`LifecycleConfig`] is invalid.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[allow(missing_docs, reason = "the message of each variant explains it")]
#[non_exhaustive]
pub enum LifecycleConfigError {
    #[error("the broker id {broker_id} is negative")]
    NegativeBrokerId { broker_id: i32 },
    #[error("the heartbeat interval is 0")]
    ZeroHeartbeatInterval,
    #[error("the broker has no listener")]
    NoListener,
    #[error("the listener name {name:?} is empty, not in upper case, or used twice")]
    ListenerName { name: String },
    #[error("the broker has no log directory")]
    NoDirectory,
    #[error("the directory id {directory} is reserved, or used twice")]
    Directory { directory: LogDirectoryId },
    #[error("the features must have metadata.version, with levels within {METADATA_VERSIONS:?}")]
    MetadataVersion,
}
