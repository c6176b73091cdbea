//! Adds up what tenants use on all brokers, and refuses requests above their limits.
//!
//! Totals are only asked for when a request needs one, so an idle tenant causes no work.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use ottla_base::ids::{BrokerId, TopicId};
use ottla_base::namespace::tenant_of;
use ottla_base::scope::PartitionScope;
use ottla_metrics::TenantStats;
use ottla_state::tenants::Selection;
use ottla_state::tenants::{Limit, TenantSettings};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep_until, timeout};

use crate::context::Context;
use crate::partition_size;
use crate::tenants::{KnownUsage, TenantState, Usage};

/// The age from which a total is renewed.
const FRESH: Duration = Duration::from_secs(1);
/// The shortest interval between two counts of one tenant, however many requests are refused.
const INTERVAL_MIN: Duration = Duration::from_millis(200);
const PEER_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Question {
    pub(crate) namespaces: Vec<String>,
    pub(crate) counts_storage: bool,
    pub(crate) counts_ids: bool,
    /// The views whose hidden records are counted.
    pub(crate) views: Vec<[u8; 16]>,
    /// Whether the receiver responds with its total of one tenant's storage instead of its own share.
    pub(crate) wants_total: bool,
    /// Whether to let the transactional ids expire, if this broker knows that the tenant is deleted.
    pub(crate) cleans_up: bool,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Answer {
    pub(crate) usage: Vec<Usage>,
    pub(crate) hidden_records: Vec<u64>,
    /// Whether a broker or a coordinator did not respond.
    pub(crate) is_partial: bool,
}

/// Starts to answer other brokers and scrapes.
pub(crate) fn serve(context: &Arc<Context>) {
    let (for_peers, for_metrics) = (Arc::downgrade(context), Arc::downgrade(context));
    context
        .node
        .groups()
        .handle_forwarded_to_tenants(Box::new(move |json| {
            let (context, question) = (for_peers.upgrade()?, serde_json::from_slice(&json).ok()?);
            Some(Box::pin(async move {
                let answer = answer(&context, &question).await;
                Bytes::from(serde_json::to_vec(&answer).expect("it is JSON"))
            }))
        }));
    let collect = move || {
        for_metrics
            .upgrade()
            .map(|it| metrics(&it))
            .unwrap_or_default()
    };
    context.metrics.tenants.collect_from(Box::new(collect));
}

async fn answer(context: &Context, question: &Question) -> Answer {
    let (true, [namespace]) = (question.wants_total, &question.namespaces[..]) else {
        return own_share(context, question).await;
    };
    let state = context.tenant_state(namespace);
    let since = Instant::now().checked_sub(FRESH);
    let usage = renew(context, &state, Limit::Storage, since, None).await;
    Answer {
        usage: vec![usage],
        ..Answer::default()
    }
}

fn stored_bytes(context: &Context, namespace: &str) -> u64 {
    let topics: Vec<TopicId> = context
        .controller
        .read(|it| it.topics_in(namespace, "").map(|it| it.id).collect());
    let ids = topics
        .into_iter()
        .flat_map(|it| context.replicas.ids_in(&PartitionScope::topic(it)));
    let replicas = ids.filter_map(|id| context.replicas.get(id));
    replicas
        .filter_map(|it| Some(partition_size::reported(context, &it)?.bytes))
        .sum()
}

async fn own_share(context: &Context, question: &Question) -> Answer {
    let mut answer = Answer::default();
    for namespace in &question.namespaces {
        if question.cleans_up {
            Box::pin(clean_up(context, namespace)).await;
        }
        let mut usage = Usage::default();
        if let Some(state) = context.tenants.get(namespace) {
            usage.connections = state.connections.load(Relaxed);
            usage.produced_bytes = state.produced_bytes.load(Relaxed);
            usage.fetched_bytes = state.fetched_bytes.load(Relaxed);
        }
        if question.counts_storage {
            usage.stored_bytes = stored_bytes(context, namespace);
            tokio::task::coop::consume_budget().await;
        }
        answer.usage.push(usage);
    }
    let views = question.views.iter();
    answer.hidden_records = views
        .map(|it| context.tenants.views.hidden_records(TopicId(*it)))
        .collect();
    if !question.counts_ids {
        return answer;
    }

    let namespaces: Arc<[String]> = question.namespaces.as_slice().into();
    let groups = context.coordinators.ids().into_iter().map(|id| {
        let all = Arc::clone(&namespaces);
        context.coordinators.inspect(id, move |round| {
            Vec::from_iter(all.iter().map(|it| round.shard.count_in(it)))
        })
    });
    let coordinators = &context.transactions.coordinators;
    let ids = coordinators.ids().into_iter().map(|id| {
        let all = Arc::clone(&namespaces);
        coordinators.inspect(id, move |round| {
            Vec::from_iter(all.iter().map(|it| round.shard.count_in(it)))
        })
    });
    let (groups, ids) = tokio::join!(join_all(groups), join_all(ids));
    answer.is_partial = groups.iter().chain(&ids).any(Result::is_err);
    for (index, usage) in answer.usage.iter_mut().enumerate() {
        usage.groups = groups.iter().flatten().map(|it| it[index] as u64).sum();
        usage.transactional_ids = ids.iter().flatten().map(|it| it[index] as u64).sum();
    }
    answer
}

async fn ask(context: &Context, broker: BrokerId, question: &Question) -> Option<Answer> {
    let asking = async {
        if broker == context.broker {
            return Some(own_share(context, question).await);
        }
        let json = serde_json::to_vec(question).ok()?.into();
        let reply = context
            .node
            .peers()
            .link(broker)?
            .forward_to_tenants(json)
            .await;
        serde_json::from_slice(&reply.ok()?).ok()
    };
    let patience = PEER_TIMEOUT * if question.wants_total { 2 } else { 1 };
    timeout(patience, asking).await.ok().flatten()
}

/// Asks every live broker, and adds up their answers.
pub(crate) async fn gather(context: &Context, question: &Question) -> Answer {
    let mut total = Answer {
        usage: vec![Usage::default(); question.namespaces.len()],
        hidden_records: vec![0; question.views.len()],
        is_partial: false,
    };
    let alive = context.alive();
    for answer in join_all(alive.into_iter().map(|it| ask(context, it, question))).await {
        total.is_partial |= answer.as_ref().is_none_or(|it| it.is_partial);
        let answer = answer.unwrap_or_default();
        for (sum, share) in total.usage.iter_mut().zip(answer.usage) {
            *sum = sum.combine(share, u64::saturating_add);
        }
        (total.hidden_records.iter_mut().zip(answer.hidden_records))
            .for_each(|(sum, it)| *sum += it);
    }
    total
}

const fn known(state: &TenantState, limit: Limit) -> &KnownUsage {
    if matches!(limit, Limit::Storage) {
        &state.storage
    } else {
        &state.ids
    }
}

/// Returns a total that was asked for at `since` or later. `via` is a broker that shares its total.
async fn renew(
    context: &Context,
    state: &TenantState,
    limit: Limit,
    since: Option<Instant>,
    via: Option<BrokerId>,
) -> Usage {
    let known = known(state, limit);
    let _alone = known.asking.lock().await;
    let before = *known.last.lock();
    match before {
        Some((at, usage)) if Some(at) >= since => return usage,
        Some((at, _)) => sleep_until(at + INTERVAL_MIN).await,
        None => {}
    }

    let began = Instant::now();
    let question = Question {
        namespaces: vec![state.namespace.clone()],
        counts_storage: limit == Limit::Storage,
        counts_ids: limit != Limit::Storage,
        ..Question::default()
    };
    let shared = match via.filter(|it| *it != context.broker) {
        Some(broker) => {
            ask(
                context,
                broker,
                &Question {
                    wants_total: true,
                    ..question.clone()
                },
            )
            .await
        }
        None => None,
    };
    let answer = match shared {
        Some(answer) => answer,
        None => gather(context, &question).await,
    };
    let mut usage = answer.usage.first().copied().unwrap_or_default();
    if let Some((_, before)) = before.filter(|_| answer.is_partial) {
        usage = usage.combine(before, u64::max);
    }
    *known.last.lock() = Some((began, usage));
    usage
}

/// Checks that the tenant may store more records. Only a refusal waits for a current total.
pub(crate) async fn check_storage(
    context: &Arc<Context>,
    state: &Arc<TenantState>,
    settings: &TenantSettings,
) -> Result<(), String> {
    let Some(most) = settings.limit(Limit::Storage) else {
        return Ok(());
    };
    let (now, last) = (Instant::now(), *state.storage.last.lock());
    let Some((at, _)) = last.filter(|(_, usage)| usage.stored_bytes < most) else {
        let since = now.checked_sub(INTERVAL_MIN);
        let usage = Box::pin(renew(context, state, Limit::Storage, since, None)).await;
        return state.check(
            settings,
            Limit::Storage,
            usage.stored_bytes.saturating_add(1),
        );
    };
    if now - at >= FRESH && !state.is_renewing.swap(true, Relaxed) {
        let (context, state) = (Arc::clone(context), Arc::clone(state));
        tokio::spawn(async move {
            let leader = context.controller.leader();
            renew(&context, &state, Limit::Storage, Some(now), leader).await;
            state.is_renewing.store(false, Relaxed);
        });
    }
    Ok(())
}

/// Counts a new group or transactional id, unless the tenant has reached its `limit`.
pub(crate) async fn add_id(
    context: &Context,
    state: &TenantState,
    settings: &TenantSettings,
    limit: Limit,
) -> Result<(), String> {
    let Some(most) = settings.limit(limit) else {
        return Ok(());
    };
    // Returns the total with the new id, and counts it if that is allowed. Other requests may have
    // added ids to `renewed` in the meantime.
    let try_add = |renewed: Usage| {
        let mut last = state.ids.last.lock();
        let (_, usage) = last.get_or_insert_with(|| (Instant::now(), renewed));
        let count = match limit {
            Limit::Groups => &mut usage.groups,
            _ => &mut usage.transactional_ids,
        };
        let total = *count + 1;
        if total <= most {
            *count = total;
        }
        total
    };

    let now = Instant::now();
    let recent = renew(context, state, limit, now.checked_sub(FRESH), None).await;
    if try_add(recent) <= most {
        return Ok(());
    }
    // Only a current total may refuse the id.
    let current = renew(context, state, limit, Some(now), None).await;
    state.check(settings, limit, try_add(current))
}

fn metrics(context: &Context) -> (BTreeMap<String, TenantStats>, BTreeMap<String, i64>) {
    let signed = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
    let (tenants, views) = context.controller.read(|it| {
        let all = it.tenants();
        let tenants = all.iter().map(|it| {
            (
                Arc::clone(&it.settings),
                all.partition_count(&it.settings.namespace),
            )
        });
        (
            Vec::from_iter(tenants),
            Vec::from_iter(all.views().from("").cloned()),
        )
    });
    let stats = |(settings, partitions): (Arc<TenantSettings>, usize)| {
        let limit = |it: &Limit| Some((it.name(), signed(settings.limit(*it)?)));
        let mut stats = TenantStats {
            stored_bytes: signed(stored_bytes(context, &settings.namespace)),
            partitions: signed(partitions as u64),
            limits: Limit::ALL.iter().filter_map(limit).collect(),
            ..TenantStats::default()
        };
        if let Some(state) = context.tenants.get(&settings.namespace) {
            stats.produced_bytes = signed(state.produced_bytes.load(Relaxed));
            stats.fetched_bytes = signed(state.fetched_bytes.load(Relaxed));
            stats.connections = signed(state.connections.load(Relaxed));
            stats.refusals = state.refusals.lock().clone();
        }
        (settings.name().to_owned(), stats)
    };
    let hidden = views.iter().map(|it| {
        (
            it.name.clone(),
            signed(context.tenants.views.hidden_records(it.id)),
        )
    });
    (tenants.into_iter().map(stats).collect(), hidden.collect())
}

/// Whatever this misses is unreachable, and expires like any unused id.
async fn clean_up(context: &Context, namespace: &str) {
    let user = format!("@{}", tenant_of(namespace));
    if namespace.is_empty()
        || !context
            .controller
            .read(|it| it.tenants().select(&user) == Selection::Deleted)
    {
        return;
    }
    let coordinators = &context.transactions.coordinators;
    join_all(coordinators.ids().into_iter().map(|id| {
        let namespace = namespace.to_owned();
        coordinators.inspect(id, move |round| {
            round.shard.expire_in(&namespace, round.now)
        })
    }))
    .await;
}
