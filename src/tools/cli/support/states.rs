//! Collects the state of the cluster and its topics, groups and transactions. No records are
//! fetched.
//!
//! If the state of a broker or group cannot be collected, an `error` field takes its place.

use std::collections::BTreeMap;

use ottla_admin_client::cluster_status::fetch_detailed_health;
use ottla_admin_client::group_description::describe_group;
use ottla_admin_client::group_offsets::fetch_progress;
use ottla_admin_client::hanging::{HangingTransaction, Scope};
use ottla_admin_client::queues::describe_queue;
use ottla_admin_client::transactions::TransactionDescription;
use ottla_admin_client::{hanging, transactions};
use ottla_cli_common::connect::Failure;
use ottla_client::{Client, ClientError};
use ottla_client_commands::{group, queue};
use ottla_protocol::messages::describe_configs::DescribeConfigsResource;
use ottla_protocol::messages::metadata::{MetadataResponsePartition, MetadataResponseTopic};
use ottla_protocol::messages::{
    DescribeConfigsRequest, DescribeLogDirsRequest, ListGroupsRequest, ListTransactionsRequest,
};
use ottla_state::groups::share::SHARE;
use serde_json::{Value, json};
use tokio::time::Instant;

/// The maximum number of leaderless or under-replicated partitions to list.
const PARTITIONS_MAX: usize = 1000;
/// The maximum number of topics in one DescribeConfigs request.
const TOPICS_PER_REQUEST: usize = 200;
/// The DescribeConfigs resource type of a topic.
const TOPIC_RESOURCE: i8 = 2;
/// The DescribeConfigs source of a topic-level override.
const SOURCE_TOPIC: i8 = 1;

/// The JSON key that marks an item that could not be collected.
pub(super) const ERROR: &str = "error";

fn or_error<E: ToString>(result: Result<Value, E>) -> Value {
    result.unwrap_or_else(|error| json!({ ERROR: error.to_string() }))
}

fn brokers(client: &Client) -> Vec<i32> {
    client.brokers().keys().copied().collect()
}

pub(super) async fn cluster(client: &mut Client) -> Result<Value, ClientError> {
    Ok(fetch_detailed_health(client, PARTITIONS_MAX)
        .await?
        .json(PARTITIONS_MAX))
}

/// Returns each broker's version, rates, slow requests and disk usage.
pub(super) async fn reports(client: &mut Client) -> Value {
    let mut all = Vec::new();
    for id in brokers(client) {
        let report = client.report(id).await.map_err(|error| error.to_string());
        let report = report.and_then(|report| {
            Ok(json!(
                report.ok_or("the broker's version does not support reports")?
            ))
        });
        all.push(json!({"broker": id, "report": or_error(report), "disk": or_error(disk(client, id).await)}));
    }
    json!({ "brokers": all })
}

async fn disk(client: &mut Client, broker: i32) -> Result<Value, ClientError> {
    let response = client
        .call_broker(broker, &DescribeLogDirsRequest { topics: None })
        .await?;
    ClientError::check("DescribeLogDirs", response.error_code, None)?;
    let directories = response.results.iter().map(|it| {
        let replicas = it.topics.iter().flat_map(|topic| {
            let replica = |number: i32, bytes: i64| json!({"topic": *topic.name, "partition": number, "bytes": bytes});
            topic.partitions.iter().map(move |it| replica(it.partition_index, it.partition_size))
        });
        json!({"directory": *it.log_dir, "total_bytes": it.total_bytes, "free_bytes": it.usable_bytes,
               "replicas": replicas.collect::<Vec<_>>()})
    });
    Ok(directories.collect())
}

