//! Checks a request's host, origin and credentials, and reads its body.

use std::sync::Arc;

use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use ottla_http_server::auth::{AuthError, Authenticator, Authorization};
use ottla_http_server::body::BodyLimits;
use ottla_http_server::guard::{self, Access};
use ottla_http_server::shares::Shares;
use ottla_http_server::site::Site;
use ottla_http_server::target::Target;
use ottla_http_server::{Handler, Peer};
use ottla_net::BoxFuture;
use ottla_server::Context;

use crate::error::{ApiError, ApiResult, FORBIDDEN, UNAUTHORIZED, UNAVAILABLE};
use crate::pool::Pool;
use crate::request::{BUDGET_BYTES, Request};
use crate::routes;

/// The maximum size of a request body, after decompression.
const BODY_BYTES_MAX: usize = 16 << 20;

pub(crate) struct Dispatcher {
    context: Arc<Context>,
    site: Arc<Site>,
    authenticator: Authenticator,
    limits: Arc<BodyLimits>,
    requests: Arc<Shares>,
    body_bytes: Arc<Shares>,
    table_namespace: Arc<str>,
    pub(crate) pool: Arc<Pool>,
}

impl Handler for Dispatcher {
    fn handle(
        self: Arc<Self>,
        peer: Peer,
        request: axum::extract::Request,
    ) -> BoxFuture<'static, Response> {
        Box::pin(async move {
            let is_listed = |origin: &&HeaderValue| {
                self.site
                    .config
                    .gateway
                    .origins
                    .iter()
                    .any(|it| it == *origin)
            };
            let origin = request
                .headers()
                .get(header::ORIGIN)
                .filter(is_listed)
                .cloned();
            let mut response = self
                .dispatch(peer, request, origin.is_some())
                .await
                .into_response();
            let headers = response.headers_mut();
            headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
            headers.insert(
                header::X_CONTENT_TYPE_OPTIONS,
                HeaderValue::from_static("nosniff"),
            );
            if let Some(origin) = origin {
                headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
                headers.insert(
                    header::ACCESS_CONTROL_ALLOW_CREDENTIALS,
                    HeaderValue::from_static("true"),
                );
                headers.insert(header::VARY, HeaderValue::from_static("origin"));
            }
            response
        })
    }
}

impl Dispatcher {
    pub(crate) fn new(context: &Arc<Context>, site: Site) -> Self {
        let site = Arc::new(site);
        Self {
            context: Arc::clone(context),
            pool: Pool::new(Arc::clone(&site)),
            table_namespace: site.config.tables.namespace.as_str().into(),
            site,
            authenticator: Authenticator::new("gateway"),
            limits: BodyLimits::new(BODY_BYTES_MAX, BUDGET_BYTES).into(),
            requests: Shares::of(crate::pool::clients_max()),
            body_bytes: Shares::of(BUDGET_BYTES),
        }
    }

    async fn dispatch(
        &self,
        peer: Peer,
        request: axum::extract::Request,
        is_listed_origin: bool,
    ) -> ApiResult<Response> {
        let (head, body) = request.into_parts();
        let is_direct = guard::check_host(&self.site, &head.headers)
            .map_err(|why| ApiError::new(FORBIDDEN, why))?;
        if !is_listed_origin && !guard::is_same_origin(&head.headers) {
            let why = "The gateway does not accept requests from other web sites. To allow one, add it to gateway.origins.";
            return Err(ApiError::new(FORBIDDEN, why));
        }
        if is_listed_origin && head.method == Method::OPTIONS {
            return Ok(preflight(&head.headers));
        }

        let target = head
            .uri
            .path_and_query()
            .and_then(|it| Target::parse(it.as_str()));
        let target = target.ok_or_else(|| ApiError::bad_request("The path is not UTF-8."))?;
        let route = match routes::find(head.method.as_str(), &target.path()) {
            Ok(route) => route,
            Err(response) => return Ok(*response),
        };
        let caller = self.authenticate(&peer, &head.headers).await?;
        if caller.is_none() && guard::anonymous_access(&self.site, is_direct) < route.needs {
            let why = match self.site.closed {
                Some(_) => "This request needs the credentials of a Kafka user.",
                None => {
                    "This request needs the credentials of a Kafka user, but the broker has no SASL listener. \
                     Add one, or connect to a loopback address without a proxy and without admin.token."
                }
            };
            return Err(ApiError::new(UNAUTHORIZED, why));
        }

        let body = if route.needs == Access::Full {
            body
        } else {
            axum::body::Body::empty()
        };
        let namespace = caller.as_ref().map_or("", |it| &it.namespace);
        let shares = self
            .requests
            .take(namespace, 1)
            .zip(self.body_bytes.take_for(namespace, &body, BODY_BYTES_MAX));
        let _shares = shares.ok_or_else(|| {
            ApiError::new(
                UNAVAILABLE,
                "The tenant has too many requests in progress. Try again.",
            )
        })?;
        let (body, _reservation) = self.limits.read(&head.headers, body).await?;
        let request = Request {
            pool: Arc::clone(&self.pool),
            limits: Arc::clone(&self.limits),
            context: Arc::clone(&self.context),
            table_namespace: Arc::clone(&self.table_namespace),
            caller,
            target,
            headers: head.headers,
            body,
            stopping: peer.stopping,
        };
        (route.run)(&request).await
    }

    /// Verifies the credentials here, because the Kafka listener would limit failed attempts by the
    /// gateway's address instead of the caller's.
    async fn authenticate(
        &self,
        peer: &Peer,
        headers: &HeaderMap,
    ) -> ApiResult<Option<Authorization>> {
        let unauthorized = |why| ApiError::new(UNAUTHORIZED, why);
        if self.site.closed.is_none() {
            return Ok(None);
        }
        let mut credentials = Authorization::of(headers).map_err(unauthorized)?;
        if let Some(credentials) = &mut credentials {
            let principal = self
                .authenticator
                .verify(&self.context, peer.address, credentials)
                .await
                .map_err(|error| match error {
                    AuthError::Rejected => ApiError::new(UNAUTHORIZED, error.to_string()),
                    AuthError::Busy | AuthError::Unchecked => {
                        ApiError::new(UNAVAILABLE, error.to_string())
                    }
                })?;
            credentials.namespace = principal.namespace().to_owned();
        }
        Ok(credentials)
    }
}

fn preflight(request: &HeaderMap) -> Response {
    let fixed = [
        (header::ACCESS_CONTROL_ALLOW_METHODS, "GET, POST, PUT"),
        (header::ACCESS_CONTROL_MAX_AGE, "600"),
    ];
    let mut response = (StatusCode::NO_CONTENT, fixed).into_response();
    let wanted = request.get(header::ACCESS_CONTROL_REQUEST_HEADERS).cloned();
    response
        .headers_mut()
        .extend(wanted.map(|it| (header::ACCESS_CONTROL_ALLOW_HEADERS, it)));
    response
}
