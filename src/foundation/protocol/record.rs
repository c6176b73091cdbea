//! Parses the records in a version 2 batch, and builds batches from records.
//!
//! The broker parses records for timestamp lookups and to read the group coordinators' logs.
//! Produce only validates the record framing, and Fetch does not parse records at all. Parsing is
//! lazy. Counts and lengths are checked against the available bytes before they are used.

use bytes::{Buf, BufMut, Bytes};

use crate::batch::{
    Attributes, BatchError, BatchHeader, HEADER_BYTES, LENGTH_OVERHEAD, MAGIC, RecordError,
    stamp_crc,
};
use crate::compression::{Compression, CompressionError};

/// The most headers that are parsed in one record. An empty one takes 32 times its encoded size.
const HEADERS_MAX: usize = 1 << 20;

/// An error while reading the records of a batch.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The header is not a valid version 2 batch header.
    #[error(transparent)]
    Batch(#[from] BatchError),
    /// The records cannot be decompressed within the size limit.
    #[error(transparent)]
    Compression(#[from] CompressionError),
    /// A record is malformed.
    #[error(transparent)]
    Record(#[from] RecordError),
}

/// One record of a batch. The key, value and headers share memory with the (decompressed) batch, so
/// copy them if they are kept for long.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The record's offset.
    pub offset: i64,
    /// The timestamp in milliseconds. It is set by the producer, or by the broker if the batch uses
    /// `LogAppendTime`.
    pub timestamp: i64,
    /// The record key.
    pub key: Option<Bytes>,
    /// The record value, or `None` for a tombstone.
    pub value: Option<Bytes>,
    /// The record headers, in order.
    pub headers: Vec<Header>,
}

/// A record header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// The header name. It is UTF-8 by convention, but brokers do not validate it.
    pub key: Bytes,
    /// The header value.
    pub value: Option<Bytes>,
}

/// Returns an iterator over the records of a complete batch, decompressing at most `max_bytes`. The
/// CRC is not checked.
///
/// # Errors
/// Fails if the header is not a valid version 2 batch header, or the records cannot be decompressed
/// within the limit. Errors in individual records are yielded by the iterator, which ends after the
/// first error.
pub fn read_records(batch: &Bytes, max_bytes: usize) -> Result<Records, ReadError> {
    let header = BatchHeader::parse(batch)?;
    if header.magic != MAGIC {
        return Err(BatchError::UnknownMagic(header.magic).into());
    }
    if header.size_bytes() > batch.len() {
        return Err(BatchError::Missing.into());
    }
    let packed = batch.slice(HEADER_BYTES..header.size_bytes());
    let plain = header.compression()?.decompress(&packed, max_bytes)?;
    Ok(Records {
        header,
        plain,
        left: header.record_count.max(0),
    })
}

/// Parses one record of the batch with this header. `record` includes its length prefix.
///
/// # Errors
/// Fails if the record is malformed.
pub fn parse_record(mut record: Bytes, header: &BatchHeader) -> Result<Record, RecordError> {
    read_record(&mut record, header)
}

/// Iterator over the records of a batch; see [`read_records`].
#[derive(Debug)]
pub struct Records {
    header: BatchHeader,
    plain: Bytes,
    left: i32,
}

impl Records {
    /// Returns the batch header.
    #[must_use]
    pub const fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// Returns the decompressed size of the records that are left.
    #[must_use]
    pub fn remaining_bytes(&self) -> usize {
        self.plain.len()
    }
}

impl Iterator for Records {
    type Item = Result<Record, RecordError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.left == 0 {
            return None;
        }
        let record = read_record(&mut self.plain, &self.header);
        self.left = if record.is_ok() { self.left - 1 } else { 0 };
        Some(record)
    }
}

