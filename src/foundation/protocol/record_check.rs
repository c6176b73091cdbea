//! Validates the records of a client batch, so that the broker never stores a batch that consumers
//! cannot read.
//!
//! Records are not retained. Compressed records are streamed through a fixed-size window, so only
//! the codec and the window use memory, regardless of the size of the records.

use std::io::{self, Read};

use bytes::Buf;

use crate::batch::{BatchError, BatchHeader, HEADER_BYTES, RecordError, check_client_header};
use crate::compression::{Compression, CompressionError};
use crate::record::{Framing, check_framing, get_length, split};

/// The maximum size of the decompression window. Small batches use a smaller window.
const WINDOW_BYTES: usize = 64 << 10;
const WINDOW_PER_PACKED_BYTE: usize = 8;
/// The minimum window size, which is large enough for a record's length prefix.
const WINDOW_BYTES_MIN: usize = 16;

/// The maximum decompressed batch size that [`check_client_batch`] accepts.
const UNPACKED_MAX: usize = 64 << 20;

/// Fully validates a client batch: runs [`check_client_header`] and then checks the framing of
/// every record.
///
/// # Errors
/// Returns the error of the first check that fails.
pub fn check_client_batch(bytes: &[u8]) -> Result<BatchHeader, BatchError> {
    let header = check_client_header(bytes)?;
    let (mut index, mut misplaced) = (0, None);
    let see = |record: Framing| {
        let is_misplaced = record.offset_delta != index;
        misplaced = misplaced.or(is_misplaced.then_some((index, record.offset_delta)));
        index += 1;
    };
    check_records(&header, bytes, UNPACKED_MAX, see)?;
    match misplaced {
        Some((index, delta)) => Err(BatchError::Record {
            index,
            error: RecordError::OffsetDelta(delta),
        }),
        None => Ok(header),
    }
}

/// Like [`check_records`], for a batch from another log. Compaction may have removed records, so
/// their offsets only have to ascend within the batch.
///
/// # Errors
/// Returns the error of the first check that fails.
pub fn check_stored_records(
    header: &BatchHeader,
    batch: &[u8],
    max_bytes: usize,
) -> Result<usize, BatchError> {
    let (mut index, mut last, mut misplaced) = (0, -1, None);
    let bytes = check_records(header, batch, max_bytes, |record| {
        let delta = record.offset_delta;
        if delta <= last || delta > header.last_offset_delta {
            misplaced.get_or_insert(BatchError::Record {
                index,
                error: RecordError::OffsetDelta(delta),
            });
        }
        (index, last) = (index + 1, delta);
    })?;
    misplaced.map_or(Ok(bytes), Err)
}

/// Validates the framing of every record in a complete batch, and calls `each` with the metadata of
/// each record.
///
/// All lengths must be consistent, the record count must match the header, and no bytes may follow
/// the last record. Compressed records may decompress to at most `max_bytes`. Returns the
/// uncompressed size of the records.
///
/// # Errors
/// Returns the error of the first check that fails.
///
/// # Panics
/// Panics if the slice is shorter than a header.
pub fn check_records(
    header: &BatchHeader,
    batch: &[u8],
    max_bytes: usize,
    mut each: impl FnMut(Framing),
) -> Result<usize, BatchError> {
    check_sized_records(header, batch, max_bytes, |framing, _| each(framing))
}

/// Like [`check_records`], but also passes each record's uncompressed size to `each`.
///
/// # Errors
/// Returns the error of the first check that fails.
pub fn check_sized_records(
    header: &BatchHeader,
    batch: &[u8],
    max_bytes: usize,
    mut each: impl FnMut(Framing, usize),
) -> Result<usize, BatchError> {
    let mut walked = RecordValidator {
        next: 0,
        count: header.record_count,
    };
    let records = &batch[HEADER_BYTES..];
    let codec = header.compression()?;
    if codec == Compression::None {
        let behind = walked.check_complete_records(records, true, &mut each)?;
        return if behind.is_empty() {
            Ok(records.len())
        } else {
            Err(BatchError::TrailingInBatch(behind.len()))
        };
    }

    let failed = |error| BatchError::from(codec.map_read_error(error, max_bytes));
    let mut source = CountingReader {
        source: codec.unpack(records, max_bytes)?,
        bytes: 0,
    };
    let window = records
        .len()
        .saturating_mul(WINDOW_PER_PACKED_BYTE)
        .clamp(WINDOW_BYTES_MIN, WINDOW_BYTES);
    let mut window = vec![0; window];
    let mut filled = 0;
    loop {
        let read = source.read(&mut window[filled..]).map_err(failed)?;
        filled += read;
        let rest = walked
            .check_complete_records(&window[..filled], read == 0, &mut each)?
            .len();
        if walked.next == walked.count && (read == 0 || rest > 0) {
            return if rest == 0 {
                Ok(source.bytes)
            } else {
                Err(BatchError::TrailingInBatch(rest))
            };
        }

        window.copy_within(filled - rest..filled, 0);
        filled = rest;
        if filled == window.len() {
            let mut long = StreamedRecord {
                source: &mut source,
                window: &mut window,
                at: 0,
                filled,
                left: 0,
                ended: None,
            };
            let walked = walked.check_large_record(&mut long);
            let (at, end) = (long.at, long.filled);
            if let Some(ended) = long.ended {
                ended.map_err(failed)?;
            }
            let (framing, size) = walked?;
            each(framing, size);
            window.copy_within(at..end, 0);
            filled = end - at;
        }
    }
}

/// A reader that counts the bytes read through it.
struct CountingReader<R> {
    source: R,
    bytes: usize,
}

