//! Sends requests to the brokers' tables.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use ottla_base::ids::BrokerId;
use ottla_state::metadata::ClusterMetadata;
use serde::de::DeserializeOwned;

use crate::environment::{Environment, View};
use crate::error::{Error, Result};
use crate::messages::{Check, Message, Positions, Request, Verdict};
use crate::progress::Position;

/// Sends a request to a broker, which may be this one.
pub(crate) async fn call<T: DeserializeOwned>(
    environment: &Arc<Environment>,
    broker: BrokerId,
    view: &View,
    request: Request,
) -> Result<T> {
    let context = &environment.context;
    let timeout = Duration::from_secs(match request {
        Request::Due
        | Request::Check {
            purpose: Check::Lag | Check::Judge,
            ..
        } => 3,
        Request::Expire { .. } => 80,
        _ => 15,
    });
    let message = Message {
        table: view.name.clone(),
        since: view.table.since,
        metadata_version: context.controller.read(ClusterMetadata::version).0,
        request,
    };
    let json = Bytes::from(serde_json::to_vec(&message).expect("it is JSON"));
    let reply = async {
        if broker == context.broker {
            return Ok((environment.dispatch)(Arc::clone(environment), json).await);
        }
        let peer = context.node.peers().link(broker);
        peer.ok_or("its address is unknown")?
            .forward_to_tables(json)
            .await
    };
    let reply = tokio::time::timeout(timeout, reply).await;
    let reply = reply.unwrap_or_else(|_| Err("it did not respond in time".to_owned()));
    let reply = reply.and_then(|it| serde_json::from_slice(&it).map_err(|it| it.to_string()));
    reply.unwrap_or_else(|why| {
        match context
            .controller
            .read(|it| it.tables().has_feature(broker))
        {
            true => Err(Error::failed(format!("broker {broker}: {why}"))),
            false => Err(Error::failed(format!(
                "broker {broker} cannot write tables: upgrade it"
            ))),
        }
    })
}

/// Groups the partitions by their leaders.
pub(crate) fn by_leader(
    environment: &Environment,
    view: &View,
    positions: &BTreeMap<i32, Position>,
) -> BTreeMap<BrokerId, Positions> {
    let mut all: BTreeMap<_, Positions> = BTreeMap::new();
    for partition in 0..view.partitions.unwrap_or(0) {
        if let Some(leader) = environment.leader(view.id(partition)) {
            all.entry(leader)
                .or_default()
                .insert(partition, positions.get(&partition).copied());
        }
    }
    all
}

/// Returns the verdicts of the leaders that respond.
pub(crate) async fn check(
    environment: &Arc<Environment>,
    view: &View,
    positions: &BTreeMap<i32, Position>,
    purpose: Check,
) -> BTreeMap<i32, Verdict> {
    let ask = |(broker, positions)| {
        call::<BTreeMap<_, _>>(
            environment,
            broker,
            view,
            Request::Check { positions, purpose },
        )
    };
    let replies = join_all(Vec::from_iter(
        by_leader(environment, view, positions).into_iter().map(ask),
    ))
    .await;
    replies.into_iter().flatten().flatten().collect()
}
