//! Where the cluster's metadata comes from.
//!
//! The broker acts only on images that a `MetadataLoader` has built from records, and
//! [applies](crate::metadata::publisher) their updates one at a time. The records have one of two sources:
//!
//! - A single node is a cluster of one, whose [`local`] controller writes them.
//! - A [`member`] of a cluster gets them from Kafka's controllers, as an [`observer`] of their log.

mod local;
pub(crate) mod member;
mod membership_error;
mod observer;
mod publisher;
mod requests;

use crate::args::{Args, ClusterArgs};
use crate::broker::Broker;
use crate::peers::Controller;
use crate::random::HostRandom;
use crate::storage::{Identity, Store};
use kafka_coordination::ErrorCode;
use kafka_coordination::lifecycle::{DirectoryAssignment, kafka_features};
use kafka_coordination::metadata::{MetadataImage as _, MetadataLoader, SupportedFeature};
pub(crate) use local::LocalController;
pub(crate) use membership_error::MISSING_FEATURES;
use std::collections::BTreeSet;
use std::io;
use std::sync::Mutex;
use tokio::sync::{Notify, watch};

/// This broker's identity in its cluster.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) id: i32,
    pub(crate) cluster_id: String,
    /// The name of the only listener, for clients and for other brokers.
    pub(crate) listener: String,
    pub(crate) features: Vec<SupportedFeature>,
}

/// The controller that manages topics, leaders and configs.
#[derive(Debug)]
pub(crate) enum MetadataSource {
    Local(Box<LocalController>),
    Quorum(Box<Quorum>),
}

/// What a member of a cluster has in place of a local controller.
#[derive(Debug)]
pub(crate) struct Quorum {
    controller: Controller,
    identity: Identity,
    loader: Mutex<MetadataLoader>,
    /// Notified when the loader has something to publish, or a part of a snapshot has arrived.
    loaded: Notify,
    /// What waits to be sent to the controller, or for its response.
    assignments: watch::Sender<BTreeSet<DirectoryAssignment>>,
    missing_topics: watch::Sender<BTreeSet<String>>,
}

impl MetadataSource {
    /// Reads what the data directory has of the metadata.
    pub(crate) fn open(
        args: &Args,
        store: Option<&Store>,
        random: &mut HostRandom,
    ) -> io::Result<(Self, Node)> {
        let ClusterArgs { id, cluster_id, listener, ignored_features, .. } = &args.cluster;
        let (Some(id), Some(cluster_id), Some(root)) = (*id, cluster_id, &args.data_dir) else {
            let (local, node) = LocalController::open(store, random)?;
            return Ok((Self::Local(Box::new(local)), node));
        };
        let quorum = Quorum {
            controller: Controller::new(id),
            identity: Identity::open(root, cluster_id, id, random)?,
            loader: Mutex::default(),
            loaded: Notify::new(),
            assignments: watch::Sender::default(),
            missing_topics: watch::Sender::default(),
        };
        let mut features = kafka_features();
        features.retain(|SupportedFeature { name, .. }| {
            !MISSING_FEATURES.contains(&&**name) || ignored_features.iter().any(|it| **it == **name)
        });
        let node =
            Node { id, cluster_id: cluster_id.clone(), listener: listener.clone(), features };
        Ok((Self::Quorum(Box::new(quorum)), node))
    }
}

impl Broker {
    /// Kafka's controllers, unless the broker is a single node.
    pub(crate) fn controller(&self) -> Option<&Controller> {
        match &self.source {
            MetadataSource::Local(_) => None,
            MetadataSource::Quorum(quorum) => Some(&quorum.controller),
        }
    }

    /// Whether the broker registers as unclean, which takes it out of all ISRs.
    pub(crate) fn is_unclean(&self) -> bool {
        matches!(&self.source, MetadataSource::Quorum(it) if it.identity.previous_epoch.is_none())
    }

    /// The controller of a single node.
    fn local(&self) -> Result<&LocalController, ErrorCode> {
        match &self.source {
            MetadataSource::Local(local) => Ok(local),
            MetadataSource::Quorum(_) => Err(ErrorCode::NotController),
        }
    }

    /// Creates a topic that a request has missed, unless it exists by now. A single node has it
    /// when this returns; in a cluster it comes with a later image.
    pub(crate) fn ensure_topic(&self, name: &str) -> Result<(), ErrorCode> {
        match &self.source {
            MetadataSource::Local(_) => self.create_missing_topic(name),
            MetadataSource::Quorum(quorum) => {
                quorum.request_topic(name);
                Ok(())
            }
        }
    }

    /// How many committed records of the metadata log the broker has not applied.
    pub(crate) fn metadata_lag(&self) -> i64 {
        let high_watermark = self.controller().and_then(|it| it.quorum.borrow().high_watermark);
        high_watermark.map_or(0, |end| (end - 1 - self.topics().image().offset()).max(0))
    }
}
