//! The collector that metrics are pushed to (`admin.otlp`), and the secret that it asks for.

use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use hyper::header::{self, HeaderValue};

use super::http::{self, Endpoint, Route};
use super::reloaded::{self, Reloaded};
use crate::config::Config;

/// The timeout that OTLP's exporters have by default.
const PATIENCE: Duration = Duration::from_secs(10);
/// Where a collector takes metrics, unless the URL has a path.
const USUAL_PATH: &str = "/v1/metrics";
const NO_HEADER: &str = "admin.otlp_authorization: the secret must be one line, like \"Bearer TOKEN\"";

/// Takes metrics by OTLP over HTTP.
pub struct Collector {
    endpoint: Endpoint,
    /// `None` inside for a secret that no header can hold.
    authorization: Option<Reloaded<Option<HeaderValue>>>,
}

impl Collector {
    /// Blocks.
    pub(super) fn open(config: &Config) -> Result<Option<Self>, String> {
        let Some(url) = &config.admin.otlp else { return Ok(None) };
        let endpoint = Endpoint::open("admin.otlp", &with_path(url), None, Route::Direct)?;
        let read = |place| reloaded::secret("admin.otlp_authorization", place, |text| text.parse().ok());
        let authorization = config.admin.otlp_authorization.as_ref().map(read).transpose()?;
        if authorization.as_ref().is_some_and(|secret| secret.get().is_none()) {
            return Err(NO_HEADER.to_owned());
        }
        Ok(Some(Self { endpoint, authorization }))
    }

    /// Its host, for the log.
    #[must_use]
    pub fn host(&self) -> &str {
        self.endpoint.host()
    }

    /// Sends one request in protobuf, and returns the answer.
    ///
    /// # Errors
    /// Why there is no answer that tells of success, within ten seconds. The text holds no secret.
    pub async fn push(&self, request: Bytes) -> Result<Bytes, String> {
        let mut head =
            self.endpoint.request(Method::POST, PATIENCE).header(header::CONTENT_TYPE, "application/x-protobuf");
        if let Some(secret) = &self.authorization {
            head = head.header(header::AUTHORIZATION, Option::clone(&secret.get()).ok_or(NO_HEADER)?);
        }
        http::send(head.body(request)).await.map_err(|error| error.to_string())
    }

    pub(super) const fn has_secret(&self) -> bool {
        self.authorization.is_some()
    }

    /// Reads the secret's file again. Returns whether it is in use. Blocks.
    pub(super) fn reload(&self) -> bool {
        self.authorization.as_ref().is_none_or(Reloaded::reload)
    }
}

/// The URL, with the usual path if it ends with its host.
fn with_path(url: &str) -> String {
    let bare = url.trim_end_matches('/');
    let has_path = bare.split_once("://").is_some_and(|(_, place)| place.contains(['/', '?', '#']));
    if has_path { url.to_owned() } else { format!("{bare}{USUAL_PATH}") }
}
