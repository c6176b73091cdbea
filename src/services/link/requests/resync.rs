//! Replaces mirrors with empty ones.

use ottla_admin_client::links::Outcome;
use ottla_admin_client::links::topics::synced_configs;
use ottla_admin_client::links::view::Whom;
use ottla_state::links::{Link, Mirror, MirrorPhase, Reversal};

use super::decision::{Decision, check_running};
use crate::environment::{Environment, selector};
use crate::error::{Error, Result, refuse_any};
use crate::source::SourceTopics;
use crate::source_links::SourceLinks;
use crate::sync::{local_offsets, topics};

pub(super) async fn decide(
    environment: &Environment,
    link: Link,
    names: Vec<String>,
) -> Result<(Outcome, Decision)> {
    check_running(&link)?;
    let wanted = std::collections::BTreeSet::from_iter(&names);
    let mirrors = environment.mirrors(&link.name, |it| {
        wanted.contains(&it.name) && it.mirror.phase() == MirrorPhase::Mirroring
    });
    if let Some(name) = names
        .iter()
        .find(|name| mirrors.binary_search_by_key(name, |it| &it.name).is_err())
    {
        return Err(Error::not_found(format!(
            "link {} has no unpromoted mirror {name}",
            link.name
        )));
    }
    let mut client = environment.connect(&link).await?;
    let source = SourceTopics::of(environment, &mut client, &mirrors, Whom::All).await?;
    SourceLinks::read(&mut client)
        .await?
        .check_not_circular(environment, &names)?;
    let is_selected = selector(&link)?;
    let lost = names
        .iter()
        .filter(|name| !is_selected(name) || source.listed(name).is_none());
    refuse_any(
        lost.map(|name| {
            format!("topic {name} could not be copied again: the source does not offer it, or the link no longer selects it")
        })
        .collect(),
    )?;

    let mut groups = local_offsets::save(environment, &link, &mirrors).await?;

    let mut new = Vec::new();
    let unique = Vec::from_iter(mirrors.iter().map(|it| it.name.as_str()));
    let configs = synced_configs(&mut client, &unique).await?;
    for (name, earlier) in unique.into_iter().zip(&mirrors) {
        let configs = configs[name]
            .as_ref()
            .map_err(|why| Error::refused(format!("topic {name}: {why}")))?;
        let origin = &source.0.topics[name];
        let (topic, mirror) =
            topics::replacement(environment, &link, name, origin, &configs.values);
        // A failover before the first fetch must still skip the source's offsets and epochs.
        let reversal = earlier.mirror.reversal.clone().map(|it| Reversal {
            partitions: Vec::new(),
            groups: groups.remove(name).unwrap_or_default(),
            ..it
        });
        new.push((topic, mirror.map(|it| Mirror { reversal, ..it })));
    }
    let outcome = Outcome {
        topics: names,
        ..Default::default()
    };
    Ok((
        outcome,
        Box::new(topics::replacing(environment, mirrors, new)),
    ))
}
