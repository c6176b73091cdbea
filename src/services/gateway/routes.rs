//! The gateway's routes, and the access that an anonymous caller needs for each.

use axum::http::header;
use axum::response::{IntoResponse, Response};
use ottla_client::Acknowledge;
use ottla_http_server::guard::Access;
use ottla_net::BoxFuture;

use crate::catalog::{self, Wanted};
use crate::error::{ApiError, ApiResult, NOT_FOUND};
use crate::request::{Request, json_response};
use crate::{groups, produce, queues, read, rest_proxy, topics};

const OPENAPI: &str = include_str!("openapi.json");

pub(crate) struct Route {
    method: &'static str,
    /// The path, with a name in braces for each variable segment.
    path: &'static str,
    pub(crate) needs: Access,
    pub(crate) run: for<'a> fn(&'a Request) -> BoxFuture<'a, ApiResult<Response>>,
}

macro_rules! routes {
    ($($method:ident $path:literal $needs:ident |$request:pat_param, $variables:pat_param| $run:expr;)*) => {
        &[$(Route {
            method: stringify!($method),
            path: $path,
            needs: Access::$needs,
            run: |request| Box::pin(async move {
                let path = request.target.path();
                let pairs = $path.split('/').skip(1).zip(path);
                let variables: Vec<&str> = pairs.filter(|it| it.0.starts_with('{')).map(|it| it.1).collect();
                let ($request, $variables) = (request, &variables[..]);
                $run
            }),
        }),*]
    };
}

static ROUTES: &[Route] = routes! {
    GET "/v1/openapi.json" None |_, _| Ok(json_response(OPENAPI));
    GET "/v1/topics" Look |request, _| topics::list(request).await;
    GET "/v1/topics/{topic}" Look |request, names| topics::describe(request, names[0]).await;
    POST "/v1/topics/{topic}/records" Full |request, names| produce::handle(request, names[0]).await;
    GET "/v1/topics/{topic}/records" Full |request, names| read::records(request, names[0]).await;
    GET "/v1/topics/{topic}/events" Full |request, names| read::events(request, names[0]).await;
    GET "/v1/groups/{group}/offsets" Look |request, names| groups::get(request, names[0]).await;
    PUT "/v1/groups/{group}/offsets" Full |request, names| groups::put(request, names[0]).await;
    POST "/v1/queues/{group}/topics/{topic}/receive" Full |request, names| queues::receive(request, names[0], names[1]).await;
    POST "/v1/queues/{group}/acknowledge" Full |request, names| queues::settle(request, names[0], Acknowledge::Accept).await;
    POST "/v1/queues/{group}/release" Full |request, names| queues::settle(request, names[0], Acknowledge::Release).await;
    POST "/v1/queues/{group}/reject" Full |request, names| queues::settle(request, names[0], Acknowledge::Reject).await;
    POST "/v1/queues/{group}/renew" Full |request, names| queues::settle(request, names[0], Acknowledge::Renew).await;

    GET "/iceberg/v1/config" Look |_, _| catalog::config();
    GET "/iceberg/v1/namespaces" Look |request, _| catalog::get(request, Wanted::Namespaces).await;
    GET "/iceberg/v1/namespaces/{namespace}" Look |request, names| catalog::get(request, Wanted::Namespace(names[0])).await;
    HEAD "/iceberg/v1/namespaces/{namespace}" Look |request, names| catalog::exists(request, Wanted::Namespace(names[0])).await;
    GET "/iceberg/v1/namespaces/{namespace}/tables" Look |request, names| catalog::get(request, Wanted::Tables(names[0])).await;
    GET "/iceberg/v1/namespaces/{namespace}/tables/{table}" Full |request, names| catalog::get(request, Wanted::Table(names[0], names[1])).await;
    HEAD "/iceberg/v1/namespaces/{namespace}/tables/{table}" Full |request, names| catalog::exists(request, Wanted::Table(names[0], names[1])).await;

    GET "/brokers" Look |request, _| rest_proxy::brokers(request).await;
    GET "/topics" Look |request, _| rest_proxy::topics(request).await;
    GET "/topics/{topic}" Look |request, names| rest_proxy::topic(request, names[0]).await;
    GET "/topics/{topic}/partitions" Look |request, names| rest_proxy::partitions(request, names[0], None).await;
    GET "/topics/{topic}/partitions/{partition}" Look |request, names| rest_proxy::partitions(request, names[0], Some(names[1])).await;
    GET "/topics/{topic}/partitions/{partition}/offsets" Look |request, names| rest_proxy::offsets(request, names[0], names[1]).await;
    POST "/topics/{topic}" Full |request, names| rest_proxy::produce(request, names[0], None).await;
    POST "/topics/{topic}/partitions/{partition}" Full |request, names| rest_proxy::produce(request, names[0], Some(names[1])).await;
};

/// Returns the route for a request, or the error response if there is none.
pub(crate) fn find(method: &str, path: &[&str]) -> Result<&'static Route, Box<Response>> {
    let has_path = |route: &&Route| {
        let pattern = route.path.split('/').skip(1);
        pattern.clone().count() == path.len()
            && pattern
                .zip(path)
                .all(|(part, given)| part.starts_with('{') || part == *given)
    };
    let routes = ROUTES.iter().filter(has_path);
    if let Some(route) = routes.clone().find(|it| it.method == method) {
        return Ok(route);
    }
    let allowed = routes.map(|it| it.method).collect::<Vec<_>>().join(", ");
    let why = match path {
        ["iceberg", ..] if !["GET", "HEAD"].contains(&method) => {
            return Err(catalog::read_only().into());
        }
        _ if !allowed.is_empty() => {
            let error = ApiError::new(405, format!("This path supports {allowed}."));
            return Err(([(header::ALLOW, allowed)], error).into_response().into());
        }
        ["consumers" | "v3", ..] => {
            "The gateway has neither the REST Proxy's consumer instances nor its v3 API. See /v1/openapi.json."
        }
        _ => "The gateway has no such path. See /v1/openapi.json.",
    };
    Err(ApiError::new(NOT_FOUND, why).into_response().into())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_openapi_file_describes_exactly_the_v1_routes() {
        let file: serde_json::Value = serde_json::from_str(OPENAPI).unwrap();
        let mut described = BTreeSet::new();
        for (path, methods) in file["paths"].as_object().unwrap() {
            described.extend(
                methods
                    .as_object()
                    .unwrap()
                    .keys()
                    .map(|it| (it.to_uppercase(), path.as_str())),
            );
        }
        let routes = ROUTES.iter().filter(|it| it.path.starts_with("/v1/"));
        assert_eq!(
            described,
            routes.map(|it| (it.method.to_owned(), it.path)).collect()
        );
    }
}
