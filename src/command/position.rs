//! A position in a partition, as a user writes it: `start`, `end`, `47`, `+5`, `-5`,
//! `@1700000000000`.

use std::collections::BTreeMap;
use std::ops::Range;
use std::str::FromStr;

use ottla_client::{Client, ClientError, OffsetSpec};
use ottla_config::lenient;
use ottla_protocol::messages::metadata::MetadataResponseTopic;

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
                "{text:?} is not one of start, end, OFFSET, +N, -N, @MILLISECONDS"
            )),
        };
        let text = lenient::normalize_dashes(text).to_lowercase();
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
