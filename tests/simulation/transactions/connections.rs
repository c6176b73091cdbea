//! A client's connections to leaders and coordinators, with lookups and retries like a real client.

use std::collections::BTreeMap;

use futures::future::LocalBoxFuture;
use ottla_base::ids::TopicId;
use ottla_protocol::api::ApiKey;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::metadata::{MetadataRequestTopic, MetadataResponse};
use ottla_protocol::messages::{FindCoordinatorRequest, MetadataRequest};
use ottla_protocol::wire::Request;

use super::context::Context;
use crate::client::{Client, Lost};
use crate::cluster::clients::{leader_in, pause};

/// Error codes after which a client retries on the same connection.
const RETRY_IN_PLACE: [ErrorCode; 2] = [
    ErrorCode::CONCURRENT_TRANSACTIONS,
    ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
];

/// The destination broker of a request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    Leader(&'static str, i32),
    /// The coordinator of a group.
    Group(String),
    /// The coordinator of a transactional id.
    Transaction(String),
}

/// A delayed request on a connection that its client has abandoned. Awaiting the future delivers
/// the request to the broker.
pub type Late = LocalBoxFuture<'static, ()>;

pub struct Connections {
    context: Context,
    open: BTreeMap<Target, Client>,
    /// Whether the last [`Self::call`] sent its request more than once. Each attempt may take
    /// effect.
    pub has_retried: bool,
    /// The host that answers lookups, instead of a random one.
    pub bootstrap: Option<String>,
}

impl Connections {
    pub fn new(context: &Context) -> Self {
        Self {
            context: context.clone(),
            open: BTreeMap::new(),
            has_retried: false,
            bootstrap: None,
        }
    }

    /// Retries a request until it succeeds or fails with a non-retriable error. `code` extracts the
    /// error code from a response.
    pub async fn call<R: Request>(
        &mut self,
        target: &Target,
        version: i16,
        request: &R,
        code: fn(&R::Response) -> ErrorCode,
    ) -> Result<R::Response, ErrorCode> {
        self.has_retried = false;
        loop {
            let reply = self
                .once(target, version, request)
                .await
                .map(|reply| (code(&reply), reply));
            let told = reply.as_ref().map(|(code, _)| *code).ok();
            tracing::debug!(target: "ottla::clients", to = ?target, ?request, ?told);
            match reply {
                Ok((ErrorCode::NONE, reply)) => return Ok(reply),
                Ok((code, _)) if !code.is_retriable() => return Err(code),
                Ok((code, _)) if RETRY_IN_PLACE.contains(&code) => {}
                _ => drop(self.open.remove(target)),
            }
            if let (ApiKey::InitProducerId, Target::Transaction(id), None) = (R::API, target, told)
            {
                self.context.history().unanswered_inits.insert(id.clone());
            }
            self.has_retried = true;
            self.context.history().waits_for =
                format!("{} for {target:?} was told {told:?}", R::NAME);
            pause().await;
        }
    }

    /// Sends a request once. If no reply comes, the connection is closed.
    async fn once<R: Request>(
        &mut self,
        target: &Target,
        version: i16,
        request: &R,
    ) -> Result<R::Response, Lost> {
        let mut client = self.take(target).await;
        let reply = client.call(version, request).await?;
        self.open.insert(target.clone(), client);
        Ok(reply)
    }

    /// Delays a request on the current connection. Later requests use a new connection.
    pub async fn hold<R: Request + 'static>(
        &mut self,
        target: &Target,
        version: i16,
        request: R,
    ) -> Late {
        let (mut client, context) = (self.take(target).await, self.context.clone());
        Box::pin(async move {
            let reply = client.call(version, &request).await;
            tracing::debug!(target: "ottla::clients", ?request, ?reply, "late");
            context.history().coverage.late += usize::from(reply.is_ok());
        })
    }

    async fn take(&mut self, target: &Target) -> Client {
        if let Some(client) = self.open.remove(target) {
            return client;
        }
        loop {
            let (host, clients) = (self.find(target).await, &self.context.clients);
            if let Ok(client) = clients.connect(&host).await {
                return client;
            }
        }
    }

    /// Looks up the target's host on a random broker.
    pub async fn find(&self, target: &Target) -> String {
        loop {
            let found = match target {
                Target::Leader(topic, partition) => self
                    .metadata(topic)
                    .await
                    .and_then(|metadata| Some(leader_in(&metadata, *partition)?.0)),
                Target::Group(key) => self.coordinator(key, 0).await,
                Target::Transaction(key) => self.coordinator(key, 1).await,
            };
            if let Some(host) = found {
                return host;
            }
            self.context.history().waits_for = format!("{target:?} is not found");
            pause().await;
        }
    }

    /// Returns a topic's id, if the queried broker knows the topic.
    pub async fn topic_id(&self, topic: &str) -> Option<TopicId> {
        let topic = self.metadata(topic).await?.topics.pop()?;
        (topic.error_code == ErrorCode::NONE).then_some(topic.topic_id)
    }

    pub async fn metadata(&self, topic: &str) -> Option<MetadataResponse> {
        let topics = Some(vec![MetadataRequestTopic {
            name: Some(topic.into()),
            ..Default::default()
        }]);
        self.ask_any(
            12,
            &MetadataRequest {
                topics,
                allow_auto_topic_creation: false,
                ..Default::default()
            },
        )
        .await
    }

    async fn coordinator(&self, key: &str, key_type: i8) -> Option<String> {
        let found = self
            .ask_any(
                2,
                &FindCoordinatorRequest {
                    key: key.into(),
                    key_type,
                    ..Default::default()
                },
            )
            .await?;
        (found.error_code == ErrorCode::NONE).then(|| found.host.to_string())
    }

    /// Sends a request once, to any broker.
    pub async fn ask_any<R: Request>(&self, version: i16, request: &R) -> Option<R::Response> {
        let clients = &self.context.clients;
        let mut client = match &self.bootstrap {
            Some(host) => clients.connect(host).await.ok()?,
            None => clients.any_broker(&mut self.context.draw(u64::MAX)).await,
        };
        client.call(version, request).await.ok()
    }
}
