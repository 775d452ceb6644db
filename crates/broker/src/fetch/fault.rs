//! Fault injection: fetch session errors from which a client must recover. The session cache itself
//! returns the errors.

use super::FetchHandler;
use crate::stats::ClientStats;
use kafka_coordination::fetch::FetchMetadata;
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
    pub(super) fn inject_fault(&self, client: &ClientStats, request: &mut FetchRequest) {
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
            self.replicas.sessions.update(|state| state.fetches.cache().close(request.session_id));
        }
    }
}
