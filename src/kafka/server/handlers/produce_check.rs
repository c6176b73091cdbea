//! Validates produced batches and rewrites them if needed. These checks depend on the topic's
//! configs but not on the partition's state.

use std::ops::RangeInclusive;

use bytes::Bytes;
use ottla_base::ids::Timestamp;
use ottla_protocol::batch;
use ottla_protocol::batch::{BatchError, BatchHeader, HEADER_BYTES};
use ottla_protocol::compression::Compression;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::produce::{BatchIndexAndErrorMessage, PartitionProduceResponse};
use ottla_protocol::record::{Framing, renumbered};
use ottla_protocol::record_check::check_sized_records;
use ottla_protocol::value::Text;
use ottla_schema_budget::Shortage;
use ottla_state::topic_config::{TimestampType, TopicConfig};

use crate::error;
use crate::handlers::batch_sampler::BatchSampler;

/// The `log_append_time` of a batch that keeps the producer's timestamps.
const NO_APPEND_TIME: i64 = -1;
/// The sentinel timestamp of a record without a timestamp.
const NO_TIME: i64 = -1;
/// The first version that supports zstd (KIP-110).
const ZSTD_FROM: i16 = 7;
/// The limit on a batch's decompressed size, which bounds validation time. It is
/// `max.message.bytes` times `UNPACKED_FACTOR`, clamped between `UNPACKED_BYTES` and
/// `UNPACKED_BYTES_MAX`.
const UNPACKED_BYTES: usize = 64 << 20;
const UNPACKED_FACTOR: usize = 64;
const UNPACKED_BYTES_MAX: usize = 256 << 20;
/// The maximum number of record errors in one response. A small compressed batch can hold millions
/// of invalid records, and listing them all would take gigabytes.
const RECORD_ERRORS_MAX: usize = 1000;

/// A validated batch that is ready to be submitted.
#[derive(Debug)]
pub(super) struct ValidatedBatch {
    pub(super) batch: Bytes,
    pub(super) header: BatchHeader,
    /// The log append time if the topic uses `LogAppendTime`, or -1 otherwise.
    pub(super) append_time: i64,
    /// The number of bytes that were decompressed during validation.
    pub(super) unpacked_bytes: usize,
}

/// The error for a batch that failed validation.
#[derive(Debug)]
pub(super) struct BatchRejection {
    pub(super) code: ErrorCode,
    message: String,
    /// The index and error message of each invalid record, for `record_errors` (KIP-467).
    records: Vec<(i32, Text)>,
}

impl BatchRejection {
    pub(super) fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            records: Vec::new(),
        }
    }

    /// Creates an `INVALID_RECORD` error that lists the invalid records.
    pub(super) fn of_records(message: String, records: Vec<(i32, Text)>) -> Self {
        Self {
            records,
            ..Self::new(ErrorCode::INVALID_RECORD, message)
        }
    }

    /// Returns whether the producer will send the batch again.
    pub(super) fn is_retriable(&self) -> bool {
        self.code.is_retriable()
    }

    /// Converts the error into the partition's response.
    pub(super) fn response(self, index: i32) -> PartitionProduceResponse {
        let record_errors =
            self.records
                .into_iter()
                .map(|(batch_index, why)| BatchIndexAndErrorMessage {
                    batch_index,
                    batch_index_error_message: Some(why),
                });
        PartitionProduceResponse {
            record_errors: record_errors.collect(),
            error_message: Some(Text::from(self.message)),
            ..failed(index, self.code)
        }
    }
}

/// Returns the error response for a partition whose batch was not appended.
pub(super) fn failed(index: i32, error_code: ErrorCode) -> PartitionProduceResponse {
    PartitionProduceResponse {
        index,
        error_code,
        base_offset: -1,
        log_append_time_ms: NO_APPEND_TIME,
        log_start_offset: -1,
        ..Default::default()
    }
}

impl From<BatchError> for BatchRejection {
    fn from(error: BatchError) -> Self {
        Self::new(error::batch(&error), error.to_string())
    }
}

impl From<Shortage> for BatchRejection {
    fn from(shortage: Shortage) -> Self {
        let code = match shortage.is_retriable() {
            true => ErrorCode::REQUEST_TIMED_OUT,
            false => ErrorCode::INVALID_RECORD,
        };
        Self::new(
            code,
            format!("A record of the batch cannot be validated: {shortage}."),
        )
    }
}

