//! ListTransactions (key 66).
//!
//! | version | changes |
//! |---|---|
//! | 0 | the oldest served: KIP-664 |
//! | 1 | filter by duration (KIP-994) |
//! | 2 | filter by a pattern of ids (KIP-1152) |
//!
//! Deviations: none known.

use std::ops::RangeInclusive;

use odeon_actors::transaction::TransactionState as State;
use odeon_actors::transaction::message::{ListFilter, ListedTransaction};
use odeon_model::ErrorCode;
use odeon_protocol::messages::list_transactions_response::TransactionState;
use odeon_protocol::messages::{ListTransactionsRequest, ListTransactionsResponse};
use regex_lite::Regex;

use crate::authorizer::{Operation, Resource};
use crate::context::RequestContext;

/// The versions served.
pub const VERSIONS: RangeInclusive<i16> = 0..=2;

/// Lists the transactional ids that are coordinated here.
pub async fn handle(
    context: &RequestContext,
    request: ListTransactionsRequest,
) -> ListTransactionsResponse {
    let state = |name: &String| State::ALL.into_iter().find(|state| state.name() == name);
    let (known, unknown): (Vec<_>, Vec<_>) =
        request.state_filters.into_iter().partition(|name| state(name).is_some());
    let filter = ListFilter {
        states: State::ALL
            .into_iter()
            .filter(|state| known.iter().any(|name| name == state.name()))
            .collect(),
        producer_ids: request.producer_id_filters,
        duration_ms: (request.duration_filter >= 0).then_some(request.duration_filter),
    };
    // A filter with only unknown states matches nothing.
    let listed = match known.is_empty() && !unknown.is_empty() {
        true => Ok(Vec::new()),
        false => list(context, filter, request.transactional_id_pattern).await,
    };
    let code = listed.as_ref().err().copied().unwrap_or(ErrorCode::None);
    let states = listed.unwrap_or_default().into_iter();
    ListTransactionsResponse {
        error_code: code.code(),
        unknown_state_filters: unknown,
        transaction_states: states
            .map(|one| TransactionState {
                transactional_id: one.transactional_id.to_string(),
                producer_id: one.producer_id,
                transaction_state: one.state.name().to_owned(),
                ..Default::default()
            })
            .collect(),
        ..Default::default()
    }
}

async fn list(
    context: &RequestContext,
    filter: ListFilter,
    pattern: Option<String>,
) -> Result<Vec<ListedTransaction>, ErrorCode> {
    // The pattern is to match the whole id.
    let pattern = pattern.filter(|pattern| !pattern.is_empty());
    let pattern = pattern.map(|pattern| Regex::new(&format!("^(?:{pattern})$")));
    let pattern = pattern.transpose().map_err(|_| ErrorCode::InvalidRegularExpression)?;
    let mut listed = Vec::new();
    for (_, coordinator) in context.node().transactions.all() {
        listed.extend(coordinator.list(filter.clone()).await?);
    }
    listed.retain(|one| {
        let id = &*one.transactional_id;
        pattern.as_ref().is_none_or(|pattern| pattern.is_match(id))
            && context.shows(Operation::Describe, Resource::transactional_id(id))
    });
    Ok(listed)
}
