//! Visits the committed records of some batches, without decompressing more than one record.

use std::collections::BTreeMap;
use std::io::{self, BufReader, Read};
use std::ops::{ControlFlow, Deref, Range};

use bytes::Bytes;
use ottla_log::AbortedTxn;
use ottla_protocol::batch::{BatchHeader, HEADER_BYTES};
use ottla_protocol::record::{self, get_length, parse_record};

use crate::error::{Error, Result};

/// The highest limit on a decompressed batch that Produce can allow.
const UNPACKED_BYTES_MAX: usize = 256 << 20;
/// The maximum size of a record's length prefix.
const PREFIX_BYTES_MAX: usize = 5;

pub(super) struct Chunk {
    pub(super) slices: Vec<Bytes>,
    pub(super) aborted: Vec<AbortedTxn>,
    /// The first batch may have earlier offsets.
    pub(super) offsets: Range<i64>,
}

pub(super) struct Record {
    inner: record::Record,
    /// Why this record, or the batch from it on, cannot be read. The value is then the whole batch.
    pub(super) damage: Option<String>,
}

impl Record {
    fn damaged(
        header: &BatchHeader,
        batch: &Bytes,
        (offset, key): (i64, Option<Bytes>),
        why: String,
    ) -> Self {
        let (timestamp, value) = (header.max_timestamp, Some(batch.clone()));
        let inner = record::Record {
            offset,
            timestamp,
            key,
            value,
            headers: Vec::new(),
        };
        Self {
            inner,
            damage: Some(why),
        }
    }
}

impl Deref for Record {
    type Target = record::Record;

    fn deref(&self) -> &record::Record {
        &self.inner
    }
}

impl Chunk {
    /// Returns the offset of the record at which `visit` breaks, or else the chunk's end.
    pub(super) fn visit(
        &self,
        record_bytes_max: usize,
        mut visit: impl FnMut(&Record) -> Result<ControlFlow<()>>,
    ) -> Result<i64> {
        let aborted = BTreeMap::from_iter(
            self.aborted
                .iter()
                .map(|it| ((it.producer.0, it.marker.0), it.first.0)),
        );
        let is_aborted = |header: &BatchHeader| {
            let (producer, offset) = (header.producer_id, header.base_offset);
            let next = aborted
                .range((producer, offset)..=(producer, i64::MAX))
                .next();
            header.is_transactional() && next.is_some_and(|(_, first)| *first <= offset)
        };
        let mut rest = match &self.slices[..] {
            [only] => only.clone(),
            several => several.concat().into(),
        };
        while !rest.is_empty() {
            let header = BatchHeader::parse(&rest).map_err(Error::failed)?;
            if header.size_bytes() > rest.len() {
                return Err(Error::failed(format!(
                    "the batch at offset {} is incomplete",
                    header.base_offset
                )));
            }
            let batch = rest.split_to(header.size_bytes());
            if header.is_control() || is_aborted(&header) {
                continue;
            }
            for record in records(&header, &batch, record_bytes_max.max(batch.len())) {
                if self.offsets.contains(&record.offset) && visit(&record)?.is_break() {
                    return Ok(record.offset);
                }
            }
        }
        Ok(self.offsets.end)
    }
}

/// Produce checks only some compressed batches, so a record may be unreadable.
fn records<'a>(
    header: &'a BatchHeader,
    batch: &'a Bytes,
    bytes_max: usize,
) -> impl Iterator<Item = Record> {
    let codec = header.compression().map_err(|it| it.to_string());
    let unpacked = codec.and_then(|it| {
        it.unpack(&batch[HEADER_BYTES..], UNPACKED_BYTES_MAX)
            .map_err(|it| it.to_string())
    });
    let (mut source, mut offset, mut is_over) =
        (unpacked.map(BufReader::new), header.base_offset, false);
    (0..header.record_count).map_while(move |_| {
        let read = match &mut source {
            _ if is_over => return None,
            Ok(source) => {
                read_record(source, header, batch, bytes_max).map_err(|it| it.to_string())
            }
            Err(why) => Err(why.clone()),
        };
        let offsets = offset..header.next_offset();
        let record = read.and_then(|it| {
            Some(it)
                .filter(|it| offsets.contains(&it.offset))
                .ok_or_else(|| "its offsets are out of order".to_owned())
        });
        let record = record.unwrap_or_else(|why| {
            let last = header.last_offset();
            is_over = true;
            Record::damaged(
                header,
                batch,
                (offset.min(last), None),
                format!("the batch cannot be read from here to offset {last}: {why}"),
            )
        });
        // A record that follows the batch's last offset has no offset for its row.
        let is_repeated = record.offset < offset;
        offset = record.offset + 1;
        (!is_repeated).then_some(record)
    })
}