fn read_record(plain: &mut Bytes, header: &BatchHeader) -> Result<Record, RecordError> {
    let size = get_length(plain)?;
    if size > plain.len() {
        return Err(RecordError::CutShort);
    }
    let mut body = plain.split_to(size);
    if body.is_empty() {
        return Err(RecordError::CutShort);
    }
    body.advance(1); // attributes: none are defined
    let timestamp_delta = get_varlong(&mut body)?;
    let offset_delta = get_varint(&mut body)?;
    let key = get_bytes(&mut body)?;
    let value = get_bytes(&mut body)?;
    let count = get_length(&mut body)?;
    if count.min(body.len() / 2) > HEADERS_MAX {
        return Err(RecordError::Length(count.try_into().unwrap_or(i32::MAX)));
    }
    // Each header takes at least two bytes, so cap the capacity by the record size instead of
    // trusting the count.
    let mut headers = Vec::with_capacity(count.min(body.len() / 2));
    for _ in 0..count {
        let key = get_bytes(&mut body)?.ok_or(RecordError::Length(-1))?;
        headers.push(Header {
            key,
            value: get_bytes(&mut body)?,
        });
    }
    if !body.is_empty() {
        return Err(RecordError::Size(size));
    }
    let timestamp = if header.is_log_append_time() {
        header.max_timestamp
    } else {
        header.base_timestamp.saturating_add(timestamp_delta)
    };
    Ok(Record {
        offset: header.base_offset.saturating_add(i64::from(offset_delta)),
        timestamp,
        key,
        value,
        headers,
    })
}

/// The metadata of a record, without its key, value or headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Framing {
    /// The timestamp, relative to the batch's base timestamp.
    pub timestamp_delta: i64,
    /// The offset, relative to the batch's base offset.
    pub offset_delta: i32,
    /// Whether the record has a key.
    pub has_key: bool,
}

/// Splits off the first record. Returns the record without its length prefix, and the remaining
/// bytes.
///
/// # Errors
/// Returns [`RecordError::CutShort`] if the record is truncated, or another error if its length
/// prefix is invalid.
pub fn split(records: &[u8]) -> Result<(&[u8], &[u8]), RecordError> {
    let mut cursor = records;
    let size = get_length(&mut cursor)?;
    cursor.split_at_checked(size).ok_or(RecordError::CutShort)
}

/// Validates the framing of a record. `body` is the record without its length prefix.
///
/// # Errors
/// Fails if the record is malformed.
pub fn check_framing(mut body: impl Buf) -> Result<Framing, RecordError> {
    let size = body.remaining();
    let body = &mut body;
    skip(body, 1)?; // attributes: none are defined
    let timestamp_delta = get_varlong(body)?;
    let offset_delta = get_varint(body)?;
    let has_key = skip_bytes(body, Nullable::Yes)?;
    skip_bytes(body, Nullable::Yes)?;
    for _ in 0..get_length(body)? {
        // A huge header count is harmless, because each iteration either consumes bytes or fails.
        skip_bytes(body, Nullable::No)?;
        skip_bytes(body, Nullable::Yes)?;
    }
    let framing = Framing {
        timestamp_delta,
        offset_delta,
        has_key,
    };
    if body.has_remaining() {
        Err(RecordError::Size(size))
    } else {
        Ok(framing)
    }
}

/// The fields of a record that compaction needs.
#[derive(Clone, Copy, Debug)]
pub struct KeyedRecord<'a> {
    /// The whole encoded record, including its length prefix.
    pub bytes: &'a [u8],
    /// The timestamp, relative to the batch's base timestamp.
    pub timestamp_delta: i64,
    /// The offset, relative to the batch's base offset.
    pub offset_delta: i32,
    /// The record key.
    pub key: Option<&'a [u8]>,
    /// Whether the record value is null.
    pub is_tombstone: bool,
}

/// Parses the first record in `records` and advances the slice past it.
///
/// # Errors
/// Fails if the record is malformed. Record headers are not validated.
pub fn take_keyed<'a>(records: &mut &'a [u8]) -> Result<KeyedRecord<'a>, RecordError> {
    let (mut body, rest) = split(records)?;
    let bytes = &records[..records.len() - rest.len()];
    skip(&mut body, 1)?;
    let (timestamp_delta, offset_delta) = (get_varlong(&mut body)?, get_varint(&mut body)?);
    let key = take_slice(&mut body)?;
    let is_tombstone = !skip_bytes(&mut body, Nullable::Yes)?;
    *records = rest;
    Ok(KeyedRecord {
        bytes,
        timestamp_delta,
        offset_delta,
        key,
        is_tombstone,
    })
}

/// The key, value and headers of a record, borrowed from its batch.
#[derive(Clone, Copy, Debug)]
pub struct RecordContents<'a> {
    /// The record key.
    pub key: Option<&'a [u8]>,
    /// The record value, or `None` for a tombstone.
    pub value: Option<&'a [u8]>,
    /// The encoded headers, starting with their count.
    headers: &'a [u8],
}