impl<R: Read> Read for CountingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.source.read(buffer)?;
        self.bytes += read;
        Ok(read)
    }
}

/// Validates the records of a batch in order and tracks how many have been checked.
struct RecordValidator {
    next: i32,
    count: i32,
}

impl RecordValidator {
    /// Validates the complete records in `records` and returns the remaining bytes. If `is_all` is
    /// set, no more input follows, so an incomplete record is an error.
    fn check_complete_records<'a>(
        &mut self,
        mut records: &'a [u8],
        is_all: bool,
        each: &mut impl FnMut(Framing, usize),
    ) -> Result<&'a [u8], BatchError> {
        while self.next < self.count {
            let wrong = |error| BatchError::Record {
                index: self.next,
                error,
            };
            let (record, rest) = match split(records) {
                Err(RecordError::CutShort) if !is_all => break,
                split => split.map_err(wrong)?,
            };
            each(check_framing(record).map_err(wrong)?, record.len());
            records = rest;
            self.next += 1;
        }
        Ok(records)
    }

    /// Validates one record that is larger than the window.
    fn check_large_record<R: Read>(
        &mut self,
        record: &mut StreamedRecord<'_, R>,
    ) -> Result<(Framing, usize), BatchError> {
        let wrong = |error| BatchError::Record {
            index: self.next,
            error,
        };
        let mut front = &record.window[..record.filled];
        record.left = get_length(&mut front).map_err(wrong)?;
        record.at = record.filled - front.len();
        let size = record.left;
        let framing = check_framing(&mut *record).map_err(wrong)?;
        // The batch may have ended in the middle of a skipped field.
        if record.ended.is_some() {
            return Err(wrong(RecordError::CutShort));
        }
        self.next += 1;
        Ok((framing, size))
    }
}

/// A record that is larger than the window and is streamed through it.
struct StreamedRecord<'a, R> {
    source: &'a mut R,
    window: &'a mut [u8],
    at: usize,
    filled: usize,
    /// The number of bytes left in the record, starting at `at`.
    left: usize,
    /// Set when the source has ended or failed.
    ended: Option<io::Result<()>>,
}

impl<R: Read> Buf for StreamedRecord<'_, R> {
    fn remaining(&self) -> usize {
        self.left
    }

    fn chunk(&self) -> &[u8] {
        &self.window[self.at..self.filled.min(self.at + self.left)]
    }

    fn advance(&mut self, mut count: usize) {
        self.left -= count;
        loop {
            let here = count.min(self.filled - self.at);
            self.at += here;
            count -= here;
            if self.at < self.filled || self.left + count == 0 {
                return;
            }
            (self.at, self.filled) = (0, 0);
            match self.source.read(self.window) {
                Ok(read) if read > 0 => self.filled = read,
                ended => {
                    self.ended = Some(ended.map(drop));
                    self.left = 0;
                    return;
                }
            }
        }
    }
}

impl From<CompressionError> for BatchError {
    fn from(error: CompressionError) -> Self {
        match error {
            CompressionError::TooLarge { max_bytes } => Self::Unpacked(max_bytes),
            invalid @ CompressionError::Invalid { .. } => Self::Packed(invalid.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{BatchBuilder, NewRecord};

    #[test]
    fn validation_visits_records_of_every_size_with_every_codec() {
        // Use record sizes close to the window size and far above it.
        let sizes = [
            0,
            1,
            70,
            WINDOW_BYTES - 100,
            9,
            WINDOW_BYTES - 8,
            5 * WINDOW_BYTES,
            3,
            WINDOW_BYTES,
            200,
        ];
        for codec in Compression::ALL {
            let mut builder = BatchBuilder::new(codec);
            for (number, size) in (0..).zip(sizes) {
                let value: Vec<u8> = (0..size)
                    .map(|at| u8::try_from(at * at % 251).expect("small"))
                    .collect();
                let key = (number % 2 == 0).then_some(&b"k"[..]);
                builder.push(&NewRecord {
                    timestamp: 1000 - number,
                    key,
                    value: Some(&value),
                    headers: &[],
                });
            }
            let plain_bytes = builder.size_bytes() - HEADER_BYTES;
            let batch = builder.build();
            let header = BatchHeader::parse(&batch).expect("a header");
            let mut seen = Vec::new();
            check_records(&header, &batch, plain_bytes, |record| seen.push(record))
                .expect("the records are valid");
            let wanted = (0..10).map(|n| Framing {
                timestamp_delta: -i64::from(n),
                offset_delta: n,
                has_key: n % 2 == 0,
            });
            assert_eq!(seen, wanted.collect::<Vec<_>>(), "{codec}");
            let bounded = check_records(&header, &batch, plain_bytes - 1, |_| {});
            assert_eq!(
                bounded.is_err(),
                codec != Compression::None,
                "{codec}: {bounded:?}"
            );
        }
    }

    #[test]
    fn a_record_that_claims_gigabytes_is_rejected_as_truncated() {
        for codec in Compression::ALL {
            let mut builder = BatchBuilder::new(codec);
            builder.push(&NewRecord {
                timestamp: 1,
                ..Default::default()
            });
            let header = BatchHeader::parse(&builder.build()).expect("a header");
            // The length of the first record: 2^31 - 1.
            let records = codec.compress(&[0xfe, 0xff, 0xff, 0xff, 0x0f, 0, 0, 0]);
            let batch = [&header.encode()[..], &records].concat();
            let expected = BatchError::Record {
                index: 0,
                error: RecordError::CutShort,
            };
            assert_eq!(
                check_records(&header, &batch, usize::MAX, |_| {}),
                Err(expected),
                "{codec}"
            );
        }
    }
}
