//! Encodes the keys and values of `ottla produce` with schemas.

use std::time::Duration;

use bytes::Bytes;
use ottla_admin::registry::Registry;
use ottla_admin::registry_command::Retrying;
use ottla_admin::serdes::{Encoder, SchemaCache, SchemaChoice};
use ottla_client::Client;
use ottla_command::connect::Failure;
use ottla_command::value::{self, shown};
use ottla_schema::Input;
use ottla_schema::framing::{KEY_HEADER, VALUE_HEADER};
use ottla_schema::json::Json;
use reqwest::Url;

use super::shape::InputFormat;
use crate::http_registry::{self, RegistryLogin};
use crate::record_json::ParsedRecord;
use crate::schema::{subject, version};

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Schemas")]
pub(super) struct SchemaArgs {
    /// Encode each value with this subject's schema. Lines and JSON values must be JSON that
    /// matches it, and CSV cells are converted to the types of their fields.
    #[arg(long, value_name = "SUBJECT", value_parser = subject, conflicts_with = "dry_run")]
    schema: Option<String>,
    /// The version of --schema (default: the latest).
    #[arg(long, value_name = "VERSION", value_parser = version, requires = "schema")]
    schema_version: Option<String>,
    /// The Protobuf message of --schema (default: the first).
    #[arg(long, value_name = "NAME", value_parser = value::name, requires = "schema")]
    message: Option<String>,
    /// Encode each key with this subject's schema. A key is JSON, or a string without quotes. With
    /// --key-field, the schema may also be a record with that one field.
    #[arg(long, value_name = "SUBJECT", value_parser = subject, conflicts_with = "dry_run")]
    key_schema: Option<String>,
    /// The version of --key-schema (default: the latest).
    #[arg(long, value_name = "VERSION", value_parser = version, requires = "key_schema")]
    key_schema_version: Option<String>,
    /// The Protobuf message of --key-schema (default: the first).
    #[arg(long, value_name = "NAME", value_parser = value::name, requires = "key_schema")]
    key_message: Option<String>,
    /// Take the schemas from the registry at this URL instead of the cluster's.
    #[arg(long = "schema-registry", value_name = "URL", value_parser = http_registry::url)]
    registry_url: Option<Url>,
    #[command(flatten)]
    registry_login: RegistryLogin,
}

/// The schemas that keys and values are encoded with. Without one, that part stays as it is.
#[derive(Clone, Default)]
pub(super) struct Encoders {
    key: Option<Encoder>,
    value: Option<Encoder>,
    key_field: Option<String>,
    is_csv: bool,
}

impl SchemaArgs {
    /// Fetches the schemas, and hands the client back.
    pub(super) async fn encoders(
        &self,
        client: Client,
        shape: &InputFormat,
        timeout: Duration,
    ) -> Result<(Client, Encoders), Failure> {
        if self.registry_url.is_some() && self.schema.is_none() && self.key_schema.is_none() {
            return Err(Failure::Usage(
                "--schema-registry needs --schema or --key-schema".to_owned(),
            ));
        }
        let mut own = Retrying {
            inner: client,
            timeout,
        };
        let open = |url| self.registry_login.open(url, timeout);
        let mut other = self.registry_url.as_ref().map(open).transpose()?;
        let registry: &mut dyn Registry = match &mut other {
            Some(other) => other,
            None => &mut own,
        };

        let mut encoders = Encoders {
            key_field: shape.key_field.clone(),
            is_csv: shape.csv,
            ..Encoders::default()
        };
        let parts = [
            (
                &mut encoders.key,
                &self.key_schema,
                &self.key_schema_version,
                &self.key_message,
            ),
            (
                &mut encoders.value,
                &self.schema,
                &self.schema_version,
                &self.message,
            ),
        ];
        for (encoder, subject, version, message) in parts {
            let Some(subject) = subject else { continue };
            let choice = SchemaChoice::Version(subject, version.as_deref().unwrap_or("latest"));
            *encoder = Some(
                SchemaCache::default()
                    .encoder(registry, choice, message.as_deref())
                    .await?,
            );
        }
        Ok((own.inner, encoders))
    }
}

fn text_of(bytes: &[u8]) -> Result<&str, String> {
    str::from_utf8(bytes).map_err(|_| "it is not UTF-8".to_owned())
}

impl Encoders {
    pub(super) fn encodes_values(&self) -> bool {
        self.value.is_some()
    }

    /// Encodes a record's key and value. Nulls stay null. The caller adds the line to the error.
    pub(super) fn encode(&self, mut record: ParsedRecord) -> Result<ParsedRecord, String> {
        if let Some(key) = record.key.take() {
            record.key = Some(self.encode_key(key)?);
        }
        if let (Some(encoder), Some(value)) = (&self.value, &record.value) {
            let input = if self.is_csv {
                Input::Text
            } else {
                Input::Json
            };
            let encoded = text_of(value).and_then(|text| {
                let json =
                    Json::parse(text).map_err(|it| it.to_string().replacen("line 1, ", "", 1))?;
                encoder.encode(&json, input).map_err(|it| it.to_string())
            });
            let mismatch = |why: String| {
                format!(
                    "the value does not match schema {}: {}",
                    encoder.id,
                    shown(&why)
                )
            };
            record.value = Some(encoded.map_err(mismatch)?.into());
        }
        // Consumers would prefer the schema that such a header names to the new one.
        for (name, encoder) in [(KEY_HEADER, &self.key), (VALUE_HEADER, &self.value)] {
            if encoder.is_some() {
                record.headers.retain(|it| it.key != name);
            }
        }
        Ok(record)
    }

    /// Encodes a key as the first of these that the schema accepts: JSON, a string, and a record
    /// with only the key field.
    pub(super) fn encode_key(&self, key: Bytes) -> Result<Bytes, String> {
        let Some(encoder) = &self.key else {
            return Ok(key);
        };
        let mismatch = |why: String| {
            format!(
                "the key does not match schema {}: {}",
                encoder.id,
                shown(&why)
            )
        };
        let text = text_of(&key).map_err(mismatch)?;
        // A field's text is its value, even if it looks like a JSON string, object or null.
        let is_meant = |json: &Json| {
            self.key_field.is_none() || matches!(json, Json::Number(_) | Json::Bool(_))
        };
        let json = Json::parse(text).ok().filter(is_meant);
        // An object or array that does not match is a mistake, and not a string key.
        let is_scalar = !matches!(json, Some(Json::Object(_) | Json::Array(_)));
        let string = Json::String(text.to_owned());
        let row = self
            .key_field
            .as_ref()
            .map(|name| Json::Object(vec![(name.clone(), string.clone())]));
        let readings = [
            (json, Input::Json),
            (is_scalar.then_some(string), Input::Json),
            (row, Input::Text),
        ];

        let mut errors = Vec::new();
        for (json, input) in readings
            .into_iter()
            .filter_map(|(json, input)| Some((json?, input)))
        {
            match encoder.encode(&json, input) {
                Ok(encoded) => return Ok(encoded.into()),
                Err(error) => errors.push(error),
            }
        }
        let error = errors
            .iter()
            .find(|it| !it.path.is_empty())
            .or(errors.first());
        Err(mismatch(error.map(ToString::to_string).unwrap_or_default()))
    }
}
