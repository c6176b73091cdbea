//! The page for listing, setting and deleting client quotas.

use maud::{Markup, html};
use ottla_admin::quotas::{alter, describe, quota, rate};
use ottla_client::Client;
use ottla_command::connect::Failure;
use ottla_protocol::messages::alter_client_quotas::{AlterClientQuotasEntry, OpData};
use ottla_protocol::messages::describe_client_quotas::{EntityData, EntryData};
use ottla_state::access::{EntityType, Quota};

use crate::page_request::{PageRequest, PageResult, done, page};
use crate::show::{choice, input, table};

const KINDS: [(EntityType, &str); 3] = [
    (EntityType::User, "User"),
    (EntityType::ClientId, "Client id"),
    (EntityType::Ip, "Address"),
];
/// The name that represents a default entity, whose quota applies to all entities without their
/// own.
const DEFAULT: &str = "(default)";

fn name(entry: &EntryData, kind: EntityType) -> &str {
    let part = entry
        .entity
        .iter()
        .find(|part| part.entity_type == kind.name());
    part.map_or("", |part| part.entity_name.as_deref().unwrap_or(DEFAULT))
}

pub(crate) async fn show(visit: &PageRequest, client: &mut Client) -> PageResult {
    let (mut all, is_found) = (describe(client, &[]).await?, visit.name_filter());
    all.retain(|entry| KINDS.iter().any(|(kind, _)| is_found(name(entry, *kind))));
    all.sort_by_cached_key(|entry| KINDS.map(|(kind, _)| name(entry, kind).to_owned()));
    let (shown, pager) = visit.paginate(&all);

    let quotas: Vec<&str> = Quota::ALL.iter().map(|quota| quota.name()).collect();
    let controls = html! {
        @for (kind, label) in KINDS { (input(label, kind.name(), "", &format!("a name, or {DEFAULT}"))) }
        (choice("Quota", "quota", &quotas, "")) (input("Rate per second", "rate", "", "10000000"))
        button { "Set" }
    };
    let columns = [
        "User",
        "Client id",
        "Address",
        "Quota",
        "#Rate per second",
        "Action",
    ];
    let body = html! {
        p { "Each broker enforces quotas independently. " (DEFAULT) " applies to every user, client id or address without its own quota." }
        (visit.search_form("Name contains", &html! {}))
        (visit.collapsed_form("Set a quota", "/quotas/set", &[], &controls))
        (table("Quotas", &columns, &html! { @for entry in shown { (rows(visit, entry)) } }, "No quotas found."))
        (pager)
    };
    page("Quotas", body)
}

fn rows(visit: &PageRequest, entry: &EntryData) -> Markup {
    let [user, client, address] = KINDS.map(|(kind, _)| (kind.name(), name(entry, kind)));
    html! {
        @for set in &entry.values {
            @let hidden = [user, client, address, ("quota", set.key.as_str()), ("delete", "on")];
            tr {
                @for (_, text) in &hidden[..4] { td { bdi { (text) } } }
                td.n { (set.value) }
                td { (visit.form("/quotas/set", &hidden, &html! { button { "Delete" } })) }
            }
        }
    }
}

pub(crate) async fn set(visit: &PageRequest, client: &mut Client) -> PageResult {
    let (quota, remove) = (visit.read("quota", quota)?, visit.has("delete"));
    let part = |(kind, _): (EntityType, &str)| {
        // Do not trim the name when deleting: it comes from the listing and must match exactly.
        let name = if remove {
            visit.field(kind.name())
        } else {
            visit.field(kind.name()).trim()
        };
        let entity_name = (name != DEFAULT).then(|| name.into());
        (!name.is_empty()).then(|| EntityData {
            entity_type: kind.name().into(),
            entity_name,
        })
    };
    let entity: Vec<EntityData> = KINDS.into_iter().filter_map(part).collect();
    if entity.is_empty() {
        return Err(Failure::Usage(
            "Specify a user, a client id or an address.".to_owned(),
        ));
    }

    let value = if remove {
        0.0
    } else {
        visit.read("rate", rate)?
    };
    let ops = vec![OpData {
        key: quota.name().into(),
        value,
        remove,
    }];
    alter(
        client,
        AlterClientQuotasEntry { entity, ops },
        false,
        "setting the quota",
    )
    .await?;
    done(
        format!("The quota was {}.", if remove { "deleted" } else { "set" }),
        "/quotas".to_owned(),
    )
}
