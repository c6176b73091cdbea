//! Finds a topic's schemas for the produce form, and encodes its key and value with them.

use bytes::Bytes;
use maud::{Markup, html};
use ottla_admin_client::AdminError;
use ottla_admin_client::registry::{self, RegistryError};
use ottla_admin_client::serdes::{Encoder, Part, SchemaCache, SchemaChoice, TopicSubjects};
use ottla_admin_client::topics::latest_topic_configs;
use ottla_client::Client;
use ottla_record_input::{FormRecord, encode_form};
use ottla_state::schemas::names::qualify;
use ottla_state::topic_config::schema_context;

use super::subjects::{NOT_ENABLED, failure, subject_link};
use crate::page_request::PageRequest;
use crate::show::input;

/// The format of a key or value that is typed as JSON and encoded with a schema.
pub(super) const SCHEMA_FORMAT: &str = "schema";

/// Returns the topic's own subject for keys or values, and whether the topic validates them.
async fn default_subject(client: &mut Client, topic: &str, part: Part) -> (String, bool) {
    // A producer need not be allowed to describe configs.
    let configs = latest_topic_configs(client, topic).await.ok().flatten();
    let subject = format!("{topic}-{}", part.name());
    match configs.and_then(|it| schema_context(&it, part == Part::Key)) {
        Some((context, is_validated)) => (qualify(&context, &subject), is_validated),
        None => (subject, false),
    }
}

/// What the form shows about the schema of keys or values.
pub(super) struct SchemaOffer {
    /// The preselected format.
    pub(super) format: &'static str,
    pub(super) note: Markup,
    /// The fields that select another subject or Protobuf message.
    pub(super) fields: Markup,
}

pub(super) async fn offer_schema(client: &mut Client, topic: &str, part: Part) -> SchemaOffer {
    let (subject, is_validated) = default_subject(client, topic, part).await;
    let (name, latest) = (
        part.name(),
        registry::version(client, &subject, "latest", false).await,
    );
    let note = match &latest {
        Ok(it) => html! {
            p.quiet { "The format " code { (SCHEMA_FORMAT) } " encodes a JSON " (name) " with " (subject_link(&subject)) " (" (it.schema_type()) ")." }
        },
        Err(RegistryError::Api { status, code, .. })
            if *status == 404 || NOT_ENABLED.contains(code) =>
        {
            html! {
                @if is_validated { p.warning { "The topic requires a schema for each " (name) ". Enter its subject under Schema options." } }
            }
        }
        Err(error) => {
            html! { p.warning { "Could not check whether " (name) "s have a schema: " (error) } }
        }
    };
    SchemaOffer {
        format: if latest.is_ok() || is_validated {
            SCHEMA_FORMAT
        } else {
            "text"
        },
        note,
        fields: html! {
            div.field-row {
                (input(&format!("Subject of the {name}"), &format!("{name}_subject"), "", &subject))
                (input(&format!("Protobuf message of the {name}"), &format!("{name}_message"), "", "the first"))
            }
        },
    }
}

/// Returns the encoder for the latest version of the selected subject, if the form asks for one.
pub(super) async fn requested_encoder(
    visit: &PageRequest,
    client: &mut Client,
    cache: &SchemaCache,
    topic: &str,
    part: Part,
) -> Result<Option<Encoder>, AdminError> {
    let name = part.name();
    let option =
        |what| Some(visit.field(&format!("{name}_{what}")).trim()).filter(|it| !it.is_empty());
    let (subject, message) = (option("subject"), option("message"));
    let format = visit.field(if part == Part::Key { "key_as" } else { "as" });
    if format != SCHEMA_FORMAT {
        return match subject.or(message) {
            None => Ok(None),
            Some(_) => Err(AdminError::Usage(format!(
                "{name}: select the format {SCHEMA_FORMAT}, or clear its schema options"
            ))),
        };
    }

    let subject = match subject {
        Some(typed) => typed.to_owned(),
        None => default_subject(client, topic, part).await.0,
    };
    let encoder = cache.encoder(
        client,
        SchemaChoice::Version(&subject, "latest", (topic, part)),
        message,
    );
    let encoder = Box::pin(encoder).await;
    encoder
        .map(Some)
        .map_err(|error| failure(&format!("reading the schema of the {name}"), error))
}

/// Encodes a record within the broker's memory budget. The memory is released on return, because
/// validating the record needs the same budget.
pub(super) async fn encode(
    visit: &PageRequest,
    key: (Option<Bytes>, Option<Encoder>),
    value: (Option<Bytes>, Option<Encoder>),
    headers: &[(&str, Option<&[u8]>)],
    subjects: TopicSubjects,
) -> Result<FormRecord, AdminError> {
    let cost = |part: &(Option<Bytes>, Option<Encoder>)| match part {
        (Some(text), Some(encoder)) => encoder.encoding_bytes(text),
        _ => 0,
    };
    let failed = |problem| AdminError::Data {
        what: "encoding the record".to_owned(),
        problem,
    };
    let bytes = cost(&key).saturating_add(cost(&value));
    let reservation = visit.site.budget.reserve(bytes).await;
    let reservation = reservation.map_err(|shortage| failed(shortage.to_string()))?;

    let owned = |it: &(&str, Option<&[u8]>)| (it.0.to_owned(), it.1.map(Vec::from));
    let headers: Vec<_> = headers.iter().map(owned).collect();
    let encoding = tokio::task::spawn_blocking(move || {
        let _reservation = reservation;
        encode_form(key, value, &headers, subjects)
    });
    let encoded = encoding.await.map_err(|error| failed(error.to_string()))?;
    encoded.map_err(|error| AdminError::Usage(error.to_string()))
}
