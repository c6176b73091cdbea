//! Decides to make promoted topics mirrors of their old sources again.

use ottla_admin_client::links::view::Whom;
use ottla_admin_client::links::{Outcome, Patterns, Progress};
use ottla_base::ids::ProducerId;
use ottla_state::links::{Link, MirrorPhase};

use super::configure::probe;
use super::decision::{Decision, check_all_match, select};
use super::demotions::{Demotions, check_not_circular, resume_schemas};
use crate::environment::Environment;
use crate::error::{Error, Result};
use crate::source::SourceTopics;
use crate::source_links::SourceLinks;
use crate::status;

pub(super) async fn decide(
    environment: &Environment,
    before: Link,
    patterns: Vec<String>,
) -> Result<(Outcome, Decision)> {
    if !before.namespace.is_empty() {
        return Err(Error::refused(
            "a link into a tenant cannot be rolled back: delete the promoted topic, and mirror it with a new link",
        ));
    }
    let (mut topics, _) = select(environment, &before, &patterns)?;
    topics.retain(|it| !it.follows_source() || it.mirror.reversal.is_some());
    let mut outcome = Outcome {
        topics: topics.iter().map(|it| it.name.clone()).collect(),
        ..Default::default()
    };
    check_all_match(
        &patterns,
        &outcome.topics,
        &format!("link {} has no promoted topic", before.name),
    )?;
    topics.retain(|it| !it.follows_source());

    let (mut link, mut client) = (before.clone(), environment.connect(&before).await?);
    let (source, links) = (
        SourceTopics::of(environment, &mut client, &topics, Whom::All).await?,
        SourceLinks::read(&mut client).await?,
    );
    check_not_circular(
        environment,
        &link,
        &links,
        &Patterns::new(&patterns).map_err(Error::invalid)?,
    )?;
    let writable = environment.mirrors(&link.name, |it| !it.follows_source());
    if !topics.is_empty() && writable.len() == topics.len() {
        let has_registry = probe(environment, &link.name).await?.has_registry;
        resume_schemas(environment, &mut link, has_registry, &mut outcome).await?;
    }
    let mut demotions = Demotions::inspect(environment, link, &topics, outcome).await?;
    for topic in &topics {
        let is_written = topic
            .partition_ids()
            .map(|id| &demotions.facts[&id])
            .any(|it| it.end != it.promotion.map_or(0, |(_, offset)| offset));
        match source.origin_of(topic) {
            _ if topic.mirror.phase() != MirrorPhase::Promoted => {
                demotions.block(topic, "its promotion is not complete")
            }
            _ if links.is_mirror(&topic.name) => demotions.block(
                topic,
                "its source is now a mirror; promote it there instead",
            ),
            _ if is_written => demotions.block(
                topic,
                "records have been written here since its promotion; use `ottla link reverse` in the source, or export the topic if that is not Ottla",
            ),
            Err(fault) => demotions.block(
                topic,
                &format!("its source is not usable ({})", fault.state.name()),
            ),
            Ok(origin) => demotions.add(
                topic,
                origin,
                &status::of_mirror(&before, topic.clone(), Progress::default()),
            ),
        }
    }
    demotions.decide(Some(before), ProducerId(0))
}
