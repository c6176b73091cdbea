//! Checks a promotion, and begins it.

use ottla_admin_client::links::view::Whom;
use ottla_admin_client::links::{Outcome, Patterns, PromoteOptions};
use ottla_client::Client;
use ottla_state::links::{Link, LinkChange, Mirror, MirrorPhase, SchemaSync};
use ottla_state::metadata::Record;

use super::decision::{Decision, check_count, check_running, select, set_link};
use crate::environment::{Environment, MirroredTopic, check_unchanged};
use crate::error::{Error, Result, abridged};
use crate::promotion::checks;
use crate::source::SourceTopics;
use crate::source_links::SourceLinks;
use crate::status;
use crate::sync::{acls, schemas, topics};

pub(super) async fn decide(
    environment: &Environment,
    link: Link,
    options: PromoteOptions,
) -> Result<(Outcome, Decision)> {
    check_running(&link)?;
    let wanted = Patterns::new(&options.topics).map_err(Error::invalid)?;
    let (mut topics, mut outcome) = select(environment, &link, &options.topics)?;
    if !topics.is_empty()
        && topics
            .iter()
            .all(|it| it.mirror.phase() == MirrorPhase::Promoted)
    {
        let found = async {
            unmirrored(
                environment,
                &link,
                &mut environment.connect(&link).await?,
                &wanted,
            )
            .await
        };
        match Box::pin(found).await {
            Ok(blockers) => outcome.blockers = abridged(blockers),
            Err(why) => outcome
                .warnings
                .push(format!("cannot look for topics without a mirror: {why}")),
        }
    }
    topics.retain(|it| it.mirror.phase() == MirrorPhase::Mirroring);
    check_count(&topics)?;
    let now = environment.now();
    for MirroredTopic { mirror, .. } in &mut topics {
        *mirror = Mirror {
            phase: MirrorPhase::Sealing.into(),
            cancellation: String::new(),
            promoted_time: now,
            allows_live_consumers: options.live_consumers,
            allows_shared_producer_ids: options.restart_producers,
            allows_incomplete: options.accept_incomplete,
            keeps_local_offsets: options.keep_local_offsets,
            ..mirror.clone()
        };
    }
    let promotes_schemas = options.schemas && link.schemas() == SchemaSync::On;
    if promotes_schemas {
        let others = environment.mirrors(&link.name, |it| {
            it.follows_source() && !wanted.matches(&it.name)
        });
        outcome.blockers.extend(others.first().map(|it| {
            format!(
                "topic {} still needs the source's new schemas; promote all topics before the registry",
                it.name
            )
        }));
    }
    if !topics.is_empty() || promotes_schemas {
        let blockers = Box::pin(find_blockers(environment, &link, &topics, &wanted)).await;
        outcome
            .blockers
            .extend(abridged(blockers.unwrap_or_else(|it| vec![it.message])));
        outcome.warnings = status::of(environment, &link)
            .await
            .syncs
            .into_values()
            .flat_map(|it| it.warnings)
            .collect();
    }

    Ok((
        outcome,
        Box::new(move |metadata| {
            check_unchanged(metadata, &link)?;
            let mut records = Vec::new();
            for MirroredTopic { id, mirror, .. } in &topics {
                // Another request may have begun the same promotion.
                if metadata.links().mirror(*id).is_some_and(|it| {
                    (it.phase(), it.attempt) == (MirrorPhase::Mirroring, mirror.attempt)
                }) {
                    records.push(Record::Link(LinkChange::Mirror(*id, mirror.clone().into())));
                }
            }
            records.extend(promotes_schemas.then(|| {
                set_link(&Link {
                    schemas: SchemaSync::Promoting.into(),
                    ..link.clone()
                })
            }));
            Ok(records)
        }),
    ))
}

async fn find_blockers(
    environment: &Environment,
    link: &Link,
    mirrors: &[MirroredTopic],
    wanted: &Patterns,
) -> Result<Vec<String>> {
    if link.schemas() == SchemaSync::On {
        Box::pin(schemas::check(environment, link, true)).await?;
    }
    if mirrors.is_empty() {
        return Ok(Vec::new());
    }
    let mut client = environment.connect(link).await?;
    if link.syncs_acls {
        acls::read(&mut client).await?;
    }
    let unmirrored = unmirrored(environment, link, &mut client, wanted).await?;
    let checked = checks::run(
        environment,
        link,
        &mut client,
        mirrors,
        checks::Stage::Request,
    )
    .await?;
    let upstream = SourceLinks::read(&mut client).await?;
    let chained = mirrors.iter().filter(|it| upstream.is_mirror(&it.name));
    let chained = chained
        .map(|it| {
            format!(
                "the source's topic {} is itself a mirror, and may lack records; promote it there first",
                it.name
            )
        })
        .collect();
    let opposed = upstream
        .back_to(environment)
        .filter(|_| link.syncs_acls)
        .filter_map(acls::conflict_with)
        .collect();
    Ok([
        opposed,
        chained,
        unmirrored,
        checked.blockers,
        checked.unknown,
    ]
    .concat())
}

/// Describes the wanted topics that the link selects, but has no mirror of.
async fn unmirrored(
    environment: &Environment,
    link: &Link,
    client: &mut Client,
    wanted: &Patterns,
) -> Result<Vec<String>> {
    let mut source = SourceTopics::all(environment, client, Whom::All).await?;
    source.0.topics.retain(|name, _| wanted.matches(name));
    let new = topics::discover(environment, link, client, &source).await?;
    let missing = new
        .topics
        .iter()
        .map(|(name, ..)| format!("topic {name} has no mirror yet"));
    Ok(new.problems.into_values().chain(missing).collect())
}
