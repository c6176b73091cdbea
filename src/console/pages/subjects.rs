//! The pages that list the schema registry's subjects: all of them, or those of one topic.

use maud::{Markup, html};
use ottla_admin::registry::{self, RegisteredSchema, RegistryError, escape};
use ottla_client::{Client, ClientError};
use ottla_command::connect::Failure;
use ottla_protocol::error_code::ErrorCode;
use ottla_state::schemas::names::split;
use tokio::time::{Duration, Instant};

use super::tabs::{requested_topic, tabs};
use crate::page_request::{PageRequest, PageResult, link, page};
use crate::show::{UNKNOWN, checkbox, counted, input, table, time};

/// How long a table's rows are fetched. Each takes a request, which returns a whole schema.
pub(super) const ROWS_TIME: Duration = Duration::from_secs(3);
/// The registry's error codes for a cluster version, and for a broker, without a registry.
const NOT_ENABLED: [u32; 2] = [42205, 501];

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
    page(
        "Schemas",
        html! { (visit.search_form("Subject contains", &filters)) (subjects) },
    )
}

pub(crate) async fn of_topic(visit: &PageRequest, client: &mut Client) -> PageResult {
    let (topic, _) = requested_topic(visit, client).await?;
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
    page(title, html! { (tabs(visit, &topic)) (subjects) })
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

    let rows = html! {
        @for (name, latest) in &subjects {
            tr {
                td { (subject_link(name)) (deleted_tag(latest.as_ref().is_some_and(|it| it.deleted))) }
                td.n { (latest.as_ref().map_or_else(|| UNKNOWN.to_owned(), |it| it.version.to_string())) }
                (version_cells(latest.as_ref()))
            }
        }
    };
    let columns = [&["Subject", "#Latest version"][..], &VERSION_COLUMNS].concat();
    html! {
        @if !names.is_empty() { p { (counted(names.len(), "subject")) "." } }
        (table("Subjects", &columns, &rows, empty))
        (pager)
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

/// The columns that [`version_cells`] fills.
pub(super) const VERSION_COLUMNS: [&str; 3] = ["#Id", "Type", "Registered (UTC)"];

pub(super) fn version_cells(version: Option<&RegisteredSchema>) -> Markup {
    html! {
        @if let Some(it) = version {
            td.n { (it.id) } td { (it.schema_type()) } td.time { (it.ts.map(time).unwrap_or_default()) }
        } @else {
            td.n { (UNKNOWN) } td { (UNKNOWN) } td { (UNKNOWN) }
        }
    }
}

pub(super) fn deleted_tag(is_deleted: bool) -> Markup {
    html! { @if is_deleted { " " span.tag { "soft-deleted" } } }
}

pub(super) fn subject_link(subject: &str) -> Markup {
    html! { a href=(link("/subject", &[("subject", subject)])) { bdi { (subject) } } }
}

/// Links to the subjects that have a schema id. `subject` selects the id's context.
pub(super) fn id_link(id: i32, subject: &str) -> Markup {
    let to = link("/schemas", &[("id", &id.to_string()), ("subject", subject)]);
    html! { a href=(to) { "schema " (id) } }
}

/// Returns the page for a failed registry request. A cluster without a registry is not a failure:
/// the page says how to enable it.
pub(super) fn error_page(title: &str, error: RegistryError) -> PageResult {
    let (status, code, message) = match error {
        RegistryError::Failed(failure) => return Err(failure),
        RegistryError::Api {
            status,
            code,
            message,
        } => (status, code, message),
    };
    let what = "reading the schema registry".to_owned();
    Err(match status {
        _ if NOT_ENABLED.contains(&code) => return page(title, html! { p.warning { (message) } }),
        403 => Failure::Client(ClientError::Refused {
            what,
            code: ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            message: Some(message),
        }),
        404 => Failure::NotFound(message),
        400..500 => Failure::Usage(message),
        _ => Failure::Data {
            what,
            problem: message,
        },
    })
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
