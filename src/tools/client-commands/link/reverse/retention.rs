//! Finds the topics that would lose older records by following the other cluster's retention.

use std::collections::BTreeSet;

use ottla_admin_client::links::topics::synced_configs;
use ottla_admin_client::links::{self, MirrorState, Outcome};
use ottla_cli_common::connect::Failure;
use ottla_client::Client;
use ottla_state::topic_config::Values;

/// Returns the first config by which `theirs` deletes records that `ours` keeps.
fn stricter_config(ours: &Values, theirs: &Values) -> Option<&'static str> {
    let has_policy = |it: &Values, policy| it["cleanup.policy"].contains(policy);
    if ["compact", "delete"]
        .iter()
        .any(|it| has_policy(theirs, *it) && !has_policy(ours, *it))
    {
        return Some("cleanup.policy");
    }
    // A negative value means no limit.
    let limit = |it: &Values, name: &str| {
        it.get(name)
            .and_then(|it| it.parse().ok())
            .unwrap_or(u64::MAX)
    };
    ["retention.ms", "retention.bytes"]
        .into_iter()
        .find(|it| has_policy(theirs, "delete") && limit(theirs, it) < limit(ours, it))
}

/// Adds a blocker for each such topic that is not a mirror yet.
pub(super) async fn check(
    client: &mut Client,
    source: &mut Client,
    outcome: &mut Outcome,
) -> Result<(), Failure> {
    let links = links::describe(client).await?;
    let existing = client.metadata(None, false).await?.topics;
    let mut names = Vec::from_iter(existing.iter().filter_map(|it| it.name.as_deref()));
    let selected = BTreeSet::from_iter(outcome.topics.iter().map(String::as_str));
    names.retain(|name| {
        selected.contains(name)
            && links
                .iter()
                .filter_map(|it| it.mirror(name))
                .all(|it| it.progress.state == MirrorState::Promoted)
    });

    let (ours, theirs) = (
        synced_configs(client, &names).await?,
        synced_configs(source, &names).await?,
    );
    for name in names {
        let blocker = match (&ours[name], &theirs[name]) {
            (Err(why), _) | (_, Err(why)) => Some(format!("cannot compare its configs: {why}")),
            (Ok(ours), Ok(theirs)) => stricter_config(&ours.values, &theirs.values).map(|config| {
                format!(
                    "as a mirror it would lose the records that the other cluster has deleted; export what you need, and then set {config}={} here too",
                    theirs.values[config]
                )
            }),
        };
        outcome
            .blockers
            .extend(blocker.map(|it| format!("topic {name}: {it}")));
    }
    Ok(())
}
