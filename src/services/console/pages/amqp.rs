//! The connections and links of the AMQP port.

use maud::html;
use ottla_admin_client::amqp;
use ottla_client::Client;

use crate::page_request::{PageRequest, PageResult, page};
use crate::show::{count, table};

const COLUMNS: [&str; 8] = [
    "Client id",
    "Role",
    "Address",
    "#Messages",
    "#Unsettled",
    "User",
    "From",
    "#Broker",
];

pub(crate) async fn show(visit: &PageRequest, client: &mut Client) -> PageResult {
    let (mut all, is_selected) = (amqp::clients(client, &[]).await?, visit.name_filter());
    let is_complete = all.links.len() == all.producers + all.consumers;
    all.links
        .retain(|(_, it)| is_selected(&it.address) || is_selected(&it.container_id));
    let (shown, pager) = visit.paginate(&all.links);
    let rows = html! {
        @for (broker, link) in shown {
            tr {
                td { bdi { (&*link.container_id) } }
                td { (amqp::role(link)) }
                td { bdi { (&*link.address) } }
                td.num { (count(link.messages)) }
                td.num { (count(link.unsettled)) }
                td { bdi { (&*link.user) } }
                td { (&*link.client_host) }
                td.num { (broker) }
            }
        }
    };
    let body = html! {
        p.intro { "The links of AMQP 1.0 and JMS clients. A broker accepts them if " code { "amqp.listen" } " is set." }
        (visit.search_form("Address or client id contains", &html! {}))
        div #amqp data-live {
            @for broker in &all.missing_brokers { p.warning { "Broker " (broker) " did not respond." } }
            p {
                "Connections: " (all.connections) ". Producers: " (all.producers) ". Consumers: " (all.consumers) "."
                @if !is_complete { " Only the busiest links of each broker are shown." }
            }
            (table("Links", &COLUMNS, &rows, "No links found."))
            (pager)
        }
    };
    page("AMQP clients", body)
}
