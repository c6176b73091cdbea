//! Describes and changes tenants and views.

use std::collections::BTreeMap;

use ottla_client::all_tenants;
use ottla_client::{Client, ClientError};
use ottla_notation::quantity;
use ottla_notation::value::shown;
use ottla_protocol::messages::alter_user_scram_credentials::ScramCredentialUpsertion;
use ottla_protocol::messages::tenant::{DescribedTenant, DescribedView, TenantFigure, action};
use ottla_protocol::messages::{OttlaTenantRequest, OttlaViewRequest};
use ottla_state::access::ScramHash;
use ottla_state::tenants::Limit;
use serde::Serialize;

use crate::cluster_status::fetch_detailed_health;
use crate::health::Health;
use crate::impact::counted;

/// A tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Tenant {
    /// Its name.
    pub name: String,
    /// The prefix of its stored names.
    pub namespace: String,
    /// Its super users.
    pub admins: Vec<String>,
    /// Its limits.
    pub limits: BTreeMap<String, u64>,
    /// What it uses.
    pub usage: BTreeMap<String, u64>,
    /// Whether a broker's share is missing from the usage.
    pub is_partial: bool,
}

impl Tenant {
    /// Returns the digits that tell the tenant from an earlier one of its name.
    #[must_use]
    pub fn id(&self) -> &str {
        self.namespace
            .trim_end_matches('/')
            .rsplit('.')
            .next()
            .unwrap_or_default()
    }

    /// Returns the use of a resource.
    #[must_use]
    pub fn used(&self, resource: &str) -> u64 {
        self.usage.get(resource).copied().unwrap_or(0)
    }

    /// Returns what the tenant's deletion destroys.
    #[must_use]
    pub fn deletion_effects(&self, views: &[View]) -> Vec<String> {
        let count = |it: &str| {
            counted(
                self.used(it).try_into().unwrap_or(usize::MAX),
                &it[..it.len() - 1].replace('-', " "),
            )
        };
        let things = ["tables", "groups", "transactional-ids", "schemas", "users"];
        let things = things.map(count).join(", ");
        let at_least = if self.is_partial { "at least " } else { "" };
        let (name, topics, size) = (&self.name, count("topics"), size(self.used("storage")));
        let own = format!(
            "delete tenant {name} with {topics} of {at_least}{size}, {things}, and close {}",
            count("connections")
        );
        let views = views
            .iter()
            .filter(|it| it.tenant == *name || it.source_tenant == *name);
        [own]
            .into_iter()
            .chain(views.map(View::deletion_effect))
            .collect()
    }
}

impl From<DescribedTenant> for Tenant {
    fn from(tenant: DescribedTenant) -> Self {
        let figures = |all: &[TenantFigure]| {
            all.iter()
                .map(|it| (it.name.to_string(), it.value.unsigned_abs()))
                .collect()
        };
        Self {
            name: tenant.name.to_string(),
            namespace: tenant.namespace.to_string(),
            admins: tenant.admins.iter().map(ToString::to_string).collect(),
            limits: figures(&tenant.limits),
            usage: figures(&tenant.usage),
            is_partial: tenant.is_partial,
        }
    }
}

/// A view or an offer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct View {
    /// Its name.
    pub name: String,
    /// The tenant that reads it.
    pub tenant: String,
    /// Its source, unless the client may not describe that.
    pub source: Option<String>,
    /// The tenant of the source.
    pub source_tenant: String,
    /// Its filter.
    pub filter: Option<String>,
    /// `active`, `offered` or `disabled`.
    pub state: &'static str,
    /// Why it is disabled.
    pub problem: Option<String>,
    /// How often a fetch has hidden a record that it could not test.
    pub hidden_records: u64,
}

impl View {
    /// Returns what the view's deletion does.
    #[must_use]
    pub fn deletion_effect(&self) -> String {
        format!(
            "delete view {} of tenant {}, and the offsets that groups have committed for it",
            shown(&self.name),
            self.tenant
        )
    }
}

/// Formats a number of bytes.
#[must_use]
pub fn size(bytes: u64) -> String {
    let (power, units) = (
        bytes.max(1).ilog(1024).min(4),
        ["B", "KiB", "MiB", "GiB", "TiB"],
    );
    let number = format!("{:.1}", bytes as f64 / 1024_f64.powi(power.cast_signed()));
    format!(
        "{} {}",
        number.trim_end_matches(".0"),
        units[power as usize]
    )
}

const fn is_in_bytes(limit: Limit) -> bool {
    matches!(
        limit,
        Limit::Storage | Limit::ProduceRate | Limit::FetchRate
    )
}

/// Formats an amount of the resource that `limit` limits.
#[must_use]
pub fn amount(limit: Limit, value: Option<u64>) -> String {
    match value {
        None => "unlimited".to_owned(),
        Some(bytes) if is_in_bytes(limit) => size(bytes) + if limit.is_rate() { "/s" } else { "" },
        Some(number) => number.to_string(),
    }
}

/// Parses a limit, which may be `unlimited`.
///
/// # Errors
/// Returns what is expected.
pub fn parse_limit(limit: Limit, text: &str) -> Result<TenantFigure, String> {
    let text = ottla_config::lenient::unquoted(text);
    let value = match text {
        "unlimited" => -1,
        _ => match is_in_bytes(limit) {
            true => quantity::parse_size(
                text.strip_suffix("/s")
                    .filter(|_| limit.is_rate())
                    .unwrap_or(text),
            )?,
            false => text.parse().unwrap_or(-1),
        },
    };
    match value >= 0 || text == "unlimited" {
        true => Ok(TenantFigure {
            name: limit.name().into(),
            value,
        }),
        false => Err("expected a number that is not negative, or unlimited".to_owned()),
    }
}

