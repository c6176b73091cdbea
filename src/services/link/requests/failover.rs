//! Decides a failover. Nothing here contacts the source.

use ottla_admin_client::links::{FailoverOptions, LinkStatus, MirrorState, Outcome, Patterns};
use ottla_base::ids::ProducerId;
use ottla_notation::times::format_span;
use ottla_state::links::{Failover, Link, LinkChange, Mirror, MirrorPhase, SchemaSync};
use ottla_state::metadata::Record;

use super::decision::{Decision, check_count, select, set_link};
use crate::environment::{Environment, MirroredTopic, find_link, selector};
use crate::error::{Error, Result, abridged};
use crate::handover::Step;
use crate::handover::failover::Limits;
use crate::promotion::checks::SHARED_PRODUCER_IDS;
use crate::promotion::steps;
use crate::{local_topics, status};

const GAP_MAX: i64 = 1 << 40;
/// A mirror that was caught up this recently has a source that may still be running.
const RECENT_MS: i64 = 3_000;

pub(super) async fn decide(
    environment: &Environment,
    link: Link,
    options: FailoverOptions,
) -> Result<(Outcome, Decision)> {
    if options.gap.is_some_and(|it| !(0..=GAP_MAX).contains(&it)) {
        return Err(Error::invalid(format!(
            "the gap must be from 0 to {GAP_MAX} offsets"
        )));
    }
    // The status is read first, so that a mirror that is created meanwhile is not overlooked.
    let status = status::of(environment, &link).await;
    let wanted = Patterns::new(&options.topics).map_err(Error::invalid)?;
    let without_mirror = {
        let is_selected = selector(&link)?;
        let missing = status.missing_topics();
        missing
            .filter(|it| wanted.matches(it) && is_selected(it))
            .cloned()
            .collect()
    };
    let (selected, _) = select(environment, &link, &options.topics)?;
    // A demotion may wait for a transaction to time out, which must not delay the other topics.
    let (demoting, mut topics): (Vec<_>, Vec<_>) = selected
        .into_iter()
        .partition(|it| it.mirror.phase() == MirrorPhase::Demoting);
    let mut outcome = Outcome {
        topics: topics.iter().map(|it| it.name.clone()).collect(),
        demoting: demoting.into_iter().map(|it| it.name).collect(),
        without_mirror: abridged(without_mirror),
        ..Default::default()
    };
    topics.retain(MirroredTopic::follows_source);
    check_count(&topics)?;
    let failover = Some(Failover {
        gap: options.gap,
        partitions: Vec::new(),
    });
    topics
        .iter_mut()
        .for_each(|it| it.mirror.failover.clone_from(&failover));

    let plan = |topic: &MirroredTopic, _| Step::Plan(Limits::of(&topic.mirror).unwrap_or_default());
    let (facts, mut offline) = (
        steps::run(environment, &link, &topics, &plan).await,
        Vec::new(),
    );
    for topic in &topics {
        let plans = Vec::from_iter(
            topic
                .partition_ids()
                .filter_map(|id| facts.get(&id)?.failover.clone()),
        );
        if let missing @ 1.. = topic.partitions - plans.len() {
            offline.push(format!(
                "{missing} partitions of topic {} have no leader here, and fail over once they have one",
                topic.name
            ));
        }
        outcome.plans.insert(topic.name.clone(), plans);
    }
    if !topics.is_empty() {
        if !options.restart_producers
            && (environment.may_share_producer_ids(&link.name)
                || facts.values().any(|it| it.shares_producer_ids))
        {
            outcome
                .blockers
                .push(format!("the source: {SHARED_PRODUCER_IDS}"));
        }
        outcome.warnings = [
            abridged(offline),
            warnings(&link, &options, &topics, &outcome, status),
        ]
        .concat();
    } else {
        outcome.warnings = status.standing_warnings();
    }
    let local = local_topics::warning(environment, &link, |it| wanted.matches(it));
    outcome.warnings.extend(local);

    let highest = ProducerId(
        facts
            .values()
            .map(|it| it.highest_producer_id)
            .max()
            .unwrap_or(0),
    );
    let now = environment.now();
    Ok((
        outcome,
        Box::new(move |metadata| {
            let mut link = find_link(metadata, &link.name)?.clone();
            let mut records = Vec::from_iter(metadata.decide_producer_ids_above(highest));
            for topic in &topics {
                // Another request may have promoted the topic meanwhile.
                let present = metadata.links().mirror(topic.id);
                if let Some(mirror) = present.filter(|it| {
                    matches!(it.phase(), MirrorPhase::Mirroring | MirrorPhase::Sealing)
                }) {
                    let mirror = Mirror {
                        phase: MirrorPhase::Promoting.into(),
                        cancellation: String::new(),
                        failover: failover.clone(),
                        promoted_time: now,
                        ..mirror.clone()
                    };
                    records.push(Record::Link(LinkChange::Mirror(topic.id, mirror.into())));
                }
            }
            if options.schemas && matches!(link.schemas(), SchemaSync::On | SchemaSync::Promoting) {
                link.set_schemas(SchemaSync::Abandoning);
                records.push(set_link(&link));
            }
            Ok(records)
        }),
    ))
}

fn warnings(
    link: &Link,
    options: &FailoverOptions,
    topics: &[MirroredTopic],
    outcome: &Outcome,
    status: LinkStatus,
) -> Vec<String> {
    let is_recent = outcome
        .plans
        .values()
        .flatten()
        .any(|it| it.lag_ms.is_some_and(|ms| ms < RECENT_MS));
    let risks = [
        (
            is_recent,
            "the source responded moments ago; if it is running, `ottla link promote` loses nothing",
        ),
        (
            link.is_paused,
            "the link is paused, so topics that the source has created since are missing and not named",
        ),
        (
            options.gap.is_some(),
            "a consumer whose stored offset is beyond the gap may skip new records",
        ),
        (
            !link.syncs_offsets,
            "group offsets were not synced; set them before consumers start, or they may skip records",
        ),
        (
            link.schemas() == SchemaSync::On && !options.schemas,
            "the schema registry stays read-only without --schemas",
        ),
    ];
    let stopped = outcome.topics.iter().filter_map(|topic| {
        let progress = &status.mirror(topic)?.progress;
        let why = progress
            .problem
            .as_ref()
            .filter(|_| progress.state >= MirrorState::Failed)?;
        Some(format!("the mirror of topic {topic} had stopped: {why}"))
    });
    let stopped = abridged(stopped.collect());
    let overcompacted = topics.iter().filter(|it| it.mirror.is_overcompacted);
    let overcompacted = overcompacted.map(|it| {
        format!(
            "the source of topic {} stopped compacting before its mirror did, so records may be missing",
            it.name
        )
    });
    let syncs = status.syncs.into_iter().flat_map(|(task, it)| {
        let age = format_span(it.age_ms);
        let problem = it
            .problem
            .map(|why| format!("the {task} task has been failing for at least {age}: {why}"));
        problem.into_iter().chain(it.warnings)
    });
    risks
        .iter()
        .filter(|it| it.0)
        .map(|it| it.1.to_owned())
        .chain(stopped)
        .chain(abridged(overcompacted.collect()))
        .chain(syncs)
        .collect()
}
