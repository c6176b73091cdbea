//! Ends the holds of mirrors, once the operator has confirmed the source's deletions.

use ottla_admin_client::links::Outcome;
use ottla_state::links::{Link, MirrorPhase};

use super::decision::select;
use crate::environment::Environment;
use crate::error::{Error, Result, abridged};
use crate::handover::Step;
use crate::promotion::steps;

pub(super) async fn run(
    environment: &Environment,
    link: &Link,
    patterns: &[String],
    dry_run: bool,
) -> Result<Outcome> {
    let (mut topics, _) = select(environment, link, patterns)?;
    topics.retain(|it| it.mirror.phase() == MirrorPhase::Mirroring);
    let outcome = Outcome {
        topics: topics.iter().map(|it| it.name.clone()).collect(),
        ..Default::default()
    };
    if dry_run {
        return Ok(outcome);
    }

    let done = steps::run(environment, link, &topics, &|_, _| Step::Release).await;
    topics.retain(|it| it.partition_ids().any(|id| !done.contains_key(&id)));
    match abridged(topics.into_iter().map(|it| it.name).collect()).join(", ") {
        names if names.is_empty() => Ok(outcome),
        names => Err(Error::unavailable(format!(
            "these topics may still hold records, because a partition has no leader here or has diverged: {names}"
        ))),
    }
}
