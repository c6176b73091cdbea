//! Reads the [`Inventory`] of a cluster.
//!
//! No request here changes the cluster. In particular, there is no FindCoordinator and no Metadata
//! request for a topic by name, because both can make Kafka create a topic.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use ottla_admin_client::acls::describe_acls;
use ottla_admin_client::group_configs::{
    CLIENT_METRICS_RESOURCE, GROUP_RESOURCE, SOURCE_GROUP, configurable, list_resources,
};
use ottla_admin_client::quotas;
use ottla_cli_common::connect::{self, Brokers, Connect, Failure};
use ottla_cli_common::login::Login;
use ottla_client::{Client, ClientError, SOURCE_TOPIC, TOPIC_RESOURCE};
use ottla_protocol::api::ApiKey;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::describe_configs::{DescribeConfigsResource, DescribeConfigsResult};
use ottla_protocol::messages::{
    DescribeConfigsRequest, DescribeLogDirsRequest, DescribeTransactionsRequest,
    DescribeUserScramCredentialsRequest, ListGroupsRequest, ListTransactionsRequest,
};
use ottla_protocol::wire::Request;
use ottla_state::metadata::names::is_internal;
use ottla_state::topic_config::{Source, Values};

use super::compatibility::translate_configs;
use super::inventory::{BrokerConfigs, Configs, Inventory, Part, Topic, Unread};

const BROKER_RESOURCE: i8 = 4;
const RESOURCES_PER_REQUEST: usize = 500;

/// The flags that name the cluster to migrate from.
#[derive(Debug, clap::Args)]
pub(super) struct SourceFlags {
    /// The bootstrap brokers of the cluster to migrate from. Defaults to the bootstrap.servers of
    /// --source-profile.
    #[arg(long, value_name = "HOST:PORT,...", alias = "source-brokers", value_parser = connect::brokers, required_unless_present = "source_profile")]
    source: Vec<Brokers>,
    /// A profile or client properties file with the TLS and SASL settings for that cluster.
    #[arg(long, value_name = "NAME|FILE")]
    source_profile: Option<PathBuf>,
}

impl SourceFlags {
    /// Connects to the source. `login` applies if there is no `--source-profile`.
    pub(super) async fn client(&self, login: Login, timeout: Duration) -> Result<Client, Failure> {
        let login = match &self.source_profile {
            Some(file) => Login::for_other_cluster(Some(file.clone())),
            None => login,
        };
        let profile = login.profile().map_err(Failure::Usage)?;
        if self.source.is_empty() && profile.brokers.is_none() {
            return Err(Failure::Usage(
                "the source profile has no bootstrap.servers: add it, or pass --source".to_owned(),
            ));
        }
        let connect = Connect {
            brokers: self.source.clone(),
            timeout,
            login,
        };
        match connect.client_with_profile(&profile).await {
            // The hint for a client error, to start a broker, does not apply to the source.
            Err(Failure::Client(error)) if error.is_unreachable() => Err(Failure::Unavailable(
                format!("the source is unreachable: {error}"),
            )),
            other => other,
        }
    }
}

/// Reads everything that the client may read, and records the rest in [`Inventory::unread`].
pub(super) async fn read(client: &mut Client) -> Result<Inventory, ClientError> {
    let mut reader = Reader {
        client,
        found: Inventory::default(),
    };
    reader.topics().await?;
    reader.sizes().await;
    reader.topic_configs().await;
    reader.broker_configs().await;
    reader.groups().await;
    reader.group_configs().await;
    reader.transactions().await;
    reader.access().await;
    Ok(reader.found)
}

struct Reader<'a> {
    client: &'a mut Client,
    found: Inventory,
}

