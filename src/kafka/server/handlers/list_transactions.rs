//! ListTransactions: the transactional ids that this broker coordinates.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_base::ids::Timestamp;
use ottla_base::namespace::local;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::list_transactions::{
    ListTransactionsRequest, ListTransactionsResponse, TransactionState,
};
use ottla_protocol::value::Text;
use ottla_state::access::{Operation, ResourceType};
use ottla_state::groups::consumer::compile;
use ottla_state::transactions::{State, Transaction};

use crate::call::Call;

/// Handles one ListTransactions request.
pub async fn handle(call: &Call, request: ListTransactionsRequest) -> ListTransactionsResponse {
    let unknown = request
        .state_filters
        .iter()
        .filter(|name| !State::NAMES.contains(&name.as_str()));
    let unknown_state_filters = unknown
        .cloned()
        .collect::<BTreeSet<_>>()
        .into_iter()
        .collect();
    match list(call, request).await {
        Ok(transaction_states) => ListTransactionsResponse {
            unknown_state_filters,
            transaction_states,
            ..Default::default()
        },
        Err(error_code) => ListTransactionsResponse {
            error_code,
            ..Default::default()
        },
    }
}

struct Filter {
    states: BTreeSet<Text>,
    producers: BTreeSet<i64>,
    longer_than_ms: i64,
}

impl Filter {
    fn passes(&self, transaction: &Transaction, now: Timestamp) -> bool {
        let age_ms = now
            .0
            .saturating_sub(transaction.began.map_or(-1, |at| at.0));
        (self.states.is_empty() || self.states.contains(transaction.state.name()))
            && (self.producers.is_empty() || self.producers.contains(&transaction.named().id.0))
            && (self.longer_than_ms < 0 || age_ms > self.longer_than_ms)
    }
}

async fn list(
    call: &Call,
    request: ListTransactionsRequest,
) -> Result<Vec<TransactionState>, ErrorCode> {
    let pattern = request
        .transactional_id_pattern
        .filter(|pattern| !pattern.is_empty());
    let pattern = pattern
        .map(|pattern| compile(&pattern))
        .transpose()
        .map_err(|refusal| refusal.code)?;
    let filter = Arc::new(Filter {
        states: request.state_filters.into_iter().collect(),
        producers: request.producer_id_filters.into_iter().collect(),
        longer_than_ms: request.duration_filter,
    });

    let (coordinators, mut all) = (&call.context.transactions.coordinators, Vec::new());
    for partition in coordinators.ids() {
        let filter = Arc::clone(&filter);
        let listed = coordinators.inspect(partition, move |turn| {
            turn.shard
                .all()
                .filter(|(_, it)| filter.passes(it, turn.now.wall))
                .map(listed)
                .collect::<Vec<_>>()
        });
        // Map every failure to an error code that clients retry.
        let listed = listed
            .await
            .map_err(|_| ErrorCode::COORDINATOR_LOAD_IN_PROGRESS)?;
        all.extend(listed.into_iter().filter(|it| {
            call.lists(&it.transactional_id)
                && pattern
                    .as_ref()
                    .is_none_or(|pattern| pattern.is_match(local(&it.transactional_id)))
        }));
    }
    all.retain(|it| {
        call.may(
            Operation::Describe,
            ResourceType::TransactionalId,
            &it.transactional_id,
        )
    });
    Ok(all)
}

fn listed((id, transaction): (&Text, &Transaction)) -> TransactionState {
    TransactionState {
        transactional_id: id.clone(),
        producer_id: transaction.named().id.0,
        transaction_state: Text::from_static(transaction.state.name()),
    }
}
