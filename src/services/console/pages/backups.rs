//! The page for the backups in the object store.

use maud::{Markup, html};
use ottla_admin_client::backups::{
    BackupCatalog, describe_topics, keep_deleted_text, uncovered_topics,
};
use ottla_admin_client::cluster_status::describe;
use ottla_admin_client::storage_status::{
    Ownership, StorageStatus, describe_any, fetch_ownership, fetch_storage, pending_label,
    restorable_text,
};
use ottla_client::Client;

use crate::page_request::{PageRequest, PageResult, page};
use crate::show::{
    UNKNOWN, bytes, command, count, gaps, span, state, table, time, topic_link, with_code,
};

/// The maximum number of problems, overdue partitions and deleted topics on the page.
const LISTED_MAX: usize = 50;

/// The page does not refresh itself, because each view sends requests to the store.
pub(crate) async fn show(visit: &PageRequest, client: &mut Client) -> PageResult {
    // Report a denial as the page's error, and not once for each broker.
    describe_any(client).await?;
    client.metadata(Some(&[]), false).await?;
    let brokers = describe(client).await?.brokers;
    let running: Vec<i32> = brokers
        .iter()
        .filter(|it| !it.is_fenced)
        .map(|it| it.broker_id)
        .collect();
    let timeout = client.timeout();
    let status = fetch_storage(client, &running, timeout).await;
    if status.location().is_none() {
        let body = html! {
            p.empty { "The cluster has no object store, so nothing is backed up. Set " code { "storage.url" } " on every broker." }
        };
        return page("Backups", body);
    }

    let topics = describe_topics(client, None).await;
    let ownership = fetch_ownership(client).await;
    let catalog = BackupCatalog::fetch(client).await;
    let uncovered = match topics {
        Ok(topics) => uncovered_table(visit, &uncovered_topics(&topics)),
        Err(error) => gaps(&[error.to_string()]),
    };
    let deleted = match catalog {
        Ok(catalog) => deleted_table(&catalog),
        Err(error) => gaps(&[error.to_string()]),
    };
    let body = html! {
        (summary(&status, &ownership))
        h2 { "Brokers" }
        (broker_table(&status))
        h2 { "Deleted topics" }
        (deleted)
        h2 { "Topics without a backup" }
        (uncovered)
    };
    page("Backups", body)
}

fn summary(status: &StorageStatus, ownership: &Ownership) -> Markup {
    let is_good = status.is_up_to_date() && *ownership == Ownership::Owned;
    let headline = format!(
        "Backups are {}: {}.",
        if is_good { "working" } else { "failing" },
        restorable_text(status.restorable_ms())
    );
    let (problems, overdue) = (status.problems(), status.overdue());
    let is_listed = |reason: &str| {
        problems
            .iter()
            .take(LISTED_MAX)
            .any(|it| it.contains(reason))
    };
    let owner = match ownership {
        Ownership::Fenced { reason, .. } if is_listed(reason) => {
            "not this cluster, which only reads the prefix".to_owned()
        }
        _ => ownership.text(),
    };
    html! {
        p.health { (state(is_good, &headline)) }
        p { "Location: " code { (status.location().unwrap_or(UNKNOWN)) } }
        p { "Owner: " bdi { (with_code(&owner)) } }
        @for problem in problems.iter().take(LISTED_MAX) { p.warning { bdi { (with_code(problem)) } } }
        @for (_, it) in overdue.iter().take(LISTED_MAX) {
            p.warning {
                "The upload of " (topic_link(&it.topic)) " partition " (it.partition_index)
                " is overdue by " (span(it.overdue_ms)) ": " bdi { (with_code(it.reason.as_str())) }
            }
        }
        @if status.unknown_objects() > 0 {
            p { "Unknown objects: " (count(status.unknown_objects())) ". To list them, run " (command("ottla cluster erase --unknown --dry-run")) "." }
        }
    }
}

fn broker_table(status: &StorageStatus) -> Markup {
    let rows = html! {
        @for (id, it) in &status.brokers {
            tr {
                td { "Broker " (id) } td.num { (count(it.partitions)) }
                td.num { @if let Some(label) = pending_label(it) { (label) } @else { (bytes(it.pending_bytes as f64)) } }
                td.num { (count(it.unfinished_partitions)) }
                td { @if it.restorable_ms >= 0 { (time(it.restorable_ms)) } @else { (UNKNOWN) } }
            }
        }
    };
    let columns = [
        "Broker",
        "#Partitions",
        "#Pending",
        "#Overdue partitions",
        "Restorable up to (UTC)",
    ];
    table("Brokers", &columns, &rows, "")
}

fn deleted_table(catalog: &BackupCatalog) -> Markup {
    let all = catalog.deleted_rows();
    let rows = html! {
        @for [name, partitions, deleted, expires, restore] in all.iter().take(LISTED_MAX) {
            tr { td { (name) } td.num { (partitions) } td { (deleted) } td { (expires) } td { (command(restore)) } }
        }
    };
    let columns = [
        "Topic",
        "#Partitions",
        "Deleted (UTC)",
        "Expires (UTC)",
        "Command to restore",
    ];
    html! {
        p.quiet { "The backups of deleted topics are " (keep_deleted_text(catalog.keep_deleted_ms)) "." }
        (table("Deleted topics", &columns, &rows, "There are no deleted topics to restore."))
        @if all.len() > LISTED_MAX {
            p.quiet { "To see all " (count(all.len())) ", run " (command("ottla cluster backup --list")) "." }
        }
    }
}

fn uncovered_table(visit: &PageRequest, names: &[String]) -> Markup {
    let (shown, pager) = visit.paginate(names);
    let rows = html! { @for name in shown { tr { td { (topic_link(name)) } } } };
    html! {
        (table("Topics without a backup", &["Topic"], &rows, "The backup covers the records of every topic."))
        (pager)
    }
}
