//! What the requests share.

use ottla_admin_client::links::{Outcome, Patterns};
use ottla_state::links::{Link, LinkChange, MirrorPhase};
use ottla_state::metadata::{ClusterMetadata, Record};

use crate::environment::{Environment, MirroredTopic};
use crate::error::{Error, Result, abridged, refuse_any};

/// A decision is one entry of the controller.
const TOPICS_MAX: usize = 10_000;

/// Returns the records of a request that has passed its checks against the source.
pub(super) type Decision = Box<dyn Fn(&ClusterMetadata) -> Result<Vec<Record>> + Send + Sync>;

pub(super) fn set_link(link: &Link) -> Record {
    Record::Link(LinkChange::Set(link.clone().into()))
}

pub(super) fn check_running(link: &Link) -> Result<()> {
    refuse_any(Vec::from_iter(link.is_paused.then(|| {
        format!("the link is paused: run `ottla link resume {}`", link.name)
    })))
}

pub(super) fn check_count(topics: &[MirroredTopic]) -> Result<()> {
    refuse_any(Vec::from_iter((topics.len() > TOPICS_MAX).then(|| {
        format!("at most {TOPICS_MAX} topics can change at once: use --topics")
    })))
}

/// Fails if one of the patterns matches no name. `what` says where it was looked for.
pub(super) fn check_all_match(patterns: &[String], names: &[String], what: &str) -> Result<()> {
    for pattern in patterns.chunks(1) {
        let one = Patterns::new(pattern).map_err(Error::invalid)?;
        if !names.iter().any(|it| one.matches(it)) {
            return Err(Error::not_found(format!(
                "{what} that matches '{}'",
                pattern[0]
            )));
        }
    }
    Ok(())
}

/// Returns the matching mirrors, and an outcome that names them.
pub(super) fn select(
    environment: &Environment,
    link: &Link,
    patterns: &[String],
) -> Result<(Vec<MirroredTopic>, Outcome)> {
    let wanted = Patterns::new(patterns).map_err(Error::invalid)?;
    let topics = environment.mirrors(&link.name, |it| wanted.matches(&it.name));
    let demoting = topics
        .iter()
        .filter(|it| it.mirror.phase() == MirrorPhase::Demoting);
    let outcome = Outcome {
        topics: topics.iter().map(|it| it.name.clone()).collect(),
        blockers: abridged(
            demoting
                .map(|it| format!("topic {} is still becoming a mirror", it.name))
                .collect(),
        ),
        ..Default::default()
    };
    check_all_match(
        patterns,
        &outcome.topics,
        &format!("link {} has no mirror", link.name),
    )?;
    Ok((topics, outcome))
}
