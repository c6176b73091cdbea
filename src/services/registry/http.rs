//! Serves the registry over HTTP: guards, authentication and media types.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::Response;
use bytes::Bytes;
use ottla_http_server::auth::{AuthError, Authenticator, Authorization, CHALLENGE};
use ottla_http_server::body::{BodyLimits, media_type};
use ottla_http_server::shares::Shares;
use ottla_http_server::site::Site;
use ottla_http_server::{Handler, Peer, guard};
use ottla_net::BoxFuture;
use ottla_security::Principal;
use ottla_server::Context;
use ottla_server::schemas::RegistryRequest;

use crate::error::{ApiError, ApiResult, FORBIDDEN, UNAVAILABLE};
use crate::request::split_target;
use crate::service::BODY_BYTES_MAX;
use crate::warnings::Warnings;
use crate::wire::to_json;

/// The media types of responses. The first is the default.
const MEDIA_TYPES: [&str; 3] = [
    "application/vnd.schemaregistry.v1+json",
    "application/vnd.schemaregistry+json",
    "application/json",
];
/// The memory for all request bodies and responses that are in use.
const BUDGET_BYTES: usize = 256 << 20;
const LISTENER: &str = "registry";
const UNAUTHORIZED: u32 = 40101;

pub(crate) struct RegistryPort {
    context: Arc<Context>,
    site: Site,
    authenticator: Authenticator,
    limits: BodyLimits,
    shares: Arc<Shares>,
}

impl Handler for RegistryPort {
    fn handle(self: Arc<Self>, peer: Peer, request: Request) -> BoxFuture<'static, Response> {
        Box::pin(async move {
            let accepted = response_type(request.headers());
            let outcome = match accepted {
                Some(_) => self.forward(&peer, request).await,
                None => Err(ApiError::new(
                    406,
                    format!("The Accept header must allow {}.", MEDIA_TYPES.join(" or ")),
                )),
            };
            let (status, body, warnings) = outcome.unwrap_or_else(|error| {
                (error.status(), to_json(&error).into(), Warnings::default())
            });
            let mut response = Response::new(Body::from(body));
            *response.status_mut() =
                StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
            let headers = response.headers_mut();
            headers.insert(
                header::CONTENT_TYPE,
                HeaderValue::from_static(accepted.unwrap_or(MEDIA_TYPES[0])),
            );
            headers.insert(
                header::X_CONTENT_TYPE_OPTIONS,
                HeaderValue::from_static("nosniff"),
            );
            for warning in warnings.0 {
                if let Ok(value) = HeaderValue::try_from(format!("299 - {}", to_json(&warning))) {
                    headers.append(header::WARNING, value);
                }
            }
            if status == 401 {
                headers.insert(
                    header::WWW_AUTHENTICATE,
                    HeaderValue::from_static(CHALLENGE),
                );
            }
            response
        })
    }
}

fn response_type(headers: &HeaderMap) -> Option<&'static str> {
    let accept = headers
        .get(header::ACCEPT)
        .and_then(|it| it.to_str().ok())
        .unwrap_or("*/*");
    let ranges = || {
        accept
            .split(',')
            .map(|it| it.split(';').next().unwrap_or_default().trim())
    };
    let named = MEDIA_TYPES
        .into_iter()
        .find(|known| ranges().any(|it| it.eq_ignore_ascii_case(known)));
    named.or_else(|| {
        ranges()
            .any(|it| matches!(it, "" | "*" | "*/*" | "application/*"))
            .then_some(MEDIA_TYPES[0])
    })
}

impl RegistryPort {
    pub(crate) fn new(context: Arc<Context>, site: Site) -> Self {
        Self {
            context,
            site,
            authenticator: Authenticator::new(LISTENER),
            limits: BodyLimits::new(BODY_BYTES_MAX, BUDGET_BYTES),
            shares: Shares::of(BUDGET_BYTES),
        }
    }

