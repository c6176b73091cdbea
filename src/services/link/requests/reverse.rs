//! Decides to make writable topics mirrors of their promoted copies in another cluster.

use ottla_admin_client::links::view::Whom;
use ottla_admin_client::links::{
    LinkStatus, MirrorState, MirrorStatus, Outcome, Patterns, Settings,
};
use ottla_base::ids::ProducerId;
use ottla_state::links::{Link, MirrorPhase};

use super::configure::{probe, with_settings};
use super::decision::{Decision, check_all_match};
use super::demotions::{Demotions, check_not_circular, resume_schemas};
use crate::environment::{Environment, MirroredTopic};
use crate::error::{Error, Result};
use crate::source::SourceTopics;
use crate::source_links::SourceLinks;
use crate::sync::acls;

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Demote,
    /// It has been reversed already.
    Done,
    Blocked(&'static str),
}

/// Judges a local topic by the metadata of both clusters. `is_listed` is whether the other one shows its
/// copy to the link's user.
fn judge(link: &str, topic: &MirroredTopic, copy: &MirrorStatus, is_listed: bool) -> Verdict {
    let is_mirror = !topic.mirror.link.is_empty() && topic.mirror.phase() != MirrorPhase::Promoted;
    Verdict::Blocked(if topic.mirror.link == link && topic.follows_source() {
        return Verdict::Done;
    } else if is_mirror {
        "it is a mirror already"
    } else if copy.progress.state != MirrorState::Promoted {
        "its promotion in the other cluster is not complete"
    } else if copy.source_topic_id != topic.id.to_string() {
        "the other cluster's topic comes from an earlier one of this name; if that cluster is the active one, export and delete the topic here"
    } else if !is_listed {
        "the link's user may not Describe it in the other cluster"
    } else {
        return Verdict::Demote;
    })
}

/// Returns whether this cluster's topic, promoted in `term` if at all, is newer than the other's.
fn is_active_here(term: Option<u64>, copy: &MirrorStatus) -> bool {
    term.is_some_and(|it| it >= copy.promoted_epoch)
}

/// Returns the link with the topics of the source's link `forward`, and its settings if it is new.
fn reversed_link(
    link: Link,
    is_new: bool,
    forward: &LinkStatus,
    patterns: &[String],
) -> Result<Link> {
    let theirs = forward
        .settings
        .topics
        .as_deref()
        .filter(|_| patterns == [".*"]);
    let added = theirs
        .unwrap_or(patterns)
        .iter()
        .filter(|it| !link.topics.contains(it));
    let settings = Settings {
        topics: Some(link.topics.iter().chain(added).cloned().collect()),
        sync_schemas: None,
        ..if is_new {
            forward.settings.clone()
        } else {
            Settings::default()
        }
    };
    with_settings(
        Link {
            has_distinct_producer_ids: !forward.may_share_producer_ids,
            shares_schemas: forward.shares_schemas && (is_new || link.shares_schemas),
            ..link
        },
        settings,
    )
}

