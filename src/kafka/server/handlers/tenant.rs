//! OttlaTenant: describes, creates, alters and deletes tenants.

use std::sync::Arc;

use ottla_base::namespace::{DEFAULT_TENANT, namespace};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::tenant::{DescribedTenant, TenantFigure, action};
use ottla_protocol::messages::{OttlaTenantRequest, OttlaTenantResponse};
use ottla_protocol::value::Text;
use ottla_state::access::{AccessChange, Operation};
use ottla_state::metadata::{ClusterMetadata, Record};
use ottla_state::tenants::{Limit, Tenant, TenantChange, TenantSettings};
use rand::RngExt;

use super::access::{check_name, invalid};
use super::alter::{self, ApiError, change_failed, controller_error, denied};
use super::alter_user_scram_credentials::upsertion;
use crate::call::Call;
use crate::tenant_usage::{self, Question};

const ADMINS_MAX: usize = 100;

/// Handles one OttlaTenant request.
pub async fn handle(call: &Call, request: OttlaTenantRequest) -> OttlaTenantResponse {
    let outcome = match request.action {
        action::DESCRIBE => describe(call, &request.name).await,
        action::CREATE | action::ALTER | action::DELETE => Box::pin(change(call, &request)).await,
        _ => Err(invalid("The action is unknown.")),
    };
    outcome.unwrap_or_else(|error| {
        let (error_code, error_message) = alter::into_result(call, Err(error));
        OttlaTenantResponse {
            error_code,
            error_message,
            ..Default::default()
        }
    })
}

fn find<'a>(metadata: &'a ClusterMetadata, name: &str) -> Result<&'a Tenant, ApiError> {
    let why = || match name {
        DEFAULT_TENANT => {
            "The default tenant has no admins or limits, and cannot be deleted.".to_owned()
        }
        _ => format!("Tenant {name:?} does not exist."),
    };
    metadata
        .tenants()
        .named(name)
        .ok_or_else(|| (ErrorCode::RESOURCE_NOT_FOUND, why()))
}

fn figure(name: &'static str, value: u64) -> TenantFigure {
    TenantFigure {
        name: Text::from_static(name),
        value: value.try_into().unwrap_or(i64::MAX),
    }
}

fn outline(settings: &TenantSettings) -> DescribedTenant {
    let limit = |it: &Limit| Some(figure(it.name(), settings.limit(*it)?));
    DescribedTenant {
        name: settings.name().into(),
        namespace: settings.namespace.as_str().into(),
        admins: settings
            .admins
            .iter()
            .map(|it| it.as_str().into())
            .collect(),
        limits: Limit::ALL.iter().filter_map(limit).collect(),
        ..Default::default()
    }
}

/// Describes a tenant with what the metadata has of it.
fn describe_one(metadata: &ClusterMetadata, tenant: &Tenant) -> DescribedTenant {
    let namespace = &tenant.settings.namespace;
    let counts = [
        ("topics", metadata.topics_in(namespace, "").count()),
        (
            Limit::Partitions.name(),
            metadata.tenants().partition_count(namespace),
        ),
        ("views", metadata.views_in(namespace, "").count()),
        ("tables", metadata.tables().names_in(namespace).count()),
        (Limit::Schemas.name(), tenant.schemas.version_count()),
        ("users", tenant.access.users.len()),
    ];
    let usage = counts
        .map(|(name, count)| figure(name, count as u64))
        .into();
    DescribedTenant {
        usage,
        ..outline(&tenant.settings)
    }
}

async fn describe(call: &Call, name: &str) -> Result<OttlaTenantResponse, ApiError> {
    call.check_cluster(Operation::Describe).map_err(denied)?;
    let name = match &call.tenant {
        Some(own) if name.is_empty() || name == own.name() => own.name(),
        Some(own) => {
            return Err((
                ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
                format!("You can describe only your own tenant, {}.", own.name()),
            ));
        }
        None => name,
    };
    call.context.controller.catch_up_soon().await;
    let mut tenants = call.context.controller.read(|metadata| match name {
        "" => Ok(Vec::from_iter(
            metadata
                .tenants()
                .iter()
                .map(|it| describe_one(metadata, it)),
        )),
        _ => find(metadata, name).map(|it| vec![describe_one(metadata, it)]),
    })?;

    let namespaces = Vec::from_iter(tenants.iter().map(|it| it.namespace.to_string()));
    if !namespaces.is_empty() {
        let question = Question {
            namespaces,
            counts_storage: true,
            counts_ids: true,
            ..Question::default()
        };
        let total = tenant_usage::gather(&call.context, &question).await;
        for (tenant, usage) in tenants.iter_mut().zip(total.usage) {
            tenant.is_partial = total.is_partial;
            tenant.usage.extend([
                figure(Limit::Storage.name(), usage.stored_bytes),
                figure(Limit::Groups.name(), usage.groups),
                figure(Limit::TransactionalIds.name(), usage.transactional_ids),
                figure(Limit::Connections.name(), usage.connections),
                figure("produced-bytes", usage.produced_bytes),
                figure("fetched-bytes", usage.fetched_bytes),
            ]);
        }
    }
    Ok(OttlaTenantResponse {
        tenants,
        ..Default::default()
    })
}

