//! The page for listing, setting and deleting client quotas.

use maud::{Markup, html};
use ottla_admin_client::AdminError;
use ottla_admin_client::impact;
use ottla_admin_client::quotas::{alter, describe, quota, rate};
use ottla_client::Client;
use ottla_protocol::messages::alter_client_quotas::{AlterClientQuotasEntry, OpData};
use ottla_protocol::messages::describe_client_quotas::{EntityData, EntryData};
use ottla_state::access::{EntityType, Quota};

use crate::confirmation::{Confirmation, PlanResult};
use crate::dialog::dialog;
use crate::page_request::{PageRequest, PageResult, done, page_with_actions};
use crate::show::{choice, count, input};
use crate::table::{Column, Table};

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

/// One quota of one entity.
struct Row {
    /// The entity's name for each of [`KINDS`], or an empty string.
    names: [String; 3],
    quota: String,
    rate: f64,
}

pub(crate) async fn show(visit: &PageRequest, client: &mut Client) -> PageResult {
    let (entries, is_found) = (describe(client, &[]).await?, visit.name_filter());
    let mut all = Vec::new();
    for entry in &entries {
        all.extend(entry.values.iter().map(|it| Row {
            names: KINDS.map(|(kind, _)| name(entry, kind).to_owned()),
            quota: it.key.to_string(),
            rate: it.value,
        }));
    }
    all.retain(|row| row.names.iter().any(|name| is_found(name)));
    all.sort_by(|a, b| a.names.cmp(&b.names));

    let columns = vec![
        Column::text("user", "User", |it: &Row| &it.names[0]),
        Column::text("client", "Client id", |it: &Row| &it.names[1]).with_class("double"),
        Column::text("address", "Address", |it: &Row| &it.names[2]),
        Column::text("quota", "Quota", |it: &Row| &it.quota).with_class("double"),
        Column::number(
            "rate",
            "Rate per second",
            |it: &Row| Some(it.rate),
            format_rate,
        ),
        Column::actions(|row: &Row| delete_button(visit, row)),
    ];
    let table = Table::sortable("Quotas", visit, columns);
    table.sort(&mut all);
    let (shown, pager) = visit.paginate(&all);

    let quotas: Vec<&str> = Quota::ALL.iter().map(|quota| quota.name()).collect();
    let controls = html! {
        @for (kind, label) in KINDS { (input(label, kind.name(), "", &format!("a name, or {DEFAULT}"))) }
        div.field-row { (choice("Quota", "quota", &quotas, "")) (input("Rate per second", "rate", "", "10000000")) }
        button.primary { "Set" }
    };
    let body = html! {
        p.intro { "Each broker enforces quotas independently. " (DEFAULT) " applies to every user, client id or address without its own quota." }
        (visit.search_form("Name contains", &html! {}))
        (table.render(shown, "No quotas found."))
        (pager)
    };
    let set = dialog(
        "Set quota",
        "primary",
        visit.form("/quotas/set", &[], &controls),
    );
    page_with_actions("Quotas", set, body)
}

fn format_rate(rate: f64) -> String {
    match rate.fract() == 0.0 {
        true => count(rate),
        false => rate.to_string(),
    }
}

fn delete_button(visit: &PageRequest, row: &Row) -> Markup {
    let parts = KINDS.iter().zip(&row.names);
    let mut hidden = vec![("quota", row.quota.as_str()), ("delete", "on")];
    hidden.extend(parts.map(|((kind, _), name)| (kind.name(), name.as_str())));
    visit.form(
        "/quotas/set",
        &hidden,
        &html! { button.danger { "Delete" } },
    )
}

pub(crate) async fn set<'a>(visit: &'a PageRequest, client: &'a mut Client) -> PlanResult<'a> {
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
        return Err(AdminError::Usage(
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
    let describe = |it: &EntityData| {
        let name = it.entity_name.as_deref().unwrap_or(DEFAULT);
        format!("{} {name}", it.entity_type)
    };
    let owner = Vec::from_iter(entity.iter().map(describe)).join(" and ");
    let effect = remove.then(|| format!("delete the quota {} of {owner}", quota.name()));
    let impact = impact::of_effects(client, Vec::from_iter(effect)).await;
    let confirmation = Confirmation::new("Delete quota", "/quotas".to_owned(), impact);

    Ok(confirmation.plan(async move {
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
    }))
}
