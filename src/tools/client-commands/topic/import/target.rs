//! Validates and prepares the target topic of an import.

use std::collections::BTreeSet;

use ottla_admin_client::configs::config_change;
use ottla_admin_client::impact::{self, ConfigScope, Impact};
use ottla_cli_common::connect::Failure;
use ottla_cli_common::notice;
use ottla_client::{Client, ClientError, SOURCE_TOPIC, TOPIC_RESOURCE};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::create_topics::{CreatableTopic, CreatableTopicConfig};
use ottla_protocol::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use ottla_protocol::messages::{CreateTopicsRequest, IncrementalAlterConfigsRequest};
use ottla_protocol::value::Text;
use ottla_state::metadata::names::is_internal;

use super::args::Args;
use super::configs::{self, EffectiveConfig, EffectiveConfigs, Plan};
use super::contents::TopicContents;
use crate::topic::archive::Configs;
use crate::topic::compaction::leaders;
use crate::topic::retry::retry_step;
use crate::topic::scan;

pub(super) struct Target {
    name: String,
    partitions: i32,
    replicas: i16,
    pub(super) exists: bool,
}

pub(super) fn import_error(topic: &str, problem: String) -> Failure {
    Failure::Data {
        what: format!("topic {topic}"),
        problem,
    }
}

impl Target {
    /// Looks up the target topic, and fails if the export cannot be imported into it.
    pub(super) async fn inspect(
        client: &mut Client,
        args: &Args,
        contents: &TopicContents,
    ) -> Result<Self, Failure> {
        let (name, partitions) = (contents.name.clone(), contents.exported.partitions);
        // Checked by name, because the import would create a missing topic, and could not remove it.
        if is_internal(&name) {
            return Err(import_error(
                &name,
                "cannot import into an internal topic".to_owned(),
            ));
        }
        let brokers = i16::try_from(client.brokers().len()).unwrap_or(i16::MAX);
        let replicas = args
            .replication_factor
            .unwrap_or(contents.exported.replication_factor.min(brokers));
        let topic = match client.topic(&name, false).await {
            Err(error) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
                let before = contents.exported.replication_factor;
                if args.replication_factor.is_none() && replicas < before {
                    notice!(
                        "ottla: topic {name} had {before} replicas, but is imported with \
                         {replicas}: one for each broker"
                    );
                }
                return Ok(Self {
                    name,
                    partitions,
                    replicas,
                    exists: false,
                });
            }
            found => found?,
        };

