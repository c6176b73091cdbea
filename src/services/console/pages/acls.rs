//! The page for listing, adding and deleting ACLs.

use maud::{Markup, html};
use ottla_admin_client::AdminError;
use ottla_admin_client::cluster_status::BROKER_RESOURCE;
use ottla_admin_client::impact;
use ottla_admin_client::rules;
use ottla_admin_client::rules::{creation, exact_filter};
use ottla_client::{Client, ClientError};
use ottla_notation::value;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::extension::ENFORCE;
use ottla_protocol::messages::describe_configs::DescribeConfigsResource;
use ottla_protocol::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeConfigsRequest};
use ottla_state::access::{Acl, CLUSTER_NAME, Operation, Pattern, Permission, ResourceType};

use crate::confirmation::{Confirmation, PlanResult};
use crate::dialog::dialog;
use crate::page_request::{PageRequest, PageResult, done, page, page_with_actions};
use crate::show::{checkbox, choice, input};
use crate::table::{Column, Table};

const RESOURCES: [ResourceType; 4] = [
    ResourceType::Topic,
    ResourceType::Group,
    ResourceType::TransactionalId,
    ResourceType::Cluster,
];

pub(crate) async fn show(visit: &PageRequest, client: &mut Client) -> PageResult {
    let (mut all, is_found) = match rules::fetch(client).await {
        Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => {
            let how = html! { code { "ottla cluster certs --dir certs" } " prints the settings that secure the cluster." };
            return page(
                "ACLs",
                html! { p.empty { "This cluster has no ACLs: all clients have full access. " (how) } },
            );
        }
        all => (all?, visit.name_filter()),
    };
    all.retain(|acl| is_found(&acl.principal) || is_found(&acl.name));
    let table = Table::sortable("ACLs", visit, columns(visit));
    table.sort(&mut all);
    let (shown, pager) = visit.paginate(&all);

    let operations: Vec<&str> = Operation::ALL.iter().map(|it| it.name()).collect();
    let controls = html! {
        (input("User, or * for all", "principal", "", ""))
        div.field-row {
            (choice("Permission", "permission", &[Permission::Allow.name(), Permission::Deny.name()], ""))
            (choice("Operation", "operation", &operations, Operation::Read.name()))
        }
        div.field-row {
            (choice("Resource type", "resource", &RESOURCES.map(ResourceType::name), ""))
            (input("Resource name, or * for all", "name", "", ""))
        }
        (checkbox("Match the name as a prefix", "prefix", false))
        (input("Host", "host", rules::ALL, ""))
        button.primary { "Create" }
    };
    let body = html! {
        p.intro { "An operation is allowed if an ACL allows it and no ACL denies it. " code { "ottla acl why" } " explains a specific decision." }
        @if is_enforced(client).await? == Some(false) {
            p.warning { "These ACLs are not enforced: all clients have full access. Run " code { "ottla acl enforce" } " to enforce them." }
        }
        (visit.search_form("User or name contains", &html! {}))
        (table.render(shown, "No ACLs found."))
        (pager)
    };
    let create = dialog(
        "Create ACL",
        "primary",
        visit.form("/acls/add", &[], &controls),
    );
    page_with_actions("ACLs", create, body)
}

fn columns(visit: &PageRequest) -> Vec<Column<'_, Acl>> {
    let permission = |acl: &Acl| {
        let is_allowed = acl.permission == Permission::Allow;
        html! { span.badge.ok[is_allowed].danger[!is_allowed] { (acl.permission.name()) } }
    };
    let name = |acl: &Acl| {
        html! { @if acl.pattern == Pattern::Prefixed { span.badge { "prefix" } " " } bdi { (acl.name) } }
    };
    vec![
        Column::text("user", "User", |it: &Acl| &it.principal),
        Column::text("permission", "Permission", |it: &Acl| it.permission.name())
            .with_cell(permission),
        Column::text("operation", "Operation", |it: &Acl| it.operation.name()),
        Column::text("resource", "Resource type", |it: &Acl| {
            it.resource_type.name()
        }),
        Column::text("name", "Name", |it: &Acl| &it.name)
            .with_cell(name)
            .with_class("double"),
        Column::text("host", "Host", |it: &Acl| &it.host),
        Column::actions(|acl: &Acl| delete_button(visit, acl)),
    ]
}