impl Reader<'_> {
    fn missed(&mut self, part: Part, reason: &str, is_denied: bool, name: Option<String>) {
        let unread = Unread {
            part,
            reason: reason.to_owned(),
            is_denied,
        };
        self.found.unread.entry(unread).or_default().extend(name);
    }

    /// Returns the value, or records the error.
    fn accept<T>(&mut self, part: Part, result: Result<T, ClientError>) -> Option<T> {
        result.map_err(|error| self.failed(part, error, None)).ok()
    }

    fn failed(&mut self, part: Part, error: ClientError, name: Option<String>) {
        let failure = Failure::from(error);
        if failure.is_unauthorized() {
            // Kafka's message is a dump of the request.
            self.missed(part, "this client is not authorized", true, name);
        } else {
            self.missed(part, &failure.to_string(), false, name);
        }
    }

    /// Sends a request to every broker at the same time, and returns the successful responses.
    async fn ask_all<R: Request>(
        &mut self,
        part: Part,
        request: impl Fn(i32) -> R,
        error_code: impl Fn(&R::Response) -> ErrorCode,
    ) -> Vec<R::Response> {
        let requests = self.client.brokers().keys().map(|id| (*id, request(*id)));
        let (requests, timeout) = (requests.collect(), self.client.timeout());
        let mut responses = Vec::new();
        for (id, response) in self.client.call_each(requests, timeout).await {
            let checked = response.and_then(|response| {
                ClientError::check(&format!("broker {id}"), error_code(&response), None)?;
                Ok(response)
            });
            responses.extend(self.accept(part, checked));
        }
        responses
    }

    async fn topics(&mut self) -> Result<(), ClientError> {
        let metadata = self.client.metadata(None, false).await?;
        self.found.cluster_id = metadata.cluster_id.map(|id| id.to_string());
        let mut brokers: BTreeSet<i32> = self.client.brokers().keys().copied().collect();
        let views = ottla_admin_client::tenants::own_views(self.client).await?;
        for topic in metadata.topics {
            let name = topic.name.as_deref().unwrap_or_default().to_owned();
            let partitions = &topic.partitions;
            brokers.extend(partitions.iter().flat_map(|it| &it.replica_nodes));
            if let Err(error) = ClientError::check("Metadata", topic.error_code, None) {
                self.failed(Part::Topics, error, Some(name));
            } else if views.contains(&name) {
                self.missed(
                    Part::Topics,
                    "views are not copied: create them with `ottla view create`",
                    true,
                    Some(name),
                );
            } else if !topic.is_internal {
                // A partition has extra replicas during a reassignment.
                let replicas = partitions.iter().map(|it| it.replica_nodes.len()).min();
                let topic = Topic {
                    partitions: partitions.len(),
                    replication_factor: replicas.unwrap_or(1),
                    has_leaderless_partition: partitions.iter().any(|it| it.leader_id < 0),
                    ..Topic::default()
                };
                self.found.topics.insert(name, topic);
            }
        }

        self.found.broker_count = brokers.len();
        brokers.retain(|id| !self.client.brokers().contains_key(id));
        for id in brokers {
            self.missed(
                Part::BrokerConfigs,
                &format!("broker {id} is offline"),
                false,
                None,
            );
        }
        Ok(())
    }

    /// Reads the topics' sizes. Metadata and ListGroups silently omit what the client may not
    /// describe, so this also detects whether their lists are complete.
    async fn sizes(&mut self) {
        let request = |_| DescribeLogDirsRequest { topics: None };
        let responses = self.ask_all(Part::Sizes, request, |response| {
            // Before version 3, a denied request gets an empty response.
            match response.results.is_empty() && !response.error_code.is_error() {
                true => ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
                false => response.error_code,
            }
        });
        let mut largest: BTreeMap<String, BTreeMap<i32, u64>> = BTreeMap::new();
        let directories = responses.await.into_iter().flat_map(|it| it.results);
        for topic in directories.flat_map(|directory| directory.topics) {
            for partition in &topic.partitions {
                let sizes = largest.entry(topic.name.to_string()).or_default();
                let size = sizes.entry(partition.partition_index).or_default();
                *size = (*size).max(partition.partition_size.try_into().unwrap_or(0));
            }
        }

        for (name, sizes) in largest {
            if let Some(topic) = self.found.topics.get_mut(&name) {
                topic.bytes = sizes.into_values().fold(0, u64::saturating_add);
            } else if !is_internal(&name) && name != "__cluster_metadata" {
                let reason = "the brokers store topics that Metadata does not list for this client";
                self.missed(Part::Topics, reason, true, Some(name));
            }
        }
        if self
            .found
            .unread
            .keys()
            .any(|it| it.part == Part::Sizes && it.is_denied)
        {
            let reason = "Kafka lists only those that this client may describe";
            self.missed(Part::Topics, reason, true, None);
            self.missed(Part::Groups, reason, true, None);
        }
    }

    async fn configs(
        &mut self,
        part: Part,
        resource_type: i8,
        names: &[String],
    ) -> BTreeMap<String, Configs> {
        let described = describe_configs(self.client, resource_type, names).await;
        let mut readable = BTreeMap::new();
        for (name, configs) in self.accept(part, described).unwrap_or_default() {
            match configs {
                Ok(configs) => drop(readable.insert(name, configs)),
                Err(error) => self.failed(part, error, Some(name)),
            }
        }
        readable
    }

    async fn topic_configs(&mut self) {
        let names: Vec<String> = self.found.topics.keys().cloned().collect();
        let mut configs = self
            .configs(Part::TopicConfigs, TOPIC_RESOURCE, &names)
            .await;
        let mut shared = BTreeSet::new();
        for (name, topic) in &mut self.found.topics {
            topic.configs = configs.remove(name);
            translate_configs(topic, &mut shared);
        }
    }

    async fn broker_configs(&mut self) {
        let request = |id: i32| configs_request(BROKER_RESOURCE, &[id.to_string()]);
        let responses = self.ask_all(Part::BrokerConfigs, request, |response| {
            let first = response.results.first();
            first.map_or(ErrorCode::UNKNOWN_SERVER_ERROR, |it| it.error_code)
        });
        for result in responses.await.into_iter().flat_map(|it| it.results) {
            let mut broker = BrokerConfigs::default();
            for config in result.configs {
                if config.config_source != Source::Default.code() {
                    broker.explicit.insert(config.name.to_string());
                }
                if let Some(value) = config.value {
                    broker
                        .values
                        .insert(config.name.to_string(), value.to_string());
                }
            }
            self.found.brokers.push(broker);
        }
    }

    async fn groups(&mut self) {
        let request = |_| ListGroupsRequest::default();
        let responses = self
            .ask_all(Part::Groups, request, |it| it.error_code)
            .await;
        self.found.groups = responses.into_iter().flat_map(|it| it.groups).collect();
    }

    async fn group_configs(&mut self) {
        let listed = list_resources(self.client, GROUP_RESOURCE).await;
        let names = match self.accept(Part::GroupConfigs, listed) {
            Some(Some(names)) => names,
            _ => configurable(&self.found.groups),
        };
        let configs = self
            .configs(Part::GroupConfigs, GROUP_RESOURCE, &names)
            .await;
        let configs = configs.into_iter().map(|(name, it)| (name, it.overrides));
        self.found.group_configs = configs.filter(|(_, it)| !it.is_empty()).collect();

        let listed = list_resources(self.client, CLIENT_METRICS_RESOURCE).await;
        let listed = self.accept(Part::ClientMetrics, listed);
        self.found.client_metrics = listed.flatten().unwrap_or_default();
    }

    async fn transactions(&mut self) {
        // Kafka before 3.0 cannot list them. A promotion finds the open ones in the partitions.
        let connection = self.client.any().await;
        if connection.is_ok_and(|it| it.version(ApiKey::ListTransactions).is_err()) {
            return;
        }
        let request = |_| ListTransactionsRequest {
            state_filters: ["Ongoing", "PrepareCommit", "PrepareAbort"]
                .map(Into::into)
                .into(),
            ..ListTransactionsRequest::default()
        };
        let responses = self
            .ask_all(Part::Transactions, request, |it| it.error_code)
            .await;
        if responses.is_empty() {
            return;
        }
        let states = responses.into_iter().flat_map(|it| it.transaction_states);
        self.found.open_transactions = states.map(|it| it.transactional_id.to_string()).collect();

        // ListTransactions silently omits the ids that the client may not describe. Only a client
        // that may describe all ids is authorized for one that nobody uses.
        let probe = DescribeTransactionsRequest {
            transactional_ids: vec!["ottla-migrate-permission-probe".into()],
        };
        let response = self.client.call_any(&probe).await;
        let denied = ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED;
        if let Some(response) = self.accept(Part::Transactions, response)
            && response
                .transaction_states
                .iter()
                .any(|it| it.error_code == denied)
        {
            let reason = "Kafka lists only those that this client may describe";
            self.missed(Part::Transactions, reason, true, None);
        }
    }

    async fn access(&mut self) {
        let acls = match describe_acls(self.client).await {
            Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => Ok(Vec::new()),
            other => other,
        };
        self.found.acls = self.accept(Part::Acls, acls).unwrap_or_default();

        let quotas = quotas::describe(self.client, &[]).await;
        self.found.quotas = self.accept(Part::Quotas, quotas).unwrap_or_default();

        let users = list_users(self.client).await;
        self.found.scram_users = self.accept(Part::Users, users).unwrap_or_default();
    }
}

