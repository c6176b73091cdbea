//! DescribeCluster: returns the cluster id, the brokers and the controller id. Any broker accepts
//! admin requests, not only the controller.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::describe_cluster::DescribeClusterBroker;
use ottla_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};

use crate::call::Call;

const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

/// Handles one DescribeCluster request.
pub async fn handle(call: &Call, request: DescribeClusterRequest) -> DescribeClusterResponse {
    match request.endpoint_type {
        BROKERS => {}
        CONTROLLERS => {
            let message = "The request was sent to an endpoint of type BROKER, but we wanted an \
                           endpoint of type CONTROLLER";
            return error_response(
                call,
                ErrorCode::MISMATCHED_ENDPOINT_TYPE,
                message.to_owned(),
            );
        }
        other => {
            return error_response(
                call,
                ErrorCode::UNSUPPORTED_ENDPOINT_TYPE,
                format!("Unsupported endpoint type {other}"),
            );
        }
    }

    let context = &call.context;
    let all = context
        .all_brokers()
        .into_iter()
        .filter_map(|broker| call.session.reach(context, broker));
    let listed = all.filter(|broker| request.include_fenced_brokers || context.is_alive(broker.id));
    let brokers = listed.map(|broker| DescribeClusterBroker {
        is_fenced: !context.is_alive(broker.id),
        broker_id: broker.id.0,
        host: broker.host,
        port: broker.port,
        rack: broker.rack,
    });
    let mut response = DescribeClusterResponse {
        cluster_id: context.cluster_id.as_str().into(),
        controller_id: context.controller_id(),
        brokers: brokers.collect(),
        ..Default::default()
    };
    if request.include_cluster_authorized_operations {
        response.cluster_authorized_operations = call.cluster_operations();
    }
    response
}

fn error_response(call: &Call, code: ErrorCode, message: String) -> DescribeClusterResponse {
    // The error codes for endpoint types were added in version 1 (KIP-919).
    let error_code = if call.version() == 0 {
        ErrorCode::INVALID_REQUEST
    } else {
        code
    };
    DescribeClusterResponse {
        error_code,
        error_message: Some(message.into()),
        ..Default::default()
    }
}
