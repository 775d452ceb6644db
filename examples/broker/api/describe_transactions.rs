//! `DescribeTransactions` and `ListTransactions`: what the coordinator knows of transactional ids.

use crate::broker::Broker;
use crate::pattern::{Alphabet, Pattern};
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::transaction::{ListFilters, transaction_state};
use kafka_protocol::messages::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, ListTransactionsRequest,
    ListTransactionsResponse,
};
use std::collections::HashSet;

pub(super) fn describe(
    broker: &Broker,
    request: &DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    // A description is longer than its mention, so each is given once.
    let mut seen = HashSet::new();
    let ids = request.transactional_ids.iter().map(|id| id.as_str());
    let states = ids.filter(|id| seen.insert(*id)).map(|id| {
        let described =
            broker.transactions.ask(|it| Ok(transaction_state(id, Ok(it.describe(id)?))));
        described.unwrap_or_else(|error| transaction_state(id, Err(error)))
    });
    DescribeTransactionsResponse::default().with_transaction_states(states.collect())
}

pub(super) fn list(broker: &Broker, request: &ListTransactionsRequest) -> ListTransactionsResponse {
    let filters = ListFilters::new(request);
    let pattern = filters.pattern().map(|text| Pattern::new(text, Alphabet::Unicode).ok_or(()));
    let Ok(pattern) = pattern.transpose() else {
        let error = ErrorCode::InvalidRegularExpression.code();
        return ListTransactionsResponse::default().with_error_code(error);
    };
    let matches = |id: &str| pattern.as_ref().is_none_or(|pattern| pattern.matches(id));
    let filter = filters.filter(&matches);
    let now = broker.timestamp();
    let listed = broker.transactions.ask(|it| Ok(filters.response(it.list(&filter, now)?)));
    match listed {
        Ok(response) => response,
        // No client has looked for the coordinator yet, so there is no transaction.
        Err(ErrorCode::NotCoordinator) => filters.response([]),
        Err(error) => ListTransactionsResponse::default().with_error_code(error.code()),
    }
}