/// Returns an admin's password for all mechanisms.
pub fn credentials<'a>(
    user: &'a str,
    password: &'a str,
) -> impl Iterator<Item = ScramCredentialUpsertion> + 'a {
    ScramHash::ALL
        .iter()
        .map(move |hash| crate::users::upsertion(user, password, *hash))
}

impl From<DescribedView> for View {
    fn from(view: DescribedView) -> Self {
        let unless_empty = |it: &str| Some(it.to_owned()).filter(|it| !it.is_empty());
        Self {
            name: view.name.to_string(),
            tenant: view.tenant.to_string(),
            source: unless_empty(&view.source),
            source_tenant: view.source_tenant.to_string(),
            filter: unless_empty(&view.filter),
            state: match (&view.problem, view.is_offered) {
                (Some(_), _) => "disabled",
                (None, true) => "offered",
                (None, false) => "active",
            },
            problem: view.problem.map(|it| it.to_string()),
            hidden_records: view.hidden_records.unsigned_abs(),
        }
    }
}

/// Sends a request about tenants, and returns the described ones and the warnings.
///
/// # Errors
/// Fails if the broker refuses it or does not have tenants, as do the other functions.
pub async fn call(
    client: &mut Client,
    request: &OttlaTenantRequest,
) -> Result<(Vec<Tenant>, Vec<String>), ClientError> {
    let response = client.call_any(request).await?;
    ClientError::check(
        "the request",
        response.error_code,
        response.error_message.as_deref(),
    )?;
    let warnings = response.warnings.iter().map(ToString::to_string).collect();
    Ok((
        response.tenants.into_iter().map(Tenant::from).collect(),
        warnings,
    ))
}

/// Sends a request about views, and returns the described ones and the warnings.
pub async fn call_views(
    client: &mut Client,
    request: &OttlaViewRequest,
) -> Result<(Vec<View>, Vec<String>), ClientError> {
    let response = client.call_any(request).await?;
    ClientError::check(
        "the request",
        response.error_code,
        response.error_message.as_deref(),
    )?;
    let warnings = response.warnings.iter().map(ToString::to_string).collect();
    Ok((
        response.views.into_iter().map(View::from).collect(),
        warnings,
    ))
}

/// Returns all tenants to the operator, and its own to a tenant's client.
pub async fn list(client: &mut Client) -> Result<Vec<Tenant>, ClientError> {
    let request = OttlaTenantRequest {
        action: action::DESCRIBE,
        ..Default::default()
    };
    Ok(call(client, &request).await?.0)
}

/// Returns the views and offers that the client may describe. A broker without views has none.
pub async fn views(client: &mut Client) -> Result<Vec<View>, ClientError> {
    let request = OttlaViewRequest {
        action: action::DESCRIBE,
        ..Default::default()
    };
    match call_views(client, &request).await {
        Err(ClientError::Version { .. }) => Ok(Vec::new()),
        listed => Ok(listed?.0),
    }
}

/// Returns the name of the client's own tenant.
pub async fn own(client: &mut Client) -> Result<String, ClientError> {
    // No view has this name, so the brokers have nothing to count.
    let request = OttlaViewRequest {
        action: action::DESCRIBE,
        name: ".".into(),
        ..Default::default()
    };
    Ok(client.call_any(&request).await?.tenant.to_string())
}

/// Returns the names of the views that the client's topic listings include.
pub async fn own_views(client: &mut Client) -> Result<Vec<String>, ClientError> {
    let request = OttlaViewRequest {
        action: action::DESCRIBE,
        ..Default::default()
    };
    let response = match client.call_any(&request).await {
        Err(ClientError::Version { .. }) => return Ok(Vec::new()),
        response => response?,
    };
    let own = response
        .views
        .iter()
        .filter(|it| it.tenant == response.tenant && !it.is_offered);
    Ok(own.map(|it| it.name.to_string()).collect())
}

/// Returns why a command that needs a topic cannot use `name`, if that is a view.
pub async fn why_not_a_topic(client: &mut Client, name: &str) -> Option<String> {
    let request = OttlaViewRequest {
        action: action::DESCRIBE,
        name: name.into(),
        ..Default::default()
    };
    let response = client.call_any(&request).await.ok()?;
    response
        .views
        .iter()
        .find(|it| it.tenant == response.tenant && !it.is_offered)?;
    Some(format!(
        "{name} is a view, which is read-only and not for queues: use its source, or `ottla view`"
    ))
}

/// Returns what becomes of the views if these topics of a tenant are deleted.
pub fn effects_on_views<'a>(
    views: &'a [View],
    tenant: &'a str,
    is_deleted: impl Fn(&str) -> bool + 'a,
) -> impl Iterator<Item = String> + 'a {
    let is_affected = move |it: &&View| {
        it.source_tenant == tenant && it.source.as_deref().is_some_and(&is_deleted)
    };
    views
        .iter()
        .filter(is_affected)
        .map(|it| format!("disable view {} of tenant {} for good", it.name, it.tenant))
}

/// Like [`fetch_detailed_health`], but an operator also gets the partitions of all tenants.
///
/// # Errors
/// Fails if no broker responds.
pub async fn health_of_all(client: &mut Client, named_max: usize) -> Result<Health, ClientError> {
    let request = OttlaViewRequest {
        action: action::DESCRIBE,
        name: ".".into(),
        ..Default::default()
    };
    if !client
        .call_any(&request)
        .await
        .is_ok_and(|it| it.has_other_tenants)
    {
        return fetch_detailed_health(client, named_max).await;
    }
    all_tenants::asking(Box::pin(async {
        fetch_detailed_health(&mut client.duplicate().await?, named_max).await
    }))
    .await
}