    async fn forward(&self, peer: &Peer, request: Request) -> ApiResult<(u16, Bytes, Warnings)> {
        let (head, body) = request.into_parts();
        let is_direct = guard::check_host(&self.site, &head.headers)
            .map_err(|why| ApiError::new(FORBIDDEN, why))?;
        if !guard::is_same_origin(&head.headers) {
            return Err(ApiError::new(
                FORBIDDEN,
                "The schema registry does not accept requests from other web sites.",
            ));
        }
        let principal = self.authenticate(peer, &head.headers, is_direct).await?;

        let share = self
            .shares
            .take_for(principal.namespace(), &body, BODY_BYTES_MAX);
        let _share = share.ok_or_else(|| {
            ApiError::new(
                UNAVAILABLE,
                "The tenant has too many requests in progress. Try again.",
            )
        })?;
        let (body, mut reservation) = self
            .limits
            .read(&head.headers, body)
            .await
            .map_err(|it| ApiError::new(it.status.into(), it.message))?;
        let given = media_type(&head.headers);
        if !body.is_empty()
            && !MEDIA_TYPES.contains(&given.as_str())
            && !matches!(&*given, "" | "application/octet-stream")
        {
            return Err(ApiError::new(
                415,
                format!("The Content-Type must be {}.", MEDIA_TYPES.join(" or ")),
            ));
        }
        let request = RegistryRequest {
            principal,
            address: peer.address,
            listener: LISTENER.to_owned(),
            method: if head.method == Method::HEAD {
                Method::GET
            } else {
                head.method
            }
            .to_string(),
            target: head
                .uri
                .path_and_query()
                .map(ToString::to_string)
                .unwrap_or_default(),
            body,
        };
        // The response to a deletion can be a number or an array, which has no place for warnings.
        let warnings = match request.method.as_str() {
            method @ "DELETE" => Warnings::of(
                method,
                &split_target(&request.target)?.1,
                &request.body,
                &[],
            ),
            _ => Warnings::default(),
        };
        let api =
            self.context.schemas.api.get().ok_or_else(|| {
                ApiError::new(UNAVAILABLE, "The schema registry has not started.")
            })?;
        let (status, body) = api.handle(request).await;
        self.limits
            .reserve(&mut reservation, body.len())
            .map_err(|it| ApiError::new(it.status.into(), it.message))?;
        Ok((status, reservation.attach(body), warnings))
    }

    /// Identifies the client in a way that one of the Kafka listeners would also accept.
    async fn authenticate(
        &self,
        peer: &Peer,
        headers: &HeaderMap,
        is_direct: bool,
    ) -> ApiResult<Principal> {
        let (site, unauthorized) = (&self.site, |why| ApiError::new(UNAUTHORIZED, why));
        let has_sasl = || {
            self.context
                .listeners
                .iter()
                .any(|it| it.config.protocol.has_sasl())
        };
        if (site.closed.is_some() || peer.has_certificate && has_sasl())
            && let Some(credentials) = Authorization::of(headers).map_err(unauthorized)?
        {
            return self
                .authenticator
                .verify(&self.context, peer.address, &credentials)
                .await
                .map_err(|error| match error {
                    AuthError::Rejected => ApiError::new(UNAUTHORIZED, error.to_string()),
                    AuthError::Busy | AuthError::Unchecked => {
                        ApiError::new(UNAVAILABLE, error.to_string())
                    }
                });
        }
        if let Some(principal) = &peer.principal {
            return self
                .context
                .select_tenant(principal.clone())
                .map_err(unauthorized);
        }
        match &site.open {
            Some(open) if is_direct || open.is_public || site.config.security.open => {
                Ok(self.context.security.anonymous())
            }
            Some(_) if !site.knows_users => Err(unauthorized(
                "The broker accepts unauthenticated clients only from its own host. Add a SASL listener, or set security.open = true.",
            )),
            _ => Err(unauthorized(
                "The schema registry needs the credentials of a Kafka user.",
            )),
        }
    }
}
