//! `DescribeTransactions` and `ListTransactions`.

use alloc::vec::Vec;
use kafka_protocol::messages::describe_transactions_response::{
    TopicData, TransactionState as DescribedState,
};
use kafka_protocol::messages::list_transactions_response::TransactionState as ListedState;
use kafka_protocol::messages::{ListTransactionsRequest, ListTransactionsResponse};
use kafka_protocol::protocol::StrBytes;

use super::by_topic;
use super::client::to_wire_id;
use crate::error_code::ErrorCode;
use crate::sort::sort;
use crate::transaction::{ProducerKey, TransactionEntry, TransactionFilter, TransactionState};

/// One transactional id's entry in a `DescribeTransactions` response, from the result of
/// [`describe`](crate::transaction::TransactionCoordinator::describe) or from the host's error.
/// O(partitions).
///
/// The entry lists all topics of the transaction. A host with access control removes the topics
/// that the client may not describe.
pub fn transaction_state(
    transactional_id: &str,
    entry: Result<&TransactionEntry, ErrorCode>,
) -> DescribedState {
    let state = DescribedState::default().with_transactional_id(to_wire_id(transactional_id));
    let entry = match entry {
        Ok(entry) => entry,
        Err(error) => return state.with_error_code(error.code()),
    };
    let topics = by_topic(&entry.partitions).map(|(topic, partitions)| {
        TopicData::default().with_topic(topic).with_partitions(partitions)
    });
    let values = &entry.values;
    state
        .with_transaction_state(StrBytes::from_static_str(values.state.name()))
        .with_transaction_timeout_ms(values.timeout_ms)
        .with_transaction_start_time_ms(values.started.as_millis())
        .with_producer_id(values.producer_id.into())
        .with_producer_epoch(values.producer_epoch)
        .with_topics(topics.collect())
}

/// The filters of a `ListTransactions` request.
///
/// ```
/// use kafka_coordination::Timestamp;
/// use kafka_coordination::transaction::{TransactionCoordinator, TransactionError};
/// use kafka_coordination::wire::kafka_protocol::messages::{
///     ListTransactionsRequest, ListTransactionsResponse,
/// };
/// use kafka_coordination::wire::transaction::ListFilters;
///
/// /// The response of a broker that coordinates one partition of `__transaction_state`.
/// fn list(
///     request: &ListTransactionsRequest,
///     coordinator: &TransactionCoordinator,
///     now: Timestamp,
/// ) -> Result<ListTransactionsResponse, TransactionError> {
///     let filters = ListFilters::new(request);
///     // A real host compiles `filters.pattern()` with `wire::pattern::Pattern`.
///     let matches = |id: &str| filters.pattern().is_none_or(|pattern| id == pattern);
///     let filter = filters.filter(&matches);
///     let listed = coordinator.list(&filter, now)?;
///     Ok(filters.response(listed))
/// }
/// ```
#[derive(Clone, Debug)]
pub struct ListFilters<'m> {
    producer_ids: Vec<i64>,
    states: Option<Vec<TransactionState>>,
    unknown_states: Vec<StrBytes>,
    longer_than_ms: Option<i64>,
    pattern: Option<&'m str>,
}

impl<'m> ListFilters<'m> {
    /// Parses the filters of this request. O(n log n) in the number of filters.
    pub fn new(request: &'m ListTransactionsRequest) -> Self {
        let (mut states, mut unknown_states) = (Vec::new(), Vec::new());
        for name in &request.state_filters {
            match TransactionState::from_name(name) {
                Some(state) if states.contains(&state) => {}
                Some(state) => states.push(state),
                None => unknown_states.push(name.clone()),
            }
        }
        sort(&mut unknown_states);
        unknown_states.dedup();
        let pattern = request.transactional_id_pattern.as_ref().map(StrBytes::as_str);
        Self {
            producer_ids: request.producer_id_filters.iter().map(|id| **id).collect(),
            states: (!request.state_filters.is_empty()).then_some(states),
            unknown_states,
            longer_than_ms: Some(request.duration_filter).filter(|&ms| ms >= 0),
            pattern: pattern.filter(|pattern| !pattern.is_empty()),
        }
    }

    /// The regular expression that a whole transactional id has to match. Compile it with
    /// [`Pattern`](crate::wire::pattern::Pattern). A host rejects an invalid or too costly pattern
    /// with `INVALID_REGULAR_EXPRESSION`.
    pub const fn pattern(&self) -> Option<&'m str> {
        self.pattern
    }

    /// Converts to owned filters that all coordinators of a broker can share. The result has
    /// neither the pattern nor the unknown states.
    pub(in crate::wire) fn into_shared(self) -> ListFilters<'static> {
        let Self { mut producer_ids, states, longer_than_ms, .. } = self;
        // Each coordinator sorts a copy of the ids, which is O(n) if they are already sorted.
        producer_ids.sort_unstable();
        ListFilters {
            producer_ids,
            states,
            unknown_states: Vec::new(),
            longer_than_ms,
            pattern: None,
        }
    }

    /// The filter for [`list`](crate::transaction::TransactionCoordinator::list). `matches` returns
    /// whether a transactional id matches the [pattern](Self::pattern).
    pub fn filter<'a>(&'a self, matches: &'a dyn Fn(&str) -> bool) -> TransactionFilter<'a> {
        TransactionFilter {
            producer_ids: &self.producer_ids,
            states: self.states.as_deref(),
            longer_than_ms: self.longer_than_ms,
            matches: self.pattern.is_some().then_some(matches),
        }
    }

    /// Builds the response from the matching transactions of all coordinators on the broker. If a
    /// coordinator is loading, respond with only `COORDINATOR_LOAD_IN_PROGRESS` instead.
    pub fn response<'t>(
        &self,
        transactions: impl IntoIterator<Item = (&'t str, ProducerKey, TransactionState)>,
    ) -> ListTransactionsResponse {
        let states = transactions.into_iter().map(|(transactional_id, producer, state)| {
            ListedState::default()
                .with_transactional_id(to_wire_id(transactional_id))
                .with_producer_id(producer.id.into())
                .with_transaction_state(StrBytes::from_static_str(state.name()))
        });
        ListTransactionsResponse::default()
            .with_unknown_state_filters(self.unknown_states.clone())
            .with_transaction_states(states.collect())
    }
}
