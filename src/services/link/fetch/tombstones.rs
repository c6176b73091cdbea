//! Watches the source's `delete.retention.ms` for the mirrors that this broker leads, also during a
//! pause. A value that is raised again may have removed tombstones that they have not fetched.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use ottla_admin_client::links::MirrorState;
use ottla_admin_client::links::topics::synced_configs;
use ottla_client::Client;
use ottla_replica::{MirrorGuard, MirrorWrite, Replica};
use ottla_server::handlers::batch_sampler::BatchSampler;
use ottla_state::links::{Link, MirrorPhase};
use ottla_state::mirror::MirrorCommand;
use ottla_state::topic_config::{TopicConfig, Values};
use tokio::time::sleep;

use super::append;
use super::append::COMMITS_AT_ONCE;
use super::cursor::lowest_tombstones_ms;
use crate::environment::Environment;
use crate::error::Result;
use crate::runtime::LinkRuntime;
use crate::tracker::Tracked;

const INTERVAL: Duration = Duration::from_secs(5);
/// Each multiple of this many topics adds an interval, which limits the load on the source.
const TOPICS_PER_INTERVAL: usize = 1_000;
const BEHIND_AFTER_MS: i64 = 5_000;
/// Mirrors that are caught up are checked once in this many rounds, if at all.
const SLOW_ROUNDS: u32 = 6;

struct Watched {
    topic: String,
    replica: Arc<Replica>,
    guard: MirrorGuard,
    is_behind: bool,
}

/// Runs until it is canceled.
pub(super) async fn run(environment: &Environment, runtime: &LinkRuntime, link: &Link) {
    let mut client = None;
    for round in (0..SLOW_ROUNDS).cycle() {
        sleep(INTERVAL).await;
        let all = runtime.tracker.all().into_iter();
        let watched = Vec::from_iter(all.filter_map(|(id, tracked)| {
            let replica = environment.context.replicas.get(id)?;
            watch(environment, link, replica, &tracked, round == 0)
        }));
        if watched.is_empty() {
            client = None;
            continue;
        }

        let topics = BTreeSet::from_iter(watched.iter().map(|it| it.topic.as_str()));
        let topics = Vec::from_iter(topics);
        // The fetcher reports a source that fails.
        let source = Box::pin(read(environment, link, &mut client, &topics)).await;
        let source = source.inspect_err(|_| client = None).unwrap_or_default();
        let now = environment.now();
        let stores = Vec::from_iter(
            watched
                .iter()
                .map(|it| store(runtime, it, source.get(&it.topic), now)),
        );
        let stores = futures::stream::iter(stores).buffer_unordered(COMMITS_AT_ONCE);
        stores.collect::<()>().await;
        for _ in 0..topics.len() / TOPICS_PER_INTERVAL {
            sleep(INTERVAL).await;
        }
    }
}

/// Returns `None` if a partition needs no check in this round.
fn watch(
    environment: &Environment,
    link: &Link,
    replica: Arc<Replica>,
    tracked: &Tracked,
    is_slow_round: bool,
) -> Option<Watched> {
    let is_behind = tracked.caught_up_at < Some(environment.now() - BEHIND_AFTER_MS);
    // The value may change again before a mirror that falls behind can reach the source.
    let may_be_outdated = || {
        let local = of_mirror(&replica.config());
        local != tracked.tombstones_ms || (local.is_some() && !link.syncs_configs)
    };
    let is_due = is_behind || (is_slow_round && may_be_outdated());
    let fault = tracked.fault.as_ref().map(|it| it.0.state);
    let is_diverged = || replica.mirror_state().divergence.is_some();
    if !is_due || fault >= Some(MirrorState::SourceDeleted) || is_diverged() {
        return None;
    }

    let (topic, attempt) = environment.read(|it| {
        let id = replica.id().topic;
        let mirror = it.links().mirror(id)?;
        let topic = it.topic_by_id(id)?;
        (mirror.phase() == MirrorPhase::Mirroring).then(|| {
            (
                ottla_base::namespace::local(&topic.name).to_owned(),
                mirror.attempt,
            )
        })
    })?;
    let term = replica.term_to_propose()?;
    Some(Watched {
        topic,
        replica,
        guard: MirrorGuard { term, attempt },
        is_behind,
    })
}

async fn read(
    environment: &Environment,
    link: &Link,
    client: &mut Option<Client>,
    topics: &[&str],
) -> Result<BTreeMap<String, TombstonesMs>> {
    of_source(environment.reuse(link, client).await?, topics).await
}

/// `delete.retention.ms`, or `None` if the topic is not compacted.
pub(super) type TombstonesMs = Option<i64>;

/// Reads the source's configs, and omits the topics for which it returns an error.
pub(super) async fn of_source(
    client: &mut Client,
    topics: &[&str],
) -> Result<BTreeMap<String, TombstonesMs>> {
    let parse = |configs: &Values| {
        let ms = configs.get("delete.retention.ms")?.parse().ok();
        ms.filter(|_| configs["cleanup.policy"].contains("compact"))
    };
    let all = synced_configs(client, topics).await?.into_iter();
    let known = all.filter_map(|(name, configs)| Some((name, parse(&configs.ok()?.values))));
    Ok(known.collect())
}

/// Returns a mirror's own config, which may be outdated.
pub(super) fn of_mirror(config: &TopicConfig) -> TombstonesMs {
    (config.compact).then_some(config.compaction.delete_retention_ms)
}

/// Records the source's value, and commits the lowest one, so that the next leader knows it too.
async fn store(runtime: &LinkRuntime, watched: &Watched, source: Option<&TombstonesMs>, now: i64) {
    let replica = &watched.replica;
    let observed = runtime.tracker.update(replica.id(), |it| {
        if let Some(source) = source {
            it.observe_tombstones_ms(*source, now);
        }
        it.lowest_tombstones_ms()
    });
    if !watched.is_behind {
        return;
    }

    let (marks, stored) = (replica.watermarks(), replica.mirror_state().tombstones_ms);
    let local = of_mirror(&replica.config());
    let observed = observed.flatten().into_iter().chain(local).min();
    let lowest = lowest_tombstones_ms(stored, observed, marks.log_start < marks.high_watermark);
    if let Some(ms) = lowest.filter(|_| lowest != stored) {
        let write = MirrorWrite::Command(marks.high_watermark, MirrorCommand::TombstonesMs(ms));
        // This fails if the log grows meanwhile, but then the fetcher commits the value.
        let samples = BatchSampler::default();
        drop(append::commit(replica, watched.guard, vec![write], &samples).await);
    }
}