/// Reads the next record. If only its length and its start are usable, it is damaged.
fn read_record(
    source: &mut impl Read,
    header: &BatchHeader,
    batch: &Bytes,
    bytes_max: usize,
) -> Result<Record, Box<dyn std::error::Error>> {
    let (mut prefix, mut length) = ([0x80; PREFIX_BYTES_MAX], 0);
    while length < PREFIX_BYTES_MAX && (length == 0 || prefix[length - 1] >= 0x80) {
        source.read_exact(&mut prefix[length..=length])?;
        length += 1;
    }
    let size = get_length(&mut &prefix[..length])?;
    let kept = size.min(bytes_max);
    let mut bytes = Vec::with_capacity(length + kept);
    bytes.extend(&prefix[..length]);
    source.take(kept as u64).read_to_end(&mut bytes)?;
    let bytes = Bytes::from(bytes);
    let why = if kept < size {
        io::copy(&mut source.take((size - kept) as u64), &mut io::sink())?;
        format!("the record has {size} bytes, which is too large for tables.memory_bytes")
    } else {
        match parse_record(bytes.clone(), header) {
            Ok(inner) => {
                return Ok(Record {
                    inner,
                    damage: None,
                });
            }
            Err(why) => why.to_string(),
        }
    };
    // The attributes and the timestamp precede the offset and the key.
    let mut rest = bytes.get(length + 1..).unwrap_or_default();
    let timestamp_end = rest
        .iter()
        .position(|it| *it < 0x80)
        .ok_or_else(|| why.clone())?;
    rest = &rest[timestamp_end + 1..];
    let offset = header.base_offset + i64::try_from(get_length(&mut rest)?)?;
    let key = get_length(&mut rest).ok().and_then(|it| rest.get(..it));
    Ok(Record::damaged(
        header,
        batch,
        (offset, key.map(|it| bytes.slice_ref(it))),
        why,
    ))
}

#[cfg(test)]
mod tests {
    use ottla_protocol::compression::Compression;
    use ottla_protocol::record::{BatchBuilder, NewRecord};

    use super::*;

    #[test]
    fn a_record_that_is_too_large_has_its_batch_as_the_value_and_hides_no_other() {
        let mut batch = BatchBuilder::new(Compression::Zstd);
        for size in [1, 2, 5_000, 3] {
            batch.push(&NewRecord {
                key: Some(b"k"),
                value: Some(&vec![7; size]),
                ..Default::default()
            });
        }
        let batch = batch.build();
        let chunk = Chunk {
            slices: vec![batch.slice(..9), batch.slice(9..)],
            aborted: Vec::new(),
            offsets: 1..4,
        };
        let sizes = |bytes_max| {
            let mut seen = Vec::new();
            let end = chunk.visit(bytes_max, |it| {
                assert_eq!(it.key.as_deref(), Some(&b"k"[..]));
                seen.push((
                    it.offset,
                    it.value.as_ref().unwrap().len(),
                    it.damage.is_some(),
                ));
                Ok(ControlFlow::Continue(()))
            });
            (seen, end.unwrap())
        };
        assert_eq!(
            sizes(6_000),
            (vec![(1, 2, false), (2, 5_000, false), (3, 3, false)], 4)
        );
        assert_eq!(
            sizes(4_000),
            (
                vec![(1, 2, false), (2, batch.len(), true), (3, 3, false)],
                4
            )
        );
    }
}
