//! The resources of a config request that a broker in a cluster answers itself, before it forwards
//! the others. Kafka: `ConfigAdminManager.preprocess`.

use crate::access::Requester;
use crate::api_error::ApiError;
use crate::config::dynamic_broker;
use crate::config::resource::{ApplyChanges, BROKER, BROKER_LOGGER};
use crate::metadata::Publisher;
use crate::tasks::block;
use kafka_coordination::ErrorCode;
use kafka_coordination::access::{Operation, Resource};
use kafka_coordination::wire::dispatch::{Context, alter_configs};
use kafka_protocol::messages::incremental_alter_configs_request::AlterConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::{RequestHeader, RequestKind, ResponseKind};
use kafka_protocol::protocol::StrBytes;
use std::cell::LazyCell;
use std::collections::{BTreeSet, HashMap, HashSet};

/// The response to a request, in which the forwarded resources have no error yet.
pub(in crate::api) struct Preprocessed {
    response: ResponseKind,
    forwarded: HashSet<(i8, StrBytes)>,
}

impl Preprocessed {
    /// Removes the resources that must not reach the controller from a request. `None` if there
    /// are none.
    pub(in crate::api) fn new(
        publisher: &Publisher,
        requester: Requester<'_>,
        header: &RequestHeader,
        request: &mut RequestKind,
    ) -> Option<Self> {
        let authorized =
            LazyCell::new(|| requester.authorize(Operation::AlterConfigs, Resource::Cluster));
        let topics = publisher.cache.topics();
        // It has no authorizer, since the controller authorizes what is forwarded.
        let context = Context::new(header, requester.address, topics.image(), 0, 0);
        let mut forwarded = HashSet::new();
        let response = alter_configs(request, &context, |resource, _, apply| {
            check(publisher, resource, apply, || *authorized)?;
            forwarded.insert((resource.resource_type, resource.resource_name.clone()));
            Ok(())
        })?;
        let is_local = |kind, name: &StrBytes| !forwarded.contains(&(kind, name.clone()));
        let local_count = match request {
            RequestKind::IncrementalAlterConfigs(request) => {
                let resources = &mut request.resources;
                resources.extract_if(.., |it| is_local(it.resource_type, &it.resource_name)).count()
            }
            RequestKind::AlterConfigs(request) => {
                let resources = &mut request.resources;
                resources.extract_if(.., |it| is_local(it.resource_type, &it.resource_name)).count()
            }
            _ => 0,
        };
        (local_count > 0).then_some(Self { response, forwarded })
    }

    pub(in crate::api) fn forwarded_count(&self) -> usize {
        self.forwarded.len()
    }

    /// Adds the controller's results, in the order of the request.
    pub(in crate::api) fn into_response(
        mut self,
        results: Vec<AlterConfigsResourceResponse>,
    ) -> ResponseKind {
        let by_resource = results
            .into_iter()
            .map(|it| ((it.resource_type, it.resource_name), (it.error_code, it.error_message)));
        let mut results: HashMap<_, _> = by_resource.collect();
        let mut fill_in =
            |kind, name: &StrBytes, code: &mut i16, message: &mut Option<StrBytes>| {
                let resource = (kind, name.clone());
                if self.forwarded.contains(&resource) {
                    let missing = (ErrorCode::UnknownServerError.code(), None);
                    (*code, *message) = results.remove(&resource).unwrap_or(missing);
                }
            };
        match &mut self.response {
            ResponseKind::IncrementalAlterConfigs(response) => {
                for it in &mut response.responses {
                    let name = &it.resource_name;
                    fill_in(it.resource_type, name, &mut it.error_code, &mut it.error_message);
                }
            }
            ResponseKind::AlterConfigs(response) => {
                for it in &mut response.responses {
                    let name = &it.resource_name;
                    fill_in(it.resource_type, name, &mut it.error_code, &mut it.error_message);
                }
            }
            _ => {}
        }
        self.response
    }
}

fn invalid(reason: &str) -> ApiError {
    ApiError::of(ErrorCode::InvalidRequest, &reason)
}

/// Checks that a resource may be forwarded. `authorize` checks `ALTER_CONFIGS` on the cluster.
fn check(
    publisher: &Publisher,
    resource: &AlterConfigsResource,
    apply: ApplyChanges<'_>,
    authorize: impl Fn() -> Result<(), ErrorCode>,
) -> Result<(), ApiError> {
    match resource.resource_type {
        // The reason can depend on the broker's configs, so only a client that may alter them gets it.
        BROKER => validate(publisher, resource, apply, &authorize)
            .map_err(|error| authorize().err().map_or(error, ApiError::from)),
        // The controller would take it for its own loggers, which need another permission.
        BROKER_LOGGER => {
            authorize()?;
            check_own_id(publisher, &resource.resource_name)?;
            Err(ApiError::new(ErrorCode::InvalidConfig, "This broker has no loggers. Use RUST_LOG"))
        }
        _ => Ok(()),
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
    resource: &AlterConfigsResource,
    apply: ApplyChanges<'_>,
    authorize: impl Fn() -> Result<(), ErrorCode>,
) -> Result<(), ApiError> {
    let name = &*resource.resource_name;
    if !name.is_empty() {
        check_own_id(publisher, name)?;
    }
    let (topics, listeners) = (publisher.cache.topics(), &publisher.cache.node.listeners);
    let changes = &resource.configs;
    let configs =
        dynamic_broker::validate(&publisher.defaults, topics.image(), name, changes, apply)?;
    let written: BTreeSet<_> = changes.iter().map(|it| it.name.as_str()).collect();
    if let Some(validation) =
        listeners.validation(topics.image(), name, configs, written.into_iter())
    {
        // It opens the files and resolves the hosts that the client names.
        authorize()?;
        block(|| validation.run()).map_err(|error| invalid(&error.to_string()))?;
    }
    Ok(())
}
