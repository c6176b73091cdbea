//! The pages for one subject: a version with its schema, and the difference between two versions.

use maud::{Markup, html};
use ottla_admin_client::registry::{self, RegisteredSchema, RegistryError, escape};
use ottla_admin_client::schema_diff::{diff, pretty};
use ottla_client::Client;
use ottla_state::schemas::names::{context_of, qualify};
use serde_json::Value;
use tokio::time::Instant;

use super::subjects::{
    ROWS_TIME, deleted_tag, error_page, id_link, latest_version, register_dialog,
    requested_subject, subject_link,
};
use crate::page_request::{PageRequest, PageResponse, PageResult, link, page, page_with_actions};
use crate::show::{UNKNOWN, counted, input, table, time};

/// The maximum number of bytes shown of a schema or a difference.
const SHOWN_BYTES_MAX: usize = 512 << 10;
/// The number of unchanged lines shown before and after each change.
const CONTEXT_LINES: usize = 8;
const REFERRERS_MAX: usize = 50;

/// Fetches a version even if it is soft-deleted. `None` means the latest.
async fn fetch(
    client: &mut Client,
    subject: &str,
    number: Option<i32>,
) -> Result<RegisteredSchema, RegistryError> {
    match number {
        Some(number) => registry::version(client, subject, &number.to_string(), true).await,
        None => latest_version(client, subject).await,
    }
}

/// Fetches a detail that the page can do without. A user who may read a version only because
/// another schema refers to it is denied everything else about its subject.
async fn optional<T: serde::de::DeserializeOwned + Default>(
    client: &mut Client,
    target: &str,
) -> T {
    let response = registry::call(client, "GET", target, None).await;
    response.unwrap_or_default()
}

fn version_url(path: &str, subject: &str, version: i32) -> String {
    link(
        path,
        &[("subject", subject), ("version", &version.to_string())],
    )
}

pub(crate) async fn show(visit: &PageRequest, client: &mut Client) -> PageResult {
    let name = requested_subject(visit)?;
    let title = format!("Subject {name}");
    let it = match fetch(client, name, visit.number("version")?).await {
        Ok(version) => version,
        Err(error) => return error_page(&title, error),
    };

    let escaped = escape(&it.subject);
    let config: Value = optional(client, &format!("/config/{escaped}?defaultToGlobal=true")).await;
    let mode: Value = optional(client, &format!("/mode/{escaped}?defaultToGlobal=true")).await;
    let versions = format!("/subjects/{escaped}/versions");
    let referrers = format!("{versions}/{}/referencedby", it.version);
    let referrers: Vec<i32> = optional(client, &referrers).await;
    let numbers: Vec<i32> = optional(client, &format!("{versions}?deleted=true")).await;
    let history = version_table(visit, client, &it.subject, &numbers).await;

    let text = pretty(it.schema_type(), &it.schema);
    let shown = &text[..text.floor_char_boundary(SHOWN_BYTES_MAX)];
    let body = html! {
        p.intro {
            "Compatibility " strong { (config["compatibilityLevel"].as_str().unwrap_or(UNKNOWN)) }
            ", mode " strong { (mode["mode"].as_str().unwrap_or(UNKNOWN)) } "."
            @if it.subject != name { " This name stands for " (subject_link(&it.subject)) "." }
        }
        h2 { "Version " (it.version) (deleted_tag(it.deleted)) }
        p.quiet {
            (it.schema_type()) ", " (id_link(it.id, &it.subject))
            @if let Some(guid) = &it.guid { ", GUID " code { (guid) } }
            @if let Some(at) = it.ts { ", registered " (time(at)) " UTC" }
        }
        (text_block("Schema", &html! { (shown) }))
        @if shown.len() < text.len() { p.warning { "The schema is too long to show in full." } }
        p { a.button href=(version_url("/subject/schema", &it.subject, it.version)) { "Download the schema" } }
        (references(&it, &referrers))
        @for (heading, value) in [("Metadata", &it.metadata), ("Rules", &it.rule_set)] {
            @if let Some(value) = value { h2 { (heading) } (text_block(heading, &html! { (format!("{value:#}")) })) }
        }
        @if !numbers.is_empty() { h2 { "Versions" } (history) }
        @if let [.., old, new] = numbers[..] { (compare_form(&it.subject, old, new)) }
    };
    let actions = html! {
        // The form contains the whole schema, so it has the same size limit.
        @if shown.len() == text.len() { (register_dialog(visit, "New version", &it)) }
        @if !it.deleted { (visit.form("/subject/delete", &[("subject", &it.subject)], &html! { button.danger { "Delete subject" } })) }
    };
    page_with_actions(title, actions, body)
}

