//! EndTxn: commits or aborts a transaction. Responds once the outcome is committed; the transaction
//! markers are written afterward.

use bytes::Bytes;
use ottla_base::ids::ProducerIdentity;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::end_txn::{EndTxnRequest, EndTxnResponse};
use ottla_state::access::Operation;
use ottla_state::transactions::{Request, TxnResponse};

use crate::call::Call;
use crate::error;
use crate::reply::{ConnectionError, ReplySlot};

/// The first version that supports `PRODUCER_FENCED`.
const FENCED_FROM: i16 = 2;
/// The first version in which each transaction has its own epoch (KIP-890).
const V2_FROM: i16 = 5;

/// Handles one EndTxn request.
///
/// # Errors
/// Fails if the request body is malformed.
pub async fn handle(call: &Call, body: Bytes) -> Result<ReplySlot, ConnectionError> {
    let request = call.decode::<EndTxnRequest>(body)?;
    let end = Request::End {
        producer: ProducerIdentity::new(request.producer_id, request.producer_epoch),
        commits: request.committed,
        bumps_epoch: call.version() >= V2_FROM,
        connection: call.connection,
    };
    let failed = |error_code| {
        call.respond(EndTxnResponse {
            error_code,
            ..Default::default()
        })
    };
    if let Err(code) = call.check_transaction(Operation::Write, &request.transactional_id) {
        return Ok(ReplySlot::Ready(failed(code)));
    }
    Ok(ReplySlot::Ready(
        match call
            .context
            .transactions
            .call(&request.transactional_id, end)
            .await
        {
            Ok(TxnResponse::Producer(next)) => call.respond(EndTxnResponse {
                producer_id: next.id.0,
                producer_epoch: next.epoch.0,
                ..Default::default()
            }),
            // The request came from a stale connection, so close it. If the client is still
            // waiting, it retries on a new connection.
            Ok(TxnResponse::OldConnection) => failed(ErrorCode::NOT_COORDINATOR).last(),
            Ok(other) => panic!("unexpected coordinator response to EndTxn: {other:?}"),
            Err(code) => failed(error::fenced(code, call.version() >= FENCED_FROM)),
        },
    ))
}