impl<'a> RecordContents<'a> {
    /// Parses the first record in `records` and advances the slice past it.
    ///
    /// # Errors
    /// Fails if the record is malformed. Record headers are not validated.
    #[inline]
    pub fn take(records: &mut &'a [u8]) -> Result<Self, RecordError> {
        let (mut body, rest) = split(records)?;
        skip(&mut body, 1)?;
        get_varlong(&mut body)?;
        get_varint(&mut body)?;
        let (key, value) = (take_slice(&mut body)?, take_slice(&mut body)?);
        *records = rest;
        Ok(Self {
            key,
            value,
            headers: body,
        })
    }

    /// Returns the value of the last header with this name.
    #[must_use]
    #[inline]
    pub fn header(&self, name: &str) -> Option<&'a [u8]> {
        let (mut rest, mut found) = (self.headers, None);
        for _ in 0..get_length(&mut rest).ok()? {
            let (key, value) = (take_slice(&mut rest).ok()?, take_slice(&mut rest).ok()?);
            if key == Some(name.as_bytes()) {
                found = value;
            }
        }
        found
    }

    /// Iterates over the values of all headers with this name.
    pub fn headers_named(&self, name: &str) -> impl Iterator<Item = Option<&'a [u8]>> {
        let mut rest = self.headers;
        let count = get_length(&mut rest).unwrap_or(0);
        let all = (0..count)
            .map_while(move |_| take_slice(&mut rest).ok().zip(take_slice(&mut rest).ok()));
        all.filter(move |it| it.0 == Some(name.as_bytes()))
            .map(|it| it.1)
    }
}

/// Takes a nullable field with a length prefix from the front of `body`.
#[inline]
fn take_slice<'a>(body: &mut &'a [u8]) -> Result<Option<&'a [u8]>, RecordError> {
    match get_varint(body)? {
        -1 => Ok(None),
        length => {
            let length = usize::try_from(length).map_err(|_| RecordError::Length(length))?;
            Ok(Some(body.split_off(..length).ok_or(RecordError::CutShort)?))
        }
    }
}

/// Returns a copy of `records` with consecutive offset deltas starting at 0. This supports clients
/// that do not set offset deltas.
///
/// # Errors
/// Fails if a record is malformed.
pub fn renumbered(mut records: &[u8]) -> Result<Vec<u8>, RecordError> {
    let mut out = Vec::with_capacity(records.len() + records.len() / 8);
    for delta in 0.. {
        if records.is_empty() {
            break;
        }
        let (record, rest) = split(records)?;
        let mut body = record;
        skip(&mut body, 1)?;
        get_varlong(&mut body)?;
        let front = &record[..record.len() - body.len()];
        get_varint(&mut body)?;

        put_varint(
            &mut out,
            i64::try_from(front.len() + varint_bytes(delta) + body.len()).expect("a length fits"),
        );
        out.extend_from_slice(front);
        put_varint(&mut out, delta);
        out.extend_from_slice(body);
        records = rest;
    }
    Ok(out)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Nullable {
    Yes,
    No,
}

fn skip(body: &mut impl Buf, bytes: usize) -> Result<(), RecordError> {
    if body.remaining() < bytes {
        return Err(RecordError::CutShort);
    }
    body.advance(bytes);
    Ok(())
}

/// Skips a length-prefixed field. Returns `false` if the field is null, and `true` otherwise, even
/// if it is empty.
fn skip_bytes(body: &mut impl Buf, nullable: Nullable) -> Result<bool, RecordError> {
    match get_varint(body)? {
        -1 if nullable == Nullable::Yes => Ok(false),
        length => skip(
            body,
            usize::try_from(length).map_err(|_| RecordError::Length(length))?,
        )
        .map(|()| true),
    }
}

fn get_bytes(body: &mut Bytes) -> Result<Option<Bytes>, RecordError> {
    let length = match get_varint(body)? {
        -1 => return Ok(None),
        length => usize::try_from(length).map_err(|_| RecordError::Length(length))?,
    };
    if length > body.len() {
        Err(RecordError::CutShort)
    } else {
        Ok(Some(body.split_to(length)))
    }
}

/// Reads a length prefix.
///
/// # Errors
/// Fails if it is incomplete or negative.
pub fn get_length(body: &mut impl Buf) -> Result<usize, RecordError> {
    let length = get_varint(body)?;
    usize::try_from(length).map_err(|_| RecordError::Length(length))
}

fn get_varint(body: &mut impl Buf) -> Result<i32, RecordError> {
    let value = get_unsigned(body, u32::BITS)?;
    let value = u32::try_from(value).map_err(|_| RecordError::Number)?;
    Ok((value >> 1).cast_signed() ^ -(value & 1).cast_signed())
}

fn get_varlong(body: &mut impl Buf) -> Result<i64, RecordError> {
    let value = get_unsigned(body, u64::BITS)?;
    Ok((value >> 1).cast_signed() ^ -(value & 1).cast_signed())
}

/// Reads an unsigned varint: groups of seven bits, least significant first, with the top bit as the
/// continuation flag.
fn get_unsigned(body: &mut impl Buf, bits: u32) -> Result<u64, RecordError> {
    let mut value = 0;
    for shift in (0..bits).step_by(7) {
        if !body.has_remaining() {
            return Err(RecordError::CutShort);
        }
        let byte = body.get_u8();
        let group = u64::from(byte & 0x7f);
        if shift > 0 && group.leading_zeros() < shift {
            return Err(RecordError::Number);
        }
        value |= group << shift;
        if byte < 0x80 {
            return Ok(value);
        }
    }
    Err(RecordError::Number)
}

fn put_unsigned(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.put_u8(0x80 | u8::try_from(value & 0x7f).expect("seven bits"));
        value >>= 7;
    }
    out.put_u8(u8::try_from(value).expect("seven bits"));
}

const fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)).cast_unsigned()
}

const fn varint_bytes(value: i64) -> usize {
    let bits = 64 - (zigzag(value) | 1).leading_zeros();
    bits.div_ceil(7) as usize
}

fn put_varint(out: &mut Vec<u8>, value: i64) {
    put_unsigned(out, zigzag(value));
}

/// The producer fields of a batch header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Producer {
    /// The producer ID.
    pub id: i64,
    /// The producer epoch.
    pub epoch: i16,
    /// The sequence number of the batch's first record.
    pub base_sequence: i32,
}

/// A borrowed record to pass to [`BatchBuilder::push`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NewRecord<'a> {
    /// The timestamp, in milliseconds since the Unix epoch.
    pub timestamp: i64,
    /// The record key.
    pub key: Option<&'a [u8]>,
    /// The record value, or `None` for a tombstone.
    pub value: Option<&'a [u8]>,
    /// The record headers, as name and value pairs.
    pub headers: &'a [(&'a str, Option<&'a [u8]>)],
}

/// Builds a version 2 batch with base offset 0, as a client would send it.
#[derive(Debug)]
pub struct BatchBuilder {
    attributes: Attributes,
    producer: Option<Producer>,
    base_timestamp: i64,
    max_timestamp: i64,
    count: i32,
    /// Space reserved for the header, followed by the uncompressed records.
    bytes: Vec<u8>,
}

impl BatchBuilder {
    /// Creates a builder for a batch that is compressed with `compression`.
    #[must_use]
    pub fn new(compression: Compression) -> Self {
        Self::with_attributes(Attributes {
            compression,
            ..Attributes::default()
        })
    }

    /// Creates a builder for a batch with the given attributes.
    #[must_use]
    pub fn with_attributes(attributes: Attributes) -> Self {
        Self {
            attributes,
            producer: None,
            base_timestamp: 0,
            max_timestamp: i64::MIN,
            count: 0,
            bytes: vec![0; HEADER_BYTES],
        }
    }

    /// Sets the producer ID, epoch and base sequence of an idempotent producer.
    #[must_use]
    pub const fn producer(mut self, producer: Producer) -> Self {
        self.producer = Some(producer);
        self
    }

    /// Reserves memory for a batch with a total uncompressed size of `bytes`.
    pub fn reserve(&mut self, bytes: usize) {
        self.bytes.reserve(bytes.saturating_sub(self.bytes.len()));
    }

    /// Adds a record.
    ///
    /// # Panics
    /// Panics if a field of the record is larger than 2 GiB.
    pub fn push(&mut self, record: &NewRecord<'_>) {
        self.push_with(
            record,
            record
                .headers
                .iter()
                .map(|(name, value)| (name.as_bytes(), *value)),
        );
    }