/// Validates one partition's batch. `version` is the request's API version, `now` is its arrival
/// time, and `samples` is the connection's sampler.
pub(super) fn check(
    config: &TopicConfig,
    version: i16,
    bytes: Bytes,
    now: Timestamp,
    samples: &BatchSampler,
) -> Result<ValidatedBatch, BatchRejection> {
    let sent = batch::check_client_header(&bytes)?;
    check_size(config, bytes.len())?;
    let codec = sent.compression()?;
    if codec == Compression::Zstd && version < ZSTD_FROM {
        let message = format!(
            "Produce requests with version {version} are not allowed to use ZStandard compression"
        );
        return Err(BatchRejection::new(
            ErrorCode::UNSUPPORTED_COMPRESSION_TYPE,
            message,
        ));
    }

    let has_client_times = config.timestamp_type == TimestampType::CreateTime;
    if has_client_times && sent.is_log_append_time() {
        let message =
            "Invalid timestamp type: a producer must not set the timestamp type to LogAppendTime.";
        return Err(BatchRejection::new(ErrorCode::INVALID_TIMESTAMP, message));
    }

    let max_unpacked = unpacked_max(config);
    let mut looked = RecordChecks::new(config, &sent, now);
    if codec != Compression::None && !looked.is_needed(config, &sent) && !samples.take(codec) {
        return Ok(ValidatedBatch {
            header: sent,
            batch: bytes,
            append_time: NO_APPEND_TIME,
            unpacked_bytes: 0,
        });
    }
    let mut largest = 0;
    let looked_bytes = check_sized_records(&sent, &bytes, max_unpacked, |record, size| {
        largest = largest.max(size);
        looked.observe_record(record);
    });
    if !looked_bytes
        .as_ref()
        .is_ok_and(|_| looked.is_numbered && looked.newest == sent.max_timestamp)
    {
        samples.distrust();
    }
    let looked_bytes = looked_bytes?;
    let unpacked_bytes = if codec == Compression::None {
        0
    } else {
        check_decompressed_size(config, largest)?;
        looked_bytes
    };
    let bytes = if looked.is_numbered {
        bytes
    } else {
        renumber(&sent, codec, &bytes, max_unpacked)?
    };
    let newest = looked.newest()?;

    // Recompute the max timestamp. Some clients omit it (-1) or send a wrong value, but retention
    // and timestamp lookups rely on it.
    let header = match config.timestamp_type {
        TimestampType::CreateTime => BatchHeader {
            max_timestamp: newest,
            ..sent
        },
        TimestampType::LogAppendTime => sent.with_log_append_time(now.0),
    };
    let append_time = if has_client_times {
        NO_APPEND_TIME
    } else {
        now.0
    };
    let batch = match config.compression.filter(|wanted| *wanted != codec) {
        Some(wanted) => {
            let plain = codec
                .decompress(&bytes.slice(HEADER_BYTES..), max_unpacked)
                .map_err(BatchError::from)?;
            assemble(
                &header.with_compression(wanted),
                &wanted.compress_at(config.compression_level, &plain),
            )?
        }
        None if header == sent => bytes,
        None => assemble(&header, &bytes[HEADER_BYTES..])?,
    };

    // Check the size again, because rewriting may have made the batch larger.
    check_size(config, batch.len())?;
    Ok(ValidatedBatch {
        header: BatchHeader::parse(&batch)?,
        batch,
        append_time,
        unpacked_bytes,
    })
}

/// Returns the maximum decompressed size of a batch.
pub(super) fn unpacked_max(config: &TopicConfig) -> usize {
    let max_packed = usize::try_from(config.max_message_bytes).unwrap_or(usize::MAX);
    max_packed
        .saturating_mul(UNPACKED_FACTOR)
        .clamp(UNPACKED_BYTES, UNPACKED_BYTES_MAX)
        .max(max_packed)
}

fn check_size(config: &TopicConfig, size: usize) -> Result<(), BatchRejection> {
    let size = i64::try_from(size).expect("a length fits in an i64");
    if size > config.max_message_bytes {
        let max = config.max_message_bytes;
        let message = format!(
            "The record batch size is {size} bytes, which exceeds the maximum configured value of \
             {max}."
        );
        return Err(BatchRejection::new(ErrorCode::MESSAGE_TOO_LARGE, message));
    }
    if size > config.segment_bytes {
        let max = config.segment_bytes;
        let message =
            format!("A batch of {size} bytes does not fit into a segment of {max} bytes.");
        return Err(BatchRejection::new(
            ErrorCode::RECORD_LIST_TOO_LARGE,
            message,
        ));
    }
    Ok(())
}

