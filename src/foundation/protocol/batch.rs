//! Record batches in format version 2 (KIP-98): the batch header, its CRC, and the validation of
//! client batches.
//!
//! A batch consists of a 61-byte header followed by the records. The CRC-32C covers all bytes from
//! `attributes` onward. It does not cover the base offset, length, leader epoch or magic, so a
//! broker can set the base offset and leader epoch in place.
//!
//! Consumers would get stuck on a batch that has a valid CRC but wrong counts, offsets or lengths,
//! or whose records cannot be decompressed. [`check_client_header`] and [`crate::record_check`]
//! reject such batches.

use bytes::Bytes;

use crate::compression::Compression;

/// The size of a batch header.
pub const HEADER_BYTES: usize = 61;

/// The size of the fields that `batch_length` does not count: the base offset and the length field
/// itself.
pub const LENGTH_OVERHEAD: usize = 12;

/// The maximum accepted batch size. Larger batches cannot be replicated between brokers.
pub const BATCH_BYTES_MAX: u32 = 127 << 20;

/// The magic byte of the only batch format that Ottla writes and stores.
pub const MAGIC: i8 = 2;

/// The position of the first byte that the CRC covers (`attributes`).
const CRC_FROM: usize = 21;
const CRC_AT: usize = 17;
const MAGIC_AT: usize = 16;

/// The minimum `batch_length` of a version 2 batch.
const LENGTH_MIN: i32 = 49;
/// The minimum `batch_length` in any format version, which is the overhead of a version 0 message.
const LENGTH_MIN_ANY_VERSION: i32 = 14;

const COMPRESSION_MASK: i16 = 0x07;
const LOG_APPEND_TIME_BIT: i16 = 0x08;
const TRANSACTIONAL_BIT: i16 = 0x10;
const CONTROL_BIT: i16 = 0x20;
const DELETE_HORIZON_BIT: i16 = 0x40;

const _: () = assert!(HEADER_BYTES == LENGTH_OVERHEAD + LENGTH_MIN.unsigned_abs() as usize);

/// The reason why a record batch is malformed or may not be written by a client.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// The input does not contain a complete batch (Kafka: `INVALID_RECORD`).
    #[error("there is no complete record batch")]
    Missing,
    /// The length field is too small for a batch header (Kafka: `CORRUPT_MESSAGE`).
    #[error("batch length {0} is smaller than the batch header")]
    Length(i32),
    /// A message set in a format from before Kafka 0.11 (Kafka: `INVALID_RECORD`).
    #[error("record format version {0} is not supported, only {MAGIC}")]
    OldMagic(i8),
    /// The magic byte matches no Kafka format version (Kafka: `CORRUPT_MESSAGE`).
    #[error("unknown record format version {0}")]
    UnknownMagic(i8),
    /// More than one batch (Kafka: `INVALID_RECORD`).
    #[error("there must be exactly one record batch for each partition")]
    MoreThanOne,
    /// The batch is followed by bytes that are not a batch (`INVALID_RECORD`; Kafka silently
    /// ignores them).
    #[error("{0} trailing bytes after the record batch")]
    Trailing(usize),
    /// The CRC does not match the bytes (Kafka: `CORRUPT_MESSAGE`).
    #[error("batch CRC mismatch: stored {stored:#010x}, computed {computed:#010x}")]
    Crc {
        /// The CRC stored in the batch header.
        stored: u32,
        /// The CRC computed from the batch contents.
        computed: u32,
    },
    /// The base offset is not 0, as it must be in a client batch (Kafka: `INVALID_RECORD`).
    #[error("the base offset of a client's batch should be 0, but it is {0}")]
    BaseOffset(i64),
    /// The record count is zero or negative (Kafka: `INVALID_RECORD`).
    #[error("invalid record count {0}")]
    Count(i32),
    /// The last offset delta is not the count minus one (Kafka: `INVALID_RECORD`).
    #[error(
        "the last offset delta {last_offset_delta} does not match the record count {record_count}"
    )]
    OffsetRange {
        /// The last offset delta in the header.
        last_offset_delta: i32,
        /// The record count in the header.
        record_count: i32,
    },
    /// The batch has a producer ID but no sequence number (Kafka: `INVALID_RECORD`).
    #[error("invalid sequence {base_sequence} in a batch of producer {producer_id}")]
    Sequence {
        /// The producer ID.
        producer_id: i64,
        /// The invalid (negative) base sequence number.
        base_sequence: i32,
    },
    /// The batch is a control batch, which only brokers may write (Kafka: `INVALID_RECORD`).
    #[error("clients may not write control records")]
    Control,
    /// The compression codec ID is unknown (`INVALID_RECORD`).
    #[error("unknown compression {0}")]
    Compression(u8),
    /// A record is malformed (Kafka: `INVALID_RECORD`).
    #[error("record {index}: {error}")]
    Record {
        /// The zero-based index of the record in the batch.
        index: i32,
        /// The reason why the record is malformed.
        error: RecordError,
    },
    /// The batch has trailing bytes after its last record (Kafka: `INVALID_RECORD`).
    #[error("{0} bytes follow the last record")]
    TrailingInBatch(usize),
    /// The records cannot be decompressed with the batch's codec (`INVALID_RECORD`; Kafka returns
    /// `UNKNOWN_SERVER_ERROR`).
    #[error("failed to decompress the records: {0}")]
    Packed(String),
    /// The decompressed records exceed the size limit (`MESSAGE_TOO_LARGE`, which makes the Java
    /// client retry with smaller batches).
    #[error("the decompressed records are larger than {0} bytes")]
    Unpacked(usize),
}

