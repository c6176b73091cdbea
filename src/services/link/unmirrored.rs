//! Names the selected topics that have no mirror, from what a controller leader has in memory. From cluster
//! version 17, `source_records` does that.

use std::collections::BTreeMap;

use ottla_admin_client::links::{LinkStatus, SyncStatus, UnmirroredTopic};
use ottla_base::namespace::local;
use ottla_state::links::Link;
use ottla_state::metadata::ClusterMetadata;

use crate::environment::{Environment, selector};
use crate::error::abridged;
use crate::runtime::millis_since;

/// Precedes the names. Brokers of cluster version 16 report them to each other only in this text.
const MISSING: &str =
    "these topics of the source have no mirror, so their records are missing here: ";
const UNKNOWN: &str = "it is unknown which of the source's topics have no mirror, because this controller leader has not listed them yet";

/// Adds what this broker last saw at the source to the warnings of the topics task.
pub(crate) fn add_last_seen(
    environment: &Environment,
    link: &str,
    syncs: &mut BTreeMap<String, SyncStatus>,
) {
    let runtime = environment.runtime(link);
    let seen = runtime.unmirrored.lock().clone();
    let Some((at, names)) = seen else {
        syncs
            .entry("topics".to_owned())
            .or_default()
            .warnings
            .push(UNKNOWN.to_owned());
        return;
    };
    let link = environment.read(|it| it.links().get(link).cloned());
    if let Some(names) = link.and_then(|it| list(environment, &it, names)) {
        // A paused link has no such task.
        let paused = SyncStatus {
            age_ms: millis_since(at),
            ..Default::default()
        };
        let task = syncs.entry("topics".to_owned()).or_insert(paused);
        // Not abridged, because a failover may select any of them.
        task.warnings.push(format!("{MISSING}{}", names.join(", ")));
    }
}

/// Moves what [`add_last_seen`] has added in the controller leader to the fields of the status.
pub(crate) fn take_last_seen(status: &mut LinkStatus, now: i64) {
    let Some(task) = status.syncs.get_mut("topics") else {
        status.listed_time_ms = (!status.syncs.contains_key("controller")).then_some(now);
        return;
    };
    let mut listed_at = Some(now - task.age_ms);
    for warning in task
        .warnings
        .extract_if(.., |it| it == UNKNOWN || it.starts_with(MISSING))
    {
        let Some(names) = warning.strip_prefix(MISSING) else {
            listed_at = None;
            continue;
        };
        status
            .unmirrored
            .extend(names.split(", ").map(|it| UnmirroredTopic {
                topic: it.to_owned(),
                ..Default::default()
            }));
    }
    status.listed_time_ms = listed_at;
}

/// Warns of the local topics that would block a mirror. This needs only the metadata.
pub(crate) fn local_warning(
    environment: &Environment,
    link: &Link,
    is_wanted: impl Fn(&str) -> bool,
) -> Option<String> {
    let mut names = environment.read(|it| {
        Vec::from_iter(
            it.topics_in(&link.namespace, "")
                .map(|it| local(&it.name).to_owned()),
        )
    });
    names.retain(|it| is_wanted(it));
    let names = abridged(list(environment, link, names)?).join(", ");
    Some(format!(
        "these local topics match the link but are not its mirrors, so if the source has them too, its records are missing here: {names}"
    ))
}

/// Returns the names that the link selects and has no mirror of, if there are any.
fn list(environment: &Environment, link: &Link, mut names: Vec<String>) -> Option<Vec<String>> {
    environment.read(|it| names.retain(|name| !is_mirror(it, link, name)));
    if !names.is_empty() {
        let is_selected = selector(link).ok()?;
        names.retain(|it| is_selected(it.as_str()));
    }
    (!names.is_empty()).then_some(names)
}

fn is_mirror(metadata: &ClusterMetadata, link: &Link, name: &str) -> bool {
    metadata
        .topic(&link.stored(name))
        .and_then(|it| metadata.links().mirror(it.id))
        .is_some_and(|it| it.link == link.name)
}
