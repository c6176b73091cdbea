//! Notices that a mirror's leader at the source was deposed. If that broker has lost its controller, it
//! keeps answering without an error, so only the other brokers can tell.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_admin_client::links::view::Whom;
use ottla_client::Client;
use ottla_state::links::Link;
use tokio::time::sleep;

use crate::environment::{Environment, MirroredTopic};
use crate::error::Result;
use crate::runtime::LinkRuntime;
use crate::source::SourceTopics;

const INTERVAL: Duration = Duration::from_secs(2);
/// Each multiple of this many partitions adds an interval, which limits the load on the source.
const PARTITIONS_PER_INTERVAL: usize = 2_000;

/// Runs until it is canceled.
pub(super) async fn run(environment: &Environment, runtime: &LinkRuntime, link: &Link) {
    let mut client = None;
    for round in 0..usize::MAX {
        // The fetcher reports a source that fails.
        let polled = poll(environment, runtime, (link, &mut client), round).await;
        let partitions = polled.inspect_err(|_| client = None).unwrap_or(0);
        for _ in 0..=partitions / PARTITIONS_PER_INTERVAL {
            sleep(INTERVAL).await;
        }
    }
}

/// Returns the number of partitions that it has asked for.
async fn poll(
    environment: &Environment,
    runtime: &LinkRuntime,
    (link, client): (&Link, &mut Option<Client>),
    round: usize,
) -> Result<usize> {
    let fetched = runtime.tracker.source_epochs();
    let ids = BTreeSet::from_iter(fetched.keys().map(|it| it.topic));
    let topics = environment.read(|metadata| {
        Vec::from_iter((ids.iter()).filter_map(|id| MirroredTopic::read(metadata, *id)))
    });
    if topics.is_empty() {
        *client = None;
        return Ok(0);
    }

    let client = environment.reuse(link, client).await?;
    let source = SourceTopics::of(environment, client, &topics, Whom::InTurn(round)).await?;
    for topic in &topics {
        let Ok(origin) = source.origin_of(topic) else {
            continue;
        };
        for (id, reported) in topic.partition_ids().zip(&origin.partitions) {
            if let Some(epoch) = fetched.get(&id).filter(|it| **it < reported.leader_epoch) {
                runtime.deposed.lock().insert(id, *epoch);
                runtime.wake_fetcher.notify_one();
            }
        }
    }
    Ok(topics.iter().map(|it| it.partitions).sum())
}
