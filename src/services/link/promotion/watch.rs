//! Records what is written at the source after a promotion.

use ottla_admin_client::links::MirrorState;
use ottla_admin_client::links::view::Whom;
use ottla_base::ids::TopicId;
use ottla_client::Client;
use ottla_state::links::{Link, Mirror, MirrorPhase, SourceState, SourceTopic};

use crate::environment::{Environment, MirroredTopic};
use crate::error::Result;
use crate::source::SourceTopics;
use crate::source::offsets::log_ends;
use crate::source_links::SourceLinks;
use crate::source_records;

/// A promoted topic.
pub(crate) struct Watched {
    topic: MirroredTopic,
    /// Whether it has been deleted here. Its id is then made up.
    is_retired: bool,
}

pub(crate) fn topics(environment: &Environment, link: &Link) -> Vec<Watched> {
    let mut promoted = environment.mirrors_in(&link.name, MirrorPhase::Promoted);
    promoted.retain(|it| !it.mirror.is_source_reversed);
    let retired = environment.read(|metadata| {
        let records = metadata.links().source(&link.name).into_iter();
        let records = records.flat_map(|it| it.topics.values());
        let retired =
            records.filter(|it| it.state() == SourceState::Retired && !it.ends.is_empty());
        Vec::from_iter(retired.zip(0_u128..).map(|(it, number)| MirroredTopic {
            id: TopicId(number.to_be_bytes()),
            name: it.name.clone(),
            partitions: it.ends.len(),
            mirror: Mirror {
                source_topic: it.id.clone(),
                ends: it.ends.clone(),
                late_offsets: it.late_offsets,
                ..Default::default()
            },
        }))
    });
    let watched = |is_retired| move |topic| Watched { topic, is_retired };
    (promoted.into_iter().map(watched(false)))
        .chain(retired.into_iter().map(watched(true)))
        .collect()
}

/// Returns a topic with the id and the partitions that its source has now.
fn as_at_source(topic: &MirroredTopic, source: &SourceTopics) -> MirroredTopic {
    let mut topic = topic.clone();
    // A forgotten producer creates a deleted topic again, and all of its records are late.
    if source.origin_of(&topic).is_err()
        && let Some(new) = source.listed(&topic.name)
    {
        topic.mirror.source_topic = new.topic_id.0.into();
        topic.mirror.ends.clear();
    }
    topic.partitions = source.origin_of(&topic).map_or(1, |it| it.partitions.len());
    topic
}

pub(crate) async fn run(
    environment: &Environment,
    link: &Link,
    client: &mut Client,
    watched: &[Watched],
) -> Result<Vec<String>> {
    let names = Vec::from_iter(watched.iter().map(|it| it.topic.name.as_str()));
    let source = SourceTopics::read(environment, client, Some(&names), Whom::All).await?;
    let current = Vec::from_iter(watched.iter().map(|it| as_at_source(&it.topic, &source)));
    let ends = log_ends(client, &source, &current, &Default::default()).await;
    // Read afterward, so that mirrored records are never taken for late ones.
    let (links, mut warnings) = (SourceLinks::read(client).await?, Vec::new());
    for (Watched { topic, is_retired }, current) in watched.iter().zip(&current) {
        let copy = links
            .copy_of(environment, &topic.name)
            .map(|(_, copy)| copy);
        let is_reversed = copy.is_some_and(|it| {
            it.source_topic_id == topic.id.to_string()
                && (it.progress.state != MirrorState::Promoted
                    || it.promoted_epoch > topic.mirror.promoted_term)
        });
        if is_reversed {
            let reverse = |_, it: &mut Mirror| (it.is_source_reversed, it.late_offsets) = (true, 0);
            (environment.change_mirrors(std::slice::from_ref(topic), reverse)).await?;
            continue;
        }
        if *is_retired && (copy.is_some() || source.listed(&topic.name).is_none()) {
            continue;
        }

        let fault = current
            .partition_ids()
            .find_map(|id| ends[&id].as_ref().err());
        let dispute = source.0.first_dispute(&topic.name).map(|(_, why)| why);
        if let Some(why) = fault.map(|it| it.state.name()).or(dispute) {
            warnings.push(format!(
                "the source of promoted topic {} cannot be watched ({why})",
                topic.name
            ));
        }
        let promoted = current
            .mirror
            .ends
            .iter()
            .copied()
            .chain(std::iter::repeat(0));
        let late = (current.partition_ids().zip(promoted))
            .filter_map(|(id, at)| Some(ends[&id].as_ref().ok()?.0.saturating_sub(at).max(0)))
            .fold(0, i64::saturating_add);
        if late > topic.mirror.late_offsets {
            store_late_offsets(environment, link, topic, *is_retired, late).await?;
        }
    }
    Ok(warnings)
}

async fn store_late_offsets(
    environment: &Environment,
    link: &Link,
    topic: &MirroredTopic,
    is_retired: bool,
    late_offsets: i64,
) -> Result<()> {
    if is_retired {
        let edit = |it: &SourceTopic| {
            let is_same = it.name == topic.name && it.state() == SourceState::Retired;
            is_same.then(|| SourceTopic {
                late_offsets,
                ..it.clone()
            })
        };
        source_records::edit(environment, &link.name, &edit).await?;
    } else {
        let change = |_, it: &mut Mirror| it.late_offsets = late_offsets;
        (environment.change_mirrors(std::slice::from_ref(topic), change)).await?;
    }
    if topic.mirror.late_offsets == 0 {
        tracing::warn!(
            link = link.name,
            topic = topic.name,
            "a producer has written to the source of a promoted topic"
        );
    }
    Ok(())
}