async fn list_users(client: &mut Client) -> Result<Vec<String>, ClientError> {
    // An empty list means all users. So does null, but Kafka does not respond if it denies that.
    let request = DescribeUserScramCredentialsRequest {
        users: Some(Vec::new()),
    };
    let response = client.call_any(&request).await?;
    ClientError::check("listing users", response.error_code, None)?;
    Ok(response
        .results
        .iter()
        .map(|it| it.user.to_string())
        .collect())
}

fn configs_request(resource_type: i8, names: &[String]) -> DescribeConfigsRequest {
    let resource = |name: &String| DescribeConfigsResource {
        resource_type,
        resource_name: name.as_str().into(),
        configuration_keys: None,
    };
    DescribeConfigsRequest {
        resources: names.iter().map(resource).collect(),
        ..DescribeConfigsRequest::default()
    }
}

/// Returns the configs of topics or groups, or the error for each.
pub(crate) async fn describe_configs(
    client: &mut Client,
    resource_type: i8,
    names: &[String],
) -> Result<BTreeMap<String, Result<Configs, ClientError>>, ClientError> {
    let (mut all, mut shared) = (BTreeMap::new(), BTreeSet::new());
    for names in names.chunks(RESOURCES_PER_REQUEST) {
        for result in client
            .call_any(&configs_request(resource_type, names))
            .await?
            .results
        {
            let checked = ClientError::check("DescribeConfigs", result.error_code, None);
            let configs = checked.map(|()| split_configs(&result, &mut shared));
            all.insert(result.resource_name.to_string(), configs);
        }
    }
    Ok(all)
}

fn split_configs(result: &DescribeConfigsResult, shared: &mut BTreeSet<Rc<Values>>) -> Configs {
    let (mut overrides, mut inherited) = (Values::new(), Values::new());
    for config in &result.configs {
        let values = match config.config_source {
            SOURCE_TOPIC | SOURCE_GROUP => &mut overrides,
            _ => &mut inherited,
        };
        values.extend(
            config
                .value
                .iter()
                .map(|it| (config.name.to_string(), it.to_string())),
        );
    }
    let inherited = shared
        .get(&inherited)
        .cloned()
        .unwrap_or_else(|| Rc::new(inherited));
    shared.insert(Rc::clone(&inherited));
    Configs {
        overrides,
        inherited,
    }
}
