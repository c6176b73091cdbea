//! Computes the log start offset that retention requires, from a log's segments and the topic's
//! configs.
//!
//! As in Kafka, retention deletes whole segments, oldest first, and never past the high watermark.
//! Time-based retention deletes a segment when its newest record has expired. Size-based retention
//! deletes a segment if the remaining segments are still at least as large as the limit.

use std::fmt;

use ottla_base::ids::Offset;

use crate::partition_log::SegmentInfo;

/// A new log start offset required by retention.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NewLogStart {
    /// The new log start offset.
    pub log_start: Offset,
    /// The retention rules that caused the change.
    pub by: RetentionRules,
}

/// The retention rules that caused records to be deleted. Displayed as the names of the
/// corresponding topic configs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RetentionRules {
    /// The log exceeds `retention.bytes`.
    pub size: bool,
    /// The records are older than `retention.ms`.
    pub time: bool,
}

impl fmt::Display for RetentionRules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match (self.size, self.time) {
            (true, true) => "retention.bytes, retention.ms",
            (true, false) => "retention.bytes",
            (false, true) => "retention.ms",
            (false, false) => "none",
        })
    }
}

/// Returns the log start offset that retention requires, if it is higher than the current one.
///
/// `bytes` is the topic's size limit, if any. `is_old` returns whether all records of a segment
/// have expired, and is called only when needed. The result may be in the active segment if that
/// segment has expired or the limit is 0. In that case, call [`crate::Log::roll`] so that the
/// segment can be deleted.
///
/// # Errors
/// Returns any error from `is_old`.
pub fn new_log_start<E>(
    segments: &[SegmentInfo],
    log_start: Offset,
    high_watermark: Offset,
    bytes: Option<u64>,
    mut is_old: impl FnMut(&SegmentInfo) -> Result<bool, E>,
) -> Result<Option<NewLogStart>, E> {
    // Advance to the high watermark even if a write is in flight. Otherwise a busy log would never
    // be emptied.
    if bytes == Some(0) {
        let by = RetentionRules {
            size: true,
            time: false,
        };
        return Ok((high_watermark > log_start).then_some(NewLogStart {
            log_start: high_watermark,
            by,
        }));
    }
    // Ignore segments below the log start offset, which clients already see as deleted.
    let counted = segments
        .iter()
        .filter(|segment| segment.next_offset > log_start);
    let mut size: u64 = counted.clone().map(|segment| segment.size_bytes).sum();
    let (mut start, mut by) = (log_start, RetentionRules::default());
    for segment in counted {
        if segment.next_offset > high_watermark {
            break;
        }
        let rest = size - segment.size_bytes;
        let too_large = bytes.is_some_and(|bytes| rest >= bytes);
        if !too_large && !is_old(segment)? {
            break;
        }
        by = RetentionRules {
            size: by.size || too_large,
            time: by.time || !too_large,
        };
        size = rest;
        start = segment.next_offset;
    }
    Ok((start > log_start).then_some(NewLogStart {
        log_start: start,
        by,
    }))
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use ottla_base::ids::RaftIndex;

    use super::*;

    fn segments() -> Vec<SegmentInfo> {
        let segment = |number: u64, sealed| {
            let at = i64::try_from(number).expect("small");
            SegmentInfo {
                first_index: RaftIndex(number * 10),
                next_index: RaftIndex(number * 10 + 10),
                base_offset: Offset(at * 100),
                next_offset: Offset(at * 100 + 100),
                size_bytes: 1000,
                sealed,
            }
        };
        vec![
            segment(0, true),
            segment(1, true),
            segment(2, true),
            segment(3, false),
        ]
    }

    fn start(old: usize, bytes: Option<u64>, log_start: i64, high_watermark: i64) -> Option<i64> {
        due(old, bytes, log_start, high_watermark).map(|due| due.log_start.0)
    }

    fn due(
        old: usize,
        bytes: Option<u64>,
        log_start: i64,
        high_watermark: i64,
    ) -> Option<NewLogStart> {
        let segments = segments();
        let is_old = |segment: &SegmentInfo| {
            let number = segments
                .iter()
                .position(|it| it == segment)
                .expect("one of them");
            Ok::<_, Infallible>(number < old)
        };
        let Ok(due) = new_log_start(
            &segments,
            Offset(log_start),
            Offset(high_watermark),
            bytes,
            is_old,
        );
        due
    }

    #[test]
    fn a_new_log_start_offset_names_the_retention_configs_that_caused_it() {
        let by = |old, bytes| due(old, bytes, 0, 400).expect("some go").by.to_string();
        assert_eq!(by(2, None), "retention.ms");
        assert_eq!(by(0, Some(1000)), "retention.bytes");
        assert_eq!(by(4, Some(3000)), "retention.bytes, retention.ms");
    }

    #[test]
    fn time_retention_deletes_expired_segments_below_the_high_watermark() {
        assert_eq!(start(0, None, 0, 400), None);
        assert_eq!(start(1, None, 0, 400), Some(100));
        assert_eq!(
            start(4, None, 0, 400),
            Some(400),
            "the active segment expires too"
        );
        assert_eq!(
            start(4, None, 0, 399),
            Some(300),
            "uncommitted records are not deleted"
        );
        assert_eq!(start(1, None, 150, 400), None);
        assert_eq!(start(2, None, 100, 400), Some(200));
    }

    #[test]
    fn size_retention_deletes_segments_while_at_least_retention_bytes_remain() {
        assert_eq!(start(0, Some(4000), 0, 400), None);
        assert_eq!(start(0, Some(3001), 0, 400), None);
        assert_eq!(start(0, Some(3000), 0, 400), Some(100));
        assert_eq!(
            start(0, Some(0), 0, 400),
            Some(400),
            "a limit of 0 also deletes the active segment"
        );
        assert_eq!(
            start(0, Some(0), 0, 390),
            Some(390),
            "a limit of 0 applies while a write is in flight"
        );
        assert_eq!(start(0, Some(1), 0, 400), Some(300));
        assert_eq!(
            start(0, Some(1000), 250, 400),
            Some(300),
            "segments below the log start offset are not counted"
        );
    }
}
