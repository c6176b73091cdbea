//! A position in a partition, as a user writes it: `start`, `end`, `47`, `+5`, `-5`,
//! `@1700000000000`, `-1h`, `2026-01-31 14:00`.

use std::collections::BTreeMap;
use std::ops::Range;
use std::str::FromStr;

use ottla_client::{Client, ClientError, OffsetSpec};
use ottla_config::lenient;
use ottla_protocol::messages::metadata::MetadataResponseTopic;

use crate::quantity::parse_duration;
use crate::times::parse_time;
use crate::units::now_ms;

/// Unix timestamps in seconds for the years 2001 to 2286. Read as milliseconds they would predate
/// any record, so the user must have meant seconds.
const PLAUSIBLE_UNIX_SECONDS: Range<i64> = 1_000_000_000..10_000_000_000;

/// A position in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Position {
    /// The log start offset.
    Start,
    /// The offset after the last record.
    End,
    /// An absolute offset.
    Offset(i64),
    /// A number of offsets after the log start offset.
    AfterStart(i64),
    /// A number of offsets before the end of the partition.
    BeforeEnd(i64),
    /// The first record at or after a timestamp in milliseconds since the epoch, or the end of the
    /// partition if there is no such record.
    Time(i64),
}

impl FromStr for Position {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let number = |digits: &str| match digits.parse::<i64>() {
            Ok(number) if number >= 0 && digits.starts_with(|c: char| c.is_ascii_digit()) => {
                Ok(number)
            }
            _ => Err(format!(
                "{text:?} is not one of start, end, OFFSET, +N, -N, @MILLISECONDS, a time ago like \
                 -1h, or a time like '2026-01-31 14:00'"
            )),
        };
        let text = lenient::normalize_dashes(text);
        // rpk writes `@` before every kind of time.
        if let Some(time) = written_time(text.strip_prefix('@').unwrap_or(&text)) {
            return time.map(Self::Time);
        }
        let text = text.to_lowercase();
        match &*text {
            "start" | "beginning" | "earliest" | "oldest" => Ok(Self::Start),
            "end" | "latest" | "newest" => Ok(Self::End),
            _ => match text.split_at_checked(1) {
                Some(("+", rest)) => Ok(Self::AfterStart(number(rest)?)),
                Some(("-", rest)) => Ok(Self::BeforeEnd(number(rest)?)),
                Some(("@", rest)) => match number(rest)? {
                    seconds if PLAUSIBLE_UNIX_SECONDS.contains(&seconds) => Err(format!(
                        "@{seconds} is in early 1970: expected milliseconds, like @{seconds}000"
                    )),
                    time => Ok(Self::Time(time)),
                },
                _ => Ok(Self::Offset(number(&text)?)),
            },
        }
    }
}

/// Parses a date, `now`, `-1h` or `1h ago`. Returns `None` if the text has none of these shapes.
fn written_time(text: &str) -> Option<Result<i64, String>> {
    let starts_with_digit = |text: &str| text.starts_with(|c: char| c.is_ascii_digit());
    let ago = text.strip_prefix('-').or_else(|| text.strip_suffix("ago"));
    match ago {
        Some(span) if starts_with_digit(span) && span.contains(char::is_alphabetic) => {
            Some(parse_duration(span).map(|ms| now_ms().saturating_sub(ms).max(0)))
        }
        _ if text.eq_ignore_ascii_case("now") => Some(Ok(now_ms())),
        _ if starts_with_digit(text) && text.contains(['-', ':', '/']) => {
            Some(parse_time(text).ok_or_else(|| {
                "expected a valid time since 1970, like '2026-01-31 14:00' (UTC) or \
                 '2026-01-31 14:00 +01:00'; names of time zones are not supported"
                    .to_owned()
            }))
        }
        _ if parse_duration(text).is_ok() => {
            Some(Err(format!("for the time {text} ago, use -{text}")))
        }
        _ => None,
    }
}

