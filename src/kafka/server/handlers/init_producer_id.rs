//! InitProducerId: assigns a producer id and epoch (KIP-98), and fences any previous producer with
//! the same transactional id.

use ottla_base::ids::ProducerIdentity;
use ottla_base::namespace::local;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse};
use ottla_protocol::value::Text;
use ottla_state::access::Operation;
use ottla_state::metadata::CoordinatorKind;
use ottla_state::tenants::Limit;
use ottla_state::transactions::{Request, TxnResponse};

use crate::call::Call;
use crate::error;
use crate::tenant_usage;

/// The first version that supports `PRODUCER_FENCED`.
const FENCED_FROM: i16 = 4;
const NO_PRODUCER_ID: i64 = -1;
const NO_PRODUCER_EPOCH: i16 = -1;

/// Handles one InitProducerId request.
pub async fn handle(call: &Call, request: InitProducerIdRequest) -> InitProducerIdResponse {
    let allowed = match &request.transactional_id {
        Some(id) => call.check_transaction(Operation::Write, id),
        None if call.may_some_topic(Operation::Write) => Ok(()),
        None => call.check_cluster(Operation::IdempotentWrite),
    };
    if let Err(code) = allowed {
        return failed(code);
    }
    let half_given =
        (request.producer_id == NO_PRODUCER_ID) != (request.producer_epoch == NO_PRODUCER_EPOCH);
    if half_given {
        return failed(ErrorCode::INVALID_REQUEST);
    }

    if let Some(id) = &request.transactional_id {
        return match transactional(call, id, &request).await {
            Ok(producer) => InitProducerIdResponse {
                producer_id: producer.id.0,
                producer_epoch: producer.epoch.0,
                ..Default::default()
            },
            Err(code) => failed(error::fenced(code, call.version() >= FENCED_FROM)),
        };
    }

    // A producer without a transactional id always gets a new producer id, even if the request
    // contains its old one.
    match call.context.controller.producer_id().await {
        Ok(id) => InitProducerIdResponse {
            producer_id: id.0,
            producer_epoch: 0,
            ..Default::default()
        },
        Err(_) => failed(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
    }
}

async fn transactional(
    call: &Call,
    id: &Text,
    request: &InitProducerIdRequest,
) -> Result<ProducerIdentity, ErrorCode> {
    if local(id).is_empty() {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    let timeout_ms = request.transaction_timeout_ms;
    if !(1..=call.context.transaction_rules.timeout_max_ms).contains(&timeout_ms) {
        return Err(ErrorCode::INVALID_TRANSACTION_TIMEOUT);
    }
    if let Some((state, settings)) = call.session.tenant().zip(call.tenant.as_ref()) {
        let (context, key) = (&call.context, id.detached());
        let coordinator = context
            .controller
            .read(|it| it.coordinator_for(CoordinatorKind::Transaction, id));
        let exists = context.transactions.coordinators.inspect(
            coordinator.ok_or(ErrorCode::NOT_COORDINATOR)?,
            move |round| round.shard.get(&key).is_some(),
        );
        if !exists.await? {
            let added = Box::pin(tenant_usage::add_id(
                context,
                state,
                settings,
                Limit::TransactionalIds,
            ))
            .await;
            added.map_err(|why| call.refuse_over_limit(&why))?;
        }
    }
    let expected = (request.producer_id != NO_PRODUCER_ID).then_some(ProducerIdentity::new(
        request.producer_id,
        request.producer_epoch,
    ));
    match call
        .context
        .transactions
        .call(
            id,
            Request::Init {
                timeout_ms,
                expected,
            },
        )
        .await?
    {
        TxnResponse::Producer(producer) => Ok(producer),
        other => panic!("unexpected coordinator response to InitProducerId: {other:?}"),
    }
}

fn failed(error_code: ErrorCode) -> InitProducerIdResponse {
    InitProducerIdResponse {
        error_code,
        producer_id: NO_PRODUCER_ID,
        producer_epoch: NO_PRODUCER_EPOCH,
        ..Default::default()
    }
}
