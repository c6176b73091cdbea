//! Recognizes logical types. An unknown or invalid one is ignored, as the specification requires.

use crate::json::Json;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Logical {
    Decimal {
        precision: u32,
        scale: u32,
    },
    Date,
    /// A time of day, with the number of digits after the seconds.
    Time(u32),
    /// An instant, with the number of digits after the seconds.
    Timestamp(u32),
    /// A date and time without a time zone, with the number of digits after the seconds.
    LocalTimestamp(u32),
    /// A valid logical type whose values are treated as those of the underlying type.
    Other,
}

impl Logical {
    /// Returns the logical type that `schema` declares. `size` is that of a fixed type.
    pub fn of(schema: &Json, underlying: &str, size: Option<usize>) -> Option<Self> {
        Some(match (schema.get("logicalType")?.as_str()?, underlying) {
            ("decimal", "bytes" | "fixed") => Self::decimal(schema, size)?,
            ("date", "int") => Self::Date,
            ("time-millis", "int") => Self::Time(3),
            ("time-micros", "long") => Self::Time(6),
            ("timestamp-millis", "long") => Self::Timestamp(3),
            ("timestamp-micros", "long") => Self::Timestamp(6),
            ("timestamp-nanos", "long") => Self::Timestamp(9),
            ("local-timestamp-millis", "long") => Self::LocalTimestamp(3),
            ("local-timestamp-micros", "long") => Self::LocalTimestamp(6),
            ("local-timestamp-nanos", "long") => Self::LocalTimestamp(9),
            ("uuid", "string") | ("big-decimal", "bytes") => Self::Other,
            ("uuid", "fixed") if size == Some(16) => Self::Other,
            ("duration", "fixed") if size == Some(12) => Self::Other,
            _ => return None,
        })
    }

    fn decimal(schema: &Json, size: Option<usize>) -> Option<Self> {
        let unsigned = |value: &Json| match value {
            Json::Number(text) => u32::try_from(text.parse::<i32>().ok()?).ok(),
            _ => None,
        };
        let precision = unsigned(schema.get("precision")?)?;
        let scale = schema.get("scale").map_or(Some(0), unsigned)?;
        let capacity = |size: usize| std::f64::consts::LOG10_2 * (8.0 * size as f64 - 1.0);
        let fits = size.is_none_or(|size| f64::from(precision) <= capacity(size));
        (precision > 0 && scale <= precision && fits).then_some(Self::Decimal { precision, scale })
    }
}