impl Position {
    /// Resolves this position to an offset in each of the given partitions.
    ///
    /// # Errors
    /// Fails if a leader does not respond or returns an error.
    pub async fn resolve(
        self,
        client: &mut Client,
        topic: &MetadataResponseTopic,
        partitions: &[i32],
    ) -> Result<BTreeMap<i32, i64>, ClientError> {
        if let Self::Offset(offset) = self {
            return Ok(partitions
                .iter()
                .map(|partition| (*partition, offset))
                .collect());
        }

        let start = client
            .list_offsets(topic, partitions, OffsetSpec::Start)
            .await?;
        let end = client
            .list_offsets(topic, partitions, OffsetSpec::End)
            .await?;
        let at_time = match self {
            Self::Time(time) => {
                client
                    .list_offsets(topic, partitions, OffsetSpec::Time(time))
                    .await?
            }
            _ => BTreeMap::new(),
        };

        let offset = |partition: &i32| {
            let (start, end) = (start[partition].offset, end[partition].offset);
            let offset = match self {
                Self::Start => start,
                Self::End => end,
                Self::Offset(offset) => offset,
                Self::AfterStart(records) => start.saturating_add(records).min(end),
                Self::BeforeEnd(records) => end.saturating_sub(records).max(start),
                Self::Time(_) => match at_time[partition].offset {
                    offset if offset < 0 => end,
                    offset => offset,
                },
            };
            (*partition, offset)
        };
        Ok(partitions.iter().map(offset).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_in_utc_unless_it_has_an_offset() {
        for text in [
            "2026-01-31 13:00",
            "2026-01-31 13:00 utc",
            "@2026-01-31T13:00:00.000000000Z",
            "2026-01-31T14:00:00+01:00",
            "2026-01-31 14:00 UTC+1",
            "2026-01-31 07:30 -0530",
        ] {
            assert_eq!(
                text.parse(),
                Ok(Position::Time(1_769_864_400_000)),
                "{text}"
            );
        }
        for bad in [
            "2026-02-30",
            "2026-01-31 24:00",
            "2026-01-31 14:00 CET",
            "2026-01-31 14:00 +25:00",
            "2026-01-31 14:00 +",
            "2026-01-31 14:00 +1ö1",
            "2026-01-31-14:00",
            "1969-12-31",
            "31/01/2026",
            "14:00",
        ] {
            assert!(
                bad.parse::<Position>().unwrap_err().contains("valid time"),
                "{bad}"
            );
        }
    }

    #[test]
    fn a_negative_number_with_a_unit_is_a_time_ago() {
        for text in ["-1h", "@-60m", "1 hour ago"] {
            let before = now_ms();
            let Ok(Position::Time(time)) = text.parse() else {
                panic!("{text}");
            };
            assert!((before..=now_ms()).contains(&(time + 3_600_000)), "{text}");
        }
        assert_eq!("-99999d".parse(), Ok(Position::Time(0)));
        assert!("1h".parse::<Position>().unwrap_err().ends_with("use -1h"));
        assert!("-1M".parse::<Position>().unwrap_err().contains("months"));
    }

    #[test]
    fn positions_are_parsed_from_keywords_offsets_and_timestamps() {
        assert_eq!("start".parse(), Ok(Position::Start));
        assert_eq!("end".parse(), Ok(Position::End));
        assert_eq!("47".parse(), Ok(Position::Offset(47)));
        assert_eq!("+2".parse(), Ok(Position::AfterStart(2)));
        assert_eq!("-3".parse(), Ok(Position::BeforeEnd(3)));
        assert_eq!(
            "@1700000000000".parse(),
            Ok(Position::Time(1_700_000_000_000))
        );
        assert_eq!(" Earliest\r".parse(), Ok(Position::Start));
        assert_eq!("\u{2212}3".parse(), Ok(Position::BeforeEnd(3)));
        assert!(
            "@1700000000"
                .parse::<Position>()
                .unwrap_err()
                .ends_with("like @1700000000000")
        );
        for bad in ["", "x", "--3", "+-3", "@", "1.5", "++1", "ö"] {
            assert!(bad.parse::<Position>().is_err(), "{bad}");
        }
    }
}
