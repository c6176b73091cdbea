//! OttlaTable: authorizes a request by the ACLs of the table's topic, and passes it to the tables.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::table::TableAction;
use ottla_protocol::messages::{OttlaTableRequest, OttlaTableResponse};
use ottla_state::access::{Operation, ResourceType};

use super::alter::{self, ApiError, denied};
use crate::call::Call;
use crate::tables::VisibleTable;

/// Handles one OttlaTable request.
pub async fn handle(call: &Call, request: OttlaTableRequest) -> OttlaTableResponse {
    let mut response = OttlaTableResponse::default();
    let outcome = run(call, &request).await;
    let outcome = outcome.map(|json| response.result = json.into());
    (response.error_code, response.error_message) = alter::into_result(call, outcome);
    response
}

async fn run(call: &Call, request: &OttlaTableRequest) -> Result<Vec<u8>, ApiError> {
    let unknown = || {
        (
            ErrorCode::INVALID_REQUEST,
            "The action is unknown.".to_owned(),
        )
    };
    let action = TableAction::of(request.action).ok_or_else(unknown)?;
    let (controller, name) = (&call.context.controller, &*request.table);
    let operation = match action {
        TableAction::Names | TableAction::List => None,
        TableAction::Describe => Some(Operation::Describe),
        TableAction::Load => Some(Operation::Read),
        TableAction::Rebuild | TableAction::Drop | TableAction::Expire => Some(Operation::Delete),
    };
    if let Some(operation) = operation {
        call.check_topic(operation, name).map_err(denied)?;
    }
    let tables = call.context.tables.get().and_then(|it| it.upgrade());
    let tables = tables.ok_or_else(|| {
        let why =
            "This broker is starting or stopping, or runs inside a test, and cannot write tables.";
        (ErrorCode::POLICY_VIOLATION, why.to_owned())
    })?;
    if operation == Some(Operation::Delete) && !request.validate_only {
        call.audit_change(format_args!("requested: {action:?} of table {name:?}"));
    }

    controller.catch_up_soon().await;
    let mut names = match operation {
        Some(_) => vec![name.to_owned()],
        None => controller.read(|it| it.tables().names_in(call.namespace()).cloned().collect()),
    };
    names.retain(|it| call.sees_topic(it) || operation.is_some());
    let visible = names.into_iter().map(|name| VisibleTable {
        may_read: call.may(Operation::Read, ResourceType::Topic, &name),
        name,
    });
    tables.handle(action, request, visible.collect()).await
}
