//! Replays the WAL's records into their segments after an unclean shutdown.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, IoSlice};
use std::sync::Arc;

use bytes::Bytes;
use ottla_base::flaws::{Flaw, Flaws};
use ottla_base::ids::PartitionId;
use ottla_protocol::batch::{BatchHeader, HEADER_BYTES};

use super::file::FILES;
use super::frame::{
    BLOCK_BYTES, Frame, HEADERS_BYTES, RecordLocation, decode_headers, decode_length,
};
use super::writer::FILE_BYTES;
use crate::checkpoint::FlushedPoint;
use crate::disk::{Disk, DiskFile, Open};
use crate::entry::is_intact;
use crate::journal::Journal;
use crate::name::{LOG, SegmentName, directory};
use crate::segment::entry_reader::EntryReader;
use crate::segment::path;

/// The outcome of a WAL replay.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct WalReplayReport {
    /// The number of bytes written back to segments.
    pub bytes: u64,
    /// Messages for the operator about WAL data that was durable but could not be replayed.
    pub damage: Vec<String>,
}

/// The WAL's records for one segment.
#[derive(Default)]
struct SegmentRecords {
    /// The records, keyed by their position in the segment.
    records: BTreeMap<u64, Bytes>,
    /// The position up to which the segment was durable, including records that are now unreadable.
    durable: Option<FlushedPoint>,
}

/// Writes all WAL records back to their segments and syncs them. The WAL is left unchanged and is
/// not needed afterward. If the WAL is corrupt, flushed marks are stored in the journal, so that
/// each log's recovery can detect its missing entries. Blocks.
///
/// # Errors
/// If a disk operation fails. The error includes the file name, and the replay can be retried.
pub fn replay(disk: &dyn Disk, journal: &Journal, flaws: Flaws) -> io::Result<WalReplayReport> {
    let mut replayed = WalReplayReport {
        bytes: 0,
        damage: incomplete_files(disk)?,
    };
    let (mut frames, mut epochs) = (Vec::new(), Vec::new());
    for name in FILES {
        let bytes = read(disk, name, FILE_BYTES).map_err(in_file(name))?;
        let Some(epoch) = decode_headers(&bytes) else {
            continue;
        };
        epochs.push(epoch);
        let mut at = HEADERS_BYTES;
        while at < bytes.len() {
            let frame = Frame::decode(&bytes.slice(at..), |found| {
                found == epoch || flaws.has(Flaw::WalStaleFrameTaken)
            });
            let size = frame
                .as_ref()
                .map_or(BLOCK_BYTES, |frame| frame.head.frame_bytes());
            frames.extend(frame.map(|frame| (name, at, frame)));
            at += size;
        }
    }
    frames.sort_by_key(|(.., frame)| frame.head.number);

    let mut segments = BTreeMap::new();
    let mut last_whole = 0;
    for (name, at, frame) in &frames {
        let head = &frame.head;
        if last_whole + 1 != head.number && epochs.contains(&head.previous_epoch) {
            replayed
                .damage
                .push(format!("the frame before byte {at} of {name} is corrupt"));
            for place in &head.previous_places {
                record_durable(&mut segments, place);
            }
        }
        if frame.is_whole() {
            last_whole = head.number;
        }
        for (place, bytes) in &frame.records {
            record_durable(&mut segments, place)
                .records
                .insert(place.start(), bytes.clone());
        }
    }

    let mut marks = Vec::new();
    for ((partition, name), found) in segments {
        let path = segment_path(disk, partition, name, flaws);
        if write_back(disk, &path, &found, &mut replayed).map_err(in_file(&path))? {
            marks.extend(found.durable.map(|mark| (partition, mark)));
        }
    }
    if !replayed.damage.is_empty() {
        journal.raise_marks(marks)?;
    }
    Ok(replayed)
}

/// Describes each file that is not the whole file of the last run, so that [`replay`] cannot tell which
/// records it had. Blocks.
///
/// # Errors
/// If a disk operation fails.
pub fn incomplete_files(disk: &dyn Disk) -> io::Result<Vec<String>> {
    let (mut problems, mut epochs) = (Vec::new(), Vec::new());
    for name in FILES {
        let headers = read(disk, name, HEADERS_BYTES as u64).map_err(in_file(name))?;
        let Some(epoch) = decode_headers(&headers) else {
            problems.push(format!("{name} is missing, or has no header"));
            continue;
        };
        epochs.push(epoch);
        let file = disk.open(name, Open::Existing);
        let has = file.and_then(|it| it.len()).map_err(in_file(name))?;
        let had = decode_length(epoch, &headers).unwrap_or(HEADERS_BYTES as u64);
        if has < had {
            problems.push(format!("{name} is cut short, to {has} of {had} bytes"));
        }
    }
    // The files take turns at starting the next epoch.
    if let [a, b] = epochs[..]
        && a.wrapping_add(1) != b
        && b.wrapping_add(1) != a
    {
        let [a, b] = FILES;
        problems.push(format!("{a} or {b} was replaced with another file"));
    }
    Ok(problems)
}

