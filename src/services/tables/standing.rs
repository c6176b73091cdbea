//! Decides whether the table in the catalog is the one that the controller means.

use ottla_admin_client::tables::TableState;
use ottla_state::tables::Table;

use crate::error::{Error, Result};
use crate::iceberg::metadata::Metadata;
use crate::progress::{Identity, Progress, changed, identity_of};
use crate::warehouse::path_of;

pub(crate) const REBUILD: &str =
    "To replace its rows with the topic's records, run `ottla table rebuild`";

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// The table has yet to be created.
    Absent,
    /// An earlier table may be emptied and used again.
    Replaceable(Progress),
    Current(Progress),
}

/// Returns the progress of a table that this cluster may change.
pub(crate) fn owned(metadata: &Metadata, wanted: &Identity, location: &str) -> Result<Progress> {
    let foreign = |why: String| {
        let fix = "Set another tables.url or tables.namespace. If it is a copy, as after a move of its directory, remove it and run `ottla table rebuild`";
        Err(Error::stopped(TableState::Foreign, format!("{why}. {fix}")))
    };
    match identity_of(metadata) {
        None => foreign("a table with this name exists, and Ottla did not create it".to_owned()),
        Some(it) if it.owner != wanted.owner => foreign(format!(
            "the table belongs to the cluster that owns {}",
            it.owner
        )),
        Some(_) if path_of(&metadata.location).trim_end_matches('/') != path_of(location) => {
            foreign(format!(
                "the table is at {}, and not at {location}",
                metadata.location
            ))
        }
        Some(_) => Progress::read(metadata),
    }
}

pub(crate) fn judge(
    metadata: Option<&Metadata>,
    table: &Table,
    wanted: &Identity,
    location: &str,
) -> Result<Standing> {
    let stop = |state, why: &str| Err(Error::stopped(state, format!("{why}. {REBUILD}")));
    let Some(metadata) = metadata else {
        return match table.is_created {
            true => stop(
                TableState::Missing,
                &format!("the table is no longer at {location}"),
            ),
            false => Ok(Standing::Absent),
        };
    };
    let progress = owned(metadata, wanted, location)?;
    let found = &progress.identity;
    if (&found.cluster_id, &found.topic_id, found.since)
        == (&wanted.cluster_id, &wanted.topic_id, wanted.since)
    {
        return match progress.is_in(metadata) {
            true => progress
                .spec(metadata)
                .map(drop)
                .map(|()| Standing::Current(progress)),
            false => Err(changed("it was rolled back to an earlier snapshot")),
        };
    }
    if !table.is_created && (table.replaces || found.since == 0) {
        Ok(Standing::Replaceable(progress))
    } else if found.topic_id == wanted.topic_id {
        stop(
            TableState::Restored,
            "the topic was restored, so its offsets may not be those in the table",
        )
    } else {
        stop(
            TableState::TopicRecreated,
            "the table has the records of an earlier topic with this name",
        )
    }
}

#[cfg(test)]
mod tests {
    use ottla_base::ids::TopicId;

    use super::*;
    use crate::columns::Columns;
    use crate::iceberg::metadata::Snapshot;
    use crate::progress::ROUND;

    fn identity(text: &str) -> Identity {
        let words = Vec::from_iter(text.split(' ').map(str::to_owned));
        let [owner, cluster_id, topic_id, since] = words.try_into().unwrap();
        Identity {
            owner,
            cluster_id,
            topic_id,
            since: since.parse().unwrap(),
            is_append: true,
        }
    }

    /// Returns a table after round 2, whose snapshots have these rounds.
    fn stored(text: &str, rounds: &[Option<u64>]) -> Metadata {
        let (columns, positions) = (Columns::default(), Default::default());
        let mut metadata = Metadata::new(
            String::new(),
            "at".to_owned(),
            columns.to_schema(0),
            0,
            None,
        );
        metadata.properties = Progress {
            identity: identity(text),
            round: 2,
            positions,
            columns,
        }
        .to_properties();
        for (snapshot_id, round) in (1..).zip(rounds) {
            let summary = round
                .iter()
                .map(|it| (ROUND.to_owned(), it.to_string()))
                .collect();
            let (parent_snapshot_id, mut updates) = (Some(snapshot_id - 1), Vec::new());
            metadata.set_snapshot(
                Snapshot {
                    snapshot_id,
                    parent_snapshot_id,
                    summary,
                    ..Default::default()
                },
                &mut updates,
            );
            updates.into_iter().for_each(|it| metadata.apply(it));
        }
        metadata
    }

    #[test]
    fn only_the_same_table_continues_and_only_an_own_one_is_replaced() {
        let latest = &[Some(1), Some(2), None][..];
        for (found, rounds, is_created, replaces, expected) in [
            ("", latest, false, false, "Absent"),
            ("", latest, true, true, "Missing"),
            ("o c t 5", latest, true, false, "Current"),
            ("o c t 5", &[None], true, false, "Current"),
            ("o c t 5", &[Some(1), None], true, false, "Changed"),
            ("o c t 5", &[], true, false, "Changed"),
            ("o old t 5", latest, false, false, "Restored"),
            ("o c old 4", latest, false, false, "TopicRecreated"),
            ("o c old 4", latest, false, true, "Replaceable"),
            ("o c t 6", latest, true, true, "Restored"),
            ("o c old 0", latest, false, false, "Replaceable"),
            ("production c t 5", latest, true, false, "Foreign"),
            ("production c t 4", latest, false, true, "Foreign"),
        ] {
            let table = Table {
                topic: TopicId::ZERO,
                since: 5,
                earlier_partitions: 0,
                is_created,
                replaces,
                is_dropping: false,
                last_retention_ms: None,
            };
            let metadata = (!found.is_empty()).then(|| stored(found, rounds));
            let standing =
                judge(metadata.as_ref(), &table, &identity("o c t 5"), "at").map_err(|it| it.state);
            assert!(
                format!("{standing:?}").contains(&format!("({expected}")),
                "{found}: {standing:?}"
            );
        }
    }
}
