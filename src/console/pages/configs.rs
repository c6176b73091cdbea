//! The pages that show the configs of a topic or broker, with the source and documentation of each
//! config.

use maud::{Markup, html};
use ottla_admin::cluster_status::BROKER_RESOURCE;
use ottla_client::{Client, ClientError, TOPIC_RESOURCE};
use ottla_command::value;
use ottla_config::lenient;
use ottla_protocol::messages::describe_configs::{
    DescribeConfigsResource, DescribeConfigsResourceResult as Entry,
};
use ottla_protocol::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use ottla_protocol::messages::{
    DescribeConfigsRequest, DescribeConfigsResponse, IncrementalAlterConfigsRequest,
};
use ottla_state::topic_config::Source;

use super::tabs::tabs;
use crate::page_request::{PageRequest, PageResult, done, link, page};
use crate::show::{bytes, choice, input, span, table};

/// The operation codes of IncrementalAlterConfigs.
const SET: i8 = 0;
const DELETE: i8 = 1;

const SOURCES: [(Source, &str); 5] = [
    (Source::Topic, "this topic"),
    (Source::DynamicBroker, "a dynamic broker config"),
    (
        Source::DynamicDefaultBroker,
        "a dynamic cluster-wide config",
    ),
    (Source::StaticBroker, "the broker's configuration"),
    (Source::Default, "the default"),
];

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
    let name = visit.read("topic", value::topic)?;
    let all = entries(
        client.call_any(&request(TOPIC_RESOURCE, &name)).await?,
        &format!("topic {name}"),
    )?;
    let mut names: Vec<&str> = all.iter().map(|entry| entry.name.as_str()).collect();
    names.sort_unstable();
    let controls = html! {
        (choice("Config", "config", &names, "retention.ms")) (input("Value", "value", "", ""))
        button { "Set" } button name="unset" { "Reset to default" }
    };
    let body = html! { (tabs(visit, &name)) (visit.form("/topic/configs", &[("topic", &name)], &controls)) (config_table(&all)) };
    page(format!("Topic {name}"), body)
}

pub(crate) async fn of_broker(visit: &PageRequest, client: &mut Client) -> PageResult {
    let broker: i32 = visit.required_number("broker")?;
    let response = client
        .call_broker(broker, &request(BROKER_RESOURCE, &broker.to_string()))
        .await?;
    let all = entries(response, &format!("broker {broker}"))?;
    page(
        format!("Broker {broker}"),
        html! { p { "The broker's configs, under the names that Kafka's tools use." } (config_table(&all)) },
    )
}

fn config_table(all: &[Entry]) -> Markup {
    let source = |code: i8| {
        SOURCES
            .iter()
            .find(|(source, _)| source.code() == code)
            .map_or("elsewhere", |(_, words)| words)
    };
    let rows = html! {
        @for entry in all {
            @let (name, value) = (entry.name.as_str(), entry.value.as_deref());
            tr {
                td { @if entry.config_source == Source::Default.code() { code { (name) } } @else { strong { code { (name) } } } }
                td { @if let Some(value) = value { div.data { (value) } span.quiet { (human_readable(name, value)) } } @else { span.tag { "not set" } } }
                td {
                    (source(entry.config_source))
                    @if let Some(below) = entry.synonyms.get(1) {
                        div.quiet { "overrides " (below.value.as_deref().unwrap_or_default()) ", from " (source(below.source)) }
                    }
                }
                td.wide {
                    @for (at, part) in entry.documentation.as_deref().unwrap_or_default().split('`').enumerate() {
                        @if at % 2 == 1 { code { (part) } } @else { (part) }
                    }
                }
            }
        }
    };
    table(
        "Configs",
        &["Config", "Value", "Source", "Description"],
        &rows,
        "No configs found.",
    )
}

/// Formats a large `.ms` or `.bytes` value in a readable unit. Returns an empty string for other
/// values.
fn human_readable(name: &str, value: &str) -> String {
    match value.parse::<i64>() {
        Ok(i64::MAX) => "no limit".to_owned(),
        Ok(ms @ 1000..) if name.ends_with(".ms") => span(ms),
        Ok(size @ 1000..) if name.ends_with(".bytes") => bytes(size as f64),
        _ => String::new(),
    }
}

pub(crate) async fn alter(visit: &PageRequest, client: &mut Client) -> PageResult {
    let (topic, name) = (
        visit.read("topic", value::topic)?,
        visit.read("config", value::name)?,
    );
    let value = (!visit.has("unset")).then(|| lenient::unquoted(visit.field("value").trim()));
    let config_operation = if value.is_some() { SET } else { DELETE };
    let configs = vec![AlterableConfig {
        name: name.as_str().into(),
        config_operation,
        value: value.map(Into::into),
    }];
    let resource = AlterConfigsResource {
        resource_type: TOPIC_RESOURCE,
        resource_name: topic.as_str().into(),
        configs,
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
    let notice = value.map_or_else(
        || format!("The topic no longer sets {name}."),
        |value| format!("{name} is now {value}."),
    );
    done(notice, link("/topic/configs", &[("topic", &topic)]))
}
