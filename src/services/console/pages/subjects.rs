//! The pages that list the schema registry's subjects: all of them, or those of one topic, and
//! the forms that register a schema and delete a subject.

use maud::{Markup, html};
use ottla_admin_client::AdminError;
use ottla_admin_client::impact;
use ottla_admin_client::registry::{self, Reference, RegisteredSchema, RegistryError, escape};
use ottla_admin_client::schema_diff::pretty;
use ottla_client::{Client, ClientError};
use ottla_protocol::error_code::ErrorCode;
use ottla_state::schemas::names::split;
use serde_json::{Value, json};
use tokio::time::{Duration, Instant};

use super::tabs::{Tab, requested_topic, topic_page};
use crate::confirmation::{Confirmation, PlanResult};
use crate::dialog::dialog;
use crate::page_request::{PageRequest, PageResult, done, link, page, page_with_actions};
use crate::show::{UNKNOWN, checkbox, choice, counted, input, time};
use crate::table::{Column, Table};

/// How long a table's rows are fetched. Each takes a request, which returns a whole schema.
pub(super) const ROWS_TIME: Duration = Duration::from_secs(3);
/// The registry's error codes for a cluster version, and for a broker, without a registry.
pub(super) const NOT_ENABLED: [u32; 2] = [42205, 501];

pub(crate) async fn list(visit: &PageRequest, client: &mut Client) -> PageResult {
    let id: Option<i32> = visit.number("id")?;
    let deleted = visit.has("deleted");
    let target = match id {
        // The subject selects the context in which the id is looked up.
        Some(id) => {
            let subject = escape(visit.field("subject"));
            format!("/schemas/ids/{id}/subjects?deleted={deleted}&subject={subject}")
        }
        None => format!("/subjects?deleted={deleted}"),
    };
    let mut names: Vec<String> = match registry::call(client, "GET", &target, None).await {
        Err(RegistryError::Api { status: 404, .. }) => Vec::new(),
        Err(error) => return error_page("Schemas", error),
        Ok(names) => names,
    };
    let is_found = visit.name_filter();
    names.retain(|name| is_found(name));

    let filters = html! {
        (input("Schema id", "id", visit.field("id"), "any"))
        (checkbox("Include soft-deleted subjects", "deleted", deleted))
    };
    let empty = "No subjects found. A serializer or `ottla schema register` creates one.";
    let subjects = subject_table(visit, client, &names, empty).await;
    page_with_actions(
        "Schemas",
        register_dialog(visit, "Register schema", &RegisteredSchema::default()),
        html! { (visit.search_form("Subject contains", &filters)) (subjects) },
    )
}

pub(crate) async fn of_topic(visit: &PageRequest, client: &mut Client) -> PageResult {
    let (topic, metadata) = requested_topic(visit, client).await?;
    let title = format!("Topic {topic}");
    let target = format!(
        "/subjects?subjectPrefix={}",
        escape(&format!(":*:{topic}-"))
    );
    let mut names: Vec<String> = match registry::call(client, "GET", &target, None).await {
        Ok(names) => names,
        Err(error) => return error_page(&title, error),
    };
    names.retain(|name| is_named_after(name, &topic));

    let empty = format!("No subject is named after this topic, such as {topic}-value.");
    let subjects = subject_table(visit, client, &names, &empty).await;
    topic_page(visit, client, &metadata, Tab::Subjects, &subjects).await
}

/// Returns whether a subject, in any context, is the topic's name followed by `key`, `value` or a
/// record name. None of those has a hyphen, which tells `orders` from `orders-eu`.
fn is_named_after(subject: &str, topic: &str) -> bool {
    let name = split(subject).1;
    name.rsplit_once('-').is_some_and(|it| it.0 == topic)
}

async fn subject_table(
    visit: &PageRequest,
    client: &mut Client,
    names: &[String],
    empty: &str,
) -> Markup {
    let (shown, pager) = visit.paginate(names);
    let (mut subjects, until) = (Vec::new(), Instant::now() + ROWS_TIME);
    for name in shown {
        let latest = match Instant::now() < until {
            true => latest_version(client, name).await.ok(),
            false => None,
        };
        subjects.push((name, latest));
    }

    type Row<'a> = (&'a String, Option<RegisteredSchema>);
    let name = |(name, latest): &Row| {
        html! { (subject_link(name)) (deleted_tag(latest.as_ref().is_some_and(|it| it.deleted))) }
    };
    let of_latest = |heading, class, of: fn(&RegisteredSchema) -> String| {
        let cell = move |it: &Row| html! { (it.1.as_ref().map_or_else(|| UNKNOWN.to_owned(), of)) };
        Column::plain(heading, cell).with_class(class)
    };
    let columns = vec![
        Column::plain("Subject", name),
        of_latest("Latest version", "num", |it| it.version.to_string()),
        of_latest("Id", "num", |it| it.id.to_string()),
        of_latest("Type", "nowrap", |it| it.schema_type().to_owned()),
        of_latest("Registered (UTC)", "time whole", |it| {
            it.ts.map(time).unwrap_or_default()
        }),
    ];
    let table = Table::fixed("Subjects", columns);
    html! {
        (table.render(&subjects, empty))
        (pager)
        @if !names.is_empty() && pager.0.is_empty() { p.quiet { (counted(names.len(), "subject")) "." } }
    }
}

/// Returns the latest live version, or the latest of all if the subject is soft-deleted.
pub(super) async fn latest_version(
    client: &mut Client,
    subject: &str,
) -> Result<RegisteredSchema, RegistryError> {
    match registry::version(client, subject, "latest", false).await {
        Err(RegistryError::Api { status: 404, .. }) => {
            registry::version(client, subject, "latest", true).await
        }
        live => live,
    }
}

