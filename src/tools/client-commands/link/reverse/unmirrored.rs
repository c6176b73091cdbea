//! Saves the committed records that a diverged mirror has and its source lacks.

use std::path::Path;

use ottla_admin_client::impact::counted;
use ottla_admin_client::links::MirrorStatus;
use ottla_cli_common::connect::Failure;
use ottla_client::{Client, OffsetSpec};
use ottla_protocol::record::Record;

use crate::link::reader::{Reader, Verdict, configs_of, offset};
use crate::progress::Progress;
use crate::record_json::{self, DecodedParts, RecordOrigin};
use crate::topic::archive::Output;

struct Export<'a> {
    path: Option<&'a Path>,
    output: Option<Output>,
    records: usize,
    progress: Progress,
}

/// Returns once the records are synced to `path`, with a message if there are any.
pub(super) async fn export(
    client: &mut Client,
    source: &mut Client,
    mirrors: &[MirrorStatus],
    path: Option<&Path>,
) -> Result<Option<String>, Failure> {
    let mut export = Export {
        path,
        output: None,
        records: 0,
        progress: Progress::count("comparing", 0),
    };
    for mirror in mirrors {
        let outcome = Box::pin(export.topic(client, source, mirror)).await;
        export.progress.erase();
        outcome.map_err(|verdict| {
            let why = match verdict {
                Verdict::Unreadable(why) => why.to_string(),
                Verdict::Different(why) | Verdict::Behind(why) => why,
            };
            Failure::Rejected(format!(
                "topic {} is read-only and keeps its records, but does not follow the other cluster until this command succeeds: {why}",
                mirror.topic
            ))
        })?;
    }
    let Some((output, path)) = export.output.zip(path) else {
        return Ok(None);
    };
    output.finish_new()?;
    Ok(Some(format!(
        "{} has the only copy of {}",
        path.display(),
        counted(export.records, "record")
    )))
}

impl Export<'_> {
    fn save(&mut self, topic: &str, partition: i32, record: &Record) -> Result<(), Failure> {
        let output = match (&mut self.output, self.path) {
            (Some(output), _) => output,
            (_, None) => {
                return Err(Failure::Rejected(
                    "it has records that the other cluster lacks, so pass --export FILE".to_owned(),
                ));
            }
            // It may have the only copy of an earlier export's records.
            (_, Some(path)) if path.symlink_metadata().is_ok() => {
                return Err(Failure::Rejected(format!(
                    "{} exists, so name a new file",
                    path.display()
                )));
            }
            (slot, path) => slot.insert(Output::open(path)?),
        };
        let (mut line, origin) = (
            Vec::new(),
            RecordOrigin {
                topic,
                partition,
                leader_epoch: -1,
            },
        );
        record_json::print(&mut line, origin, record, &DecodedParts::default())
            .expect("it writes to memory");
        self.records += 1;
        output.write(&line)
    }

    async fn topic(
        &mut self,
        client: &mut Client,
        source: &mut Client,
        mirror: &MirrorStatus,
    ) -> Result<(), Verdict> {
        let name = &mirror.topic;
        let (ours, theirs) = (
            client.topic(name, false).await?,
            source.topic(name, false).await?,
        );
        if theirs.topic_id.to_string() != mirror.source_topic_id {
            return Err(Verdict::Different(
                "the other cluster has re-created the topic".to_owned(),
            ));
        }
        let is_compacted = configs_of(source, name).await?["cleanup.policy"].contains("compact");
        for (partition, index) in (0..).zip(0..ours.partitions.len()) {
            let held = offset(client, &ours, partition, OffsetSpec::Start, false).await?
                ..offset(client, &ours, partition, OffsetSpec::End, true).await?;
            let mut shared = held.start..held.start;
            if index < theirs.partitions.len() {
                shared.start = offset(source, &theirs, partition, OffsetSpec::Start, false)
                    .await?
                    .max(held.start);
                shared.end = offset(source, &theirs, partition, OffsetSpec::End, true)
                    .await?
                    .min(held.end);
            }
            let unmirrored = mirror.unmirrored.get(index).unwrap_or(&held);
            let offsets = held.end.abs_diff(held.start);
            self.progress.extend(offsets);

            let (mut local, mut remote) = (
                Reader::new(client, &ours, partition, held.clone()),
                Reader::new(source, &theirs, partition, shared.clone()),
            );
            let mut other = remote.next_record().await?;
            while let Some(record) = local.next_record().await? {
                while other.as_ref().is_some_and(|it| it.offset < record.offset) {
                    other = remote.next_record().await?;
                }
                let is_missing = match other.as_ref().filter(|it| it.offset == record.offset) {
                    Some(other) => *other != record,
                    // The source may have removed a mirrored record by retention or compaction.
                    None => {
                        // A cluster that has started from old disks uses offsets again.
                        let is_later = record.timestamp > mirror.separated_time_ms;
                        unmirrored.contains(&record.offset)
                            || is_later
                            || record.offset >= shared.end
                            || (record.offset >= shared.start && !is_compacted)
                    }
                };
                if is_missing && record.offset >= held.start {
                    self.save(name, partition, &record)
                        .map_err(Verdict::Unreadable)?;
                }
            }
            self.progress.advance(offsets);
        }
        Ok(())
    }
}
