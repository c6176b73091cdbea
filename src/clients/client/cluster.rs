//! A client for a whole cluster, with one connection per broker.

mod broadcast;
mod failover;

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_net::BoxFuture;
use ottla_protocol::api::ApiKey;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::metadata::{
    MetadataRequestTopic, MetadataResponsePartition, MetadataResponseTopic,
};
use ottla_protocol::messages::{MetadataRequest, MetadataResponse};
use ottla_protocol::wire::Request;

pub use self::broadcast::Pipelining;
use crate::connection::{Connection, Endpoint, LocalRoute, Route};
use crate::credentials::Credentials;
use crate::error::ClientError;
use crate::retry::Retry;
use crate::transport::RemoteCluster;

/// A Kafka client that discovers a cluster through its bootstrap brokers.
#[derive(Debug)]
pub struct Client {
    bootstrap: Vec<String>,
    credentials: Credentials,
    route: Route,
    timeout: Duration,
    /// The connection for requests that any broker can handle, initially to a bootstrap broker.
    first: Connection,
    /// The broker addresses from the latest Metadata response.
    brokers: BTreeMap<i32, String>,
    /// The last addresses of the brokers that [`Client::learn_brokers`] has dropped.
    former_brokers: BTreeMap<i32, String>,
    controller: i32,
    connections: BTreeMap<i32, Connection>,
    version_limits: &'static [(ApiKey, i16)],
    reads_committed: bool,
}

impl Client {
    /// Connects to the first bootstrap broker that responds and discovers the other brokers from
    /// it. `timeout` applies to each request.
    ///
    /// # Errors
    /// Fails if no broker responds, or if a broker rejects the client.
    pub async fn connect(
        bootstrap: &[String],
        credentials: Credentials,
        timeout: Duration,
    ) -> Result<Self, ClientError> {
        Self::connect_by(bootstrap, None, credentials, timeout).await
    }

    /// Connects like [`Client::connect`], but reaches the broker in `shortcut` through its local
    /// address.
    ///
    /// # Errors
    /// Fails if no broker responds, or if a broker rejects the client.
    pub async fn connect_by(
        bootstrap: &[String],
        shortcut: Option<LocalRoute>,
        credentials: Credentials,
        timeout: Duration,
    ) -> Result<Self, ClientError> {
        Self::connect_via(
            bootstrap,
            Route {
                shortcut,
                remote: None,
            },
            credentials,
            timeout,
        )
        .await
    }

    /// Connects like [`Client::connect`], but from a broker to another cluster.
    ///
    /// # Errors
    /// Also fails if the brokers belong to an unexpected cluster.
    pub async fn connect_remote(
        bootstrap: &[String],
        remote: RemoteCluster,
        credentials: Credentials,
        timeout: Duration,
    ) -> Result<Self, ClientError> {
        Self::connect_via(
            bootstrap,
            Route {
                shortcut: None,
                remote: Some(remote),
            },
            credentials,
            timeout,
        )
        .await
    }

    async fn connect_via(
        bootstrap: &[String],
        route: Route,
        credentials: Credentials,
        timeout: Duration,
    ) -> Result<Self, ClientError> {
        let mut client = Self {
            bootstrap: bootstrap.to_vec(),
            former_brokers: BTreeMap::new(),
            timeout,
            first: open_any(bootstrap, &route, &credentials, timeout).await?,
            credentials,
            route,
            brokers: BTreeMap::new(),
            controller: -1,
            connections: BTreeMap::new(),
            version_limits: &[],
            reads_committed: false,
        };
        client
            .metadata(Some(&[]), false)
            .await
            .map_err(|error| client.credentials.hinted(error, ApiKey::Metadata))?;
        Ok(client)
    }

    /// Returns the request timeout.
    #[must_use]
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Returns a client with the same credentials, and connections of its own.
    ///
    /// # Errors
    /// Fails if no broker responds.
    pub async fn duplicate(&self) -> Result<Self, ClientError> {
        Self::connect_by(
            &self.bootstrap,
            self.route.shortcut.clone(),
            self.credentials.clone(),
            self.timeout,
        )
        .await
    }

