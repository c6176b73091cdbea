//! Iterates over the record batches in a Fetch response, and validates each batch before returning
//! it.
//!
//! A broker truncates its response at a byte limit, so the last batch may be incomplete. An
//! incomplete batch is skipped.

use bytes::Bytes;
use ottla_protocol::batch;
use ottla_protocol::batch::{BatchError, BatchHeader, LENGTH_OVERHEAD};

/// The reason why a fetched batch is invalid.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchesError {
    /// The header is malformed.
    #[error("the batch at offset {offset} is malformed: {error}")]
    Malformed {
        /// The offset at which the batch was expected.
        offset: i64,
        /// The parse error.
        error: BatchError,
    },
    /// The batch's CRC does not match its contents.
    #[error("the batch at offset {offset} fails its CRC check")]
    Crc {
        /// The batch's base offset.
        offset: i64,
    },
    /// The record format is older than Kafka 0.11.
    #[error(
        "the batch at offset {offset} has the old record format {magic}, which is not supported"
    )]
    OldFormat {
        /// The batch's base offset.
        offset: i64,
        /// The batch's magic byte.
        magic: i8,
    },
    /// The batch ends before the next expected offset.
    #[error("the batch at offset {got} ends before the expected offset {expected}")]
    Backwards {
        /// The next expected offset.
        expected: i64,
        /// The batch's base offset.
        got: i64,
    },
}

/// An iterator over the complete batches in fetched records. It stops after the first error.
#[derive(Debug)]
pub struct Batches {
    records: Bytes,
    next_offset: i64,
}

impl Batches {
    /// Creates an iterator over `records`, which were fetched starting at `offset`.
    #[must_use]
    pub const fn new(records: Bytes, offset: i64) -> Self {
        Self {
            records,
            next_offset: offset,
        }
    }

    /// Returns the offset after the last batch returned.
    #[must_use]
    pub const fn next_offset(&self) -> i64 {
        self.next_offset
    }

    fn next_batch(&mut self) -> Result<Option<(BatchHeader, Bytes)>, BatchesError> {
        let Some(front) = self.records.first_chunk::<LENGTH_OVERHEAD>() else {
            return Ok(None);
        };
        let [_, _, _, _, _, _, _, _, length @ ..] = front;
        let length = usize::try_from(i32::from_be_bytes(*length)).unwrap_or(0);
        if LENGTH_OVERHEAD + length > self.records.len() {
            return Ok(None);
        }

        let malformed = |error| BatchesError::Malformed {
            offset: self.next_offset,
            error,
        };
        let header = BatchHeader::parse(&self.records).map_err(malformed)?;
        let offset = header.base_offset;
        if header.magic != batch::MAGIC {
            return Err(BatchesError::OldFormat {
                offset,
                magic: header.magic,
            });
        }

        let batch = self.records.split_to(header.size_bytes());
        if !batch::crc_matches(&batch) {
            return Err(BatchesError::Crc { offset });
        }
        if header.next_offset() <= self.next_offset {
            return Err(BatchesError::Backwards {
                expected: self.next_offset,
                got: offset,
            });
        }

        self.next_offset = header.next_offset();
        Ok(Some((header, batch)))
    }
}

impl Iterator for Batches {
    type Item = Result<(BatchHeader, Bytes), BatchesError>;

    fn next(&mut self) -> Option<Self::Item> {
        let taken = self.next_batch();
        if taken.is_err() {
            self.records.clear();
        }
        taken.transpose()
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::compression::Compression;
    use ottla_protocol::record::{BatchBuilder, NewRecord};

    use super::*;

    fn log(batches: i64) -> Vec<u8> {
        let mut log = Vec::new();
        for offset in 0..batches {
            let mut builder = BatchBuilder::new(Compression::None);
            builder.push(&NewRecord {
                value: Some(b"v"),
                ..NewRecord::default()
            });
            let mut batch = builder.build().to_vec();
            batch[..8].copy_from_slice(&offset.to_be_bytes());
            log.extend_from_slice(&batch);
        }
        log
    }

    #[test]
    fn complete_batches_are_returned_and_a_truncated_one_is_ignored() {
        let log = log(3);
        let mut batches = Batches::new(Bytes::from(log[..log.len() - 1].to_vec()), 0);
        assert_eq!(batches.by_ref().filter(Result::is_ok).count(), 2);
        assert_eq!(batches.next_offset(), 2);
    }

    #[test]
    fn a_flipped_bit_fails_the_crc_check() {
        let mut log = log(3);
        *log.last_mut().unwrap() ^= 1;
        let found: Vec<_> = Batches::new(Bytes::from(log), 0).collect();
        assert_eq!(found.len(), 3);
        assert_eq!(
            found[2].as_ref().unwrap_err(),
            &BatchesError::Crc { offset: 2 }
        );
    }

    #[test]
    fn a_batch_that_ends_before_the_fetch_offset_is_rejected() {
        let error = Batches::new(Bytes::from(log(1)), 1)
            .next()
            .unwrap()
            .unwrap_err();
        assert_eq!(
            error,
            BatchesError::Backwards {
                expected: 1,
                got: 0
            }
        );
    }
}
