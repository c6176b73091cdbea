//! The page for transactional ids and hanging transactions.

use maud::{Markup, html};
use ottla_admin_client::AdminError;
use ottla_admin_client::hanging::Scope;
use ottla_admin_client::transactions::with_retries;
use ottla_admin_client::{hanging, transactions};
use ottla_client::Client;
use ottla_notation::value;
use ottla_protocol::messages::ListTransactionsRequest;

use crate::page_request::{PageRequest, PageResult, page};
use crate::show::{checkbox, count, input, table, topic_link};

const OPEN: [&str; 3] = ["Ongoing", "PrepareCommit", "PrepareAbort"];
const PARTITIONS_NAMED_MAX: usize = 5;

pub(crate) async fn show(visit: &PageRequest, client: &mut Client) -> PageResult {
    let state_filters = OPEN
        .into_iter()
        .filter(|_| !visit.has("ended"))
        .map(Into::into)
        .collect();
    let (filter, is_found) = (
        ListTransactionsRequest {
            state_filters,
            ..Default::default()
        },
        visit.name_filter(),
    );
    let mut all = with_retries(client, async |client| {
        transactions::describe_all(client, &filter).await
    })
    .await?;
    all.retain(|known| is_found(&known.told.transactional_id));
    let (shown, pager) = visit.paginate(&all);

    let rows = html! {
        @for known in shown {
            @let more = known.partitions().count().saturating_sub(PARTITIONS_NAMED_MAX);
            tr {
                td { bdi { (known.told.transactional_id.as_str()) } } td { (known.told.transaction_state.as_str()) } td.num { (known.open_for()) }
                td {
                    @for (topic, partition) in known.partitions().take(PARTITIONS_NAMED_MAX) { div { (topic_link(topic)) ": " (partition) } }
                    @if more > 0 { div.quiet { "and " (count(more)) " more" } }
                }
                td.num { (known.told.producer_id) } td.num { (known.coordinator) }
            }
        }
    };
    let columns = [
        "Transactional id",
        "State",
        "#Open for",
        "Partitions",
        "#Producer id",
        "#Coordinator",
    ];
    let listed =
        html! { (table("Transactions", &columns, &rows, "No transactions found.")) (pager) };
    let hanging = if visit.has("hanging") {
        Some(hanging(visit, client).await?)
    } else {
        None
    };
    let body = html! {
        (visit.search_form("Id contains", &checkbox("Include completed transactions", "ended", visit.has("ended"))))
        // Disable auto-refresh after a search for hanging transactions, because that search queries
        // every partition.
        div #transactions data-live[hanging.is_none()] { (listed) }
        h2 { "Hanging transactions" }
        p.quiet { "A hanging transaction is open in a partition, but no coordinator will complete it. It blocks read_committed consumers." }
        form action="/transactions" { (input("In topic", "hanging", visit.field("hanging"), "all")) button { "Search" } }
        @if let Some(hanging) = hanging { (hanging) }
    };
    page("Transactions", body)
}

async fn hanging(visit: &PageRequest, client: &mut Client) -> Result<Markup, AdminError> {
    let topic = visit.read("hanging", |text| {
        Some(text)
            .filter(|text| !text.is_empty())
            .map(value::topic)
            .transpose()
    })?;
    let found = hanging::find(
        client,
        Scope {
            topic: topic.as_deref(),
            partition: None,
        },
    )
    .await?;
    let rows = html! {
        @for it in &found {
            tr {
                td { (topic_link(&it.start.topic)) } td.num { (it.start.partition) } td { bdi { (it.reason) } }
                td { code { "ottla txn abort --hanging " (it.start.topic) } }
            }
        }
    };
    Ok(table(
        "Hanging transactions",
        &["Topic", "#Partition", "Reason", "Command to abort"],
        &rows,
        "No hanging transactions.",
    ))
}
