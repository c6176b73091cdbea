//! OttlaView: describes, creates, accepts and deletes views.

use std::sync::Arc;

use ottla_base::namespace::{
    self, DEFAULT_TENANT, is_tenant_name, local, namespace_of, qualify, tenant_of,
};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::tenant::{DescribedView, action};
use ottla_protocol::messages::{OttlaViewRequest, OttlaViewResponse};
use ottla_protocol::value::Text;
use ottla_schema::filter::{Filter, Source};
use ottla_state::access::Operation;
use ottla_state::metadata::names::check_name;
use ottla_state::metadata::{ClusterMetadata, Record};
use ottla_state::tenants::{TenantChange, View};

use super::access::invalid;
use super::alter::{self, ApiError, change_failed, controller_error, denied};
use crate::call::Call;
use crate::tenant_usage::{self, Question};

type Outcome = Result<OttlaViewResponse, ApiError>;

/// Handles one OttlaView request.
pub async fn handle(call: &Call, request: OttlaViewRequest) -> OttlaViewResponse {
    call.context.controller.catch_up_soon().await;
    let outcome = match request.action {
        action::DESCRIBE => Ok(describe(call, &request.name).await),
        action::CREATE => Box::pin(create(call, &request)).await,
        action::ACCEPT => Box::pin(accept(call, &request)).await,
        action::DELETE => Box::pin(delete(call, &request)).await,
        _ => Err(invalid("The action is unknown.")),
    };
    let outcome = outcome.map(|it| OttlaViewResponse {
        tenant: tenant_of(call.namespace()).into(),
        has_other_tenants: call.has_tenants && call.namespace().is_empty(),
        ..it
    });
    outcome.unwrap_or_else(|error| {
        let (error_code, error_message) = alter::into_result(call, Err(error));
        OttlaViewResponse {
            error_code,
            error_message,
            ..Default::default()
        }
    })
}

/// Returns the namespace of the tenant that a request names. Only the operator learns that one
/// does not exist; for others it is a namespace that no tenant has.
fn find_namespace(call: &Call, tenant: &str) -> Result<String, ApiError> {
    let found = call
        .context
        .controller
        .read(|it| Some(it.tenants().named(tenant)?.settings.namespace.clone()));
    match (tenant, found) {
        ("", _) => Ok(call.namespace().to_owned()),
        (DEFAULT_TENANT, _) => Ok(String::new()),
        (_, Some(namespace)) => Ok(namespace),
        _ if is_tenant_name(tenant) && !call.is_operator(Operation::Describe) => {
            Ok(namespace::namespace(tenant, 0))
        }
        _ => Err((
            ErrorCode::RESOURCE_NOT_FOUND,
            format!("Tenant {tenant:?} does not exist."),
        )),
    }
}

fn sees(call: &Call, name: &str) -> bool {
    call.owns(name) && call.sees_topic(name)
}

/// Checks that the client speaks for its tenant towards others.
fn check_admin(call: &Call) -> Result<(), ApiError> {
    let why = |code| {
        (
            code,
            "Sharing a view between tenants needs Alter on the cluster, as a tenant's admin has."
                .to_owned(),
        )
    };
    call.check_cluster(Operation::Alter).map_err(why)
}

fn outline(call: &Call, view: &View) -> DescribedView {
    let shows_source = sees(call, &view.source_name) || call.is_operator(Operation::Describe);
    let problem = call
        .context
        .controller
        .read(|it| call.context.why_disabled(it, view));
    DescribedView {
        name: local(&view.name).into(),
        tenant: tenant_of(namespace_of(&view.name)).into(),
        source: if shows_source {
            local(&view.source_name)
        } else {
            ""
        }
        .into(),
        source_tenant: tenant_of(namespace_of(&view.source_name)).into(),
        filter: view.filter.as_str().into(),
        is_offered: view.is_offered,
        problem: problem.map(Text::from),
        hidden_records: 0,
    }
}

