//! The requests that one broker's links send to another's. Their JSON is part of cluster version 16.

use std::time::Duration;

use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use ottla_base::ids::{BrokerId, RaftIndex};
use ottla_net::BoxFuture;
use ottla_state::links::Link;
use ottla_state::metadata::ClusterMetadata;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::environment::Environment;
use crate::environment::find_link;
use crate::error::{Error, Result};
use crate::groups::{self, GroupOffsets};
use crate::handover::{self, PartitionStep};
use crate::report;

#[derive(Deserialize, Serialize)]
pub(crate) enum PeerRequest {
    /// Returns a `BrokerReport`.
    Report,
    /// Connects to the source, and returns a [`Probed`].
    Probe,
    /// Returns an `Option<PartitionFacts>` for each step.
    Steps(Vec<PartitionStep>),
    /// Returns the topics that were left out, for each group.
    Offsets {
        groups: Vec<GroupOffsets>,
        dry_run: bool,
    },
    /// Returns the offsets in this partition of the offsets topic.
    ListOffsets { partition: i32, only_synced: bool },
}

#[derive(Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Probed {
    pub(crate) cluster_id: String,
    pub(crate) has_registry: bool,
}

#[derive(Deserialize, Serialize)]
struct Envelope {
    link: String,
    /// The receiver first applies the metadata up to this index.
    metadata_version: u64,
    request: PeerRequest,
}

/// Sends a request to a broker, which may be this one.
pub(crate) async fn call<T: DeserializeOwned>(
    environment: &Environment,
    broker: BrokerId,
    link: &str,
    request: PeerRequest,
) -> Result<T> {
    let reply = exchange(environment, broker, link, request).await;
    let reply = reply.and_then(|it| {
        serde_json::from_slice::<Result<T, String>>(&it).map_err(|it| it.to_string())?
    });
    reply.map_err(|why| Error::unavailable(format!("broker {broker}: {why}")))
}

async fn exchange(
    environment: &Environment,
    broker: BrokerId,
    link: &str,
    request: PeerRequest,
) -> Result<Bytes, String> {
    let timeout = Duration::from_secs(match request {
        PeerRequest::Report => 3,
        PeerRequest::Probe => 45,
        _ => 15,
    });
    let envelope = Envelope {
        link: link.to_owned(),
        metadata_version: environment.read(ClusterMetadata::version).0,
        request,
    };
    let json = Bytes::from(serde_json::to_vec(&envelope).expect("it has no maps"));
    let reply = async {
        if broker == environment.context.broker {
            return Ok(handle(environment, json).await);
        }
        let peer = environment.context.node.peers().link(broker);
        peer.ok_or("its address is unknown")?.forward(json).await
    };
    tokio::time::timeout(timeout, reply)
        .await
        .map_err(|_| "it did not respond in time")?
}

pub(crate) fn handle(environment: &Environment, json: Bytes) -> BoxFuture<'_, Bytes> {
    Box::pin(async move {
        let reply = respond(environment, &json).await.map_err(|it| it.message);
        serde_json::to_vec(&reply).expect("it is JSON").into()
    })
}

async fn respond(environment: &Environment, json: &[u8]) -> Result<Value> {
    let Envelope {
        link,
        metadata_version,
        request,
    } = serde_json::from_slice(json).map_err(|it| Error::invalid(it.to_string()))?;
    if !environment
        .context
        .controller
        .wait_applied(RaftIndex(metadata_version))
        .await
    {
        return Err(Error::unavailable("its metadata is behind"));
    }
    let stored = || environment.read(|it| find_link(it, &link).cloned());
    Ok(match request {
        PeerRequest::Report => json!(report::of(environment, &link)),
        PeerRequest::Probe => json!(probe(environment, link).await?),
        PeerRequest::ListOffsets {
            partition,
            only_synced,
        } => {
            json!(groups::list(environment, &stored()?, partition, only_synced).await?)
        }
        PeerRequest::Steps(steps) => json!(handover::run(environment, &link, steps).await),
        PeerRequest::Offsets { groups, dry_run } => {
            let link = stored()?;
            let commit = |it| groups::commit(environment, &link, it, dry_run);
            let outcomes = join_all(groups.into_iter().map(commit)).await;
            json!(outcomes.into_iter().collect::<Result<Vec<_>>>()?)
        }
    })
}

async fn probe(environment: &Environment, name: String) -> Result<Probed> {
    let profile = environment
        .profiles
        .load(&name)
        .await
        .map_err(Error::refused)?;
    let mut client = environment
        .connect(&Link {
            name,
            ..Default::default()
        })
        .await?;
    let cluster_id = client
        .metadata(Some(&[]), false)
        .await?
        .cluster_id
        .unwrap_or_default()
        .to_string();
    // The advertised addresses may be unreachable although the bootstrap address works.
    try_join_all(Vec::from_iter(
        client.brokers().values().map(|it| client.connect_to(it)),
    ))
    .await?;
    Ok(Probed {
        cluster_id,
        has_registry: profile.registry.is_some(),
    })
}
