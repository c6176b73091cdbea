//! The client for the OTLP collector that metrics are pushed to (`admin.otlp`), including its
//! authorization secret.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use hyper::header::{self, HeaderValue};
use ottla_config::reloaded::Reloaded;
use ottla_config::{Config, reloaded};
use rustls::ClientConfig;

use crate::client;
use crate::client::{Endpoint, RoutingPolicy};

/// The request timeout, which matches the default of OTLP exporters.
const PUSH_TIMEOUT: Duration = Duration::from_secs(10);
/// The default OTLP metrics path, used if the URL has no path.
const DEFAULT_PATH: &str = "/v1/metrics";
const INVALID_HEADER_MESSAGE: &str =
    "admin.otlp_authorization: the secret must be one line, like \"Bearer TOKEN\"";

/// A client that pushes metrics to a collector using OTLP over HTTP.
pub struct Collector {
    endpoint: Endpoint,
    /// The `Authorization` header, if configured. The inner value is `None` if the secret is not a
    /// valid header value.
    authorization: Option<Reloaded<Option<HeaderValue>>>,
}

impl Collector {
    /// Creates the client if `admin.otlp` is set. Performs blocking I/O.
    pub fn open(
        config: &Config,
        tls: impl FnOnce() -> Result<Arc<ClientConfig>, String>,
    ) -> Result<Option<Self>, String> {
        let Some(url) = &config.admin.otlp else {
            return Ok(None);
        };
        let tls = tls().map_err(|why| format!("admin.otlp: {why}"))?;
        let endpoint = Endpoint::open("admin.otlp", &with_path(url), tls, RoutingPolicy::Direct)?;
        // Unlike `parse`, this accepts text that is not ASCII.
        let header = |text: &str| HeaderValue::from_bytes(text.as_bytes()).ok();
        let read = |place| reloaded::secret("admin.otlp_authorization", place, header);
        let authorization = config
            .admin
            .otlp_authorization
            .as_ref()
            .map(read)
            .transpose()?;
        if authorization
            .as_ref()
            .is_some_and(|secret| secret.get().is_none())
        {
            return Err(INVALID_HEADER_MESSAGE.to_owned());
        }
        Ok(Some(Self {
            endpoint,
            authorization,
        }))
    }

    /// Returns the collector's host, for logging.
    #[must_use]
    pub fn host(&self) -> &str {
        self.endpoint.host()
    }

    /// Sends one protobuf-encoded request and returns the response body.
    ///
    /// # Errors
    /// Fails if there is no successful response within ten seconds. The error message never
    /// contains a secret.
    pub async fn push(&self, request: Bytes) -> Result<Bytes, String> {
        let mut head = self
            .endpoint
            .request(Method::POST, PUSH_TIMEOUT)
            .header(header::CONTENT_TYPE, "application/x-protobuf");
        if let Some(secret) = &self.authorization {
            head = head.header(
                header::AUTHORIZATION,
                Option::clone(&secret.get()).ok_or(INVALID_HEADER_MESSAGE)?,
            );
        }
        client::send(head.body(request))
            .await
            .map_err(|error| error.to_string())
    }

    /// Returns whether a secret is configured for the `Authorization` header.
    pub const fn has_secret(&self) -> bool {
        self.authorization.is_some()
    }

    /// Reloads the secret from its file. Returns `false` if the file cannot be used. Performs
    /// blocking I/O.
    pub fn reload(&self) -> bool {
        self.authorization.as_ref().is_none_or(Reloaded::reload)
    }
}

/// Appends the default metrics path to `url` if the URL has no path.
fn with_path(url: &str) -> String {
    let bare = url.trim_end_matches('/');
    let has_path = bare
        .split_once("://")
        .is_some_and(|(_, place)| place.contains(['/', '?', '#']));
    if has_path {
        url.to_owned()
    } else {
        format!("{bare}{DEFAULT_PATH}")
    }
}