async fn describe(call: &Call, name: &str) -> OttlaViewResponse {
    let is_operator = call.is_operator(Operation::Describe);
    let is_relevant = |it: &&Arc<View>| {
        (is_operator || call.owns(&it.name) || call.owns(&it.source_name))
            && (name.is_empty() || local(&it.name) == name)
    };
    let mut views = call
        .context
        .controller
        .read(|it| Vec::from_iter(it.tenants().views().iter().filter(is_relevant).cloned()));
    views.retain(|it| is_operator || sees(call, &it.name) || sees(call, &it.source_name));
    views.sort_unstable_by(|a, b| (&a.name, &a.source_name).cmp(&(&b.name, &b.source_name)));

    let mut described = Vec::from_iter(views.iter().map(|it| outline(call, it)));
    if !views.is_empty() {
        let question = Question {
            views: views.iter().map(|it| it.id.0).collect(),
            ..Question::default()
        };
        let counts = tenant_usage::gather(&call.context, &question)
            .await
            .hidden_records;
        (described.iter_mut().zip(counts))
            .for_each(|(it, count)| it.hidden_records = count.try_into().unwrap_or(i64::MAX));
    }
    OttlaViewResponse {
        views: described,
        ..Default::default()
    }
}

async fn commit(
    call: &Call,
    request: &OttlaViewRequest,
    decide: impl Fn(&ClusterMetadata) -> Result<(Record, View), ApiError> + Sync,
) -> Outcome {
    let controller = &call.context.controller;
    let changed = controller.change(|metadata| {
        let (record, view) = decide(metadata)?;
        Ok((
            Vec::from_iter((!request.validate_only).then_some(record)),
            view,
        ))
    });
    let view = changed.await.map_err(change_failed)?;
    let mut warnings = Vec::new();
    if !request.validate_only {
        let verb = if request.action == action::DELETE {
            "deleted"
        } else {
            "set"
        };
        call.audit_change(format_args!("{verb}: {view:?}"));
        if let Err(broker) = controller.await_everywhere().await {
            warnings.push(format!("broker {broker} has not applied the change yet").into());
        }
    }
    Ok(OttlaViewResponse {
        views: vec![outline(call, &view)],
        warnings,
        ..Default::default()
    })
}

fn set(call: &Call, metadata: &ClusterMetadata, view: View) -> Result<(Record, View), ApiError> {
    let is_compacted = call.context.is_compacted(metadata, view.source);
    Ok((
        metadata
            .decide_set_view(view.clone(), is_compacted)
            .map_err(controller_error)?,
        view,
    ))
}

async fn create(call: &Call, request: &OttlaViewRequest) -> Outcome {
    [&request.name, &request.source]
        .into_iter()
        .try_for_each(|it| check_name(it))
        .map_err(controller_error)?;
    let filter = Some(&*request.filter)
        .filter(|it| !it.is_empty())
        .map(|it| Filter::parse(it).and_then(|it| it.check_numbers().map(|()| it)))
        .transpose();
    let filter = filter.map_err(|why| invalid(format!("Invalid filter: {why}")))?;
    let decodes = filter
        .iter()
        .flat_map(Filter::sources)
        .any(|it| !matches!(it, Source::Header(_)));
    let is_by_key = filter
        .iter()
        .flat_map(Filter::sources)
        .all(|it| *it == Source::Key);

    let name = qualify(&find_namespace(call, &request.tenant)?, &request.name).into_owned();
    let source_name = qualify(
        &find_namespace(call, &request.source_tenant)?,
        &request.source,
    )
    .into_owned();
    let is_operator = call.is_operator(Operation::Alter);
    if call.owns(&source_name) {
        call.check_topic(Operation::Read, &source_name)
            .map_err(denied)?;
    } else if !is_operator {
        let why = "Only the operator can create a view of another tenant's topic. Ask that tenant's admin to offer one.";
        return Err((ErrorCode::CLUSTER_AUTHORIZATION_FAILED, why.to_owned()));
    }
    match call.owns(&name) {
        true => call
            .check_topic_or_cluster(Operation::Create, &name)
            .map_err(denied)?,
        false => check_admin(call)?,
    }

    let (id, client) = (call.context.draw_topic_id(), call.client());
    let creator = (!call.is_super && call.owns(&source_name))
        .then(|| (client.principal.to_owned(), client.address));
    commit(call, request, |metadata| {
        let source = metadata.topic(&source_name).ok_or_else(|| {
            let why = match metadata.tenants().views().get(&source_name) {
                Some(_) => "is a view. Use its source, and join both filters with \"and\"",
                None => "does not exist",
            };
            (
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                format!("The source '{}' {why}.", request.source),
            )
        })?;
        let view = View {
            id,
            name: name.clone(),
            source: source.id,
            source_name: source_name.clone(),
            filter: request.filter.to_string(),
            is_by_key,
            decodes,
            is_offered: !call.owns(&name) && !is_operator,
            creator: creator.clone(),
        };
        set(call, metadata, view)
    })
    .await
}

