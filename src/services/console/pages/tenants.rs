//! The tenants with their usage, and the views.

use maud::{Markup, html};
use ottla_admin_client::tenants::{self, Tenant, View, amount, size};
use ottla_client::Client;
use ottla_state::tenants::Limit;

use crate::page_request::{PageRequest, PageResult, page};
use crate::show::{command, state, table, topic_link};

const TENANT_COLUMNS: [&str; 9] = [
    "Tenant",
    "Admins",
    "#Stored",
    "#Partitions",
    "#Groups",
    "#Schemas",
    "#Connections",
    "#Produced",
    "#Fetched",
];
const VIEW_COLUMNS: [&str; 7] = [
    "View",
    "Tenant",
    "Source",
    "From tenant",
    "Filter",
    "#Hidden",
    "State",
];

pub(crate) async fn show(visit: &PageRequest, client: &mut Client) -> PageResult {
    let mut all = tenants::list(client).await?;
    if all.is_empty() {
        return page(
            "Tenants",
            html! { p.empty { "There are no tenants. To give a team a cluster of its own within this one, run " (command("ottla tenant create NAME --admin USER")) "." } },
        );
    }
    let is_selected = visit.name_filter();
    all.retain(|it| is_selected(&it.name));
    let (shown, pager) = visit.paginate(&all);
    let body = html! {
        p.intro { "Stored counts one replica. Produced and Fetched count from the start of each broker." }
        (visit.search_form("Name contains", &html! {}))
        div #tenants data-live {
            @if all.iter().any(|it| it.is_partial) { p.warning { "A broker did not respond, so the usage is incomplete." } }
            (table("Tenants", &TENANT_COLUMNS, &html! { @for it in shown { (tenant_row(it)) } }, "No tenants found."))
            (pager)
        }
    };
    page("Tenants", body)
}

fn tenant_row(tenant: &Tenant) -> Markup {
    html! { tr {
        td { (tenant.name) }
        td { bdi { (tenant.admins.join(", ")) } }
        @for limit in [Limit::Storage, Limit::Partitions, Limit::Groups, Limit::Schemas] {
            td.num {
                (amount(limit, Some(tenant.used(limit.name()))))
                @if let Some(most) = tenant.limits.get(limit.name()) { " of " (amount(limit, Some(*most))) }
            }
        }
        td.num { (tenant.used(Limit::Connections.name())) }
        td.num { (size(tenant.used("produced-bytes"))) }
        td.num { (size(tenant.used("fetched-bytes"))) }
    } }
}

pub(crate) async fn show_views(visit: &PageRequest, client: &mut Client) -> PageResult {
    let mut all = tenants::views(client).await?;
    if all.is_empty() {
        return page(
            "Views",
            html! { p.empty { "There are no views. To show some of a topic's records under another name, run " (command("ottla view create NAME --from TOPIC --filter CONDITION")) "." } },
        );
    }
    let (own, is_selected) = (tenants::own(client).await?, visit.name_filter());
    all.retain(|it| is_selected(&it.name));
    let (shown, pager) = visit.paginate(&all);
    let body = html! {
        p.intro { "Hidden counts how often a fetch has left out a record on which the filter could not be evaluated." }
        (visit.search_form("Name contains", &html! {}))
        div #views data-live {
            (table("Views", &VIEW_COLUMNS, &html! { @for it in shown { (view_row(it, &own)) } }, "No views found."))
            (pager)
        }
    };
    page("Views", body)
}

fn view_row(view: &View, own: &str) -> Markup {
    html! { tr {
        td { @if view.tenant == own && view.state == "active" { (topic_link(&view.name)) } @else { (view.name) } }
        td { (view.tenant) }
        td { @if let Some(source) = &view.source { (source) } }
        td { (view.source_tenant) }
        td { @if let Some(filter) = &view.filter { code { bdi { (filter) } } } }
        td.num { (view.hidden_records) }
        td { (state(view.problem.is_none(), view.state)) @if let Some(why) = &view.problem { p { bdi { (why) } } } }
    } }
}