/// The reason why a record is malformed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The record is truncated.
    #[error("the batch ends inside the record")]
    CutShort,
    /// A varint is too long for its type.
    #[error("a varint is too long")]
    Number,
    /// A length is negative, and is not a -1 in a nullable field.
    #[error("invalid length {0}")]
    Length(i32),
    /// The total size of the fields differs from the record's declared size.
    #[error("the record's fields do not match its declared size of {0} bytes")]
    Size(usize),
    /// The record's offset delta differs from its index in the batch.
    #[error("offset delta {0} does not match the record's index in the batch")]
    OffsetDelta(i32),
}

/// The raw fields of a record batch header. As in Kafka, `-1` means "none" in the leader epoch and
/// producer fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchHeader {
    /// The offset of the first record.
    pub base_offset: i64,
    /// The number of bytes in the batch after this field.
    pub batch_length: i32,
    /// The leader epoch in which the batch was appended.
    pub leader_epoch: i32,
    /// The format version, which is 2 for a record batch.
    pub magic: i8,
    /// The CRC-32C of all bytes from `attributes` onward.
    pub crc: u32,
    /// The attribute bits: 0-2 compression, 3 log append time, 4 transactional, 5 control, 6 delete
    /// horizon.
    pub attributes: i16,
    /// The offset of the last record, relative to `base_offset`.
    pub last_offset_delta: i32,
    /// The timestamp that the records' timestamp deltas are relative to, in milliseconds.
    pub base_timestamp: i64,
    /// The largest record timestamp, in milliseconds.
    pub max_timestamp: i64,
    /// The ID of the idempotent producer, or -1.
    pub producer_id: i64,
    /// The producer epoch, or -1.
    pub producer_epoch: i16,
    /// The sequence number of the first record, or -1.
    pub base_sequence: i32,
    /// The number of records.
    pub record_count: i32,
}

