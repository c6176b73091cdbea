//! The page for Iceberg tables.

use maud::{Markup, html};
use ottla_admin_client::AdminError;
use ottla_admin_client::tables::{self, TableStatus};
use ottla_client::Client;

use crate::page_request::{PageRequest, PageResult, page};
use crate::show::{command, count, span, state, table, time, topic_link, with_code};

const TITLE: &str = "Tables";
const COLUMNS: [&str; 9] = [
    "Table",
    "State",
    "#Rows",
    "#Lag",
    "#Behind",
    "#Bad records",
    "#Lost offsets",
    "Last commit",
    "Problem",
];

pub(crate) async fn show(visit: &PageRequest, client: &mut Client) -> PageResult {
    let mut all = match tables::list(client).await {
        Err(AdminError::Rejected(why)) => {
            return page(TITLE, html! { p.empty { (with_code(&why)) } });
        }
        all => all?,
    };
    if all.is_empty() {
        return page(TITLE, empty_state());
    }
    let is_selected = visit.name_filter();
    all.retain(|it| is_selected(&it.name));
    all.sort_by_key(|it| it.problems().is_empty());
    let (shown, pager) = visit.paginate(&all);
    let body = html! {
        p.intro { "Lag counts the offsets that a table lacks. Behind is how long the oldest of them has waited." }
        (visit.search_form("Name contains", &html! {}))
        div #tables data-live { (table(TITLE, &COLUMNS, &html! { @for it in shown { (row(it)) } }, "No tables found.")) (pager) }
    };
    page(TITLE, body)
}

fn empty_state() -> Markup {
    html! {
        p.empty {
            "There are no tables. To write a topic's records to an Iceberg table, run "
            (command("ottla topic alter TOPIC --set ottla.table.enable=true")) "."
        }
    }
}

fn row(status: &TableStatus) -> Markup {
    let problems = status.problems();
    html! {
        tr {
            td { (topic_link(&status.name)) }
            td { (state(problems.is_empty(), status.state.name())) }
            td.num { (count(status.rows)) }
            td.num { (count(status.lag_offsets)) }
            td.num { @if status.lag_offsets > 0 { (span(status.lag_ms)) } }
            td.num { (count(status.bad_records)) }
            td.num { (count(status.lost_offsets)) }
            td { @if let Some(at) = status.committed_at_ms { (time(at)) } }
            td { @for it in problems.iter().chain(&status.warnings()) { p { bdi { (with_code(it)) } } } }
        }
    }
}
