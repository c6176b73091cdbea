//! Writes the WAL's records back to their segments, after a run that did not stop cleanly.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, IoSlice};
use std::sync::Arc;

use bytes::Bytes;

use super::file::FILES;
use super::frame::{BLOCK_BYTES, Frame, HEADERS_BYTES, Place, decode_headers};
use super::writer::FILE_BYTES;
use crate::flaws::{Flaw, Flaws};
use crate::ids::PartitionId;
use crate::log::checkpoint::FlushedPoint;
use crate::log::disk::{Disk, DiskFile, Open};
use crate::log::entry::is_intact;
use crate::log::journal::Journal;
use crate::log::name::{LOG, SegmentName, directory};
use crate::log::segment::entry_reader::EntryReader;
use crate::log::segment::path;
use crate::protocol::batch::{BatchHeader, HEADER_BYTES};

/// What a replay has found.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Replayed {
    /// Bytes that were written back.
    pub bytes: u64,
    /// What of the WAL was durable and cannot be used, for the operator.
    pub damage: Vec<String>,
}

/// What the WAL says of one segment.
#[derive(Default)]
struct Found {
    /// By their positions.
    records: BTreeMap<u64, Bytes>,
    /// Up to where it was durable, also by records that cannot be read.
    durable: Option<FlushedPoint>,
}

/// Writes all records back, and syncs them. The WAL is not needed afterwards, and is left as it is. If it is damaged,
/// the journal gets flushed marks, by which each log's recovery finds what it lacks. Blocks.
///
/// # Errors
/// Those of the disk, with the file's name. The replay can be repeated.
pub fn replay(disk: &dyn Disk, journal: &Journal, flaws: Flaws) -> io::Result<Replayed> {
    let mut replayed = Replayed::default();
    let (mut frames, mut epochs) = (Vec::new(), Vec::new());
    for name in FILES {
        let bytes = read(disk, name).map_err(in_file(name))?;
        let Some(epoch) = decode_headers(&bytes) else {
            replayed.damage.push(format!("{name} is missing, or has no header"));
            continue;
        };
        epochs.push(epoch);
        let mut at = HEADERS_BYTES;
        while at < bytes.len() {
            let frame =
                Frame::decode(&bytes.slice(at..), |found| found == epoch || flaws.has(Flaw::WalStaleFrameTaken));
            let size = frame.as_ref().map_or(BLOCK_BYTES, |frame| frame.head.frame_bytes());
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
            replayed.damage.push(format!("the frame before byte {at} of {name} is damaged"));
            for place in &head.previous_places {
                note(&mut segments, place);
            }
        }
        if frame.is_whole() {
            last_whole = head.number;
        }
        for (place, bytes) in &frame.records {
            note(&mut segments, place).records.insert(place.start(), bytes.clone());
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

fn in_file(name: &str) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{name}: {error}"))
}

fn open(disk: &dyn Disk, path: &str) -> io::Result<Option<Arc<dyn DiskFile>>> {
    match disk.open(path, Open::Existing) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some),
    }
}

fn read(disk: &dyn Disk, name: &str) -> io::Result<Bytes> {
    let Some(file) = open(disk, name)? else { return Ok(Bytes::new()) };
    // The page cache will do. A frame that only it has is true, too, and is synced in its segment.
    let mut bytes = vec![0; usize::try_from(file.len()?.min(FILE_BYTES)).expect("a constant fits")];
    let read = file.read_at(0, &mut bytes)?;
    bytes.truncate(read);
    Ok(bytes.into())
}

/// Notes that a segment was durable up to the end of a record. Records come in the order of their frames.
fn note<'a>(segments: &'a mut BTreeMap<(PartitionId, SegmentName), Found>, place: &Place) -> &'a mut Found {
    let found = segments.entry((place.partition, place.end.place.segment)).or_default();
    found.durable = Some(place.end);
    found
}

/// The file that a record belongs to. A planted bug takes the log's newest generation for that of the record.
fn segment_path(disk: &dyn Disk, partition: PartitionId, name: SegmentName, flaws: Flaws) -> String {
    let dir = directory(partition);
    if flaws.has(Flaw::WalOverTruncation) {
        let names = disk.list(&dir).unwrap_or_default();
        let names = names.iter().filter_map(|entry| SegmentName::parse(entry.name.strip_suffix(LOG)?));
        return path(&dir, names.filter(|it| it.generation > name.generation).min().unwrap_or(name), LOG);
    }
    path(&dir, name, LOG)
}

/// Writes a segment's records, and returns whether they were that file's. A file that is gone was truncated or deleted.
fn write_back(disk: &dyn Disk, path: &str, found: &Found, replayed: &mut Replayed) -> io::Result<bool> {
    let Some(file) = open(disk, path)? else { return Ok(false) };
    let records: Vec<(u64, &Bytes)> = found.records.iter().map(|(at, bytes)| (*at, bytes)).collect();
    let mut reader = EntryReader::headers(file.as_ref(), file.len()?);
    for (at, bytes) in &records {
        if has_other_entry(&mut reader, *at, bytes)? {
            replayed.damage.push(format!("{path} has another entry at byte {at}, and is left as it is"));
            return Ok(false);
        }
    }
    // Also bytes that seem to be there: after a failed sync, the page cache shows what the device lacks.
    for run in records.chunk_by(|(at, bytes), (next, _)| at + bytes.len() as u64 == *next) {
        let slices: Vec<_> = run.iter().map(|(_, bytes)| IoSlice::new(bytes)).collect();
        file.write_at(run[0].0, &slices)?;
        replayed.bytes += slices.iter().map(|slice| slice.len() as u64).sum::<u64>();
    }
    let end = found.durable.map_or(0, |durable| durable.place.position);
    if file.len()? < end {
        // Its last record is damaged. Zeros in its place can be mended, while a log that ends too early is given up.
        file.set_len(end)?;
    }
    // A failed sync must not look like a full disk.
    file.sync().map(|()| true).map_err(io::Error::other)
}

/// Whether a whole entry stands at a record's place that is not its first: an operator has put another file there.
fn has_other_entry(reader: &mut EntryReader<'_>, at: u64, record: &[u8]) -> io::Result<bool> {
    match (BatchHeader::parse(reader.bytes(at, HEADER_BYTES)?), BatchHeader::parse(record)) {
        (Ok(stands), Ok(first)) if stands.crc != first.crc => Ok(is_intact(reader.bytes(at, stands.size_bytes())?)),
        _ => Ok(false),
    }
}
