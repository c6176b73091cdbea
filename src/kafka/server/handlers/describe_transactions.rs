//! DescribeTransactions: returns the state of transactional ids that this broker coordinates.

use std::collections::BTreeSet;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::describe_transactions::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, TopicData, TransactionState,
};
use ottla_protocol::value::Text;
use ottla_state::access::Operation;

use crate::call::Call;

/// Handles one DescribeTransactions request.
pub async fn handle(
    call: &Call,
    request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    let (mut transaction_states, mut seen) = (Vec::new(), BTreeSet::new());
    for transactional_id in request.transactional_ids {
        // Describe each transactional id only once even if it is listed repeatedly, because a
        // description can be large.
        if seen.insert(transactional_id.clone()) {
            let state = describe(call, transactional_id.clone())
                .await
                .unwrap_or_else(|error_code| TransactionState {
                    error_code,
                    ..Default::default()
                });
            transaction_states.push(TransactionState {
                transactional_id,
                ..state
            });
        }
    }
    DescribeTransactionsResponse {
        transaction_states,
        ..Default::default()
    }
}

async fn describe(call: &Call, id: Text) -> Result<TransactionState, ErrorCode> {
    call.check_transaction(Operation::Describe, &id)?;
    let transactions = &call.context.transactions;
    let found = transactions
        .coordinators
        .inspect(transactions.coordinator_of(&id)?, move |turn| {
            turn.shard.get(&id).cloned()
        });
    let found = found.await?.ok_or(ErrorCode::TRANSACTIONAL_ID_NOT_FOUND)?;
    let topics = found
        .partitions
        .topics()
        .filter(|(_, name, _)| call.sees_topic(name))
        .map(|(_, name, partitions)| TopicData {
            topic: name.clone(),
            partitions: partitions.iter().copied().collect(),
        });
    Ok(TransactionState {
        transaction_state: Text::from_static(found.state.name()),
        transaction_timeout_ms: found.timeout_ms,
        transaction_start_time_ms: found.began.map_or(-1, |at| at.0),
        producer_id: found.named().id.0,
        producer_epoch: found.named().epoch.0,
        topics: topics.collect(),
        ..Default::default()
    })
}