        let other = "delete it, or pass --as with another name";
        let ranges = scan::ranges(client, &name, false).await?;
        if ranges.values().any(|range| range.start > 0) {
            return Err(import_error(
                &name,
                format!("the topic has had records, so its offsets do not start at 0: {other}"),
            ));
        }
        if !args.resume && scan::offsets(&ranges) > 0 {
            return Err(import_error(
                &name,
                format!(
                    "the topic is not empty: {other}; use --resume to continue an interrupted \
                     import"
                ),
            ));
        }
        if usize::try_from(partitions) != Ok(topic.partitions.len()) {
            let has = topic.partitions.len();
            return Err(import_error(
                &name,
                format!("the topic has {has} partitions, but the export has {partitions}: {other}"),
            ));
        }
        Ok(Self {
            name,
            partitions,
            replicas,
            exists: true,
        })
    }

    /// Plans the topic's configs, and validates them against the cluster.
    pub(super) async fn plan(
        &self,
        client: &mut Client,
        args: &Args,
        contents: &TopicContents,
    ) -> Result<Plan, Failure> {
        let planned = retry_step(client, async |client| {
            if !self.exists {
                let known = self
                    .create(client, &configs::exported_overrides(args, contents), true)
                    .await?;
                let plan = configs::plan(args, contents, &known);
                self.create(client, &plan.after, true).await?;
                self.create(client, &plan.during, true).await?;
                return Ok(plan);
            }
            let plan = configs::plan(args, contents, &self.configs(client, None).await?);
            self.alter(client, &plan.after, &plan.unset, true).await?;
            Ok(plan)
        });
        planned.await.map_err(|failure| match failure {
            Failure::Client(error) if error.code() == Some(ErrorCode::INVALID_CONFIG) => {
                import_error(
                    &self.name,
                    format!(
                        "{error}; use --skip-config to omit a config, or --config to override it"
                    ),
                )
            }
            other => other,
        })
    }

    /// Returns the impact of giving the existing topic its final configs.
    pub(super) async fn impact(&self, client: &mut Client, plan: &Plan) -> Impact {
        let changes = changes(&plan.after, &plan.unset);
        impact::of_config_change(client, ConfigScope::Topics(&[&self.name]), &changes).await
    }

    /// Creates the topic or sets its import configs, and returns its metadata once all leaders have
    /// applied the configs.
    pub(super) async fn open(
        &self,
        client: &mut Client,
        plan: &Plan,
    ) -> Result<MetadataResponseTopic, Failure> {
        if self.exists {
            retry_step(client, async |client| {
                self.alter(client, &plan.during, &BTreeSet::new(), false)
                    .await
            })
            .await?;
        } else {
            self.create(client, &plan.during, false).await?;
        }
        retry_step(client, async |client| {
            let topic = client.topic(&self.name, false).await?;
            for leader in leaders(&topic) {
                let known = self.configs(client, Some(leader)).await?;
                let mut replaced = plan
                    .during
                    .iter()
                    .filter(|(name, value)| plan.after.get(*name) != Some(value));
                if replaced
                    .any(|(name, value)| known.get(name).is_some_and(|it| it.value != *value))
                {
                    let what = format!(
                        "waiting until broker {leader} has the configs of topic {}",
                        self.name
                    );
                    ClientError::check(&what, ErrorCode::REQUEST_TIMED_OUT, None)?;
                }
            }
            Ok(topic)
        })
        .await
    }

    /// Replaces the temporary import configs with the topic's final configs.
    pub(super) async fn close(&self, client: &mut Client, plan: &Plan) -> Result<(), Failure> {
        retry_step(client, async |client| {
            self.alter(client, &plan.after, &plan.unset, false).await
        })
        .await
    }

    async fn configs(
        &self,
        client: &mut Client,
        broker: Option<i32>,
    ) -> Result<EffectiveConfigs, Failure> {
        let configs = client.topic_configs(broker, &self.name).await?;
        Ok(configs
            .iter()
            .filter_map(|it| effective_config(&it.name, it.value.as_ref(), it.config_source))
            .collect())
    }

    /// Creates the topic, or only validates the request. Returns the topic's effective configs.
    async fn create(
        &self,
        client: &mut Client,
        configs: &Configs,
        validate_only: bool,
    ) -> Result<EffectiveConfigs, Failure> {
        let config = |(name, value): (&String, &String)| CreatableTopicConfig {
            name: name.as_str().into(),
            value: Some(value.as_str().into()),
        };
        let topic = CreatableTopic {
            name: self.name.as_str().into(),
            num_partitions: self.partitions,
            replication_factor: self.replicas,
            assignments: Vec::new(),
            configs: configs.iter().map(config).collect(),
        };
        let timeout_ms = i32::try_from(client.timeout().as_millis()).unwrap_or(i32::MAX);
        let request = CreateTopicsRequest {
            topics: vec![topic],
            timeout_ms,
            validate_only,
        };
        let mut all = EffectiveConfigs::new();
        for topic in client.call_within_quota(&request).await?.topics {
            let what = format!("creating topic {}", self.name);
            ClientError::check(&what, topic.error_code, topic.error_message.as_deref())?;
            let configs = topic.configs.iter().flatten();
            all.extend(
                configs.filter_map(|it| {
                    effective_config(&it.name, it.value.as_ref(), it.config_source)
                }),
            );
        }
        Ok(all)
    }

    async fn alter(
        &self,
        client: &mut Client,
        set: &Configs,
        unset: &BTreeSet<String>,
        validate_only: bool,
    ) -> Result<(), Failure> {
        let resource = AlterConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: self.name.as_str().into(),
            configs: changes(set, unset),
        };
        let request = IncrementalAlterConfigsRequest {
            resources: vec![resource],
            validate_only,
        };
        for result in client.call_controller(&request).await?.responses {
            let what = format!("altering topic {}", self.name);
            ClientError::check(&what, result.error_code, result.error_message.as_deref())?;
        }
        Ok(())
    }
}

fn changes(set: &Configs, unset: &BTreeSet<String>) -> Vec<AlterableConfig> {
    let set = set
        .iter()
        .map(|(name, value)| config_change(name, Some(value)));
    set.chain(unset.iter().map(|name| config_change(name, None)))
        .collect()
}

fn effective_config(
    name: &Text,
    value: Option<&Text>,
    source: i8,
) -> Option<(String, EffectiveConfig)> {
    Some((
        name.to_string(),
        EffectiveConfig {
            value: value?.to_string(),
            is_own: source == SOURCE_TOPIC,
        },
    ))
}
