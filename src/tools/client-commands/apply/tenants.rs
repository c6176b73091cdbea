//! Plans the tenants and views of `ottla apply`.

use std::collections::BTreeMap;

use ottla_admin_client::tenants::{self, Tenant, amount};
use ottla_client::{Client, ClientError};
use ottla_protocol::messages::tenant::action;
use ottla_protocol::messages::{OttlaTenantRequest, OttlaViewRequest};
use ottla_state::tenants::Limit;

use super::file::{WantedTenant, WantedView};
use crate::plan::{Action, Plan, Verb};

pub(super) async fn plan_tenants(
    client: &mut Client,
    wanted: &BTreeMap<String, WantedTenant>,
    prunes: bool,
    plan: &mut Plan,
) -> Result<(), ClientError> {
    let present = tenants::list(client).await?;
    for (name, tenant) in wanted {
        plan_tenant(
            name,
            tenant,
            present.iter().find(|it| it.name == *name),
            plan,
        );
    }
    let views = if prunes {
        tenants::views(client).await?
    } else {
        Vec::new()
    };
    for tenant in present
        .iter()
        .filter(|it| prunes && !wanted.contains_key(&it.name))
    {
        plan.losses.extend(tenant.deletion_effects(&views));
        let (name, namespace) = (
            tenant.name.as_str().into(),
            tenant.namespace.as_str().into(),
        );
        let request = OttlaTenantRequest {
            action: action::DELETE,
            name,
            namespace,
            ..Default::default()
        };
        plan.add(
            Verb::Delete,
            &format!("tenant {}", tenant.name),
            String::new(),
            Action::Tenant(request),
        );
    }
    Ok(())
}

fn plan_tenant(name: &str, wanted: &WantedTenant, present: Option<&Tenant>, plan: &mut Plan) {
    let admins = present.map_or(&[][..], |it| &it.admins);
    let added = Vec::from_iter(wanted.admins.keys().filter(|it| !admins.contains(it)));
    let removed = Vec::from_iter(admins.iter().filter(|it| !wanted.admins.contains_key(*it)));
    let mut changes = Vec::from_iter(added.iter().map(|it| format!("admin {it}")));
    changes.extend(
        removed
            .iter()
            .map(|it| format!("{it} is no longer an admin")),
    );
    for figure in &wanted.limits {
        let (limit, value) = (
            Limit::from_name(&figure.name).expect("it was parsed"),
            figure.value.try_into().ok(),
        );
        match present.map(|it| it.limits.get(limit.name()).copied()) {
            None => changes.push(format!("{limit} {}", amount(limit, value))),
            Some(before) if before != value => changes.push(format!(
                "{limit} {} -> {}",
                amount(limit, before),
                amount(limit, value)
            )),
            Some(_) => {}
        }
    }

    let passwords = wanted
        .admins
        .iter()
        .filter_map(|(user, it)| Some(tenants::credentials(user, it.as_ref()?)));
    let request = OttlaTenantRequest {
        action: if present.is_some() {
            action::ALTER
        } else {
            action::CREATE
        },
        name: name.into(),
        added_admins: added.iter().map(|it| it.as_str().into()).collect(),
        removed_admins: removed.iter().map(|it| it.as_str().into()).collect(),
        credentials: passwords.flatten().collect(),
        limits: wanted.limits.clone(),
        ..Default::default()
    };
    let (verb, detail) = match (present, changes.is_empty()) {
        (None, _) => (Verb::Create, changes.join(", ")),
        (_, false) => (Verb::Change, changes.join(", ")),
        _ if request.credentials.is_empty() => return,
        _ => (
            Verb::Refresh,
            "its admins' passwords cannot be compared, and are set again".to_owned(),
        ),
    };
    plan.add(
        verb,
        &format!("tenant {name}"),
        detail,
        Action::Tenant(request),
    );
}

pub(super) async fn plan_views(
    client: &mut Client,
    wanted: &[WantedView],
    prunes: bool,
    plan: &mut Plan,
) -> Result<(), ClientError> {
    let own = tenants::own(client).await?;
    let mut present = tenants::views(client).await?;
    for view in wanted {
        let [tenant, source_tenant] =
            [&view.to_tenant, &view.from_tenant].map(|it| it.as_deref().unwrap_or(&own));
        let object = format!("view {} of tenant {tenant}", view.name);
        let is_same = |it: &mut tenants::View| {
            it.name == view.name
                && it.tenant == tenant
                && (it.source_tenant == source_tenant || it.state != "offered")
        };
        let found = present.extract_if(.., is_same).next();
        let mut request = OttlaViewRequest {
            name: view.name.as_str().into(),
            tenant: tenant.into(),
            source_tenant: source_tenant.into(),
            ..Default::default()
        };
        match found {
            Some(it)
                if it.filter != view.filter
                    || it.source_tenant != source_tenant
                    || it.source.as_ref().is_some_and(|it| *it != view.from) =>
            {
                plan.refuse(
                    &object,
                    "a view's source and filter cannot change: delete it, or choose another name"
                        .to_owned(),
                );
            }
            Some(tenants::View {
                problem: Some(why), ..
            }) => plan.refuse(&object, format!("it is disabled, because {why}")),
            Some(it) if it.state == "offered" && tenant == own => {
                request.action = action::ACCEPT;
                plan.add(
                    Verb::Create,
                    &object,
                    format!("accept the offer of {source_tenant}"),
                    Action::View(request, true),
                );
            }
            Some(_) => {}
            None => {
                let (source, filter) = (
                    view.from.as_str(),
                    view.filter.as_deref().unwrap_or_default(),
                );
                (request.action, request.source, request.filter) =
                    (action::CREATE, source.into(), filter.into());
                // The brokers cannot check a view of something that the plan has yet to create.
                let is_planned = [
                    format!("topic {source}"),
                    format!("tenant {tenant}"),
                    format!("tenant {source_tenant}"),
                ]
                .iter()
                .any(|it| plan.creates(it));
                let detail = format!(
                    "{source}{}{filter}",
                    if filter.is_empty() { "" } else { " where " }
                );
                plan.add(
                    Verb::Create,
                    &object,
                    detail,
                    Action::View(request, !is_planned),
                );
            }
        }
    }

    // The views that other tenants have made of their own topics are theirs to manage.
    let is_pruned = |name: &String| plan.deletes(&format!("tenant {name}"));
    present.retain(|it| prunes && it.source_tenant == own && !is_pruned(&it.tenant));
    for view in present {
        plan.losses.push(view.deletion_effect());
        let (name, tenant, source_tenant) = (
            view.name.as_str().into(),
            view.tenant.as_str().into(),
            own.as_str().into(),
        );
        let request = OttlaViewRequest {
            action: action::DELETE,
            name,
            tenant,
            source_tenant,
            ..Default::default()
        };
        plan.add(
            Verb::Delete,
            &format!("view {} of tenant {}", view.name, view.tenant),
            String::new(),
            Action::View(request, true),
        );
    }
    Ok(())
}
