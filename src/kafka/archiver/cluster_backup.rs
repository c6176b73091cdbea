//! The format of the controller's backups, and how a restore reads them.

use std::time::Duration;

use bytes::Bytes;
use ottla_base::ids::{PartitionId, Term, Timestamp};
use ottla_bucket::series::Series;
use ottla_bucket::{Bucket, StoreError, envelope};
use ottla_flush::blocking::on_bulk_lane;
use ottla_log::disk::BulkLane;
use ottla_state::archive::Revision;
use ottla_state::metadata::ClusterMetadata;
use ottla_state::state_codec::{Reader, StateError, Writer};
use ottla_state::topic_config::{BrokerValues, TopicConfig, Values};
use ottla_state::{MachineError, StateMachine};
use tokio::time::sleep;

use crate::environment::Environment;
use crate::error::ArchiveError;

/// The format of the header, which the controller's snapshot follows.
const FORMAT: u8 = 1;
/// The defaults in the config file that the header holds, after the format and the time.
/// An empty value stands for the one here, which was the built-in default when it was written.
const RETENTION_DEFAULTS: [(&str, &str); 2] = [
    ("log.retention.bytes", "-1"),
    ("log.retention.ms", "604800000"),
];
/// How often an elected controller leader checks whether it has its lease.
const LEASE_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Returns the pause after this many consecutive failures of a controller task.
pub(crate) fn retry_pause(failures: u32) -> Duration {
    Duration::from_millis(250 << failures.min(7))
}

/// Gives the bucket the controller's current token.
pub(crate) fn sync_claim(environment: &Environment) {
    let current = || environment.controller.read(|it| it.storage().claim());
    // Checks again after a change, because it may have overwritten a concurrent caller's newer token.
    while environment.bucket().is_ok_and(|it| it.set_claim(current())) {
        environment.claim_changed();
    }
}

/// The controller's state, as read from the store.
pub struct Backup {
    /// The object's name.
    pub name: Revision,
    /// When it was written.
    pub time: Timestamp,
    /// The retention defaults of the broker that wrote it.
    pub retention: Values,
    /// The state.
    pub metadata: Box<ClusterMetadata>,
    /// What is wrong with the requested backup, if this is an older one.
    pub damage: Option<String>,
}

impl Backup {
    /// Returns the config that a topic with these overrides had.
    #[must_use]
    pub fn topic_config(&self, configs: &Values) -> TopicConfig {
        let defaults = BrokerValues {
            dynamic: &Values::new(),
            dynamic_default: self.metadata.default_broker_configs(),
            from_file: &self.retention,
        };
        TopicConfig::resolve(configs, defaults)
    }
}

/// Returns the name of the newest backup, or `None` if the prefix has none.
pub(crate) async fn newest_name(bucket: &Bucket) -> Result<Option<Revision>, StoreError> {
    Ok(Series::backups()
        .list(bucket, None)
        .await?
        .pop()
        .map(|it| it.revision))
}

/// Returns the times of the backups that have one in their name, oldest first.
///
/// # Errors
/// Fails if the store does.
pub async fn backup_times(bucket: &Bucket) -> Result<Vec<i64>, StoreError> {
    let stored = Series::backups().list(bucket, None).await?;
    Ok(stored.iter().filter_map(|it| it.time).collect())
}

/// Reads the newest backup, or the nearest one to the time `as_of`, which may not be of that time.
///
/// # Errors
/// Fails if the store does, if it has no backup, or if that is from a newer release.
pub async fn read_backup(
    environment: &Environment,
    as_of: Option<i64>,
) -> Result<Backup, ArchiveError> {
    let bucket = &environment.bucket()?.retrying();
    let (location, selection) = (
        bucket.location(),
        Series::backups().select(bucket, as_of, None).await?,
    );
    let Some((name, body)) = selection.found else {
        return Err(ArchiveError::Other(match selection.damage {
            Some(damage) => format!(
                "{location} has no readable backup, because {damage}: put back an intact copy, for \
                 example from the bucket's object versions"
            ),
            None => format!(
                "{location} has no backup of a cluster: set storage.url to the URL that the old \
                 cluster used"
            ),
        }));
    };
    let decoded = on_bulk_lane(&environment.disk, BulkLane::Archive, move || {
        decode(name, &body)
    })
    .await?;
    let path = Series::backups().path(name);
    let mut backup = decoded
        .map_err(|why| ArchiveError::Other(format!("the backup {path} in {location} {why}")))?;
    backup.damage = selection.damage.as_ref().map(older_backup_used);
    Ok(backup)
}