/// Applies the request's admins and limits.
fn altered(
    mut settings: TenantSettings,
    request: &OttlaTenantRequest,
) -> Result<TenantSettings, ApiError> {
    let name = &request.name;
    for admin in &request.removed_admins {
        if !settings.is_admin(admin) {
            return Err(invalid(format!(
                "{admin:?} is not an admin of tenant {name}."
            )));
        }
        settings.admins.retain(|it| *admin != **it);
    }
    for admin in &request.added_admins {
        check_name(admin).map_err(invalid)?;
        if admin.is_empty() || admin.ends_with(&format!("@{name}")) {
            return Err(invalid(format!(
                "Name the admin without @{name}. Only the login has that suffix."
            )));
        }
        settings.admins.push(admin.to_string());
    }
    settings.admins.sort_unstable();
    settings.admins.dedup();
    if !(1..=ADMINS_MAX).contains(&settings.admins.len()) {
        return Err(invalid(format!("A tenant needs 1 to {ADMINS_MAX} admins.")));
    }

    for TenantFigure { name, value } in &request.limits {
        let limit = Limit::from_name(name)
            .ok_or_else(|| invalid(format!("The limit {name:?} is unknown.")))?;
        if limit.is_rate() && *value == 0 {
            return Err(invalid(format!(
                "The limit {limit} must be above 0. To lock a tenant out, limit its connections to 0."
            )));
        }
        settings.set_limit(limit, (*value).try_into().ok());
    }
    Ok(settings)
}

fn decide(
    call: &Call,
    metadata: &ClusterMetadata,
    request: &OttlaTenantRequest,
    id: u32,
) -> Result<(Vec<Record>, TenantSettings), ApiError> {
    let name = &*request.name;
    let (mut records, settings) = if request.action == action::CREATE {
        ClusterMetadata::check_tenant_name(name).map_err(invalid)?;
        if let Some(user) = call
            .context
            .security
            .super_users
            .iter()
            .find(|it| it.ends_with(&format!("@{name}")))
        {
            return Err(invalid(format!(
                "Tenant {name} would take over the super user {user:?}. Choose another name."
            )));
        }
        let mut settings = TenantSettings {
            namespace: namespace(name, id),
            ..Default::default()
        };
        Limit::ALL
            .iter()
            .for_each(|it| settings.set_limit(*it, it.initial()));
        let settings = altered(settings, request)?;
        (
            metadata
                .decide_create_tenant(settings.clone())
                .map_err(controller_error)?,
            settings,
        )
    } else {
        let present = &*find(metadata, name)?.settings;
        if !request.namespace.is_empty() && request.namespace != *present.namespace {
            return Err(invalid(format!(
                "Tenant {name} was deleted and created again meanwhile."
            )));
        }
        if request.action == action::DELETE {
            return Ok((
                metadata
                    .decide_delete_tenant(present)
                    .map_err(controller_error)?,
                present.clone(),
            ));
        }
        let settings = altered(present.clone(), request)?;
        (
            vec![Record::Tenant(TenantChange::Set(Arc::new(
                settings.clone(),
            )))],
            settings,
        )
    };

    for credential in &request.credentials {
        let ((hash, stored), user) = (upsertion(credential, false)?, credential.name.to_string());
        if !settings.is_admin(&user) {
            return Err(invalid(format!(
                "{user:?} is not an admin of tenant {name}."
            )));
        }
        records.push(Record::access_in(
            &settings.namespace,
            AccessChange::Credential(user, hash, stored),
        ));
    }
    Ok((records, settings))
}

async fn change(
    call: &Call,
    request: &OttlaTenantRequest,
) -> Result<OttlaTenantResponse, ApiError> {
    let why = |code| {
        (code, "Only an operator, with Alter on the cluster in the default tenant, can change tenants.".to_owned())
    };
    call.check_operator(Operation::Alter).map_err(why)?;
    if request.credentials.len() > 2 * ADMINS_MAX {
        return Err(invalid(format!(
            "A tenant has at most {ADMINS_MAX} admins."
        )));
    }
    let (context, id) = (
        &call.context,
        call.context.random.lock().random_range(1..=u32::MAX),
    );
    let changed = context.controller.change(|metadata| {
        let (records, settings) = decide(call, metadata, request, id)?;
        Ok((
            if request.validate_only {
                Vec::new()
            } else {
                records
            },
            settings,
        ))
    });
    let settings = changed.await.map_err(change_failed)?;

    let mut warnings = Vec::new();
    if !request.validate_only {
        match request.action {
            action::DELETE => {
                call.audit_change(format_args!("deleted: tenant {}", settings.name()))
            }
            _ => call.audit_change(format_args!("set: {settings:?}")),
        }
        if let Err(broker) = context.controller.await_everywhere().await {
            warnings.push(format!("broker {broker} has not applied the change yet").into());
        }
        if request.action == action::DELETE {
            let question = Question {
                namespaces: vec![settings.namespace.clone()],
                cleans_up: true,
                ..Question::default()
            };
            tenant_usage::gather(context, &question).await;
        }
    }
    if request.action == action::CREATE {
        warnings.extend(risks(call).map(Text::from_static));
    }
    Ok(OttlaTenantResponse {
        tenants: vec![outline(&settings)],
        warnings,
        ..Default::default()
    })
}

/// Returns the settings of this broker that defeat the purpose of a tenant.
fn risks(call: &Call) -> impl Iterator<Item = &'static str> {
    let security = &call.context.security;
    let risks = [
        (
            !security.is_configured,
            "no listener authenticates clients, so nobody can sign in to the tenant: add a SASL listener",
        ),
        (
            !call.is_enforced,
            "the default tenant does not enforce ACLs, so each of its clients is an operator: run `ottla acl enforce on`",
        ),
        (
            !security.has_admin_token(),
            "admin.token is not set, so only the broker's own host can scrape the tenants' metrics",
        ),
    ];
    risks.into_iter().filter(|it| it.0).map(|it| it.1)
}
