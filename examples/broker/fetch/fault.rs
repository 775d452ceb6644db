//! Fault injection: fetch session errors from which a client must recover. The session cache itself
//! returns the errors.

use super::FetchHandler;
use crate::stats::ClientStats;
use crate::sync::lock;
use kafka_coordination::fetch::FetchMetadata;
use kafka_coordination::wire::fetch::{FetchSender, with_request};
use kafka_protocol::messages::FetchRequest;

/// The number of incremental fetches after which a client gets each error.
const FETCHES_BEFORE_INVALID_EPOCH: u64 = 3;
const FETCHES_BEFORE_ID_NOT_FOUND: u64 = 6;

/// The errors to inject, once for each client software name and version.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SessionFaults {
    /// `INVALID_FETCH_SESSION_EPOCH` (71).
    pub(crate) invalid_epoch: bool,
    /// `FETCH_SESSION_ID_NOT_FOUND` (70).
    pub(crate) id_not_found: bool,
}

impl FetchHandler<'_> {
    pub(super) fn inject_fault(
        &self,
        client: &ClientStats,
        version: i16,
        request: &mut FetchRequest,
    ) {
        if request.session_id == 0 || request.session_epoch <= 0 {
            return;
        }
        let (faults, fetches) = (self.faults, client.fetches.incremental.value());
        if faults.invalid_epoch
            && fetches >= FETCHES_BEFORE_INVALID_EPOCH
            && client.injected_invalid_epoch.add(1) == 0
        {
            request.session_epoch = FetchMetadata::next_epoch(request.session_epoch);
        } else if faults.id_not_found
            && fetches >= FETCHES_BEFORE_ID_NOT_FOUND
            && client.injected_session_not_found.add(1) == 0
        {
            self.close_session(version, request.session_id);
        }
    }

    fn close_session(&self, version: i16, session_id: i32) {
        let close = FetchRequest::default()
            .with_replica_id((-1).into())
            .with_session_id(session_id)
            .with_session_epoch(FetchMetadata::FINAL_EPOCH);
        with_request(&close, version, FetchSender::default(), |close| {
            let mut cache = lock(&self.sessions().cache);
            drop(cache.begin(close, &*self.metadata.topics(), self.replicas.now()));
        });
    }
}