/// Describes the use of an older backup in the place of a damaged one.
pub(crate) fn older_backup_used(damage: &StoreError) -> String {
    format!("{damage}, so an older backup of the metadata is used")
}

/// Returns the object for a `snapshot` of the controller.
pub(crate) fn encode(time: Timestamp, from_file: &Values, snapshot: &[u8]) -> Bytes {
    let mut body = Writer::tagged(FORMAT);
    body.i64(time.0);
    for (config, _) in RETENTION_DEFAULTS {
        body.text(from_file.get(config).map_or("", String::as_str));
    }
    body.raw(snapshot);
    envelope::seal(&body.finish())
}

pub(crate) fn decode(name: Revision, body: &[u8]) -> Result<Backup, &'static str> {
    const CORRUPT: &str = "is truncated or altered: put back an intact copy, for example from the \
                           bucket's object versions";
    const NEWER: &str = "was written by a newer release of Ottla: restore it with that release";

    let mut header = Reader::new(body);
    if header.u8("format").map_err(|_| CORRUPT)? != FORMAT {
        return Err(NEWER);
    }
    let time = Timestamp(header.i64("time").map_err(|_| CORRUPT)?);
    let (mut retention, mut header_bytes) = (Values::new(), 1 + 8);
    for (config, built_in) in RETENTION_DEFAULTS {
        let value = header.text("retention").map_err(|_| CORRUPT)?;
        header_bytes += 4 + value.len();
        let value = if value.is_empty() { built_in } else { value };
        retention.insert(config.to_owned(), value.to_owned());
    }
    match ClusterMetadata::restore(&body[header_bytes..]) {
        Ok(metadata) if metadata.storage().claim().is_some() => Ok(Backup {
            name,
            time,
            retention,
            metadata: Box::new(metadata),
            damage: None,
        }),
        Err(MachineError::Snapshot(StateError::Newer { .. })) => Err(NEWER),
        _ => Err(CORRUPT),
    }
}

/// Returns whether this broker is the controller leader of `term`.
pub(crate) fn leads_in(environment: &Environment, term: Term) -> bool {
    environment.node.serving(PartitionId::CONTROLLER) == Some(term)
}

/// Returns the term in which this broker leads the controller. After an election, waits for the
/// lease, which no controller entry announces.
pub(crate) async fn leader_term(environment: &Environment) -> Option<Term> {
    loop {
        let term = environment.controller.group().term()?;
        if leads_in(environment, term) {
            return Some(term);
        }
        sleep(LEASE_POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_backup_is_distinguished_from_a_newer_one() {
        let error = |body: &[u8]| decode(Revision::default(), body).err().unwrap();
        let newer_snapshot = [&[FORMAT][..], &[0; 16], &[200]].concat();
        assert!(error(&newer_snapshot[..4]).contains("truncated"));
        assert!(error(&[FORMAT]).contains("truncated"));
        assert!(error(&newer_snapshot).contains("newer release"));
        assert!(error(&[FORMAT + 1]).contains("newer release"));
    }

    #[test]
    fn an_empty_retention_value_stands_for_the_built_in_default() {
        let resolve = |from_file: &Values| {
            let none = &Values::new();
            let config = TopicConfig::resolve(
                none,
                BrokerValues {
                    dynamic: none,
                    dynamic_default: none,
                    from_file,
                },
            );
            (config.retention_ms, config.retention_bytes)
        };
        let assumed = RETENTION_DEFAULTS.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(resolve(&assumed.into()), resolve(&Values::new()));
    }
}