impl BatchHeader {
    /// Parses the header at the start of `bytes`. The caller must check the magic byte and that the
    /// batch is complete.
    ///
    /// # Errors
    /// Returns [`BatchError::Missing`] if `bytes` is shorter than [`HEADER_BYTES`], and
    /// [`BatchError::Length`] if the length field is too small for a header.
    pub fn parse(bytes: &[u8]) -> Result<Self, BatchError> {
        let header: &[u8; HEADER_BYTES] = bytes.first_chunk().ok_or(BatchError::Missing)?;
        let batch_length = i32::from_be_bytes(field(header, 8));
        if batch_length < LENGTH_MIN {
            return Err(BatchError::Length(batch_length));
        }
        Ok(Self {
            base_offset: i64::from_be_bytes(field(header, 0)),
            batch_length,
            leader_epoch: i32::from_be_bytes(field(header, 12)),
            magic: i8::from_be_bytes(field(header, MAGIC_AT)),
            crc: u32::from_be_bytes(field(header, CRC_AT)),
            attributes: i16::from_be_bytes(field(header, CRC_FROM)),
            last_offset_delta: i32::from_be_bytes(field(header, 23)),
            base_timestamp: i64::from_be_bytes(field(header, 27)),
            max_timestamp: i64::from_be_bytes(field(header, 35)),
            producer_id: i64::from_be_bytes(field(header, 43)),
            producer_epoch: i16::from_be_bytes(field(header, 51)),
            base_sequence: i32::from_be_bytes(field(header, 53)),
            record_count: i32::from_be_bytes(field(header, 57)),
        })
    }

    /// Serializes the header.
    #[must_use]
    pub fn encode(&self) -> [u8; HEADER_BYTES] {
        let mut out = [0; HEADER_BYTES];
        out[0..8].copy_from_slice(&self.base_offset.to_be_bytes());
        out[8..12].copy_from_slice(&self.batch_length.to_be_bytes());
        out[12..16].copy_from_slice(&self.leader_epoch.to_be_bytes());
        out[16..17].copy_from_slice(&self.magic.to_be_bytes());
        out[17..21].copy_from_slice(&self.crc.to_be_bytes());
        out[21..23].copy_from_slice(&self.attributes.to_be_bytes());
        out[23..27].copy_from_slice(&self.last_offset_delta.to_be_bytes());
        out[27..35].copy_from_slice(&self.base_timestamp.to_be_bytes());
        out[35..43].copy_from_slice(&self.max_timestamp.to_be_bytes());
        out[43..51].copy_from_slice(&self.producer_id.to_be_bytes());
        out[51..53].copy_from_slice(&self.producer_epoch.to_be_bytes());
        out[53..57].copy_from_slice(&self.base_sequence.to_be_bytes());
        out[57..61].copy_from_slice(&self.record_count.to_be_bytes());
        out
    }

    /// Returns the size of the whole batch, including the header.
    ///
    /// # Panics
    /// Panics if the length is negative, which is never the case for a header from
    /// [`BatchHeader::parse`].
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        LENGTH_OVERHEAD
            + usize::try_from(self.batch_length).expect("a parsed batch length is positive")
    }

    /// Returns the offset of the last record. An entry without records has a delta of -1, so for
    /// such an entry this is the last offset of the previous entry.
    #[must_use]
    pub fn last_offset(&self) -> i64 {
        // Saturate, because these fields may have been read from a corrupt disk. The log validates
        // them later.
        self.base_offset
            .saturating_add(i64::from(self.last_offset_delta))
    }

    /// Returns the offset that follows the last record.
    #[must_use]
    pub fn next_offset(&self) -> i64 {
        self.last_offset().saturating_add(1)
    }

    /// Returns the sequence number of the last record, wrapping from `i32::MAX` to 0. The result is
    /// meaningless if the batch has no producer ID.
    #[must_use]
    pub fn last_sequence(&self) -> i32 {
        advance_sequence(self.base_sequence, self.last_offset_delta)
    }

    /// Returns whether the batch holds control records (transaction markers).
    #[must_use]
    pub const fn is_control(&self) -> bool {
        self.attributes & CONTROL_BIT != 0
    }

    /// Returns whether Kafka's compaction has replaced `base_timestamp` with a time of deletion.
    #[must_use]
    pub const fn has_delete_horizon(&self) -> bool {
        self.attributes & DELETE_HORIZON_BIT != 0
    }

    /// Returns whether the batch is part of a transaction.
    #[must_use]
    pub const fn is_transactional(&self) -> bool {
        self.attributes & TRANSACTIONAL_BIT != 0
    }

    /// Returns whether the timestamp type is `LogAppendTime`, in which case `max_timestamp` applies
    /// to every record.
    #[must_use]
    pub const fn is_log_append_time(&self) -> bool {
        self.attributes & LOG_APPEND_TIME_BIT != 0
    }

    /// Returns the header with timestamp type `LogAppendTime`, so that `timestamp` applies to every
    /// record (topic config `message.timestamp.type`).
    #[must_use]
    pub const fn with_log_append_time(self, timestamp: i64) -> Self {
        Self {
            attributes: self.attributes | LOG_APPEND_TIME_BIT,
            max_timestamp: timestamp,
            ..self
        }
    }

    /// Returns the header with its compression codec set to `codec`.
    #[must_use]
    pub fn with_compression(self, codec: Compression) -> Self {
        Self {
            attributes: (self.attributes & !COMPRESSION_MASK) | i16::from(codec.code()),
            ..self
        }
    }

    /// Returns the header with its length set for `bytes` bytes of stored records, or `None` if the
    /// length would overflow.
    #[must_use]
    pub fn with_records(self, bytes: usize) -> Option<Self> {
        Some(Self {
            batch_length: LENGTH_MIN.checked_add(bytes.try_into().ok()?)?,
            ..self
        })
    }

    /// Returns whether the batch was written by an idempotent producer.
    #[must_use]
    pub const fn has_producer(&self) -> bool {
        self.producer_id > -1
    }

    /// Returns the compression codec of the records.
    ///
    /// # Errors
    /// Returns [`BatchError::Compression`] if the codec ID is unknown.
    pub fn compression(&self) -> Result<Compression, BatchError> {
        let code = u8::try_from(self.attributes & COMPRESSION_MASK).expect("three bits");
        Compression::from_code(code).ok_or(BatchError::Compression(code))
    }
}

