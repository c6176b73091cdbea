//! A client for the schema registry's REST API.

use crate::AdminError;
use bytes::Bytes;
use ottla_client::{Client, ClientError};
use ottla_net::BoxFuture;
use ottla_notation::value::shown;
use ottla_protocol::messages::OttlaSchemaRegistryRequest;
use ottla_schema_budget::Shortage;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// The error code for a broker that has no registry.
const UNSUPPORTED: u32 = 501;

/// The reason why a registry request failed.
#[derive(Debug, thiserror::Error)]
pub enum RegistryError {
    /// The registry responded with an error.
    #[error("{}", shown(.message))]
    Api {
        /// The HTTP status.
        status: u16,
        /// The registry's error code, such as 40401.
        code: u32,
        /// The registry's message.
        message: String,
    },
    /// There was no usable response.
    #[error(transparent)]
    Failed(#[from] AdminError),
}

impl RegistryError {
    /// Creates an error with the status that the first three digits of `code` give.
    pub fn new(code: u32, message: impl Into<String>) -> Self {
        let status = if code < 1000 { code } else { code / 100 };
        Self::Api {
            status: status.try_into().unwrap_or(500),
            code,
            message: message.into(),
        }
    }

    /// Returns whether the same request may succeed later.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Api { status, .. } => matches!(status, 408 | 429 | 500 | 502..=504),
            Self::Failed(failure) => {
                matches!(failure, AdminError::Client(error) if error.is_retriable())
            }
        }
    }
}

impl From<Shortage> for RegistryError {
    fn from(shortage: Shortage) -> Self {
        let status = if shortage.is_retriable() { 503 } else { 413 };
        Self::new(status, format!("Cannot use the schema: {shortage}."))
    }
}

/// A connection to a schema registry.
pub trait Registry: Send {
    /// Sends a request, and returns the HTTP status and body. `target` is a percent-encoded path
    /// and query.
    fn send<'a>(
        &'a mut self,
        method: &'a str,
        target: &'a str,
        body: Bytes,
    ) -> BoxFuture<'a, Result<(u16, Bytes), RegistryError>>;
}

/// Reaches Ottla's registry through the client's Kafka connection.
impl Registry for Client {
    fn send<'a>(
        &'a mut self,
        method: &'a str,
        target: &'a str,
        body: Bytes,
    ) -> BoxFuture<'a, Result<(u16, Bytes), RegistryError>> {
        Box::pin(async move {
            let request = OttlaSchemaRegistryRequest {
                method: method.into(),
                target: target.into(),
                body,
            };
            match self.call_any(&request).await {
                Ok(response) => Ok((response.status.cast_unsigned(), response.body)),
                Err(ClientError::Version { broker, .. }) => Err(RegistryError::new(
                    UNSUPPORTED,
                    format!("Broker {broker} has no schema registry."),
                )),
                Err(error) => Err(AdminError::from(error).into()),
            }
        })
    }
}

/// Percent-encodes a subject for a path or a query.
#[must_use]
pub fn escape(subject: &str) -> String {
    utf8_percent_encode(subject, NON_ALPHANUMERIC).to_string()
}

/// Sends a request with an optional JSON body, and parses the response.
///
/// # Errors
/// Fails if there is no response, or if it is an error or malformed.
pub async fn call<T: DeserializeOwned>(
    registry: &mut dyn Registry,
    method: &str,
    target: &str,
    body: Option<&Value>,
) -> Result<T, RegistryError> {
    #[derive(Deserialize)]
    struct ErrorBody {
        error_code: u32,
        message: String,
    }
    let body = body.map(Value::to_string).unwrap_or_default();
    let (status, body) = registry.send(method, target, body.into()).await?;
    if status != 200 {
        return Err(match serde_json::from_slice::<ErrorBody>(&body) {
            Ok(error) => RegistryError::Api {
                status,
                code: error.error_code,
                message: error.message,
            },
            Err(_) => RegistryError::new(
                status.into(),
                format!("The schema registry returned status {status}."),
            ),
        });
    }
    serde_json::from_slice(&body).map_err(|error| {
        let what = format!("the schema registry's response to {method} {target}");
        AdminError::Data {
            what,
            problem: error.to_string(),
        }
        .into()
    })
}

/// A reference to a version of another subject.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, serde::Serialize)]
pub struct Reference {
    /// The name by which the schema refers to it.
    pub name: String,
    /// The subject.
    pub subject: String,
    /// The version.
    pub version: i32,
}

/// A schema as the registry returns it. A lookup by id has no subject, version or id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, serde::Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RegisteredSchema {
    /// The subject.
    pub subject: String,
    /// The version.
    pub version: i32,
    /// The id.
    pub id: i32,
    /// The GUID, if the registry has GUIDs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub guid: Option<String>,
    /// The schema type, which is absent for Avro in some registries.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schema_type: Option<String>,
    /// The references.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub references: Option<Vec<Reference>>,
    /// The metadata.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Value>,
    /// The rule set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule_set: Option<Value>,
    /// The text.
    pub schema: String,
    /// The time of the registration, in milliseconds since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ts: Option<i64>,
    /// Whether the version is soft-deleted.
    pub deleted: bool,
}

impl RegisteredSchema {
    /// Returns `AVRO`, `PROTOBUF` or `JSON`.
    #[must_use]
    pub fn schema_type(&self) -> &str {
        self.schema_type.as_deref().unwrap_or("AVRO")
    }
}

/// Returns one version of a subject. `version` is a number or `latest`.
///
/// # Errors
/// Fails if the version does not exist or the request fails.
pub async fn version(
    registry: &mut dyn Registry,
    subject: &str,
    version: &str,
    with_deleted: bool,
) -> Result<RegisteredSchema, RegistryError> {
    let target = format!(
        "/subjects/{}/versions/{}?deleted={with_deleted}",
        escape(subject),
        escape(version)
    );
    call(registry, "GET", &target, None).await
}

/// Returns the path of a scope's `config` or `mode`. The default context's scope is empty.
pub fn settings_path(kind: &str, scope: &str) -> String {
    match scope {
        "" => format!("/{kind}"),
        _ => format!("/{kind}/{}", escape(scope)),
    }
}

/// Turns a response with status 404 into `None`.
pub fn if_found<T>(outcome: Result<T, RegistryError>) -> Result<Option<T>, RegistryError> {
    match outcome {
        Err(RegistryError::Api { status: 404, .. }) => Ok(None),
        other => other.map(Some),
    }
}
