//! OttlaAmqp: passes a request to the AMQP service.

use ottla_protocol::messages::{OttlaMultiplexRequest, OttlaMultiplexResponse};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::amqp::amqp_action;
use ottla_protocol::messages::{OttlaAmqpRequest, OttlaAmqpResponse};
use ottla_queue::QueueError;
use ottla_state::access::{Operation, Quota};

use crate::amqp::AmqpApi;
use crate::call::Call;

pub(super) fn service(call: &Call) -> Result<Arc<dyn AmqpApi>, QueueError> {
    call.context
        .amqp
        .get()
        .and_then(Weak::upgrade)
        .ok_or_else(|| {
            let why = format!("Broker {} is starting or stopping.", call.context.broker);
            QueueError::new(ErrorCode::BROKER_NOT_AVAILABLE, why)
        })
}

/// Handles one OttlaAmqp request.
pub async fn handle(call: &Call, request: OttlaAmqpRequest) -> OttlaAmqpResponse {
    let outcome = if request.action == amqp_action::DESCRIBE {
        let allowed = call
            .check_cluster(Operation::Describe)
            .map_err(QueueError::from);
        allowed.map(|()| {
            service(call)
                .map(|it| it.describe(call.namespace()))
                .unwrap_or_default()
        })
    } else {
        call.charge(Quota::ProducedBytes, request.message.len());
        let handled =
            service(call).and_then(|it| it.handle(call.namespace(), call.connection, &request));
        handled.map(|()| OttlaAmqpResponse::default())
    };
    outcome.unwrap_or_else(|error| OttlaAmqpResponse {
        error_code: error.code,
        error_message: Some(error.message.into()),
        ..Default::default()
    })
}

/// Handles the request that makes a connection multiplexed.
pub(crate) async fn multiplex(call: &Call, _: OttlaMultiplexRequest) -> OttlaMultiplexResponse {
    call.session.is_multiplexed.store(true, Relaxed);
    OttlaMultiplexResponse::default()
}
