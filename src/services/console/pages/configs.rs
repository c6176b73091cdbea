//! The pages that show the configs of a topic or broker, and the change of a topic's config.

use maud::html;
use ottla_admin_client::AdminError;
use ottla_admin_client::cluster_status::BROKER_RESOURCE;
use ottla_admin_client::configs::{config_change, suggest_topic_config};
use ottla_admin_client::impact::{self, ConfigScope};
use ottla_client::{Client, ClientError, TOPIC_RESOURCE};
use ottla_notation::value;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::describe_configs::{
    DescribeConfigsResource, DescribeConfigsResourceResult as Entry,
};
use ottla_protocol::messages::incremental_alter_configs::AlterConfigsResource;
use ottla_protocol::messages::{
    DescribeConfigsRequest, DescribeConfigsResponse, IncrementalAlterConfigsRequest,
};

use super::config_table::{Editing, RejectedEdit, config_table, readable};
use super::tabs::{Tab, requested_topic, topic_page};
use crate::config_input;
use crate::confirmation::{Confirmation, PlanResult};
use crate::page_request::{PageRequest, PageResponse, PageResult, done, link, page};

fn request(resource_type: i8, name: &str) -> DescribeConfigsRequest {
    let resource = DescribeConfigsResource {
        resource_type,
        resource_name: name.into(),
        configuration_keys: None,
    };
    DescribeConfigsRequest {
        resources: vec![resource],
        include_synonyms: true,
        include_documentation: true,
    }
}

/// Returns the config entries sorted by source, so that overrides come before defaults.
fn entries(response: DescribeConfigsResponse, what: &str) -> Result<Vec<Entry>, ClientError> {
    let mut all = Vec::new();
    for result in response.results {
        ClientError::check(
            &format!("the configs of {what}"),
            result.error_code,
            result.error_message.as_deref(),
        )?;
        all.extend(result.configs);
    }
    all.sort_by(|a, b| (a.config_source, &a.name).cmp(&(b.config_source, &b.name)));
    Ok(all)
}

pub(crate) async fn of_topic(visit: &PageRequest, client: &mut Client) -> PageResult {
    topic_configs(visit, client, None).await
}

async fn topic_configs(
    visit: &PageRequest,
    client: &mut Client,
    rejected: Option<RejectedEdit<'_>>,
) -> PageResult {
    let (name, topic) = requested_topic(visit, client).await?;
    let all = entries(
        client.call_any(&request(TOPIC_RESOURCE, &name)).await?,
        &format!("topic {name}"),
    )?;
    let editing = Editing {
        topic: &name,
        rejected,
    };
    let body = config_table(visit, &all, Some(&editing));
    topic_page(visit, client, &topic, Tab::Configs, &body).await
}

pub(crate) async fn of_broker(visit: &PageRequest, client: &mut Client) -> PageResult {
    let broker: i32 = visit.required_number("broker")?;
    let response = client
        .call_broker(broker, &request(BROKER_RESOURCE, &broker.to_string()))
        .await?;
    let all = entries(response, &format!("broker {broker}"))?;
    page(
        format!("Broker {broker}"),
        html! { p { "The broker's configs, under the names that Kafka's tools use." } (config_table(visit, &all, None)) },
    )
}

pub(crate) async fn alter<'a>(visit: &'a PageRequest, client: &'a mut Client) -> PlanResult<'a> {
    let (topic, name) = (
        visit.read("topic", value::topic)?,
        visit.read("config", value::name)?,
    );
    if ottla_state::topic_config::find(&name).is_none()
        && let Some(similar) = suggest_topic_config(&name)
    {
        return Err(AdminError::Usage(format!(
            "There is no topic config {name}. Did you mean {similar}?"
        )));
    }

    let typed = (!visit.has("unset")).then(|| visit.field("value"));
    let value = typed.map(|it| config_input::parse(&name, it)).transpose();
    let changes: Vec<_> = value
        .iter()
        .map(|it| config_change(&name, it.as_deref()))
        .collect();
    let impact = impact::of_config_change(client, ConfigScope::Topics(&[&topic]), &changes).await;
    let next = link("/topic/configs", &[("topic", &topic)]);
    let confirmation = Confirmation::new("Change the config", next.clone(), impact);

    Ok(confirmation.plan(async move {
        let outcome = match value {
            Ok(value) => apply(client, &topic, &name, value).await,
            Err(why) => Err(AdminError::Usage(why)),
        };
        let why = match outcome {
            Ok(notice) => return done(notice, next),
            Err(AdminError::Usage(why)) => why,
            Err(AdminError::Client(error)) if error.code() == Some(ErrorCode::INVALID_CONFIG) => {
                error.to_string()
            }
            Err(failure) => return Err(failure),
        };

        // Show the page again with the input in its row, for a browser without JavaScript.
        let rejected = RejectedEdit {
            config: &name,
            typed,
            why: &why,
        };
        match topic_configs(visit, client, Some(rejected)).await {
            Ok(PageResponse::Page {
                title,
                actions,
                body,
            }) => Ok(PageResponse::Rejected {
                title,
                actions,
                body,
            }),
            _ => Err(AdminError::Usage(why)),
        }
    }))
}

/// Sets a config to a value, or resets it. Returns the notice.
async fn apply(
    client: &mut Client,
    topic: &str,
    name: &str,
    value: Option<String>,
) -> Result<String, AdminError> {
    let resource = AlterConfigsResource {
        resource_type: TOPIC_RESOURCE,
        resource_name: topic.into(),
        configs: vec![config_change(name, value.as_deref())],
    };
    let request = IncrementalAlterConfigsRequest {
        resources: vec![resource],
        validate_only: false,
    };

    // Send the request to the local broker: it serves the next page, and it has applied the change
    // by the time it responds.
    for it in client.call_any(&request).await?.responses {
        ClientError::check(
            &format!("setting {name} of topic {topic}"),
            it.error_code,
            it.error_message.as_deref(),
        )?;
    }
    Ok(match value {
        None => format!("{name} was reset to its default."),
        Some(value) if value.is_empty() => format!("{name} is now empty."),
        Some(value) => format!("{name} is now {}.", readable(name, &value)),
    })
}