fn in_file(name: &str) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{name}: {error}"))
}

fn open(disk: &dyn Disk, path: &str) -> io::Result<Option<Arc<dyn DiskFile>>> {
    match disk.open(path, Open::Existing) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some),
    }
}

fn read(disk: &dyn Disk, name: &str, limit: u64) -> io::Result<Bytes> {
    let Some(file) = open(disk, name)? else {
        return Ok(Bytes::new());
    };
    // Reading through the page cache is safe. A frame that exists only in the cache is still valid,
    // and replay syncs its records in their segments.
    let mut bytes = vec![0; usize::try_from(file.len()?.min(limit)).expect("a constant fits")];
    let read = file.read_at(0, &mut bytes)?;
    bytes.truncate(read);
    Ok(bytes.into())
}

/// Records that a segment was durable up to the end of a record. Must be called in frame order.
fn record_durable<'a>(
    segments: &'a mut BTreeMap<(PartitionId, SegmentName), SegmentRecords>,
    place: &RecordLocation,
) -> &'a mut SegmentRecords {
    let found = segments
        .entry((place.partition, place.end.place.segment))
        .or_default();
    found.durable = Some(place.end);
    found
}

/// Returns the path of the segment file that a record belongs to. The planted bug
/// `WalOverTruncation` picks a file of a later generation instead.
fn segment_path(
    disk: &dyn Disk,
    partition: PartitionId,
    name: SegmentName,
    flaws: Flaws,
) -> String {
    let dir = directory(partition);
    if flaws.has(Flaw::WalOverTruncation) {
        let names = disk.list(&dir).unwrap_or_default();
        let names = names
            .iter()
            .filter_map(|entry| SegmentName::parse(entry.name.strip_suffix(LOG)?));
        return path(
            &dir,
            names
                .filter(|it| it.generation > name.generation)
                .min()
                .unwrap_or(name),
            LOG,
        );
    }
    path(&dir, name, LOG)
}

/// Writes a segment's records back and syncs the file. Returns `false` if the file contains
/// different entries, or no longer exists because it was truncated or deleted.
fn write_back(
    disk: &dyn Disk,
    path: &str,
    found: &SegmentRecords,
    replayed: &mut WalReplayReport,
) -> io::Result<bool> {
    let Some(file) = open(disk, path)? else {
        return Ok(false);
    };
    let records: Vec<(u64, &Bytes)> = found
        .records
        .iter()
        .map(|(at, bytes)| (*at, bytes))
        .collect();
    let mut reader = EntryReader::headers(file.as_ref(), file.len()?);
    for (at, bytes) in &records {
        if has_other_entry(&mut reader, *at, bytes)? {
            replayed.damage.push(format!(
                "{path} has a different entry at byte {at}, so it was left unchanged"
            ));
            return Ok(false);
        }
    }

    // Rewrite even the bytes that appear to be present. After a failed sync, the page cache can
    // contain data that never reached the disk.
    for run in records.chunk_by(|(at, bytes), (next, _)| at + bytes.len() as u64 == *next) {
        let slices: Vec<_> = run.iter().map(|(_, bytes)| IoSlice::new(bytes)).collect();
        file.write_at(run[0].0, &slices)?;
        replayed.bytes += slices.iter().map(|slice| slice.len() as u64).sum::<u64>();
    }

    let end = found.durable.map_or(0, |durable| durable.place.position);
    if file.len()? < end {
        // The segment's last record is corrupt in the WAL. Pad the file with zeros, because a
        // corrupt range can be repaired, whereas a log that ends too early is discarded.
        file.set_len(end)?;
    }
    // Drop the error kind, so that a failed sync does not look like a full disk.
    file.sync().map(|()| true).map_err(io::Error::other)
}

/// Returns whether the segment has an intact entry at `at` that differs from the record's first
/// entry. This means that an operator has replaced the file.
fn has_other_entry(reader: &mut EntryReader<'_>, at: u64, record: &[u8]) -> io::Result<bool> {
    match (
        BatchHeader::parse(reader.bytes(at, HEADER_BYTES)?),
        BatchHeader::parse(record),
    ) {
        (Ok(stands), Ok(first)) if stands.crc != first.crc => {
            Ok(is_intact(reader.bytes(at, stands.size_bytes())?))
        }
        _ => Ok(false),
    }
}
