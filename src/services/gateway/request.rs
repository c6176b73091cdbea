//! An authenticated request, as the handlers see it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use ottla_client::{Client, Connection};
use ottla_http_server::auth::Authorization;
use ottla_http_server::body::{BodyLimits, Reservation};
use ottla_http_server::target::{PARAMETERS_MAX, Target};
use ottla_record_input::json::syntax_error;
use ottla_record_input::notes::Notes;
use ottla_server::Context;
use ottla_state::metadata::names::check_name;
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::watch;

use crate::error::{ApiError, ApiResult};
use crate::pool::{Lease, Pool, Pooled};

/// The memory for all request bodies and responses that are in use.
pub(crate) const BUDGET_BYTES: usize = 256 << 20;
/// The maximum value of the `wait_ms` parameter.
const WAIT_MS_MAX: i64 = 60_000;
/// The maximum length of a group id.
const GROUP_BYTES_MAX: usize = 249;

pub(crate) struct Request {
    pub(crate) pool: Arc<Pool>,
    pub(crate) limits: Arc<BodyLimits>,
    pub(crate) context: Arc<Context>,
    pub(crate) table_namespace: Arc<str>,
    pub(crate) caller: Option<Authorization>,
    pub(crate) target: Target,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    /// Becomes true when the broker stops.
    pub(crate) stopping: watch::Receiver<bool>,
}

/// A client for requests that need no state of their own.
pub(crate) struct Session {
    pub(crate) client: Client,
    /// Idle connections by broker id, for fetches and acknowledgements, which run concurrently.
    pub(crate) fetchers: BTreeMap<i32, Connection>,
}

impl Pooled for Session {}

/// The memory of records or of a response that is being built. Compression and schemas make them
/// far larger than their input, so they are counted before their request lets others run.
pub(crate) struct BodyMemory {
    limits: Arc<BodyLimits>,
    reservation: Reservation,
    /// The size that was last asked for, even if it was refused.
    pub(crate) wanted_bytes: usize,
}

impl BodyMemory {
    pub(crate) fn new(limits: &Arc<BodyLimits>) -> Self {
        Self {
            limits: Arc::clone(limits),
            reservation: Reservation::default(),
            wanted_bytes: 0,
        }
    }

    pub(crate) fn grow_to(&mut self, bytes: usize) -> ApiResult<()> {
        self.wanted_bytes = bytes;
        Ok(self.limits.reserve(&mut self.reservation, bytes)?)
    }

    /// Returns a body that holds this memory until it has been sent.
    pub(crate) fn attach(self, mut body: String) -> Bytes {
        body.shrink_to_fit();
        self.reservation.attach(body.into())
    }
}

/// Counts a response against the memory budget until it has been sent.
pub(crate) fn reserved(limits: &BodyLimits, body: String) -> ApiResult<Bytes> {
    let mut reservation = Reservation::default();
    limits.reserve(&mut reservation, body.len())?;
    Ok(reservation.attach(body.into()))
}

pub(crate) fn json_response(body: impl Into<Bytes>) -> Response {
    ([(header::CONTENT_TYPE, "application/json")], body.into()).into_response()
}

pub(crate) fn reply(value: &Value) -> ApiResult<Response> {
    Ok(json_response(value.to_string()))
}

/// Adds `warnings` to a response only if there are any, because some clients reject unknown fields.
pub(crate) fn with_warnings(mut response: Value, warnings: Vec<String>) -> Value {
    if !warnings.is_empty() {
        response["warnings"] = warnings.into();
    }
    response
}

pub(crate) fn parse_body<'a, T: Deserialize<'a>>(body: &'a [u8], code: u32) -> ApiResult<T> {
    serde_json::from_slice(body).map_err(|error| {
        let why = syntax_error(body, &error);
        ApiError::new(code, format!("The request body is not valid: {why}."))
    })
}

pub(crate) fn check_topic(name: &str) -> ApiResult<&str> {
    check_name(name).map_err(|why| ApiError::bad_request(why.to_string()))?;
    Ok(name)
}

pub(crate) fn check_group(name: &str) -> ApiResult<&str> {
    match name.len() <= GROUP_BYTES_MAX {
        true => Ok(name),
        false => Err(ApiError::bad_request(format!(
            "A group id may have at most {GROUP_BYTES_MAX} bytes."
        ))),
    }
}

impl Request {
    pub(crate) async fn session(&self) -> ApiResult<Lease<Session>> {
        let open = |client| async {
            Ok(Session {
                client,
                fetchers: BTreeMap::new(),
            })
        };
        self.pool.lease(self.caller.as_ref(), "", open).await
    }

    /// Rejects unknown query parameters, because a misspelled one would be ignored silently.
    pub(crate) fn accept_parameters(&self, known: &[&str]) -> ApiResult<()> {
        if self.target.is_truncated {
            return Err(ApiError::bad_request(format!(
                "A request may have {PARAMETERS_MAX} parameters. Send longer lists in the body."
            )));
        }
        let Some(name) = self.target.names().find(|it| !known.contains(it)) else {
            return Ok(());
        };
        let known = if known.is_empty() {
            "none".to_owned()
        } else {
            known.join(", ")
        };
        Err(ApiError::bad_request(format!(
            "Unknown parameter {name:?}. This request accepts: {known}."
        )))
    }

    /// Warns about each parameter that is repeated with another value, unless it is one of `lists`.
    pub(crate) fn note_repeated_parameters(&self, lists: &[&str]) -> Notes {
        let mut notes = Notes::default();
        for name in BTreeSet::from_iter(self.target.names().filter(|it| !lists.contains(it))) {
            let first = self.target.get(name);
            if self.target.all(name).any(|it| Some(it) != first) {
                notes.add(&format!(
                    "the parameter {name} is repeated, and only its first value is used"
                ));
            }
        }
        notes
    }

    pub(crate) fn number<T: TryFrom<i64>>(
        &self,
        name: &str,
        range: RangeInclusive<i64>,
    ) -> ApiResult<Option<T>> {
        let parse = |text: &str| {
            let number = text
                .parse()
                .ok()
                .filter(|it| range.contains(it))
                .and_then(|it| T::try_from(it).ok());
            let (least, most) = (range.start(), range.end());
            number.ok_or_else(|| {
                ApiError::bad_request(format!(
                    "The parameter {name} must be an integer from {least} to {most}."
                ))
            })
        };
        self.target.get(name).map(parse).transpose()
    }

    pub(crate) fn flag(&self, name: &str) -> ApiResult<bool> {
        match self
            .target
            .get(name)
            .map(str::to_ascii_lowercase)
            .as_deref()
        {
            None | Some("false") => Ok(false),
            Some("true" | "") => Ok(true),
            Some(_) => Err(ApiError::bad_request(format!(
                "The parameter {name} must be true or false."
            ))),
        }
    }

    pub(crate) fn partition(&self) -> ApiResult<Option<i32>> {
        self.number("partition", 0..=i32::MAX.into())
    }

    /// Returns how long the request may wait for records.
    pub(crate) fn wait(&self) -> ApiResult<Duration> {
        Ok(Duration::from_millis(
            self.number("wait_ms", 0..=WAIT_MS_MAX)?.unwrap_or(0),
        ))
    }

    pub(crate) fn json<'a, T: Deserialize<'a>>(&'a self, code: u32) -> ApiResult<T> {
        parse_body(&self.body, code)
    }
}