fn check_decompressed_size(config: &TopicConfig, size: usize) -> Result<(), BatchRejection> {
    let Some(max) = config.max_decompressed_bytes.filter(|max| size > *max) else {
        return Ok(());
    };
    let message = format!(
        "Invalid record size {size} exceeds the configured maximum record size of {max} \
         (max.decompressed.message.bytes)."
    );
    Err(BatchRejection::new(ErrorCode::INVALID_RECORD, message))
}

fn assemble(header: &BatchHeader, records: &[u8]) -> Result<Bytes, BatchRejection> {
    let too_large = || {
        BatchRejection::new(
            ErrorCode::MESSAGE_TOO_LARGE,
            "The record batch grows too large.",
        )
    };
    batch::assemble(header, records).ok_or_else(too_large)
}

/// Rewrites a batch's offset deltas to count from 0. Some clients (KafkaEx, early Sarama) leave
/// this to the broker.
fn renumber(
    header: &BatchHeader,
    codec: Compression,
    bytes: &Bytes,
    max_unpacked: usize,
) -> Result<Bytes, BatchRejection> {
    let plain = codec
        .decompress(&bytes.slice(HEADER_BYTES..), max_unpacked)
        .map_err(BatchError::from)?;
    let records = renumbered(&plain).expect("the records were already validated");
    assemble(header, &codec.compress(&records))
}

/// The state accumulated while validating a batch's records.
struct RecordChecks {
    needs_keys: bool,
    /// The allowed range of record timestamps. It is unbounded if the topic uses `LogAppendTime`.
    allowed: RangeInclusive<i64>,
    base_timestamp: i64,
    index: i32,
    /// Whether the offset deltas are consecutive and start at 0.
    is_numbered: bool,
    newest: i64,
    without_key: Vec<i32>,
    out_of_range: Vec<(i32, i64)>,
}

impl RecordChecks {
    fn new(config: &TopicConfig, header: &BatchHeader, now: Timestamp) -> Self {
        let allowed = match config.timestamp_type {
            TimestampType::CreateTime => {
                let earliest = now.0.saturating_sub(config.timestamp_before_max_ms);
                earliest..=now.0.saturating_add(config.timestamp_after_max_ms)
            }
            TimestampType::LogAppendTime => i64::MIN..=i64::MAX,
        };
        Self {
            needs_keys: config.compact,
            allowed,
            base_timestamp: header.base_timestamp,
            index: 0,
            is_numbered: true,
            newest: NO_TIME,
            without_key: Vec::new(),
            out_of_range: Vec::new(),
        }
    }

    /// Returns whether the topic's configs or the header's max timestamp require validating every
    /// record.
    fn is_needed(&self, config: &TopicConfig, header: &BatchHeader) -> bool {
        let asks_of_each = self.needs_keys
            || config.max_decompressed_bytes.is_some()
            || config.timestamp_type == TimestampType::LogAppendTime
            || config.timestamp_before_max_ms != i64::MAX
            || config
                .compression
                .is_some_and(|wanted| header.compression() != Ok(wanted));
        asks_of_each
            || header.max_timestamp == NO_TIME
            || !self.allowed.contains(&header.max_timestamp)
    }

    fn observe_record(&mut self, record: Framing) {
        let time = self.base_timestamp.saturating_add(record.timestamp_delta);
        self.newest = self.newest.max(time);
        self.is_numbered &= record.offset_delta == self.index;
        if self.needs_keys && !record.has_key {
            if self.without_key.len() < RECORD_ERRORS_MAX {
                self.without_key.push(self.index);
            }
        } else if time != NO_TIME
            && !self.allowed.contains(&time)
            && self.out_of_range.len() < RECORD_ERRORS_MAX
        {
            self.out_of_range.push((self.index, time));
        }
        self.index += 1;
    }