fn text_block(label: &str, text: &Markup) -> Markup {
    html! { div.data.schema role="region" aria-label=(label) tabindex="0" { (text) } }
}

fn references(version: &RegisteredSchema, referrers: &[i32]) -> Markup {
    let rows = html! {
        @for it in version.references.iter().flatten() {
            @let subject = qualify(context_of(&version.subject), &it.subject);
            tr {
                td { bdi { (it.name) } }
                td { a href=(version_url("/subject", &subject, it.version)) { bdi { (subject) } } }
                td.num { (it.version) }
            }
        }
    };
    html! {
        @if !rows.0.is_empty() || !referrers.is_empty() {
            h2 { "References" }
            (table("References", &["Name", "Subject", "#Version"], &rows, "This version refers to no other schema."))
        }
        @if !referrers.is_empty() {
            p {
                "Referenced by "
                @for (at, id) in referrers.iter().take(REFERRERS_MAX).enumerate() { @if at > 0 { ", " } (id_link(*id, &version.subject)) }
                @if referrers.len() > REFERRERS_MAX { " and " (referrers.len() - REFERRERS_MAX) " more" }
                "."
            }
        }
    }
}

/// Renders one page of a subject's versions, newest first. `numbers` is in ascending order.
async fn version_table(
    visit: &PageRequest,
    client: &mut Client,
    subject: &str,
    numbers: &[i32],
) -> Markup {
    let with_previous = |at: usize| (numbers[at], at.checked_sub(1).map(|at| numbers[at]));
    let all: Vec<_> = (0..numbers.len()).rev().map(with_previous).collect();
    let (shown, pager) = visit.paginate(&all);
    let (mut versions, until) = (Vec::new(), Instant::now() + ROWS_TIME);
    for (number, previous) in shown {
        let version = match Instant::now() < until {
            true => fetch(client, subject, Some(*number)).await.ok(),
            false => None,
        };
        versions.push((*number, *previous, version));
    }

    let compare = |old: i32, new: i32| {
        let (old, new) = (old.to_string(), new.to_string());
        link(
            "/subject/diff",
            &[("subject", subject), ("old", &old), ("new", &new)],
        )
    };
    let rows = html! {
        @for (number, previous, version) in &versions {
            tr {
                td {
                    a href=(version_url("/subject", subject, *number)) { "Version " (number) }
                    (deleted_tag(version.as_ref().is_some_and(|it| it.deleted)))
                }
                (version_cells(version.as_ref()))
                td { @if let Some(previous) = previous { a href=(compare(*previous, *number)) { "Changes since version " (previous) } } }
            }
        }
    };
    let columns = [&["Version"][..], &VERSION_COLUMNS, &["Difference"]].concat();
    html! { (table("Versions", &columns, &rows, "")) (pager) }
}

/// The columns that [`version_cells`] fills.
const VERSION_COLUMNS: [&str; 3] = ["#Id", "Type", "Registered (UTC)"];

fn version_cells(version: Option<&RegisteredSchema>) -> Markup {
    html! {
        @if let Some(it) = version {
            td.num { (it.id) } td { (it.schema_type()) } td.time { (it.ts.map(time).unwrap_or_default()) }
        } @else {
            td.num { (UNKNOWN) } td { (UNKNOWN) } td { (UNKNOWN) }
        }
    }
}

fn compare_form(subject: &str, old: i32, new: i32) -> Markup {
    html! {
        form action="/subject/diff" {
            input type="hidden" name="subject" value=(subject);
            (input("Old version", "old", &old.to_string(), ""))
            (input("New version", "new", &new.to_string(), ""))
            button { "Compare" }
        }
    }
}

pub(crate) async fn download(visit: &PageRequest, client: &mut Client) -> PageResult {
    let name = requested_subject(visit)?;
    let it = match fetch(client, name, visit.number("version")?).await {
        Ok(version) => version,
        Err(error) => return error_page(&format!("Subject {name}"), error),
    };
    let extension = match it.schema_type() {
        "AVRO" => "avsc",
        "PROTOBUF" => "proto",
        _ => "json",
    };
    // The file is named by the id, because a subject is not safe to put in an HTTP header.
    Ok(PageResponse::File {
        name: format!("schema-{}.{extension}", it.id),
        bytes: it.schema.into(),
    })
}

