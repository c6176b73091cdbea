//! A client's connection to its group coordinator. Looks up the coordinator again after each
//! disconnect.

use std::any::Any;
use std::time::Duration;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::FindCoordinatorRequest;
use ottla_protocol::wire::Request;

use super::GroupContext;
use crate::client::{Client, Lost};
use crate::cluster::schedule::BROKERS;
use crate::cluster::sim_cluster::host;

/// How long a client waits for a reply that does not depend on other members.
pub const PATIENCE: Duration = Duration::from_millis(300);
/// The pause before a retry.
pub const REST: Duration = Duration::from_millis(20);

pub struct CoordinatorClient {
    stage: GroupContext,
    name: String,
    group: &'static str,
    client: Option<Client>,
    /// Selects the broker for the next coordinator lookup.
    turn: usize,
}

impl CoordinatorClient {
    /// Creates a client with `name` as the client id. The first request opens the connection.
    pub fn new(stage: &GroupContext, name: &str, group: &'static str) -> Self {
        Self {
            stage: stage.clone(),
            name: name.to_owned(),
            group,
            client: None,
            turn: name.len(),
        }
    }

    /// Sends a request and returns the reply. If none comes, the connection is closed.
    pub async fn call<R: Request + 'static>(
        &mut self,
        version: i16,
        mut request: R,
    ) -> Result<R::Response, Lost> {
        self.call_within(PATIENCE, version, &mut request).await
    }

    /// Sends a request with the timeout `patience`, for responses that may wait for other members.
    pub async fn call_within<R: Request + 'static>(
        &mut self,
        patience: Duration,
        version: i16,
        request: &mut R,
    ) -> Result<R::Response, Lost> {
        let mut client = match self.client.take() {
            Some(client) => client,
            None => self.connect().await?,
        };
        self.stage.front.asked(request as &mut dyn Any);
        let answered = tokio::time::timeout(patience, client.call(version, request)).await;
        let Ok(Ok(response)) = answered else {
            self.stage.log.lock().lost += 1;
            return Err(Lost);
        };
        self.client = Some(client);
        Ok(response)
    }

    async fn connect(&mut self) -> Result<Client, Lost> {
        if self.stage.cluster.is_some() {
            self.turn = self.turn.wrapping_add(1);
            return tokio::time::timeout(PATIENCE, self.connect_among())
                .await
                .map_err(|_| Lost)?;
        }
        let find = async {
            let mut client = Client::connect_as(&self.stage.wire, &self.name).await;
            loop {
                let request = FindCoordinatorRequest {
                    key: self.group.into(),
                    ..Default::default()
                };
                if client.call(2, &request).await?.error_code == ErrorCode::NONE {
                    return Ok(client);
                }
                tokio::time::sleep(REST).await;
            }
        };
        tokio::time::timeout(PATIENCE, find)
            .await
            .map_err(|_| Lost)?
    }

    /// Asks one of several brokers for the coordinator, and connects to it.
    async fn connect_among(&self) -> Result<Client, Lost> {
        let connect = |host: String| {
            let (wire, name) = (&self.stage.wire, &self.name);
            async move { Client::connect_to_as(wire, &host, PATIENCE, name).await }
        };
        let mut client = connect(host(self.turn % BROKERS)).await?;
        let request = FindCoordinatorRequest {
            key: self.group.into(),
            ..Default::default()
        };
        let found = client.call(2, &request).await?;
        if found.error_code != ErrorCode::NONE {
            tokio::time::sleep(REST).await;
            return Err(Lost);
        }
        let client = connect(found.host.to_string()).await?;
        self.stage.log.lock().coordinates(self.group, found.node_id);
        Ok(client)
    }

    /// Closes the connection, because the coordinator may have changed.
    pub fn hang_up(&mut self) {
        self.client = None;
    }
}
