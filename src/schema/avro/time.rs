//! Converts RFC 3339 text to the integers of Avro's date and time types.

use super::logical::Logical;

const SECONDS_PER_DAY: i64 = 86_400;

/// Returns an example of the text that a logical type accepts, if it accepts any.
pub(super) const fn example(logical: Logical) -> Option<&'static str> {
    match logical {
        Logical::Date => Some("2024-01-31"),
        Logical::Time(_) => Some("13:45:00"),
        Logical::Timestamp(_) => Some("2024-01-31T13:45:00Z"),
        Logical::LocalTimestamp(_) => Some("2024-01-31T13:45:00"),
        Logical::Decimal { .. } | Logical::Other => None,
    }
}

/// Converts `text`. Digits of a second that the type cannot hold are dropped.
pub(super) fn parse(text: &str, logical: Logical) -> Option<i64> {
    let mut scanner = Scanner(text);
    let value = match logical {
        Logical::Date => scanner.date()?.into(),
        Logical::Time(digits) => scanner.time(digits)?,
        Logical::Timestamp(digits) | Logical::LocalTimestamp(digits) => {
            let mut seconds = scanner.date()? * SECONDS_PER_DAY;
            scanner.skip(&['T', 't', ' '])?;
            let time = scanner.time(digits)?;
            if matches!(logical, Logical::Timestamp(_)) {
                seconds -= scanner.offset()?;
            }
            i128::from(seconds) * 10_i128.pow(digits) + time
        }
        Logical::Decimal { .. } | Logical::Other => return None,
    };
    i64::try_from(value).ok().filter(|_| scanner.0.is_empty())
}

struct Scanner<'a>(&'a str);

impl Scanner<'_> {
    fn skip(&mut self, any_of: &[char]) -> Option<()> {
        self.0 = self.0.strip_prefix(any_of)?;
        Some(())
    }

    fn number(&mut self, width: usize, max: i64) -> Option<i64> {
        let (digits, rest) = self.0.split_at_checked(width)?;
        self.0 = rest;
        let is_unsigned = !digits.starts_with(['+', '-']);
        digits.parse().ok().filter(|it| is_unsigned && *it <= max)
    }

    /// Returns the days since 1970-01-01.
    fn date(&mut self) -> Option<i64> {
        const DAYS_BEFORE_1970: i64 = 719_528;
        let year = self.number(4, 9999)?;
        self.skip(&['-'])?;
        let month = usize::try_from(self.number(2, 12)? - 1).ok()?;
        self.skip(&['-'])?;

        let is_leap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
        let february = 28 + i64::from(is_leap);
        let lengths = [31, february, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
        let day = self.number(2, lengths[month]).filter(|it| *it > 0)?;
        let earlier_leap_years = (year + 3) / 4 - (year + 99) / 100 + (year + 399) / 400;
        let day_of_year = lengths[..month].iter().sum::<i64>() + day - 1;
        Some(year * 365 + earlier_leap_years + day_of_year - DAYS_BEFORE_1970)
    }

    /// Reads `HH:MM` as seconds.
    fn hours_and_minutes(&mut self) -> Option<i64> {
        let hours = self.number(2, 23)?;
        self.skip(&[':'])?;
        Some(hours * 3600 + self.number(2, 59)? * 60)
    }

    /// Returns the time of day in units of 10 to the power of `-digits` seconds.
    fn time(&mut self, digits: u32) -> Option<i128> {
        let start_of_minute = self.hours_and_minutes()?;
        self.skip(&[':'])?;
        let seconds = start_of_minute + self.number(2, 59)?;

        let mut fraction = "";
        if self.skip(&['.']).is_some() {
            let length = self.0.bytes().take_while(u8::is_ascii_digit).count();
            (fraction, self.0) = self.0.split_at_checked(length).filter(|_| length > 0)?;
        }
        let padded = fraction.bytes().chain(std::iter::repeat(b'0'));
        let append = |value: i128, digit: u8| value * 10 + i128::from(digit - b'0');
        Some(padded.take(digits as usize).fold(seconds.into(), append))
    }

    /// Returns the seconds by which the local time is ahead of UTC.
    fn offset(&mut self) -> Option<i64> {
        if self.skip(&['Z', 'z']).is_some() {
            return Some(0);
        }
        let sign = if self.0.starts_with('-') { -1 } else { 1 };
        self.skip(&['+', '-'])?;
        Some(sign * self.hours_and_minutes()?)
    }
}