    /// Returns whether this client uses `read_committed` isolation. If so, partitions end at their
    /// last stable offset, and offset fetches require stable offsets.
    #[must_use]
    pub fn reads_committed(&self) -> bool {
        self.reads_committed
    }

    /// Enables or disables `read_committed` isolation. See [`Client::reads_committed`].
    pub fn set_reads_committed(&mut self, reads_committed: bool) {
        self.reads_committed = reads_committed;
    }

    /// Caps the API versions used with leaders and coordinators.
    pub(super) fn limit_versions(&mut self, limits: &'static [(ApiKey, i16)]) {
        self.version_limits = limits;
        self.disconnect();
    }

    /// Closes the connections to leaders and coordinators, and discards their pending responses.
    pub fn disconnect(&mut self) {
        self.connections.clear();
    }

    /// Waits for about `limit` at most until no quota delays a fetch, and returns whether that is so.
    /// A group member must send its heartbeats meanwhile.
    pub async fn await_quotas(&mut self, limit: Duration) -> bool {
        for connection in self.connections.values_mut() {
            if !connection.await_quota(limit).await {
                return false;
            }
        }
        true
    }

    /// Returns the broker addresses by broker id.
    #[must_use]
    pub fn brokers(&self) -> &BTreeMap<i32, String> {
        &self.brokers
    }

    /// Returns whether a partition of the latest Metadata response has a leader that can serve. Ottla
    /// still names one for an idle partition that has lost its majority.
    #[must_use]
    pub fn is_served(&self, partition: &MetadataResponsePartition) -> bool {
        let is_online = |id: &&i32| self.brokers.contains_key(id);
        let replicas = &partition.replica_nodes;
        let has_majority = 2 * replicas.iter().filter(is_online).count() > replicas.len();
        is_online(&&partition.leader_id) && (has_majority || !self.first.is_ottla())
    }

    /// Returns an endpoint with this client's credentials, so that the caller can open its own
    /// connection to `address`.
    #[must_use]
    pub fn endpoint(&self, address: &str) -> Endpoint {
        Endpoint {
            address: address.to_owned(),
            credentials: self.credentials.clone(),
        }
    }

