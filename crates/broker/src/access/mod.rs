//! Authorization and client quotas. `kafka_coordination` decides; the broker feeds it from the
//! metadata log, and asks it for each request.
//!
//! - [`requester`] is the client of one request. Handlers authorize through it.
//! - [`quotas`] measures requests, and gives their throttle times.
//! - [`denial_log`] limits how many denials are logged.
//!
//! `api/served.rs` has the rule of each API.

mod denial_log;
mod quotas;
mod requester;

use crate::args::Args;
use crate::sync::lock;
pub(crate) use denial_log::DenialLogLimit;
use kafka_coordination::SystemClock;
use kafka_coordination::access::Authorizer;
use kafka_coordination::metadata::ImageUpdate;
pub(crate) use quotas::{Meter, Quotas, mute};
pub(crate) use requester::{Hook, Requester};
use std::error::Error;
use std::sync::{Arc, Mutex};

/// The ACLs and the client quotas of the cluster.
#[derive(Debug)]
pub(crate) struct Access {
    /// `None` if no authorizer is configured. Locked only to copy or replace the pointer.
    authorizer: Option<Mutex<Arc<Authorizer>>>,
    pub(crate) quotas: Quotas,
}

impl Access {
    pub(crate) fn new(
        args: &Args,
        clock: SystemClock,
    ) -> Result<Self, Box<dyn Error + Send + Sync>> {
        let authorizer = args.cluster.authorizer.clone().map(Authorizer::new).transpose()?;
        Ok(Self {
            authorizer: authorizer.map(|it| Mutex::new(Arc::new(it))),
            quotas: Quotas::new(&args.static_config(), clock)?,
        })
    }

    /// The current ACLs, or `None` if everything is allowed. A request keeps those of its arrival.
    pub(crate) fn authorizer(&self) -> Option<Arc<Authorizer>> {
        self.authorizer.as_ref().map(|current| Arc::clone(&lock(current)))
    }

    /// Applies an update, before its topics are published. The first one loads the ACLs.
    pub(crate) fn apply(&self, update: &ImageUpdate) {
        if let Some(current) = &self.authorizer {
            // No request may see a part of the update.
            let mut next = Authorizer::clone(&lock(current));
            next.apply(update.access_records());
            let _previous = std::mem::replace(&mut *lock(current), Arc::new(next));
        }
        self.quotas.apply(update);
    }
}