    /// Adds a record that was read from another batch. Its header names need not be UTF-8, and its
    /// offset is ignored.
    ///
    /// # Panics
    /// Panics if a field of the record is larger than 2 GiB.
    pub fn push_record(&mut self, record: &Record) {
        let (key, value) = (record.key.as_deref(), record.value.as_deref());
        let headers = record
            .headers
            .iter()
            .map(|header| (&*header.key, header.value.as_deref()));
        self.push_with(
            &NewRecord {
                timestamp: record.timestamp,
                key,
                value,
                headers: &[],
            },
            headers,
        );
    }

    /// Adds a record, using `headers` instead of `record.headers`.
    fn push_with<'a>(
        &mut self,
        record: &NewRecord<'_>,
        headers: impl ExactSizeIterator<Item = (&'a [u8], Option<&'a [u8]>)> + Clone,
    ) {
        if self.count == 0 {
            self.base_timestamp = record.timestamp;
        }
        self.max_timestamp = self.max_timestamp.max(record.timestamp);
        let timestamp_delta = record.timestamp.wrapping_sub(self.base_timestamp);
        let size = 1
            + varint_bytes(timestamp_delta)
            + varint_bytes(i64::from(self.count))
            + field_bytes(record.key)
            + field_bytes(record.value)
            + varint_bytes(length(headers.len()))
            + headers
                .clone()
                .map(|(name, value)| field_bytes(Some(name)) + field_bytes(value))
                .sum::<usize>();

        put_varint(&mut self.bytes, length(size));
        self.bytes.put_u8(0);
        put_varint(&mut self.bytes, timestamp_delta);
        put_varint(&mut self.bytes, i64::from(self.count));
        put_field(&mut self.bytes, record.key);
        put_field(&mut self.bytes, record.value);
        put_varint(&mut self.bytes, length(headers.len()));
        for (name, value) in headers {
            put_field(&mut self.bytes, Some(name));
            put_field(&mut self.bytes, value);
        }
        self.count += 1;
    }

    /// Returns the number of records added so far.
    #[must_use]
    pub const fn count(&self) -> i32 {
        self.count
    }

    /// Returns the current uncompressed size of the batch.
    #[must_use]
    pub const fn size_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Compresses the records, computes the CRC, and returns the finished batch.
    ///
    /// # Panics
    /// Panics if the batch is empty, which the format does not allow, or larger than 2 GiB.
    #[must_use]
    pub fn build(self) -> Bytes {
        assert!(self.count > 0, "a batch has at least one record");
        let mut bytes = self.bytes;
        if self.attributes.compression != Compression::None {
            let packed = self.attributes.compression.compress(&bytes[HEADER_BYTES..]);
            bytes.truncate(HEADER_BYTES);
            bytes.extend_from_slice(&packed);
        }

        let producer = self.producer.unwrap_or(Producer {
            id: -1,
            epoch: -1,
            base_sequence: -1,
        });
        let header = BatchHeader {
            base_offset: 0,
            batch_length: i32::try_from(bytes.len() - LENGTH_OVERHEAD)
                .expect("a batch is smaller than 2 GiB"),
            leader_epoch: -1,
            magic: MAGIC,
            crc: 0,
            attributes: self.attributes.bits(),
            last_offset_delta: self.count - 1,
            base_timestamp: self.base_timestamp,
            max_timestamp: self.max_timestamp,
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            base_sequence: producer.base_sequence,
            record_count: self.count,
        };
        bytes[..HEADER_BYTES].copy_from_slice(&header.encode());
        stamp_crc(&mut bytes);
        Bytes::from(bytes)
    }
}

fn length(n: usize) -> i64 {
    i64::from(i32::try_from(n).expect("a record's fields are smaller than 2 GiB"))
}

fn field_bytes(field: Option<&[u8]>) -> usize {
    field.map_or(1, |bytes| varint_bytes(length(bytes.len())) + bytes.len())
}

fn put_field(out: &mut Vec<u8>, field: Option<&[u8]>) {
    put_varint(out, field.map_or(-1, |bytes| length(bytes.len())));
    out.extend_from_slice(field.unwrap_or_default());
}

#[cfg(test)]
mod tests;
