//! Expires snapshots, several at a time, because a sweep follows.

use std::collections::BTreeSet;
use std::time::Duration;

use super::sweep;
use crate::catalog::Loaded;
use crate::environment::{Environment, View};
use crate::error::Result;
use crate::iceberg::metadata::{Metadata, Properties, Update};

/// The property of a table whose expired snapshots may still have files.
const SWEEP_DUE: &str = "ottla.sweep-due";
/// Every commit writes all snapshots, so their number is limited.
const SNAPSHOTS_MAX: usize = 500;
const SNAPSHOTS_KEPT: usize = 400;
/// How soon maintenance continues after another commit has come between.
const CONFLICT_PAUSE: Duration = Duration::from_secs(1);
const SWEEP_PAUSE: Duration = Duration::from_secs(60);

/// Returns the snapshots to expire now, or else how long until some are. A snapshot ages from when
/// the next one replaced it, because a query may have begun until then.
fn due(metadata: &Metadata, retention_ms: u64, now: i64) -> Result<Vec<i64>, Option<Duration>> {
    let named = BTreeSet::from_iter(
        metadata
            .refs
            .values()
            .filter_map(|it| it["snapshot-id"].as_i64()),
    );
    let pairs = metadata.history().zip(metadata.history().skip(1));
    let ages = pairs.map(|(next, it)| {
        (
            it.snapshot_id,
            now.saturating_sub(next.timestamp_ms).max(0).unsigned_abs(),
        )
    });
    let ages = Vec::from_iter(ages.filter(|it| !named.contains(&it.0)));
    let wait = retention_ms
        .saturating_add(retention_ms / 4)
        .saturating_sub(ages.last().ok_or(None)?.1);
    if wait > 0 && ages.len() < SNAPSHOTS_MAX {
        return Err(Some(Duration::from_millis(wait)));
    }
    let expired = ages
        .iter()
        .enumerate()
        .filter(|(newer, it)| it.1 >= retention_ms || *newer >= SNAPSHOTS_KEPT);
    Ok(expired.map(|it| it.1.0).collect())
}

pub(crate) fn sweep_due() -> Update {
    let updates = Properties::from([(SWEEP_DUE.to_owned(), "true".to_owned())]);
    Update::SetProperties { updates }
}

/// Does what is due, and returns how long until more is.
pub(crate) async fn maintain(
    environment: &Environment,
    view: &View,
    mut loaded: Loaded,
) -> Result<Option<Duration>> {
    loop {
        let now = environment.context.clock.expiry_time().0;
        let updates = match due(&loaded.metadata, view.config.snapshot_retention_ms, now) {
            Ok(snapshot_ids) => vec![Update::RemoveSnapshots { snapshot_ids }, sweep_due()],
            Err(_) if loaded.metadata.properties.contains_key(SWEEP_DUE) => {
                if !sweep::run(environment, &view.name, &loaded.metadata).await? {
                    return Ok(Some(SWEEP_PAUSE));
                }
                vec![Update::RemoveProperties {
                    removals: vec![SWEEP_DUE.to_owned()],
                }]
            }
            Err(wait) => return Ok(wait),
        };
        match environment.update(&view.name, &loaded, updates).await? {
            Some(next) if next.metadata.properties != loaded.metadata.properties => loaded = next,
            _ => return Ok(Some(CONFLICT_PAUSE)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::iceberg::metadata::Snapshot;

    fn table(times: impl IntoIterator<Item = i64>) -> Metadata {
        let (mut metadata, mut updates) = (Metadata::default(), Vec::new());
        for (snapshot_id, timestamp_ms) in (1..).zip(times) {
            let parent_snapshot_id = Some(snapshot_id - 1);
            metadata.set_snapshot(
                Snapshot {
                    snapshot_id,
                    parent_snapshot_id,
                    timestamp_ms,
                    ..Default::default()
                },
                &mut updates,
            );
        }
        updates.into_iter().for_each(|it| metadata.apply(it));
        metadata
    }

    #[test]
    fn a_snapshot_ages_from_its_successor_and_a_tag_keeps_it() {
        let mut metadata = table([0, 1_000, 1_020, 1_100]);
        assert_eq!(
            due(&metadata, 100, 1_100),
            Err(Some(Duration::from_millis(25)))
        );
        assert_eq!(due(&metadata, 100, 1_125), Ok(vec![2, 1]));
        (metadata.refs).insert("audit".to_owned(), serde_json::json!({"snapshot-id": 1}));
        assert_eq!(due(&metadata, 100, i64::MAX), Ok(vec![3, 2]));
        assert_eq!(due(&table([0]), 100, i64::MAX), Err(None));
        assert_eq!(
            due(&table(0..501), u64::MAX, 501).map(|it| it.len()),
            Ok(100)
        );
    }
}