/// Finds the view or the offer that a request names.
fn find(call: &Call, request: &OttlaViewRequest) -> Result<Arc<View>, ApiError> {
    let (name, source_tenant) = (&*request.name, &*request.source_tenant);
    let tenant = Some(&*request.tenant).filter(|it| !it.is_empty());
    let (tenant, is_operator) = (
        tenant.unwrap_or(tenant_of(call.namespace())),
        call.is_operator(Operation::Alter),
    );
    let is_meant = |it: &&Arc<View>| {
        (local(&it.name), tenant_of(namespace_of(&it.name))) == (name, tenant)
            && (source_tenant.is_empty()
                || tenant_of(namespace_of(&it.source_name)) == source_tenant)
            && (is_operator || call.owns(&it.name) || call.owns(&it.source_name))
            && (it.is_offered || request.action != action::ACCEPT)
    };
    let found = call.context.controller.read(|it| {
        it.tenants()
            .views()
            .iter()
            .filter(is_meant)
            .min_by_key(|it| it.is_offered)
            .cloned()
    });
    let what = if request.action == action::ACCEPT {
        "offer"
    } else {
        "view"
    };
    found.ok_or_else(|| {
        (
            ErrorCode::RESOURCE_NOT_FOUND,
            format!("Tenant {tenant} has no such {what}: {name:?}. See `ottla view list`."),
        )
    })
}

fn check_exists(metadata: &ClusterMetadata, view: &View) -> Result<(), ApiError> {
    let exists = metadata
        .tenants()
        .views()
        .of_source(view.source)
        .any(|it| **it == *view);
    exists
        .then_some(())
        .ok_or_else(|| invalid("The view has changed meanwhile. Try again."))
}

async fn accept(call: &Call, request: &OttlaViewRequest) -> Outcome {
    check_admin(call)?;
    if request.source_tenant.is_empty() {
        return Err(invalid("Name the tenant whose offer you accept."));
    }
    let offer = find(call, request)?;
    if !call.owns(&offer.name) && !call.is_operator(Operation::Alter) {
        return Err((
            ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
            "Only the tenant that would read a view can accept it.".to_owned(),
        ));
    }
    commit(call, request, |metadata| {
        check_exists(metadata, &offer)?;
        set(
            call,
            metadata,
            View {
                is_offered: false,
                ..View::clone(&offer)
            },
        )
    })
    .await
}

async fn delete(call: &Call, request: &OttlaViewRequest) -> Outcome {
    let is_own = request.tenant.is_empty() || *request.tenant == *tenant_of(call.namespace());
    match is_own {
        true => call
            .check_topic_or_cluster(Operation::Delete, &call.qualify(&request.name))
            .map_err(denied)?,
        false => check_admin(call)?,
    }
    let view = find(call, request)?;
    commit(call, request, |metadata| {
        check_exists(metadata, &view)?;
        Ok((
            Record::Tenant(TenantChange::ViewDeleted(view.id)),
            View::clone(&view),
        ))
    })
    .await
}