    /// Returns a connection to any broker.
    ///
    /// # Errors
    /// Fails if the connection was lost and no broker responds.
    pub fn any(&mut self) -> BoxFuture<'_, Result<&mut Connection, ClientError>> {
        Box::pin(async move {
            if !self.first.is_usable() {
                // The bootstrap brokers may be down while other brokers known from metadata are up.
                let learnt = self
                    .brokers
                    .values()
                    .filter(|address| !self.bootstrap.contains(address));
                let all: Vec<String> = self.bootstrap.iter().chain(learnt).cloned().collect();
                self.first = open_any(&all, &self.route, &self.credentials, self.timeout).await?;
            }
            Ok(&mut self.first)
        })
    }

    /// Returns the connection to a broker, and opens it if necessary.
    ///
    /// # Errors
    /// Fails if the broker is not in the metadata or is unreachable.
    pub fn broker(&mut self, id: i32) -> BoxFuture<'_, Result<&mut Connection, ClientError>> {
        Box::pin(async move {
            if !self.connections.get(&id).is_some_and(Connection::is_usable) {
                self.connections.remove(&id);
                let opened = self.open(id).await?;
                self.connections.insert(id, opened);
            }
            Ok(self.connections.get_mut(&id).expect("opened above"))
        })
    }

    /// Opens a dedicated connection to a broker.
    ///
    /// # Errors
    /// Fails if the broker is not in the metadata or is unreachable.
    pub async fn open(&self, id: i32) -> Result<Connection, ClientError> {
        let address = self.brokers.get(&id).ok_or_else(|| ClientError::Missing {
            broker: self.first.broker().to_owned(),
            api: ApiKey::Metadata,
            what: format!("broker {id}"),
        })?;
        let opened =
            Connection::open_via(&self.endpoint(address), &self.route, self.timeout).await?;
        Ok(opened.limited_to(self.version_limits))
    }

    /// Returns a future that opens a dedicated connection, without borrowing this client.
    pub fn connect_to(&self, address: &str) -> BoxFuture<'static, Result<Connection, ClientError>> {
        let (endpoint, route, timeout) = (self.endpoint(address), self.route.clone(), self.timeout);
        Box::pin(async move { Connection::open_via(&endpoint, &route, timeout).await })
    }

    /// Sends a request to any broker and returns the response.
    ///
    /// # Errors
    /// Fails if no response arrives. The caller must check the error codes in the response.
    pub async fn call_any<R: Request>(&mut self, request: &R) -> Result<R::Response, ClientError> {
        let timeout = self.timeout;
        self.any().await?.call(request, timeout).await
    }

    /// Sends a request to the controller, or to any broker if the controller is unknown. Any Ottla
    /// broker forwards Kafka's requests, and follows a failover that this client would miss. It does
    /// not forward those of Ottla's admin API.
    ///
    /// # Errors
    /// Fails if no response arrives. The caller must check the error codes in the response.
    pub async fn call_controller<R: Request>(
        &mut self,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        let is_forwarded = self.first.is_ottla() && !R::API.is_extension();
        if is_forwarded || !self.brokers.contains_key(&self.controller) {
            return self.call_any(request).await;
        }
        self.call_broker(self.controller, request).await
    }

    /// Sends a request to the given broker and returns the response.
    ///
    /// # Errors
    /// Fails if no response arrives. The caller must check the error codes in the response.
    pub async fn call_broker<R: Request>(
        &mut self,
        id: i32,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        let timeout = self.timeout;
        self.broker(id).await?.call(request, timeout).await
    }

    /// Sends requests to several brokers concurrently, and returns each broker's response or error.
    ///
    /// If the future is dropped, the connections with a pending response are closed.
    pub async fn call_each<R: Request>(
        &mut self,
        requests: Vec<(i32, R)>,
        patience: Duration,
    ) -> Vec<(i32, Result<R::Response, ClientError>)> {
        let mut answers = Vec::with_capacity(requests.len());
        let mut asked = Vec::with_capacity(requests.len());
        for (id, request) in requests {
            match self.send_exclusive(id, &request).await {
                Ok(connection) => asked.push((id, connection)),
                Err(error) => answers.push((id, Err(error))),
            }
        }

        for (id, mut connection) in asked {
            answers.push((id, connection.receive::<R>(patience).await));
            self.connections.insert(id, connection);
        }
        answers
    }

    /// Sends a request and takes its connection out of the pool, so that no other request uses it
    /// before the response arrives.
    async fn send_exclusive<R: Request>(
        &mut self,
        id: i32,
        request: &R,
    ) -> Result<Connection, ClientError> {
        self.broker(id).await?;
        let mut connection = self.connections.remove(&id).expect("opened above");
        connection.send(request).await?;
        Ok(connection)
    }

    /// Fetches the metadata of the given topics, or of all topics if `topics` is `None`, from any
    /// broker.
    ///
    /// # Errors
    /// Fails if no response arrives. The caller must check the error code of each topic.
    pub fn metadata<'a>(
        &'a mut self,
        topics: Option<&'a [&'a str]>,
        create: bool,
    ) -> BoxFuture<'a, Result<MetadataResponse, ClientError>> {
        Box::pin(async move {
            let asked = |name: &&str| MetadataRequestTopic {
                name: Some((*name).into()),
                ..MetadataRequestTopic::default()
            };
            let request = MetadataRequest {
                topics: topics.map(|topics| topics.iter().map(asked).collect()),
                allow_auto_topic_creation: create,
                ..MetadataRequest::default()
            };
            let response = self.call_any(&request).await?;

            self.controller = response.controller_id;
            self.brokers = response
                .brokers
                .iter()
                .map(|b| (b.node_id, address(&b.host, b.port)))
                .collect();
            // Drop the connection to a broker whose address has changed, so that the next request uses
            // the new address.
            let brokers = &self.brokers;
            self.connections.retain(|id, connection| {
                brokers
                    .get(id)
                    .is_some_and(|address| address == connection.broker())
            });
            Ok(response)
        })
    }

    /// Waits until all partitions of a topic have a leader, and returns the topic's metadata.
    /// `create` allows the broker to auto-create the topic.
    ///
    /// # Errors
    /// Fails if the topic does not exist, or if a partition is still leaderless after the timeout.
    pub fn topic<'a>(
        &'a mut self,
        name: &'a str,
        create: bool,
    ) -> BoxFuture<'a, Result<MetadataResponseTopic, ClientError>> {
        self.topic_with_leaders(name, create, None)
    }

    /// Like [`Self::topic`], but if `needed` is given, only those partitions must have a leader.
    pub fn topic_with_leaders<'a>(
        &'a mut self,
        name: &'a str,
        create: bool,
        needed: Option<&'a [i32]>,
    ) -> BoxFuture<'a, Result<MetadataResponseTopic, ClientError>> {
        Box::pin(async move {
            let mut retry = Retry::new(self.timeout, |error: &ClientError| {
                let is_unknown = error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
                error.is_retriable() && (create || !is_unknown)
            });
            loop {
                match self.try_topic(name, create, needed).await {
                    Ok(topic) => return Ok(topic),
                    Err(error) => retry.pause(error).await?,
                }
            }
        })
    }

    pub(crate) async fn try_topic(
        &mut self,
        name: &str,
        create: bool,
        needed: Option<&[i32]>,
    ) -> Result<MetadataResponseTopic, ClientError> {
        let response = self.metadata(Some(&[name]), create).await?;
        let broker = self.first.broker();
        let missing = || ClientError::Missing {
            broker: broker.to_owned(),
            api: ApiKey::Metadata,
            what: format!("topic {name}"),
        };
        let mut topic = response
            .topics
            .into_iter()
            .find(|topic| topic.name.as_deref() == Some(name))
            .ok_or_else(missing)?;
        if topic.error_code.is_error() {
            return Err(ClientError::Refused {
                what: format!("topic {name}, requested from broker {broker}"),
                code: topic.error_code,
                message: None,
            });
        }

        topic
            .partitions
            .sort_by_key(|partition| partition.partition_index);
        let leaderless = topic
            .partitions
            .iter()
            .filter(|partition| !self.brokers.contains_key(&partition.leader_id))
            .find(|partition| needed.is_none_or(|it| it.contains(&partition.partition_index)));
        match leaderless {
            Some(partition) => Err(ClientError::NoLeader {
                topic: name.to_owned(),
                partition: partition.partition_index,
            }),
            None => Ok(topic),
        }
    }
}

/// Formats `host:port`, with brackets around an IPv6 address.
pub fn address(host: &str, port: i32) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

async fn open_any(
    bootstrap: &[String],
    route: &Route,
    credentials: &Credentials,
    timeout: Duration,
) -> Result<Connection, ClientError> {
    let mut errors = Vec::new();
    for broker in bootstrap {
        let endpoint = Endpoint {
            address: broker.clone(),
            credentials: credentials.clone(),
        };
        match Connection::open_via(&endpoint, route, timeout).await {
            Ok(connection) => return Ok(connection),
            Err(error @ ClientError::Denied { .. }) => return Err(error),
            Err(error) => errors.push(credentials.hinted(error, ApiKey::ApiVersions)),
        }
    }
    match errors.len() {
        1 => Err(errors.swap_remove(0)),
        _ => Err(ClientError::NoBroker(errors)),
    }
}