pub(crate) async fn compare(visit: &PageRequest, client: &mut Client) -> PageResult {
    let name = requested_subject(visit)?;
    let title = format!("Subject {name}");
    let (old, new) = (visit.required_number("old")?, visit.required_number("new")?);
    let (old, new) = match (
        fetch(client, name, Some(old)).await,
        fetch(client, name, Some(new)).await,
    ) {
        (Ok(old), Ok(new)) => (old, new),
        (Err(error), _) | (_, Err(error)) => return error_page(&title, error),
    };

    let lines = diff(&comparable(&old), &comparable(&new));
    let changed = |sign| counted(lines.iter().filter(|it| it.0 == sign).count(), "line");
    let version_link = |it: &RegisteredSchema| {
        html! { a href=(version_url("/subject", name, it.version)) { "version " (it.version) } (deleted_tag(it.deleted)) }
    };
    let body = html! {
        (compare_form(name, old.version, new.version))
        p { "From " (version_link(&old)) " to " (version_link(&new)) ": " (changed('+')) " added, " (changed('-')) " removed." }
        @if lines.iter().any(|it| it.0 != ' ') { (text_block("Difference", &changes(&lines))) }
    };
    page(title, body)
}

/// Returns everything that can differ between two versions, as text.
fn comparable(version: &RegisteredSchema) -> String {
    let text = pretty(version.schema_type(), &version.schema);
    let mut lines = vec![text.trim_end().to_owned()];
    for it in version.references.iter().flatten() {
        let (name, subject, number) = (&it.name, &it.subject, it.version);
        lines.push(format!("reference {name}: {subject}, version {number}"));
    }
    lines.extend(version.metadata.iter().map(|it| format!("metadata {it:#}")));
    lines.extend(version.rule_set.iter().map(|it| format!("rules {it:#}")));
    lines.join("\n") + "\n"
}

/// Renders the changed lines with their context.
fn changes(lines: &[(char, String)]) -> Markup {
    let is_near_change = |at: &usize| {
        let near = at.saturating_sub(CONTEXT_LINES)..lines.len().min(at + CONTEXT_LINES + 1);
        lines[near].iter().any(|it| it.0 != ' ')
    };
    let wanted: Vec<usize> = (0..lines.len()).filter(is_near_change).collect();
    let mut bytes = 0;
    let fits = |at: &&usize| {
        // Count the markup too, which outweighs a short line.
        bytes += lines[**at].1.len() + 16;
        bytes <= SHOWN_BYTES_MAX
    };
    let shown = &wanted[..wanted.iter().take_while(fits).count()];

    let skipped = |count: usize| html! { @if count > 0 { div.quiet { "… " (counted(count, "unchanged line")) } } };
    let end_of = |shown: &[usize]| shown.last().map_or(0, |last| last + 1);
    html! {
        @for (index, at) in shown.iter().enumerate() {
            (skipped(at - end_of(&shown[..index])))
            @match &lines[*at] {
                ('+', line) => { ins { "+ " (line) } }
                ('-', line) => { del { "- " (line) } }
                (_, line) => { div { "  " (line) } }
            }
        }
        @if shown.len() < wanted.len() { p.warning { "The difference is too long to show in full. Use `ottla schema diff`." } }
        @else { (skipped(lines.len() - end_of(shown))) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_shows_changes_as_text_and_counts_the_distant_lines() {
        let mut lines = vec![(' ', "same".to_owned()); 41];
        lines[10] = ('+', "<b>".to_owned());
        let markup = changes(&lines).into_string();
        assert!(markup.starts_with("<div class=\"quiet\">… 2 unchanged lines</div>"));
        assert!(markup.contains("<ins>+ &lt;b&gt;</ins>"));
        assert_eq!(markup.matches("same").count(), 2 * CONTEXT_LINES);
        assert!(markup.ends_with("… 22 unchanged lines</div>"));
    }

    #[test]
    fn a_huge_difference_is_cut_and_says_so() {
        let markup = changes(&vec![('-', "x".to_owned()); 1_000_000]).into_string();
        assert!(markup.len() < 2 * SHOWN_BYTES_MAX && markup.contains("too long"));
    }
}