/// The attribute bits of a batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Attributes {
    /// The compression codec of the records.
    pub compression: Compression,
    /// Whether the broker set the timestamp.
    pub log_append_time: bool,
    /// Whether the batch is part of a transaction.
    pub transactional: bool,
    /// Whether the records are control records.
    pub control: bool,
}

impl Attributes {
    /// Returns the value of the header's `attributes` field.
    #[must_use]
    pub fn bits(self) -> i16 {
        let bit = |set: bool, bit: i16| if set { bit } else { 0 };
        i16::from(self.compression.code())
            | bit(self.log_append_time, LOG_APPEND_TIME_BIT)
            | bit(self.transactional, TRANSACTIONAL_BIT)
            | bit(self.control, CONTROL_BIT)
    }
}

/// Advances `sequence` by `by` records, wrapping from `i32::MAX` to 0 (KIP-98).
#[must_use]
pub fn advance_sequence(sequence: i32, by: i32) -> i32 {
    let sum = i64::from(sequence) + i64::from(by);
    i32::try_from(sum.rem_euclid(1 << 31)).expect("a remainder of 2^31 fits")
}

/// Computes the CRC-32C of the concatenation of `parts`.
#[must_use]
pub fn crc32c(parts: &[&[u8]]) -> u32 {
    if let [one] = parts {
        return crc_fast::crc32_iscsi(one);
    }
    let mut digest = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi);
    for part in parts {
        digest.update(part);
    }
    u32::try_from(digest.finalize()).expect("a CRC of 32 bits")
}

/// Returns whether the stored CRC of a complete batch matches its contents. Returns `false` if the
/// slice is shorter than a header.
#[must_use]
pub fn crc_matches(batch: &[u8]) -> bool {
    crcs(batch).is_some_and(|(stored, computed)| stored == computed)
}

/// Recomputes the CRC of a complete batch and stores it in the header. Call this after changing any
/// byte that the CRC covers.
///
/// # Panics
/// Panics if the slice is shorter than a header.
pub fn stamp_crc(batch: &mut [u8]) {
    let computed = crc32c(&[&batch[CRC_FROM..]]);
    batch[CRC_AT..CRC_FROM].copy_from_slice(&computed.to_be_bytes());
}

