//! Builds the `Fetch` response from the partitions that the fetch session cache selects, and
//! updates the counters.

use super::read::{ReadPass, ReadResult};
use super::{FetchHandler, FetchResponseParts};
use crate::net::server::ConnectionState;
use crate::stats::{ClientStats, FetchCounts};
use crate::sync::lock;
use kafka_coordination::ErrorCode;
use kafka_coordination::fetch::{ContextKind, FetchContext};
use kafka_coordination::wire::fetch::ResponseBuilder;
use kafka_coordination::wire::partition::partition_data;
use kafka_protocol::messages::FetchResponse;
use std::collections::BTreeSet;

/// The first version with topic ids instead of topic names.
const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 13;

impl FetchHandler<'_> {
    /// Builds the error response for a request that is rejected before it reaches the cache.
    pub(super) fn reject(&self, conn: &ConnectionState, error: ErrorCode) -> FetchResponseParts {
        self.stats.fetches.error.add(1);
        conn.client.fetches.error.add(1);
        let response = FetchResponse::default().with_error_code(error.code());
        FetchResponseParts { response, records: Vec::new() }
    }

    /// Commits the results to the session, and builds the response.
    pub(super) fn finish(
        &self,
        conn: &ConnectionState,
        version: i16,
        context: FetchContext,
        mut pass: ReadPass,
    ) -> FetchResponseParts {
        let (kind, sessions) = (context.kind(), self.sessions());
        let finished = {
            let mut cache = lock(&sessions.cache);
            let mut random = lock(&sessions.random);
            cache.finish(context, &mut pass.reads, &mut *random, self.replicas.now())
        };
        if let Some(evicted) = finished.evicted {
            sessions.purgatory.end_session(evicted.session_id);
        }
        let mut response = ResponseBuilder::of(version, &finished);
        let (mut records, mut leaders) = (Vec::new(), BTreeSet::new());
        for (_, read_result) in
            pass.reads.iter().zip(pass.results).filter(|(read, _)| read.is_included())
        {
            let ReadResult { topic_id, topic, partition, result } = read_result;
            let name = topic.as_deref().unwrap_or_default();
            response.push(topic_id, name, partition_data(partition, &result));
            leaders.extend(result.current_leader.map(|(leader_id, _)| leader_id));
            records.push(result.records.unwrap_or_default());
        }
        for id in leaders {
            let topics = self.metadata.topics();
            if let Some(node) = topics.broker_endpoint(&self.metadata.node.listener, id) {
                response.endpoint(id, node.host, node.port.into(), node.rack);
            }
        }
        let is_error = finished.error != ErrorCode::None;
        for fetches in [&self.stats.fetches, &conn.client.fetches] {
            count_fetch(fetches, kind, is_error);
        }
        self.stats.partitions_returned.add(records.len());
        conn.client.partitions_returned.add(records.len());
        if kind == ContextKind::Full && finished.session_id != 0 {
            count_new_session(&conn.client, version);
        }
        FetchResponseParts { response: response.finish(), records }
    }
}

fn count_fetch(fetches: &FetchCounts, kind: ContextKind, is_error: bool) {
    let counter = match kind {
        _ if is_error => &fetches.error,
        ContextKind::Full => &fetches.full,
        ContextKind::Incremental => &fetches.incremental,
        ContextKind::Sessionless => &fetches.sessionless,
        _ => &fetches.error,
    };
    counter.add(1);
}

fn count_new_session(client: &ClientStats, version: i16) {
    let counter = if version >= FIRST_VERSION_WITH_TOPIC_IDS {
        &client.sessions_by_id
    } else {
        &client.sessions_by_name
    };
    counter.add(1);
}
