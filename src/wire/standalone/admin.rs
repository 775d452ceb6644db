//! `ApiVersions`, `Metadata` and the admin APIs.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use kafka_protocol::messages::{
    ApiKey, MetadataRequest, MetadataResponse, RequestHeader, RequestKind, ResponseKind,
};

use super::connection::Client;
use super::format::TopicChange;
use super::journal::Position;
use super::logs::Logs;
use super::requests::Closed;
use super::{Broker, NODE_ID, random_id};
use crate::metadata::{ClusterImage, ImageDelta, MetadataImage as _};
use crate::topic::{TopicId, TopicName, is_internal};
use crate::wire::Preamble;
use crate::wire::dispatch::{APIS, DATA_APIS, FEATURES, api_versions_response, metadata};

/// The topics as they are once all queued changes are stored. Admin requests are checked against these.
#[derive(Debug, Default)]
pub(super) struct PlannedTopics {
    image: ClusterImage,
}

impl PlannedTopics {
    pub(super) fn new(logs: &Logs) -> Self {
        Self { image: logs.image.clone() }
    }

    pub(super) fn has_topic(&self, id: TopicId) -> bool {
        self.image.topic_by_id(id).is_some()
    }
}

/// Fails for an API or version that is not served. Returns the response if that can be reported.
pub(super) fn check_version(_: Preamble) -> Result<Option<ResponseKind>, Closed> {
    Ok(None)
}

impl Broker {
    /// Also returns the missing topics that the client may create.
    pub(super) fn metadata(
        &self,
        client: &Client,
        header: &RequestHeader,
        request: &MetadataRequest,
    ) -> (MetadataResponse, Vec<TopicName>) {
        let brokers =
            [(NODE_ID, self.config.advertised_host.as_str(), self.config.advertised_port)];
        self.with_context(client, header, |context| {
            metadata(
                request,
                context,
                &self.logs.cluster_id,
                &brokers,
                self.logs.image.topics(),
                |_, _| Some((NODE_ID, self.logs.epoch)),
            )
        })
    }

    pub(super) fn auto_create(&mut self, names: &[TopicName]) {
        for name in names {
            if is_internal(name) || self.planned.image.topic_by_name(name).is_some() {
                continue;
            }
            let id = TopicId::from_u128(random_id(&mut *self.random));
            let mut delta = ImageDelta::new(self.planned.image.offset());
            delta.create_topic(id, name.clone());
            let _ = self.planned.image.apply(&delta);
            self.journal.push_change(TopicChange::Create {
                id,
                name: name.clone(),
                partitions: self.config.default_partitions,
                configs: BTreeMap::new(),
            });
        }
    }

    /// Returns the response, and the position that must be committed before it is sent.
    pub(super) fn administer(
        &mut self,
        _: &Client,
        header: &RequestHeader,
        request: RequestKind,
    ) -> Result<(Position, ResponseKind), Closed> {
        let own = [(ApiKey::Metadata, 0..=13), (ApiKey::ApiVersions, 0..=4)];
        match request {
            RequestKind::ApiVersions(_) => Ok((
                Position::default(),
                api_versions_response(
                    header.request_api_version,
                    own.into_iter().chain(DATA_APIS).chain(APIS),
                    &FEATURES,
                )
                .into(),
            )),
            _ => Err(Closed("the API is not served")),
        }
    }
}
