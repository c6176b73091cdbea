//! A read-only Iceberg REST catalog of the topics' tables. It hands out no credentials for the store.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use ottla_admin_client::AdminError;
use ottla_admin_client::tables::{self, TableAction};
use serde_json::json;

use crate::error::{ApiError, ApiResult, UNAVAILABLE};
use crate::request::{Request, json_response, reply, reserved};

const ENDPOINTS: [&str; 6] = [
    "GET /v1/{prefix}/namespaces",
    "GET /v1/{prefix}/namespaces/{namespace}",
    "HEAD /v1/{prefix}/namespaces/{namespace}",
    "GET /v1/{prefix}/namespaces/{namespace}/tables",
    "GET /v1/{prefix}/namespaces/{namespace}/tables/{table}",
    "HEAD /v1/{prefix}/namespaces/{namespace}/tables/{table}",
];

/// What a request asks for, with the namespace and the table that its path names.
#[derive(Clone, Copy)]
pub(crate) enum Wanted<'a> {
    Namespaces,
    Namespace(&'a str),
    Tables(&'a str),
    Table(&'a str, &'a str),
}

pub(crate) fn config() -> ApiResult<Response> {
    reply(&json!({"defaults": {}, "overrides": {}, "endpoints": ENDPOINTS}))
}

/// Returns an error in Iceberg's shape, by whose type clients choose their exceptions.
fn error(status: StatusCode, kind: &str, message: &str) -> Response {
    let body = json!({"error": {"code": status.as_u16(), "type": kind, "message": message}});
    (status, json_response(body.to_string())).into_response()
}

pub(crate) fn read_only() -> Response {
    let why = "This catalog is read-only, because only Ottla writes its tables.";
    error(StatusCode::FORBIDDEN, "ForbiddenException", why)
}

/// Like [`get`], for HEAD.
pub(crate) async fn exists(request: &Request, wanted: Wanted<'_>) -> ApiResult<Response> {
    let status = get(request, wanted).await?.status();
    Ok(if status.is_success() {
        StatusCode::NO_CONTENT
    } else {
        status
    }
    .into_response())
}

pub(crate) async fn get(request: &Request, wanted: Wanted<'_>) -> ApiResult<Response> {
    let failure = match Box::pin(respond(request, wanted)).await? {
        Ok(response) => return Ok(response),
        Err(AdminError::Unavailable(why)) => ApiError::new(UNAVAILABLE, why),
        Err(failure) => failure.into(),
    };
    let kind = match failure.status() {
        StatusCode::NOT_FOUND => "NoSuchTableException",
        StatusCode::FORBIDDEN => "ForbiddenException",
        _ => "ServiceFailureException",
    };
    Ok(error(failure.status(), kind, &failure.message))
}

async fn respond(request: &Request, wanted: Wanted<'_>) -> ApiResult<Result<Response, AdminError>> {
    let (mut session, namespace) = (request.session().await?, &request.table_namespace);
    let body = match wanted {
        Wanted::Namespace(given) | Wanted::Tables(given) | Wanted::Table(given, _)
            if **namespace != *given =>
        {
            let why = format!("The only namespace is {namespace}.");
            return Ok(Ok(error(
                StatusCode::NOT_FOUND,
                "NoSuchNamespaceException",
                &why,
            )));
        }
        Wanted::Namespaces if request.target.names().any(|it| it == "parent") => {
            Ok(json!({"namespaces": []}).to_string())
        }
        Wanted::Namespaces => Ok(json!({"namespaces": [[**namespace]]}).to_string()),
        Wanted::Namespace(_) => {
            Ok(json!({"namespace": [**namespace], "properties": {}}).to_string())
        }
        Wanted::Tables(_) => {
            let listed = tables::call(
                &mut session.client,
                &tables::request(TableAction::Names, ""),
            )
            .await;
            let identifier = |name: String| json!({"namespace": [**namespace], "name": name});
            listed.map(|names: Vec<String>| {
                json!({"identifiers": Vec::from_iter(names.into_iter().map(identifier))})
                    .to_string()
            })
        }
        Wanted::Table(_, table) => {
            let loaded = tables::call_for_json(
                &mut session.client,
                &tables::request(TableAction::Load, table),
            )
            .await;
            loaded.map(|it| String::from_utf8_lossy(&it).into_owned())
        }
    };
    let body = match body {
        Ok(body) => reserved(&request.limits, body)?,
        Err(failure) => return Ok(Err(failure)),
    };
    session.give_back();
    Ok(Ok(json_response(body)))
}
