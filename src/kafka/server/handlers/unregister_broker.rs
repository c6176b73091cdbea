//! UnregisterBroker: removes a broker from the cluster, once it holds no replicas.

use ottla_base::ids::BrokerId;
use ottla_protocol::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use ottla_state::access::Operation;
use ottla_state::metadata::ClusterMetadata;

use super::alter::{self, change_failed, controller_error, denied};
use crate::call::Call;

/// Handles one UnregisterBroker request.
pub async fn handle(call: &Call, request: UnregisterBrokerRequest) -> UnregisterBrokerResponse {
    if let Err((error_code, why)) = call.check_cluster(Operation::Alter).map_err(denied) {
        return UnregisterBrokerResponse {
            error_code,
            error_message: Some(why.into()),
            ..Default::default()
        };
    }
    let broker = BrokerId(request.broker_id);
    let is_alive = call.context.is_alive(broker);
    let decide = |controller: &ClusterMetadata| {
        let record = controller
            .decide_remove_broker(broker, is_alive)
            .map_err(controller_error)?;
        Ok((vec![record], ()))
    };
    let (error_code, error_message) = alter::into_result(
        call,
        call.context
            .controller
            .change(decide)
            .await
            .map_err(change_failed),
    );
    if !error_code.is_error() {
        call.audit_change(format_args!("removed: broker {broker}"));
    }
    UnregisterBrokerResponse {
        error_code,
        error_message,
        ..Default::default()
    }
}