/// Returns whether ACLs are enforced, or `None` if the user is not allowed to query the setting.
async fn is_enforced(client: &mut Client) -> Result<Option<bool>, ClientError> {
    let keys = Some(vec![ENFORCE.into()]);
    let resources = vec![DescribeConfigsResource {
        resource_type: BROKER_RESOURCE,
        resource_name: "".into(),
        configuration_keys: keys,
    }];
    let told = client
        .call_any(&DescribeConfigsRequest {
            resources,
            ..Default::default()
        })
        .await?
        .results
        .pop();
    Ok(told
        .filter(|told| !told.error_code.is_error())
        .map(|told| !told.configs.is_empty()))
}

fn delete_button(visit: &PageRequest, acl: &Acl) -> Markup {
    let is_prefix = acl.pattern == Pattern::Prefixed;
    let hidden = [
        ("principal", acl.principal.as_str()),
        ("permission", acl.permission.name()),
        ("operation", acl.operation.name()),
        ("resource", acl.resource_type.name()),
        ("name", &acl.name),
        ("host", &acl.host),
        (if is_prefix { "prefix" } else { "literal" }, "on"),
    ];
    visit.form(
        "/acls/delete",
        &hidden,
        &html! { button.danger { "Delete" } },
    )
}

/// Builds an ACL from the form fields, without trimming or normalizing its names.
fn acl(visit: &PageRequest) -> Result<Acl, AdminError> {
    let resource_type = visit.read("resource", |text| {
        value::find_word(ResourceType::ALL.iter().map(|it| (it.name(), *it)), text)
    })?;
    Ok(Acl {
        resource_type,
        name: visit.field("name").to_owned(),
        pattern: rules::pattern(resource_type, visit.has("prefix")),
        principal: visit.field("principal").to_owned(),
        host: visit.field("host").to_owned(),
        operation: visit.read("operation", rules::operation)?,
        permission: visit.read("permission", |text| {
            value::find_word(Permission::ALL.iter().map(|it| (it.name(), *it)), text)
        })?,
    })
}

pub(crate) async fn add<'a>(visit: &'a PageRequest, client: &'a mut Client) -> PlanResult<'a> {
    let typed = acl(visit)?;
    let name = visit.read("name", |name| match name {
        _ if typed.resource_type == ResourceType::Cluster => Ok(CLUSTER_NAME.to_owned()),
        _ if name.ends_with(rules::ALL)
            && (name != rules::ALL || typed.pattern == Pattern::Prefixed) =>
        {
            Err(
                "* is valid only by itself: to match a prefix, enter the prefix and select the \
                 checkbox"
                    .to_owned(),
            )
        }
        _ => value::group(name),
    })?;
    let acl = Acl {
        name,
        principal: visit.read("principal", rules::principal)?,
        host: visit.read("host", rules::host)?,
        ..typed
    };

    let effect = (acl.permission == Permission::Deny)
        .then(|| format!("override all ACLs that allow this access: {acl}"));
    let impact = impact::of_effects(client, Vec::from_iter(effect)).await;
    let confirmation = Confirmation::new("Deny access", "/acls".to_owned(), impact);

    Ok(confirmation.plan(async move {
        for it in client
            .call_any(&CreateAclsRequest {
                creations: vec![creation(&acl)],
            })
            .await?
            .results
        {
            ClientError::check("adding the ACL", it.error_code, it.error_message.as_deref())?;
        }
        done(format!("Added: {acl}"), "/acls".to_owned())
    }))
}

pub(crate) async fn delete<'a>(visit: &'a PageRequest, client: &'a mut Client) -> PlanResult<'a> {
    let acl = acl(visit)?;
    let impact = impact::of_effects(client, vec![format!("delete this ACL: {acl}")]).await;
    let confirmation = Confirmation::new("Delete ACL", "/acls".to_owned(), impact);

    Ok(confirmation.plan(async move {
        for result in client
            .call_any(&DeleteAclsRequest {
                filters: vec![exact_filter(&acl)],
            })
            .await?
            .filter_results
        {
            ClientError::check(
                "deleting the ACL",
                result.error_code,
                result.error_message.as_deref(),
            )?;
            let deleted = result
                .matching_acls
                .first()
                .ok_or_else(|| AdminError::NotFound("This ACL does not exist.".to_owned()))?;
            ClientError::check(
                "deleting the ACL",
                deleted.error_code,
                deleted.error_message.as_deref(),
            )?;
        }
        done(format!("Deleted: {acl}"), "/acls".to_owned())
    }))
}
