//! Sends many requests to many brokers in few round trips.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::time::Duration;

use futures::future::join_all;
use ottla_protocol::messages::{MetadataRequest, MetadataResponse};
use ottla_protocol::wire::Request;
use tokio::time::timeout;

use super::{Client, address};
use crate::connection::Connection;
use crate::error::ClientError;

/// How each broker's requests are sent.
#[derive(Clone, Copy, Debug)]
pub struct Pipelining {
    /// The most requests in flight. They must fit the sockets' buffers, because nothing is read while
    /// one is being sent.
    pub window: usize,
    /// The timeout for connecting, and for each response.
    pub patience: Duration,
}

impl Client {
    /// Sends each broker the requests that `requests` builds for it, to all brokers at once. Returns
    /// each broker's responses in order, or its first error.
    pub async fn call_brokers<R: Request>(
        &mut self,
        brokers: Vec<i32>,
        how: Pipelining,
        requests: &(dyn Fn(i32, &Connection) -> Vec<R> + Sync),
    ) -> BTreeMap<i32, Result<Vec<R::Response>, ClientError>> {
        let pooled = |id| {
            (
                id,
                self.connections.remove(&id).filter(Connection::is_usable),
            )
        };
        let (brokers, this) = (Vec::from_iter(brokers.into_iter().map(pooled)), &*self);
        let mut calls = Vec::new();
        for (id, pooled) in brokers {
            calls.push(async move {
                let call = async {
                    let mut connection = match pooled {
                        Some(connection) => connection,
                        None => this.open_within(id, how.patience).await?,
                    };
                    let requests = requests(id, &connection);
                    let responses = pipeline(&mut connection, &requests, how).await?;
                    Ok((connection, responses))
                };
                (id, call.await)
            });
        }

        let mut answers = BTreeMap::new();
        for (id, outcome) in join_all(calls).await {
            let keep = |(connection, responses)| {
                self.connections.insert(id, connection);
                responses
            };
            answers.insert(id, outcome.map(keep));
        }
        answers
    }

    async fn open_within(&self, id: i32, patience: Duration) -> Result<Connection, ClientError> {
        timeout(patience, self.open(id)).await.unwrap_or_else(|_| {
            Err(ClientError::Connect {
                broker: self.brokers.get(&id).cloned().unwrap_or_default(),
                source: ErrorKind::TimedOut.into(),
            })
        })
    }

    /// Replaces the known brokers with those that any of the responses lists.
    pub fn learn_brokers<'a>(&mut self, responses: impl Iterator<Item = &'a MetadataResponse>) {
        let listed = responses.flat_map(|it| &it.brokers);
        let brokers =
            BTreeMap::from_iter(listed.map(|it| (it.node_id, address(&it.host, it.port))));
        if !brokers.is_empty() {
            (self.connections).retain(|id, it| brokers.get(id).is_some_and(|at| at == it.broker()));
            (self.former_brokers).extend(std::mem::replace(&mut self.brokers, brokers));
            (self.former_brokers).retain(|id, _| !self.brokers.contains_key(id));
        }
    }

    /// Sends the requests that any broker can handle to this one, if [`Client::call_brokers`] has reached it.
    pub fn prefer_broker(&mut self, id: i32) {
        if let Some(connection) = self.connections.remove(&id) {
            self.first = connection;
        }
    }

    /// Looks for those of the `wanted` brokers that are not listed, at their former addresses and through
    /// the bootstrap servers. A broker that is cut off from the others may list only itself.
    pub async fn find_brokers(&mut self, mut wanted: BTreeSet<i32>, patience: Duration) {
        wanted.retain(|it| !self.brokers.contains_key(it));
        if wanted.is_empty() {
            return;
        }
        let former = wanted.iter().filter_map(|it| self.former_brokers.get(it));
        let mut addresses = BTreeSet::from_iter(former.chain(&self.bootstrap));
        addresses
            .retain(|it| *it != self.first.broker() && !self.brokers.values().any(|at| at == *it));
        let ask = |address: &String| {
            let connection = self.connect_to(address);
            timeout(patience, async move {
                let request = MetadataRequest {
                    topics: Some(Vec::new()),
                    ..Default::default()
                };
                connection.await?.call(&request, patience).await
            })
        };
        let responses = join_all(addresses.into_iter().map(ask)).await;
        let listed = (responses.into_iter().flatten().flatten()).flat_map(|it| it.brokers);
        let found = listed.filter(|it| wanted.contains(&it.node_id));
        (self.brokers).extend(found.map(|it| (it.node_id, address(&it.host, it.port))));
    }
}

async fn pipeline<R: Request>(
    connection: &mut Connection,
    requests: &[R],
    Pipelining { window, patience }: Pipelining,
) -> Result<Vec<R::Response>, ClientError> {
    let mut responses = Vec::with_capacity(requests.len());
    for (sent, request) in requests.iter().enumerate() {
        if sent >= window {
            responses.push(connection.receive::<R>(patience).await?);
        }
        connection.send(request).await?;
    }
    while responses.len() < requests.len() {
        responses.push(connection.receive::<R>(patience).await?);
    }
    Ok(responses)
}
