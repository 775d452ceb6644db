//! The resources of a config request that a broker in a cluster answers itself, before it forwards
//! the others. Kafka: `ConfigAdminManager.preprocess`.

use super::alter::{
    ResourceResult, incremental_changes, incremental_response, legacy_changes, legacy_response,
    result_of, with_uniqueness,
};
use crate::access::Requester;
use crate::api_error::ApiError;
use crate::config::dynamic_broker;
use crate::config::resource::{BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC};
use crate::metadata::Publisher;
use crate::metadata::local::configs::{ResourceConfigChanges, check_changes, parse_change};
use crate::tasks::block;
use kafka_coordination::ErrorCode;
use kafka_coordination::access::{Operation, Resource};
use kafka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::{RequestKind, ResponseKind};
use std::cell::LazyCell;
use std::collections::{BTreeSet, HashMap};

const MAX_ERROR_MESSAGE_CHARS: usize = 200;

/// The resources of a request, each with its error unless it is forwarded.
pub(in crate::api) struct Preprocessed(Vec<ResourceResult>);

impl Preprocessed {
    /// Removes the resources that must not reach the controller from a request. `None` if there
    /// are none.
    pub(in crate::api) fn new(
        publisher: &Publisher,
        requester: Requester<'_>,
        request: &mut RequestKind,
    ) -> Option<Self> {
        let resources = match request {
            RequestKind::IncrementalAlterConfigs(it) => incremental_changes(it.clone()),
            RequestKind::AlterConfigs(it) => legacy_changes(it.clone()),
            _ => return None,
        };
        let authorized =
            LazyCell::new(|| requester.authorize(Operation::AlterConfigs, Resource::Cluster));
        let results = with_uniqueness(resources).map(|(resource, is_unique)| {
            let result = is_unique.and_then(|()| check(publisher, &resource, || *authorized));
            result_of(resource, result.map_err(truncate))
        });
        let preprocessed = Self(results.collect());
        match request {
            RequestKind::IncrementalAlterConfigs(it) => preprocessed.retain(&mut it.resources),
            RequestKind::AlterConfigs(it) => preprocessed.retain(&mut it.resources),
            _ => {}
        }
        let forwards_all = preprocessed.are_forwarded().all(|it| it);
        (!forwards_all).then_some(preprocessed)
    }

    fn retain<T>(&self, resources: &mut Vec<T>) {
        let mut are_forwarded = self.are_forwarded();
        resources.retain(|_| are_forwarded.next() == Some(true));
    }

    fn are_forwarded(&self) -> impl Iterator<Item = bool> {
        self.0.iter().map(|(_, code, _)| *code == ErrorCode::None.code())
    }

    pub(in crate::api) fn forwarded_count(&self) -> usize {
        self.are_forwarded().filter(|it| *it).count()
    }

    /// Adds the controller's results, in the order of the request.
    pub(in crate::api) fn into_response(
        self,
        forwarded: Vec<AlterConfigsResourceResponse>,
    ) -> ResponseKind {
        let by_resource = forwarded
            .into_iter()
            .map(|it| ((it.resource_type, it.resource_name), (it.error_code, it.error_message)));
        let mut answered: HashMap<_, _> = by_resource.collect();
        let is_incremental = self.0.iter().any(|(resource, ..)| resource.is_incremental);
        let results = self.0.into_iter().map(|(resource, code, message)| {
            if code != ErrorCode::None.code() {
                return (resource, code, message);
            }
            let answer = answered.remove(&(resource.kind, resource.name.clone()));
            let (code, message) = answer.unwrap_or((ErrorCode::UnknownServerError.code(), None));
            (resource, code, message)
        });
        if is_incremental {
            incremental_response(results).into()
        } else {
            legacy_response(results).into()
        }
    }
}

/// A message can quote a name or a value, and must still fit into a response.
fn truncate(ApiError { code, message }: ApiError) -> ApiError {
    ApiError::of(code, &format_args!("{message:.MAX_ERROR_MESSAGE_CHARS$}"))
}

fn invalid(reason: &str) -> ApiError {
    ApiError::of(ErrorCode::InvalidRequest, &reason)
}

/// Checks that a resource may be forwarded. `authorize` checks `ALTER_CONFIGS` on the cluster.
fn check(
    publisher: &Publisher,
    resource: &ResourceConfigChanges,
    authorize: impl Fn() -> Result<(), ErrorCode>,
) -> Result<(), ApiError> {
    check_changes(resource).map_err(|reason| invalid(&reason))?;
    match resource.kind {
        TOPIC | GROUP | CLIENT_METRICS => Ok(()),
        // The reason can depend on the broker's configs, so only a client that may alter them gets it.
        BROKER => validate(publisher, resource, &authorize)
            .map_err(|error| authorize().err().map_or(error, ApiError::from)),
        // The controller would take it for its own loggers, which need another permission.
        BROKER_LOGGER if resource.is_incremental => {
            authorize()?;
            check_own_id(publisher, &resource.name)?;
            Err(ApiError::new(ErrorCode::InvalidConfig, "This broker has no loggers. Use RUST_LOG"))
        }
        kind => Err(invalid(&format!("Unknown resource type {kind}"))),
    }
}

fn check_own_id(publisher: &Publisher, name: &str) -> Result<(), ApiError> {
    let own_id = publisher.cache.node.id;
    match name.parse::<i32>() {
        Ok(id) if id == own_id => Ok(()),
        Ok(_) => {
            Err(invalid(&format!("Unexpected broker id, expected {own_id}, but received {name}")))
        }
        Err(_) => Err(invalid(&format!("Node id must be an integer, but it is: {name}"))),
    }
}

/// Validates the changes of a `BROKER` resource, since the controller would store any value. Only
/// the broker that it names can do that.
fn validate(
    publisher: &Publisher,
    resource: &ResourceConfigChanges,
    authorize: impl Fn() -> Result<(), ErrorCode>,
) -> Result<(), ApiError> {
    let name = &*resource.name;
    if !name.is_empty() {
        check_own_id(publisher, name)?;
    }
    let changes = resource
        .changes
        .iter()
        .map(|(name, operation, value)| Ok((&**name, parse_change(*operation, value.as_deref())?)));
    let changes = changes.collect::<Result<Vec<_>, ApiError>>()?;
    let (topics, listeners) = (publisher.cache.topics(), &publisher.cache.node.listeners);
    let mut configs =
        dynamic_broker::validate(&publisher.defaults, topics.image(), name, &changes)?;
    let written: BTreeSet<_> = changes.iter().map(|(name, _)| *name).collect();
    configs.retain(|name, _| resource.is_incremental || written.contains(&**name));
    if let Some(validation) =
        listeners.validation(topics.image(), name, configs, written.into_iter())
    {
        // It opens the files and resolves the hosts that the client names.
        authorize()?;
        block(|| validation.run()).map_err(|error| invalid(&error.to_string()))?;
    }
    Ok(())
}
