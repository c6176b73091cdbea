//! The page that lists the latest slow requests of all brokers.

use maud::html;
use ottla_client::Client;

use crate::lag::ClusterQuery;
use crate::page_request::{PageRequest, PageResult, page};
use crate::show;
use crate::show::{count, table, time};

pub(crate) async fn show(visit: &PageRequest, client: &mut Client) -> PageResult {
    let mut survey = ClusterQuery::new(client);
    let reports = survey.reports().await;
    let mut all: Vec<_> = reports
        .iter()
        .flat_map(|(broker, report)| report.slow.iter().map(move |it| (broker, it)))
        .collect();
    all.sort_by_key(|(_, it)| std::cmp::Reverse(it.time_ms));
    let (shown, pager) = visit.paginate(&all);

    let rows = html! {
        @for (broker, it) in shown {
            tr {
                td.time { (time(it.time_ms)) } td.num { (broker) } td { (it.api) } td.num { (count(it.took_ms)) " ms" }
                td { bdi { (it.principal) } } td { (it.address) }
            }
        }
    };
    let columns = [
        "Time (UTC)",
        "#Broker",
        "Request",
        "#Duration",
        "User",
        "From",
    ];
    let body = html! {
        p.intro {
            "Each broker's latest 100 requests that took 100 ms or more, excluding fetches and joins, which wait by design. "
            "Slow writes are usually caused by a disk or a replica: " code { "ottla doctor" } " checks both."
        }
        div #slow data-live {
            (show::gaps(&survey.gaps))
            @if !reports.is_empty() { (table("Slow requests", &columns, &rows, "No request was slow in the last hour.")) }
            (pager)
        }
    };
    page("Slow requests", body)
}