pub(super) async fn decide(
    environment: &Environment,
    name: String,
    before: Option<Link>,
    patterns: Vec<String>,
) -> Result<(Outcome, Decision)> {
    if before.as_ref().is_some_and(|it| !it.namespace.is_empty()) {
        return Err(Error::refused("a link into a tenant cannot be reversed"));
    }
    let (wanted, probed) = (
        Patterns::new(&patterns).map_err(Error::invalid)?,
        probe(environment, &name).await?,
    );
    let link = before.clone().unwrap_or(Link {
        name,
        source_cluster: probed.cluster_id,
        ..Default::default()
    });
    let mut client = environment.connect(&link).await?;
    // Read first, so that a topic that is re-created meanwhile has no promoted mirror.
    let source = SourceTopics::all(environment, &mut client, Whom::All).await?;
    let links = SourceLinks::read(&mut client).await?;
    check_not_circular(environment, &link, &links, &wanted)?;
    let is_wanted = |it: &&MirrorStatus| {
        wanted.matches(&it.topic)
            && matches!(
                it.progress.state,
                MirrorState::Promoted | MirrorState::Promoting
            )
    };
    let copies = Vec::from_iter(links.back_to(environment).flat_map(|link| {
        link.mirrors
            .iter()
            .filter(is_wanted)
            .map(move |it| (link, it))
    }));
    let Some((forward, _)) = copies.first() else {
        return Err(Error::refused(format!(
            "the cluster in {}.properties shows no matching topic that was promoted from this one. Run this command in the old source, keep the other cluster's link, and allow the profile's user to Describe that cluster",
            link.name
        )));
    };

    let mut link = reversed_link(link, before.is_none(), forward, &patterns)?;
    let mut outcome = Outcome {
        topics: copies.iter().map(|it| it.1.topic.clone()).collect(),
        ..Default::default()
    };
    check_all_match(
        &patterns,
        &outcome.topics,
        "the other cluster has no promoted mirror",
    )?;
    let (mut topics, mut promoted) = (Vec::new(), Vec::new());
    for (_, copy) in &copies {
        // The link copies a missing topic like any new one.
        let Some(topic) = environment.read(|it| MirroredTopic::read_any(it, &copy.topic)) else {
            continue;
        };
        let origin = source.listed(&topic.name);
        match judge(&link.name, &topic, copy, origin.is_some()) {
            Verdict::Done => {}
            Verdict::Blocked(why) => outcome
                .blockers
                .push(format!("topic {}: {why}", copy.topic)),
            Verdict::Demote => {
                topics.push(topic);
                promoted.push((origin.expect("it is listed"), *copy));
            }
        }
    }

    let remaining = forward
        .mirrors
        .iter()
        .filter(|it| wanted.matches(&it.topic) && !is_wanted(it));
    outcome.warnings.extend(remaining.map(|it| {
        format!(
            "topic {} is still a mirror in the other cluster; promote it there, and repeat this command",
            it.topic
        )
    }));
    if link.syncs_acls {
        acls::read(&mut client).await?;
    }
    if forward.settings.sync_schemas == Some(true) {
        outcome
            .warnings
            .push("the other cluster still copies schemas from this one; repeat this command once its registry is promoted".to_owned());
    } else {
        resume_schemas(environment, &mut link, probed.has_registry, &mut outcome).await?;
    }

    let mut demotions = Demotions::inspect(environment, link, &topics, outcome).await?;
    for (topic, (origin, copy)) in topics.iter().zip(promoted) {
        let ours = topic
            .partition_ids()
            .next()
            .and_then(|id| demotions.facts[&id].promotion);
        match is_active_here(ours.map(|(term, _)| term), copy) {
            true => demotions.block(
                topic,
                "it was promoted here more recently, so this cluster is the active one; run this command in the other cluster",
            ),
            false => demotions.add(topic, origin, copy),
        }
    }
    demotions.decide(before, ProducerId(forward.first_producer_id))
}

#[cfg(test)]
mod tests {
    use MirrorPhase::{Demoting, Mirroring, Promoted, Promoting};
    use ottla_admin_client::links::Progress;
    use ottla_base::ids::TopicId;
    use ottla_state::links::Mirror;

    use super::*;

    fn copy(state: MirrorState, of: u8) -> MirrorStatus {
        MirrorStatus {
            progress: Progress {
                state,
                ..Default::default()
            },
            source_topic_id: TopicId([of; 16]).to_string(),
            promoted_epoch: 7,
            ..Default::default()
        }
    }

    #[test]
    fn only_the_origin_of_a_completely_promoted_copy_is_demoted() {
        let (done, early) = (MirrorState::Promoted, MirrorState::Promoting);
        for ((link, phase), copy, is_listed, expected) in [
            (("", Mirroring), copy(done, 1), true, "Demote"),
            (("back", Promoted), copy(done, 1), true, "Demote"),
            (("back", Demoting), copy(done, 1), true, "Done"),
            (("back", Promoting), copy(done, 1), true, "a mirror already"),
            (
                ("other", Mirroring),
                copy(done, 1),
                true,
                "a mirror already",
            ),
            (("", Mirroring), copy(early, 1), true, "not complete"),
            (("", Mirroring), copy(done, 2), true, "an earlier one"),
            (("", Mirroring), copy(done, 1), false, "may not Describe"),
        ] {
            let topic = MirroredTopic {
                id: TopicId([1; 16]),
                name: String::new(),
                partitions: 1,
                mirror: Mirror {
                    link: link.to_owned(),
                    phase: phase.into(),
                    ..Default::default()
                },
            };
            let verdict = format!("{:?}", judge("back", &topic, &copy, is_listed));
            assert!(verdict.contains(expected), "{link}, {phase:?}: {verdict}");
        }
        let is_active = |term| is_active_here(term, &copy(done, 1));
        assert_eq!(
            [None, Some(6), Some(7)].map(is_active),
            [false, false, true]
        );
    }
}
