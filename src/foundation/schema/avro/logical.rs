//! Recognizes logical types. An unknown or invalid one is ignored, as the specification requires.

use crate::json::Json;
use crate::text::TimeType;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Logical {
    Decimal {
        precision: u32,
        scale: u32,
    },
    BigDecimal,
    Time(TimeType),
    /// A uuid in a string.
    Uuid,
    /// A valid logical type whose values are treated as those of the underlying type.
    Other,
}

impl Logical {
    /// Returns the logical type that `schema` declares. `size` is that of a fixed type.
    pub fn of(schema: &Json, underlying: &str, size: Option<usize>) -> Option<Self> {
        Some(match (schema.get("logicalType")?.as_str()?, underlying) {
            ("decimal", "bytes" | "fixed") => Self::decimal(schema, size)?,
            ("date", "int") => Self::Time(TimeType::Date),
            ("time-millis", "int") => Self::Time(TimeType::TimeOfDay(3)),
            ("time-micros", "long") => Self::Time(TimeType::TimeOfDay(6)),
            ("timestamp-millis", "long") => Self::Time(TimeType::Timestamp(3)),
            ("timestamp-micros", "long") => Self::Time(TimeType::Timestamp(6)),
            ("timestamp-nanos", "long") => Self::Time(TimeType::Timestamp(9)),
            ("local-timestamp-millis", "long") => Self::Time(TimeType::LocalTimestamp(3)),
            ("local-timestamp-micros", "long") => Self::Time(TimeType::LocalTimestamp(6)),
            ("local-timestamp-nanos", "long") => Self::Time(TimeType::LocalTimestamp(9)),
            ("uuid", "string") => Self::Uuid,
            ("big-decimal", "bytes") => Self::BigDecimal,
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
