//! Validating and applying changes of topic and group configs, with Kafka's error messages.

use super::{LocalController, NODE_ID};
use crate::api_error::ApiError;
use crate::config::definitions::DEFINITIONS;
use crate::config::resource::{ApplyChanges, BROKER, GROUP, TOPIC, check_broker, group_configs};
use crate::config::{ConfigOverrides, TopicConfig, group};
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::dispatch::{self, Context};
use kafka_protocol::messages::{RequestKind, ResponseKind};

impl LocalController {
    /// Serves `IncrementalAlterConfigs` and `AlterConfigs`.
    pub(crate) fn alter_configs(
        &self,
        request: &RequestKind,
        context: &Context<'_>,
    ) -> Option<ResponseKind> {
        dispatch::alter_configs(request, context, |resource, validate_only, apply| {
            let name = resource.resource_name.as_str();
            let reason = match resource.resource_type {
                TOPIC => return Ok(self.alter_topic(name, validate_only, apply)?),
                GROUP => return Ok(self.alter_group(name, validate_only, apply)?),
                BROKER => {
                    check_broker(NODE_ID, name)?;
                    let names: Vec<_> = resource.configs.iter().map(|it| &*it.name).collect();
                    format!("Cannot update these configs dynamically: Set({})", names.join(", "))
                }
                other => format!("Unknown resource type {other}"),
            };
            Err((ErrorCode::InvalidRequest, reason))
        })
    }

    fn alter_topic(
        &self,
        name: &str,
        validate_only: bool,
        apply: ApplyChanges<'_>,
    ) -> Result<(), ApiError> {
        let altered = |overrides: &ConfigOverrides| {
            TopicConfig::new(self.defaults(), apply(overrides, DEFINITIONS)?)
                .map_err(|reason| ApiError::of(ErrorCode::InvalidConfig, &reason))
        };
        match self.topics().by_name(name) {
            Some(topic) if validate_only => altered(topic.config.overrides()).map(drop),
            Some(_) => self.alter_topic_config(name, altered),
            None => {
                altered(&ConfigOverrides::new())?;
                let message = format_args!("The topic '{name}' does not exist.");
                Err(ApiError::of(ErrorCode::UnknownTopicOrPartition, &message))
            }
        }
    }

    fn alter_group(
        &self,
        name: &str,
        validate_only: bool,
        apply: ApplyChanges<'_>,
    ) -> Result<(), ApiError> {
        let altered = |overrides: &ConfigOverrides| {
            let overrides = apply(overrides, group::DEFINITIONS)?;
            group::validate(self.defaults(), &overrides)
                .map_err(|reason| ApiError::of(ErrorCode::InvalidConfig, &reason))?;
            Ok(overrides)
        };
        if validate_only {
            return altered(&group_configs(self.topics().image(), name)).map(drop);
        }
        self.alter_group_configs(name, altered)
    }
}