pub(super) fn deleted_tag(is_deleted: bool) -> Markup {
    html! { @if is_deleted { " " span.badge.warn { "soft-deleted" } } }
}

pub(super) fn subject_link(subject: &str) -> Markup {
    html! { a href=(link("/subject", &[("subject", subject)])) { bdi { (subject) } } }
}

/// Links to the subjects that have a schema id. `subject` selects the id's context.
pub(super) fn id_link(id: i32, subject: &str) -> Markup {
    let to = link("/schemas", &[("id", &id.to_string()), ("subject", subject)]);
    html! { a href=(to) { "schema " (id) } }
}

/// Renders the form that registers a schema, filled in with an existing version or with nothing.
pub(super) fn register_dialog(
    visit: &PageRequest,
    button: &str,
    from: &RegisteredSchema,
) -> Markup {
    let (subject, references) = (
        &from.subject,
        from.references.as_deref().unwrap_or_default(),
    );
    let text = match from.schema.is_empty() {
        true => String::new(),
        false => pretty(from.schema_type(), &from.schema),
    };
    let controls = html! {
        div.field-row {
            (input("Subject", "subject", subject, "orders-value"))
            (choice("Type", "type", &["AVRO", "PROTOBUF", "JSON"], from.schema_type()))
        }
        label { "Schema" textarea name="schema" rows="14" required spellcheck="false" { (text) } }
        @if !references.is_empty() { (input("References, as JSON", "references", &json!(references).to_string(), "")) }
        button.primary { "Register" }
    };
    dialog(
        button,
        "primary",
        visit.form("/subject/register", &[], &controls),
    )
}

pub(super) fn requested_subject(visit: &PageRequest) -> Result<&str, AdminError> {
    // The name is not trimmed, because a subject may begin or end with a space.
    match visit.field("subject") {
        "" => Err(AdminError::Usage("subject: expected a name".to_owned())),
        name => Ok(name),
    }
}

pub(crate) async fn register(visit: &PageRequest, client: &mut Client) -> PageResult {
    let subject = requested_subject(visit)?;
    let references: Vec<Reference> = visit.read("references", |text| match text {
        "" => Ok(Vec::new()),
        _ => serde_json::from_str(text).map_err(|error| error.to_string()),
    })?;
    // Browsers submit the line breaks of a text area as CRLF.
    let schema = visit.field("schema").replace("\r\n", "\n");
    let body =
        json!({"schema": schema, "schemaType": visit.field("type"), "references": references});

    let target = format!("/subjects/{}/versions", escape(subject));
    let response: Value = registry::call(client, "POST", &target, Some(&body))
        .await
        .map_err(|error| failure("registering the schema", error))?;
    done(
        format!("The schema is registered with id {}.", response["id"]),
        link("/subject", &[("subject", subject)]),
    )
}

/// Soft-deletes a subject. Its schemas stay available by id, so existing records remain readable.
pub(crate) async fn delete<'a>(visit: &'a PageRequest, client: &'a mut Client) -> PlanResult<'a> {
    let subject = requested_subject(visit)?;
    let target = format!("/subjects/{}", escape(subject));
    let listing = format!("{target}/versions");
    let versions = match registry::call::<Vec<i32>>(client, "GET", &listing, None).await {
        Ok(all) => {
            let latest = all.last().unwrap_or(&0);
            format!("{}, up to version {latest}", counted(all.len(), "version"))
        }
        Err(RegistryError::Api {
            status: 404,
            message,
            ..
        }) => return Err(AdminError::NotFound(message)),
        Err(_) => "an unknown number of versions".to_owned(),
    };
    let effect = format!("soft-delete subject {subject} with {versions}");
    let impact = impact::of_effects(client, vec![effect]).await;
    let details = html! { p { "Existing records can still be read, because their schemas remain available by id." } };
    let confirmation =
        Confirmation::new("Delete", link("/subject", &[("subject", subject)]), impact)
            .with_details(details)
            .with_typed_name("subject", subject);

    Ok(confirmation.plan(async move {
        registry::call::<Value>(client, "DELETE", &target, None)
            .await
            .map_err(|error| failure("deleting the subject", error))?;
        done(
            format!("Subject {subject} was soft-deleted."),
            "/schemas".to_owned(),
        )
    }))
}

/// Returns the page for a failed registry request. A cluster without a registry is not a failure:
/// the page says how to enable it.
pub(super) fn error_page(title: &str, error: RegistryError) -> PageResult {
    match error {
        RegistryError::Api { code, message, .. } if NOT_ENABLED.contains(&code) => {
            page(title, html! { p.warning { (message) } })
        }
        error => Err(failure("reading the schema registry", error)),
    }
}

pub(super) fn failure(what: &str, error: RegistryError) -> AdminError {
    let (status, message) = match error {
        RegistryError::Failed(failure) => return failure,
        RegistryError::Api {
            status, message, ..
        } => (status, message),
    };
    let what = what.to_owned();
    match status {
        403 => AdminError::Client(ClientError::Refused {
            what,
            code: ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            message: Some(message),
        }),
        404 => AdminError::NotFound(message),
        400..500 => AdminError::Usage(message),
        _ => AdminError::Data {
            what,
            problem: message,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_does_not_get_the_subjects_of_a_topic_with_a_longer_name() {
        for own in ["orders-key", ":.eu:orders-value", "orders-shop.Order"] {
            assert!(is_named_after(own, "orders"), "{own}");
        }
        assert!(!is_named_after("orders-eu-value", "orders"));
        assert!(is_named_after("orders-eu-value", "orders-eu"));
    }
}
