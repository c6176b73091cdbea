//! Encodes the keys and values of `ottla produce` with schemas.

use std::time::Duration;

use ottla_admin_client::http_registry;
use ottla_admin_client::registry::Registry;
use ottla_admin_client::registry_command::Retrying;
use ottla_admin_client::serdes::{Part, SchemaCache, SchemaChoice, TopicSubjects};
use ottla_cli_common::connect::Failure;
use ottla_cli_common::registry_login::RegistryLogin;
use ottla_client::Client;
use ottla_notation::value;
use ottla_record_input::Converter;
use reqwest::Url;

use super::shape::InputFormat;
use crate::record_json::ParsedRecord;
use crate::schema::{subject, version};

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Schemas")]
pub(super) struct SchemaArgs {
    /// Encode each value with this subject's schema. Lines and JSON values must be JSON that
    /// matches it, and CSV cells are converted to the types of their fields.
    #[arg(long, value_name = "SUBJECT", value_parser = subject)]
    schema: Option<String>,
    /// The version of --schema (default: the latest).
    #[arg(long, value_name = "VERSION", value_parser = version, requires = "schema")]
    schema_version: Option<String>,
    /// The Protobuf message of --schema (default: the first).
    #[arg(long, value_name = "NAME", value_parser = value::name, requires = "schema")]
    message: Option<String>,
    /// Encode each key with this subject's schema. A key is JSON, or a string without quotes. With
    /// --key-field, the schema may also be a record with that one field.
    #[arg(long, value_name = "SUBJECT", value_parser = subject)]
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

impl SchemaArgs {
    pub(super) const fn has_schema(&self) -> bool {
        self.schema.is_some() || self.key_schema.is_some()
    }

    /// Fetches the schemas, and hands the client back.
    pub(super) async fn converter(
        &self,
        client: Client,
        topic: &str,
        shape: &InputFormat,
        timeout: Duration,
    ) -> Result<(Client, Converter), Failure> {
        if self.registry_url.is_some() && !self.has_schema() {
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

        let (mut key, mut value) = (None, None);
        let parts = [
            (
                Part::Key,
                &mut key,
                &self.key_schema,
                &self.key_schema_version,
                &self.key_message,
            ),
            (
                Part::Value,
                &mut value,
                &self.schema,
                &self.schema_version,
                &self.message,
            ),
        ];
        for (part, encoder, subject, version, message) in parts {
            let Some(subject) = subject else { continue };
            let choice = SchemaChoice::Version(
                subject,
                version.as_deref().unwrap_or("latest"),
                (topic, part),
            );
            *encoder = Some(
                SchemaCache::default()
                    .encoder(registry, choice, message.as_deref())
                    .await?,
            );
        }
        let mut converter = Converter::new(shape.options(), key, value);
        converter.subjects = match &mut other {
            Some(other) => TopicSubjects::find_in(&mut other.inner, topic).await,
            None => TopicSubjects::find(&mut own.inner, topic).await,
        };
        Ok((own.inner, converter))
    }
}

/// Encodes a record whose key is text and whose value is JSON. Nulls stay null. The caller adds the
/// line to the error.
pub(super) fn encode(
    converter: &mut Converter,
    mut record: ParsedRecord,
) -> Result<ParsedRecord, String> {
    for (part, data, flag) in [
        (Part::Key, &record.key, "--key-schema"),
        (Part::Value, &record.value, "--schema"),
    ] {
        if converter.encoder(part).is_some() && matches!(data.as_deref(), Some([0, 0, _, _, _, ..]))
        {
            let problem = format!(
                "the {} already starts with a schema id; omit {flag} to copy it unchanged",
                part.name()
            );
            match part {
                // Unlike JSON, a string key can start with these bytes.
                Part::Key => converter.notes.add(&problem),
                Part::Value => return Err(problem),
            }
        }
    }
    let key = record.key.map(|key| converter.text_key(key));
    record.key = key.transpose().map_err(|error| error.to_string())?;
    let value = record.value.map(|value| converter.json(Part::Value, value));
    record.value = value.transpose().map_err(|error| error.to_string())?;

    for part in [Part::Key, Part::Value] {
        if let Some(name) = converter.outdated_header(part) {
            record.headers.retain(|it| it.key != name);
        }
    }
    Ok(record)
}
