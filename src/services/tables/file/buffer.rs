//! The values and levels of one leaf column, until its row group is written.

use bytes::Bytes;
use ottla_schema::PayloadError;
use ottla_schema::typed::{Leaf, Scalar};
use parquet::column::writer::ColumnWriter;
use parquet::data_type::ByteArray;

use crate::error::Result;

/// The memory of a pair of levels.
pub(super) const LEVEL_BYTES: usize = 4;

/// Returns the size of a decimal in a Parquet file, as Iceberg specifies it.
pub(super) fn decimal_bytes(precision: u32) -> usize {
    match precision {
        ..=9 => 4,
        10..=18 => 8,
        _ => (10_u128.pow(precision).ilog2() as usize + 2).div_ceil(8),
    }
}

pub(super) struct Buffer {
    leaf: Leaf,
    /// The definition level of a value that is not null.
    value_level: i16,
    levels: Vec<i16>,
    /// `None` unless the column is in a list or a map.
    repetitions: Option<Vec<i16>>,
    /// The rows that have begun.
    rows: usize,
    /// For each value, its bits, or its end in `data`.
    numbers: Vec<u64>,
    data: Vec<u8>,
}

impl Buffer {
    pub(super) fn new(leaf: Leaf, value_level: i16, is_repeated: bool) -> Self {
        Self {
            leaf,
            value_level,
            levels: Vec::new(),
            repetitions: is_repeated.then(Vec::new),
            rows: 0,
            numbers: Vec::new(),
            data: Vec::new(),
        }
    }

    #[inline]
    pub(super) fn push_levels(&mut self, level: i16, repetition: i16) {
        self.levels.push(level);
        self.rows += usize::from(repetition == 0);
        if let Some(repetitions) = &mut self.repetitions {
            repetitions.push(repetition);
        }
    }

    /// Adds a value, and returns the memory that it takes until it is written.
    #[inline]
    #[expect(
        clippy::cast_possible_truncation,
        reason = "each conversion is checked"
    )]
    pub(super) fn push(
        &mut self,
        value: Scalar<'_>,
        repetition: i16,
    ) -> Result<usize, PayloadError> {
        let before = self.data.len();
        let bits = match (self.leaf, value) {
            (Leaf::Boolean, Scalar::Boolean(it)) => it.into(),
            (Leaf::Int | Leaf::Date, Scalar::Integer(it)) if i32::try_from(it).is_ok() => {
                it.cast_unsigned()
            }
            (Leaf::Long | Leaf::Timestamp | Leaf::LocalTimestamp, Scalar::Integer(it)) => {
                it.cast_unsigned()
            }
            (Leaf::Float, Scalar::Float(it)) => it.to_bits().into(),
            (Leaf::Float, Scalar::Integer(it)) if it as f32 as i128 == it.into() => {
                (it as f32).to_bits().into()
            }
            (Leaf::Double, Scalar::Double(it)) => it.to_bits(),
            (Leaf::Double, Scalar::Float(it)) => f64::from(it).to_bits(),
            (Leaf::Double, Scalar::Integer(it)) if it as f64 as i128 == it.into() => {
                (it as f64).to_bits()
            }
            (Leaf::Decimal(digits, _), Scalar::Decimal(it))
                if it.unsigned_abs() < 10_u128.pow(digits) =>
            {
                match decimal_bytes(digits) {
                    ..=8 => (it as i64).cast_unsigned(),
                    size => self.append(&it.to_be_bytes()[16 - size..]),
                }
            }
            (Leaf::String | Leaf::Binary, Scalar::Bytes(it)) => self.append(it),
            _ => {
                return Err(PayloadError::new(
                    "the value does not fit the type of its column",
                ));
            }
        };
        self.numbers.push(bits);
        self.push_levels(self.value_level, repetition);
        Ok(match value {
            Scalar::Bytes(_) | Scalar::Decimal(_) => {
                self.data.len() - before + size_of::<ByteArray>()
            }
            _ => LEVEL_BYTES + size_of::<u64>(),
        })
    }

    fn append(&mut self, bytes: &[u8]) -> u64 {
        self.data.extend_from_slice(bytes);
        self.data.len() as u64
    }

    /// Removes what a row that has failed has added.
    pub(super) fn truncate(&mut self, rows: usize) {
        while self.rows > rows {
            if self.levels.pop() == Some(self.value_level) {
                self.numbers.pop();
            }
            let repetition = self.repetitions.as_mut().and_then(Vec::pop);
            self.rows -= usize::from(repetition.unwrap_or(0) == 0);
        }
        let end = self.numbers.last().map_or(0, |it| *it);
        self.data.truncate(end.try_into().unwrap_or(usize::MAX));
    }

    /// Writes and frees the values, of which there must be some for each of `rows`.
    #[expect(
        clippy::cast_possible_truncation,
        reason = "the bits came from these types"
    )]
    pub(super) fn write(&mut self, rows: usize, to: &mut ColumnWriter<'_>) -> Result<()> {
        let empty = Self::new(self.leaf, self.value_level, self.repetitions.is_some());
        let Self {
            levels,
            repetitions,
            rows: own_rows,
            numbers,
            data,
            ..
        } = std::mem::replace(self, empty);
        assert_eq!(own_rows, rows, "every column has every row");
        let (data, mut start) = (Bytes::from(data), 0);
        let mut slice = |end: u64| {
            ByteArray::from(data.slice(std::mem::replace(&mut start, end as usize)..end as usize))
        };
        macro_rules! write_as {
            ($writer:expr, $convert:expr) => {
                $writer.write_batch(
                    &Vec::from_iter(numbers.into_iter().map($convert)),
                    Some(&levels),
                    repetitions.as_deref(),
                )
            };
        }
        match to {
            ColumnWriter::BoolColumnWriter(to) => write_as!(to, |it| it != 0),
            ColumnWriter::Int32ColumnWriter(to) => write_as!(to, |it| it as i32),
            ColumnWriter::Int64ColumnWriter(to) => write_as!(to, u64::cast_signed),
            ColumnWriter::FloatColumnWriter(to) => write_as!(to, |it| f32::from_bits(it as u32)),
            ColumnWriter::DoubleColumnWriter(to) => write_as!(to, f64::from_bits),
            ColumnWriter::ByteArrayColumnWriter(to) => write_as!(to, slice),
            ColumnWriter::FixedLenByteArrayColumnWriter(to) => write_as!(to, |it| slice(it).into()),
            ColumnWriter::Int96ColumnWriter(_) => unreachable!("no column has that type"),
        }?;
        Ok(())
    }
}