pub(super) async fn topics(client: &mut Client) -> Result<Value, ClientError> {
    let topics = client.metadata(None, false).await?.topics;
    let mut configs = BTreeMap::new();
    for some in topics.chunks(TOPICS_PER_REQUEST) {
        configs.extend(own_configs(client, some).await?);
    }
    let partition = |it: &MetadataResponsePartition| {
        json!({"partition": it.partition_index, "leader": it.leader_id, "leader_epoch": it.leader_epoch,
               "replicas": it.replica_nodes, "in_sync": it.isr_nodes, "offline": it.offline_replicas})
    };
    let topic = |it: &MetadataResponseTopic| {
        json!({"topic": it.name.as_deref(), "id": it.topic_id.to_string(), "internal": it.is_internal,
               "configs": configs.get(it.name.as_deref().unwrap_or_default()),
               "partitions": it.partitions.iter().map(partition).collect::<Vec<_>>()})
    };
    Ok(json!({ "topics": topics.iter().map(topic).collect::<Vec<_>>() }))
}

/// Returns the config overrides of each topic, excluding sensitive values.
async fn own_configs(
    client: &mut Client,
    topics: &[MetadataResponseTopic],
) -> Result<Vec<(String, Value)>, ClientError> {
    let resource = |topic: &MetadataResponseTopic| DescribeConfigsResource {
        resource_type: TOPIC_RESOURCE,
        resource_name: topic.name.clone().unwrap_or_default(),
        configuration_keys: None,
    };
    let request = DescribeConfigsRequest {
        resources: topics.iter().map(resource).collect(),
        ..Default::default()
    };
    let results = client
        .call_any(&request)
        .await?
        .results
        .into_iter()
        .map(|result| {
            let own = result
                .configs
                .iter()
                .filter(|it| it.config_source == SOURCE_TOPIC && !it.is_sensitive);
            let own = own
                .map(|it| (it.name.to_string(), json!(it.value.as_deref())))
                .collect();
            let checked = ClientError::check(
                "DescribeConfigs",
                result.error_code,
                result.error_message.as_deref(),
            );
            (
                result.resource_name.to_string(),
                or_error(checked.map(|()| Value::Object(own))),
            )
        });
    Ok(results.collect())
}

/// Describes as many groups as possible within one request timeout, and only lists the rest.
pub(super) async fn groups(client: &mut Client) -> Value {
    let (mut listed, mut all) = (Vec::new(), Vec::new());
    for id in brokers(client) {
        let response = client.call_broker(id, &ListGroupsRequest::default()).await;
        match response.and_then(|it| {
            ClientError::check("ListGroups", it.error_code, None).map(|()| it.groups)
        }) {
            Ok(groups) => listed.extend(groups),
            Err(error) => all.push(json!({"coordinator": id, ERROR: error.to_string()})),
        }
    }

    // Describe empty and stable groups last, because they rarely cause problems.
    listed.sort_by_key(|it| {
        (
            &*it.group_state == "Empty",
            &*it.group_state == "Stable",
            it.group_id.to_string(),
        )
    });
    let until = Instant::now() + client.timeout();
    for it in listed {
        let described = match Instant::now() < until {
            true => Box::pin(one_group(client, &it.group_id, &it.group_type))
                .await
                .map_err(|failure| failure.to_string()),
            false => Err("ran out of time to describe all groups: increase --timeout".to_owned()),
        };
        all.push(described.unwrap_or_else(
            |why| json!({"group": *it.group_id, "state": *it.group_state, ERROR: why}),
        ));
    }
    json!({ "groups": all })
}

async fn one_group(client: &mut Client, name: &str, kind: &str) -> Result<Value, Failure> {
    if kind == SHARE {
        let mut state = queue::state_json(&describe_queue(client, name).await?);
        state["type"] = json!(SHARE);
        return Ok(state);
    }
    let described = describe_group(client, name).await?;
    let standings = fetch_progress(client, name, &described).await?;
    Ok(group::json(name, &described, &standings))
}

pub(super) async fn transactions(client: &mut Client) -> Value {
    let known = transactions::describe_all(client, &ListTransactionsRequest::default()).await;
    let hanging = Box::pin(hanging::find(
        client,
        Scope {
            topic: None,
            partition: None,
        },
    ))
    .await;
    json!({"transactions": or_error(known.map(|all| all.iter().map(TransactionDescription::json).collect())),
           "hanging": or_error(hanging.map(|all| all.iter().map(HangingTransaction::json).collect()))})
}