/// Builds a batch from a header and encoded records, setting the length and CRC. Returns `None` if
/// the records are too large.
#[must_use]
pub fn assemble(header: &BatchHeader, records: &[u8]) -> Option<Bytes> {
    let mut encoded = header.with_records(records.len())?.encode();
    let crc = crc32c(&[&encoded[CRC_FROM..], records]);
    encoded[CRC_AT..CRC_FROM].copy_from_slice(&crc.to_be_bytes());
    Some(Bytes::from([&encoded[..], records].concat()))
}

/// Validates a client batch without parsing its records. The checks and their order match Kafka's.
///
/// The input must be exactly one complete version 2 batch. It must have base offset 0, a valid CRC,
/// consistent counts, a sequence number if it has a producer ID, and no control records. The caller
/// must validate the records ([`crate::record_check::check_records`]) and anything that depends on
/// the topic config or the request version (size, timestamps, zstd).
///
/// # Errors
/// Returns the error of the first check that fails.
pub fn check_client_header(bytes: &[u8]) -> Result<BatchHeader, BatchError> {
    let size = frame(bytes)?.ok_or(BatchError::Missing)?;
    let magic = i8::from_be_bytes([bytes[MAGIC_AT]]);
    if magic != MAGIC {
        return Err(BatchError::OldMagic(magic));
    }

    let (batch, behind) = bytes.split_at(size);
    if frame(behind)?.is_some() {
        return Err(BatchError::MoreThanOne);
    }
    if !behind.is_empty() {
        return Err(BatchError::Trailing(behind.len()));
    }

    // If the batch is complete but shorter than a header, report its length as invalid.
    let header = match BatchHeader::parse(batch) {
        Err(BatchError::Missing) => {
            let length = i32::from_be_bytes(field(batch, 8));
            return Err(BatchError::Length(length));
        }
        parsed => parsed?,
    };
    if header.base_offset != 0 {
        return Err(BatchError::BaseOffset(header.base_offset));
    }
    let (stored, computed) = crcs(batch).expect("the header was just parsed");
    if stored != computed {
        return Err(BatchError::Crc { stored, computed });
    }
    check_header(&header)?;
    header.compression()?;
    Ok(header)
}

/// Returns the size of the batch at the start of `bytes`, or `None` if it is incomplete. Kafka
/// treats an incomplete batch as absent.
fn frame(bytes: &[u8]) -> Result<Option<usize>, BatchError> {
    if bytes.len() < LENGTH_OVERHEAD {
        return Ok(None);
    }
    let length = i32::from_be_bytes(field(bytes, 8));
    if length < LENGTH_MIN_ANY_VERSION {
        return Err(BatchError::Length(length));
    }
    let Some(magic) = bytes.get(MAGIC_AT) else {
        return Ok(None);
    };
    let magic = i8::from_be_bytes([*magic]);
    if !(0..=MAGIC).contains(&magic) {
        return Err(BatchError::UnknownMagic(magic));
    }
    let size = LENGTH_OVERHEAD + usize::try_from(length).expect("checked to be positive");
    Ok((size <= bytes.len()).then_some(size))
}

fn check_header(header: &BatchHeader) -> Result<(), BatchError> {
    let &BatchHeader {
        last_offset_delta,
        record_count,
        producer_id,
        base_sequence,
        ..
    } = header;
    if record_count <= 0 {
        return Err(BatchError::Count(record_count));
    }
    if last_offset_delta != record_count - 1 {
        return Err(BatchError::OffsetRange {
            last_offset_delta,
            record_count,
        });
    }
    if header.has_producer() && base_sequence < 0 {
        return Err(BatchError::Sequence {
            producer_id,
            base_sequence,
        });
    }
    if header.is_control() {
        return Err(BatchError::Control);
    }
    Ok(())
}

/// Returns the stored CRC and the computed CRC.
fn crcs(batch: &[u8]) -> Option<(u32, u32)> {
    if batch.len() < HEADER_BYTES {
        return None;
    }
    Some((
        u32::from_be_bytes(field(batch, CRC_AT)),
        crc32c(&[&batch[CRC_FROM..]]),
    ))
}

/// Returns the `N` bytes at position `at`. The caller must have checked the bounds.
fn field<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    *bytes[at..]
        .first_chunk()
        .expect("the caller checked the length")
}

#[cfg(test)]
mod tests;