    /// Returns the maximum record timestamp, or an error if any record is invalid.
    fn newest(self) -> Result<i64, BatchRejection> {
        if !self.out_of_range.is_empty() {
            let (earliest, latest) = self.allowed.into_inner();
            let why = |(index, time): (i32, i64)| {
                let why = format!(
                    "Timestamp {time} of message with offset {index} is out of range. The \
                     timestamp should be within [{earliest}, {latest}]"
                );
                (index, Text::from(why))
            };
            let records = self.out_of_range.into_iter().map(why).collect();
            let message = "One or more records have been rejected due to invalid timestamp";
            return Err(BatchRejection {
                records,
                ..BatchRejection::new(ErrorCode::INVALID_TIMESTAMP, message)
            });
        }
        if !self.without_key.is_empty() {
            let message = "Compacted topic cannot accept message without key in topic partition.";
            let text = Text::from(message);
            let records = self
                .without_key
                .into_iter()
                .map(|index| (index, text.clone()))
                .collect();
            return Err(BatchRejection {
                records,
                ..BatchRejection::new(ErrorCode::INVALID_RECORD, message)
            });
        }
        Ok(self.newest)
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::record::{BatchBuilder, NewRecord, read_records};
    use ottla_protocol::record_check::check_client_batch;
    use ottla_state::topic_config::{BrokerValues, Values};

    use super::*;

    const NOW: Timestamp = Timestamp(1_700_000_000_000);

    /// Validates a batch as if it were the first one on its connection.
    fn check(
        config: &TopicConfig,
        version: i16,
        bytes: Bytes,
        now: Timestamp,
    ) -> Result<ValidatedBatch, BatchRejection> {
        super::check(config, version, bytes, now, &BatchSampler::default())
    }

    fn config(set: &[(&str, &str)]) -> TopicConfig {
        let topic: Values = set
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        let none = Values::new();
        TopicConfig::resolve(
            &topic,
            BrokerValues {
                dynamic: &none,
                dynamic_default: &none,
                from_file: &none,
            },
        )
    }

    fn batch(codec: Compression, timestamp: i64, key: Option<&[u8]>) -> Bytes {
        let mut builder = BatchBuilder::new(codec);
        builder.push(&NewRecord {
            timestamp,
            key,
            value: Some(b"value"),
            headers: &[],
        });
        builder.build()
    }

    fn code(config: &TopicConfig, version: i16, bytes: Bytes) -> ErrorCode {
        check(config, version, bytes, NOW)
            .err()
            .map_or(ErrorCode::NONE, |refused| refused.code)
    }

    #[test]
    fn batch_size_timestamp_codec_and_keys_are_validated() {
        let plain = config(&[]);
        assert_eq!(
            code(&plain, 9, batch(Compression::None, NOW.0, None)),
            ErrorCode::NONE
        );
        assert_eq!(
            code(&plain, 9, batch(Compression::None, NOW.0 + 3_600_001, None)),
            ErrorCode::INVALID_TIMESTAMP
        );
        assert_eq!(
            code(&plain, 6, batch(Compression::Zstd, NOW.0, None)),
            ErrorCode::UNSUPPORTED_COMPRESSION_TYPE
        );
        let small = config(&[("max.message.bytes", "70")]);
        assert_eq!(
            code(&small, 9, batch(Compression::None, NOW.0, None)),
            ErrorCode::MESSAGE_TOO_LARGE
        );
        let compacted = config(&[("cleanup.policy", "compact")]);
        assert_eq!(
            code(&compacted, 9, batch(Compression::Gzip, NOW.0, None)),
            ErrorCode::INVALID_RECORD
        );
        assert_eq!(
            code(&compacted, 9, batch(Compression::Gzip, NOW.0, Some(b"k"))),
            ErrorCode::NONE
        );
    }

    #[test]
    fn the_number_of_record_errors_in_a_response_is_capped() {
        let compacted = config(&[("cleanup.policy", "compact")]);
        let mut builder = BatchBuilder::new(Compression::Gzip);
        for _ in 0..RECORD_ERRORS_MAX + 10 {
            builder.push(&NewRecord {
                timestamp: NOW.0,
                key: None,
                value: None,
                headers: &[],
            });
        }
        let refused = check(&compacted, 9, builder.build(), NOW).expect_err("no record has a key");
        assert_eq!(refused.response(0).record_errors.len(), RECORD_ERRORS_MAX);
    }

    /// Builds a batch with the given record timestamps and with `max` as the header's max
    /// timestamp.
    fn timed(codec: Compression, times: &[i64], max: i64) -> Bytes {
        let mut builder = BatchBuilder::new(codec);
        for timestamp in times {
            builder.push(&NewRecord {
                timestamp: *timestamp,
                key: Some(b"k"),
                ..Default::default()
            });
        }
        let batch = builder.build();
        let header = BatchHeader {
            max_timestamp: max,
            ..BatchHeader::parse(&batch).unwrap()
        };
        batch::assemble(&header, &batch[HEADER_BYTES..]).unwrap()
    }

    #[test]
    fn the_max_timestamp_is_recomputed_from_the_records() {
        let config = config(&[]);
        for codec in Compression::ALL {
            let cases = [
                (vec![NOW.0 - 5, NOW.0, NOW.0 - 9], NOW.0),
                (vec![7], 7),
                (vec![-1, -1], -1),
                (vec![-5], -1),
            ];
            for (times, newest) in cases {
                for said in [-1, 0, newest, NOW.0 + 7_000_000] {
                    let checked =
                        check(&config, 9, timed(codec, &times, said), NOW).expect("accepted");
                    assert_eq!(
                        checked.header.max_timestamp, newest,
                        "{codec}, {times:?}, {said}"
                    );
                    assert_eq!(check_client_batch(&checked.batch).unwrap(), checked.header);
                    let read = read_records(&checked.batch, 1000)
                        .unwrap()
                        .map(|record| record.unwrap().timestamp);
                    assert_eq!(read.collect::<Vec<_>>(), times);
                }
            }
        }
    }

    #[test]
    fn each_record_with_an_out_of_range_timestamp_is_reported() {
        let config = config(&[("message.timestamp.before.max.ms", "1000")]);
        let times = [NOW.0, NOW.0 - 1001, -1, NOW.0 - 1000, NOW.0 + 3_600_001];
        for codec in Compression::ALL {
            let refused = check(&config, 9, timed(codec, &times, NOW.0), NOW)
                .expect_err("two timestamps are out of range");
            let response = refused.response(0);
            assert_eq!(response.error_code, ErrorCode::INVALID_TIMESTAMP, "{codec}");
            assert_eq!(
                response
                    .record_errors
                    .iter()
                    .map(|record| record.batch_index)
                    .collect::<Vec<_>>(),
                [1, 4]
            );
        }
    }

    #[test]
    fn a_batch_with_a_wrong_record_count_or_malformed_records_is_rejected() {
        let plain = config(&[]);
        for codec in Compression::ALL {
            let good = timed(codec, &[NOW.0; 3], NOW.0);
            let header = BatchHeader::parse(&good).unwrap();
            let counted = |count| BatchHeader {
                record_count: count,
                last_offset_delta: count - 1,
                ..header
            };
            for header in [counted(2), counted(4), counted(i32::MAX)] {
                let lying = batch::assemble(&header, &good[HEADER_BYTES..]).unwrap();
                assert_eq!(
                    code(&plain, 9, lying),
                    ErrorCode::INVALID_RECORD,
                    "{codec}, {}",
                    header.record_count
                );
            }
            for records in [&[0xa5; 99][..], &good[HEADER_BYTES..good.len() - 3], &[]] {
                let cut = batch::assemble(&header, records).unwrap();
                assert_eq!(
                    code(&plain, 9, cut),
                    ErrorCode::INVALID_RECORD,
                    "{codec}, {} bytes",
                    records.len()
                );
            }
        }
    }

    #[test]
    fn unsampled_batches_are_decompressed_only_when_their_records_are_needed() {
        let samples = BatchSampler::default();
        while samples.take(Compression::Zstd) {}
        let good = timed(Compression::Zstd, &[NOW.0; 3], NOW.0);
        let lying = timed(Compression::Zstd, &[NOW.0 - 9; 3], NOW.0);
        let unpacked = |config: &TopicConfig, batch: &Bytes| {
            super::check(config, 9, batch.clone(), NOW, &samples)
                .expect("accepted")
                .unpacked_bytes
                > 0
        };
        assert!(
            !unpacked(&config(&[]), &lying),
            "a batch outside the sample is not decompressed"
        );
        assert!(
            unpacked(&config(&[]), &timed(Compression::Zstd, &[NOW.0; 3], -1)),
            "the max timestamp is missing"
        );
        for set in [
            ("message.timestamp.type", "LogAppendTime"),
            ("message.timestamp.before.max.ms", "86400000"),
            ("compression.type", "lz4"),
        ] {
            assert!(unpacked(&config(&[set]), &good), "{set:?}");
        }
    }

    #[test]
    fn all_batches_are_validated_after_a_client_sends_a_wrong_max_timestamp() {
        let samples = BatchSampler::default();
        let lying = timed(Compression::Zstd, &[NOW.0 - 9; 3], NOW.0);
        for _ in 0..100 {
            let checked =
                super::check(&config(&[]), 9, lying.clone(), NOW, &samples).expect("accepted");
            assert_eq!(checked.header.max_timestamp, NOW.0 - 9);
        }
    }

    #[test]
    fn records_with_all_zero_offset_deltas_are_renumbered() {
        for codec in Compression::ALL {
            let mut builder = BatchBuilder::new(Compression::None);
            for value in [&b"a"[..], &[b'b'; 200_000], b""] {
                builder.push(&NewRecord {
                    timestamp: NOW.0,
                    key: None,
                    value: Some(value),
                    headers: &[("h", None)],
                });
            }
            let counted = builder.build();
            // Zero each offset delta. It is the single byte after the record length (1 to 3 bytes),
            // the attributes and the timestamp delta.
            let mut records = counted[HEADER_BYTES..].to_vec();
            let mut at = 0;
            for _ in 0..3 {
                let front = records[at..].iter().position(|byte| *byte < 0x80).unwrap() + 1;
                let length = records[at..at + front]
                    .iter()
                    .rev()
                    .fold(0, |sum, byte| sum << 7 | usize::from(byte & 0x7f));
                records[at + front + 2] = 0;
                at += front + length / 2;
            }
            let header = BatchHeader::parse(&counted)
                .unwrap()
                .with_compression(codec);
            let sent = batch::assemble(&header, &codec.compress(&records)).unwrap();
            assert!(check_client_batch(&sent).is_err());
            let checked = check(&config(&[]), 9, sent, NOW).expect("accepted");
            assert_eq!(check_client_batch(&checked.batch), Ok(checked.header));
            let plain = |batch: &Bytes| {
                read_records(batch, 1 << 20)
                    .unwrap()
                    .map(Result::unwrap)
                    .collect::<Vec<_>>()
            };
            assert_eq!(plain(&checked.batch), plain(&counted), "{codec}");
        }
    }

    #[test]
    fn max_message_bytes_is_checked_again_after_recompression() {
        let mut builder = BatchBuilder::new(Compression::Zstd);
        builder.push(&NewRecord {
            timestamp: NOW.0,
            key: None,
            value: Some(&[7; 5000]),
            headers: &[],
        });
        let sent = builder.build();
        let kept = config(&[("max.message.bytes", "1000")]);
        assert_eq!(code(&kept, 9, sent.clone()), ErrorCode::NONE);
        let unpacked = config(&[
            ("max.message.bytes", "1000"),
            ("compression.type", "uncompressed"),
        ]);
        assert_eq!(code(&unpacked, 9, sent), ErrorCode::MESSAGE_TOO_LARGE);
    }

    #[test]
    fn log_append_time_is_set_and_the_crc_is_recomputed() {
        let config = config(&[("message.timestamp.type", "LogAppendTime")]);
        let checked = check(&config, 9, batch(Compression::Lz4, 5, None), NOW)
            .unwrap_or_else(|_| panic!("accepted"));
        assert!(batch::crc_matches(&checked.batch));
        assert_eq!(
            (checked.append_time, checked.header.max_timestamp),
            (NOW.0, NOW.0)
        );
        assert!(checked.header.is_log_append_time());
    }

    #[test]
    fn a_batch_is_recompressed_with_the_topics_compression_type() {
        for (name, codec) in [
            ("uncompressed", Compression::None),
            ("gzip", Compression::Gzip),
            ("zstd", Compression::Zstd),
        ] {
            let config = config(&[("compression.type", name)]);
            let sent = batch(Compression::Snappy, NOW.0, Some(b"k"));
            let checked = check(&config, 9, sent, NOW).unwrap_or_else(|_| panic!("accepted"));
            assert_eq!(checked.header.compression().unwrap(), codec);
            assert!(check_client_batch(&checked.batch).is_ok(), "{name}");
            let record = read_records(&checked.batch, 1 << 20)
                .unwrap()
                .next()
                .unwrap()
                .unwrap();
            assert_eq!(record.value.as_deref(), Some(&b"value"[..]));
        }
    }
}
