//! What the `ottla schema` commands share: the connection, value parsers and output.

use ottla_admin_client::registry::RegisteredSchema;
use ottla_admin_client::registry_command::Retrying;
use ottla_cli_common::connect::{Connect, Failure};
use ottla_cli_common::consent::Consent;
use ottla_client::Client;
use ottla_config::lenient;
use ottla_notation::value;
use ottla_notation::value::shown;
use serde_json::{Value, json};

pub(super) const LATEST: &str = "latest";

/// Connects to the cluster's registry.
pub(super) async fn open(connect: &Connect) -> Result<Retrying<Client>, Failure> {
    let inner = Box::pin(connect.client()).await?;
    Ok(Retrying {
        inner,
        timeout: connect.timeout,
    })
}

/// Connects to the cluster's registry for a destructive command.
pub(super) async fn open_for_change(
    connect: &Connect,
    consent: Consent,
) -> Result<Retrying<Client>, Failure> {
    Ok(Retrying {
        inner: consent.connect(connect).await?,
        timeout: connect.timeout,
    })
}

/// Parses a subject. Like a group name, it may be any text.
pub(crate) fn subject(text: &str) -> Result<String, String> {
    value::group(text)
}

/// Parses a version number or `latest`.
pub(crate) fn version(text: &str) -> Result<String, String> {
    if lenient::unquoted(text).eq_ignore_ascii_case(LATEST) {
        return Ok(LATEST.to_owned());
    }
    let number = value::number(1, i32::MAX)(text);
    number
        .map(|it| it.to_string())
        .map_err(|_| "expected a version number from 1, or latest".to_owned())
}

/// Describes a version without its text, for JSON output.
pub(super) fn summary(schema: &RegisteredSchema) -> Value {
    json!({"subject": schema.subject, "version": schema.version, "id": schema.id, "guid": schema.guid,
           "type": schema.schema_type(), "deleted": schema.deleted})
}

/// Escapes the control characters of a schema's text, except for line endings and tabs.
pub(super) fn printable(text: &str) -> String {
    let line = |line: &str| line.split('\t').map(shown).collect::<Vec<_>>().join("\t") + "\n";
    text.lines().map(line).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn escape_sequences_in_a_schema_become_text() {
        let text = "a\tb\r\n// \x1b[2J\rc\u{9b}";
        assert_eq!(super::printable(text), "a\tb\n// \\u{1b}[2J\\rc\\u{9b}\n");
    }
}
