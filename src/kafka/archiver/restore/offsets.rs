//! Restores a partition of `__consumer_offsets`.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_base::ids::{Offset, Timestamp};
use ottla_flush::blocking::on_bulk_lane;
use ottla_log::disk::BulkLane;
use ottla_protocol::batch::{BatchHeader, HEADER_BYTES, assemble};
use ottla_protocol::compression::Compression;
use ottla_protocol::record::{BatchBuilder, NewRecord};
use ottla_state::archive::Head;
use ottla_state::groups::record::Record;
use ottla_state::groups::restore::{RestoredTopic, restored_records};
use ottla_state::metadata::ClusterMetadata;

use super::appender::Appender;
use crate::error::ArchiveError;
use crate::leader::Leader;

/// A batch ends with the record that reaches this size.
const BATCH_BYTES: usize = 256 << 10;

/// Appends all offsets and share groups of `head` at `from`. A repetition only overwrites them.
pub(super) async fn append(
    leader: &Leader<'_>,
    head: Head,
    from: Offset,
) -> Result<(), ArchiveError> {
    let environment = leader.environment;
    let topics = environment.controller.read(restored_topics);
    let (now, flaws) = (Timestamp(leader.now()), environment.flaws);
    let build = move || {
        let records = |values| restored_records(&values, &topics, now, flaws);
        head.values().map(records).map(|it| batches(&it, from, now))
    };
    let built = on_bulk_lane(&environment.disk, BulkLane::Archive, build).await?;
    let built = built.map_err(|why| {
        ArchiveError::Other(format!(
            "the backup of the group offsets is unreadable: {why}"
        ))
    })?;
    let mut appender = Appender::new(leader);
    appender.append(built).await?;
    appender.settle().await
}

fn restored_topics(metadata: &ClusterMetadata) -> BTreeMap<String, RestoredTopic> {
    let restores = metadata.storage().restores();
    let mut topics = BTreeMap::new();
    for (source, restore) in restores.filter(|(id, restore)| restore.source.topic == *id) {
        let own = metadata.topic_by_id(source).map(|it| (source, &it.name));
        // A view has the offsets of its source.
        let views = metadata
            .tenants()
            .views()
            .of_source(source)
            .filter(|it| !it.is_offered);
        for (id, name) in own.into_iter().chain(views.map(|it| (it.id, &it.name))) {
            let offsets = restore
                .finished
                .iter()
                .map(|(index, it)| (*index, it.start..it.end))
                .collect();
            topics.insert(name.clone(), RestoredTopic { id, offsets });
        }
    }
    topics
}

fn batches(records: &[Record], mut next: Offset, now: Timestamp) -> Vec<Bytes> {
    let (mut records, mut batches) = (records.iter().peekable(), Vec::new());
    while records.peek().is_some() {
        let mut builder = BatchBuilder::new(Compression::None);
        while builder.size_bytes() < BATCH_BYTES
            && let Some(record) = records.next()
        {
            builder.push(&NewRecord {
                timestamp: now.0,
                key: Some(&record.key),
                value: record.value.as_deref(),
                headers: &[],
            });
        }
        let batch = builder.build();
        let mut header = BatchHeader::parse(&batch).expect("a newly built batch has a header");
        header.base_offset = next.0;
        next = Offset(header.next_offset());
        batches.push(assemble(&header, &batch[HEADER_BYTES..]).expect("the size is unchanged"));
    }
    batches
}

#[cfg(test)]
mod tests {
    use ottla_protocol::record::read_records;

    use super::*;

    #[test]
    fn records_are_split_into_batches_with_consecutive_offsets() {
        let record = |key: u8| Record {
            key: vec![key].into(),
            value: Some(vec![0; BATCH_BYTES / 2].into()),
        };
        let records: Vec<_> = (0..5).map(record).collect();
        let built = batches(&records, Offset(7), Timestamp(1));
        assert_eq!(built.len(), 3);
        let read = built
            .iter()
            .flat_map(|it| read_records(it, 1 << 20).unwrap());
        let read = read
            .map(Result::unwrap)
            .map(|it| (it.offset, it.key.unwrap()[0]));
        assert!(read.eq((7..12).zip(0..5)));
        assert!(batches(&[], Offset(7), Timestamp(1)).is_empty());
    }
}
