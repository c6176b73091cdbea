//! Derives a manifest's column statistics from a Parquet footer. A wrong bound hides rows from
//! queries, so a doubtful one is left out.

use parquet::basic::LogicalType;
use parquet::file::metadata::RowGroupMetaData;
use parquet::file::statistics::Statistics as Parquet;
use parquet::schema::types::ColumnDescriptor;

use crate::columns::ENVELOPE_PREFIX;
use crate::iceberg::manifest::{Pair, Statistics, to_text};

/// Statistics beside the envelope's are kept for this many leaves, as Iceberg's own writer does.
const COLUMNS_MAX: usize = 100;
/// The length to which the bounds of strings are shortened.
pub(super) const BOUND_BYTES: usize = 32;

/// A bound, by its numeric order and then its serialized form.
type Bound = (i128, Vec<u8>);

pub(super) fn of(groups: &[RowGroupMetaData]) -> Statistics {
    let (mut values, mut nulls, mut lower, mut upper) = Default::default();
    let columns = groups
        .iter()
        .take(1)
        .flat_map(|it| it.schema_descr().columns());
    for (index, column) in columns.enumerate() {
        let is_wanted =
            index < COLUMNS_MAX || column.path().parts()[0].starts_with(ENVELOPE_PREFIX);
        let chunks = groups.iter().map(|it| {
            let statistics = it.column(index).statistics()?;
            Some((
                it.num_rows(),
                statistics.null_count_opt()?.cast_signed(),
                statistics,
            ))
        });
        let Some(chunks) = chunks
            .collect::<Option<Vec<_>>>()
            .filter(|_| is_wanted && column.max_rep_level() == 0)
        else {
            continue;
        };
        let key = column.get_basic_info().id();
        add(&mut values, key, Some(chunks.iter().map(|it| it.0).sum()));
        add(&mut nulls, key, Some(chunks.iter().map(|it| it.1).sum()));
        let with_values = chunks.iter().filter(|it| it.1 < it.0);
        let bounds = with_values
            .map(|it| bounds(column, it.2))
            .collect::<Option<Vec<_>>>();
        let bounds = bounds.unwrap_or_default();
        add(
            &mut lower,
            key,
            bounds
                .iter()
                .map(|it| &it[0])
                .min()
                .map(|it| to_text(&it.1)),
        );
        add(
            &mut upper,
            key,
            bounds
                .iter()
                .map(|it| &it[1])
                .max()
                .map(|it| to_text(&it.1)),
        );
    }
    Statistics {
        value_counts: Some(values),
        null_value_counts: Some(nulls),
        lower_bounds: Some(lower),
        upper_bounds: Some(upper),
    }
}

fn add<T>(pairs: &mut Vec<Pair<T>>, key: i32, value: Option<T>) {
    pairs.extend(value.map(|value| Pair { key, value }));
}

fn bounds(column: &ColumnDescriptor, statistics: &Parquet) -> Option<[Bound; 2]> {
    let is_decimal = matches!(column.logical_type_ref(), Some(LogicalType::Decimal(_)));
    let bound = |bytes: &[u8]| {
        let number = match statistics {
            Parquet::Boolean(_) => (*bytes.first()?).into(),
            Parquet::Int32(_) => i32::from_le_bytes(bytes.try_into().ok()?).into(),
            Parquet::Int64(_) => i64::from_le_bytes(bytes.try_into().ok()?).into(),
            Parquet::FixedLenByteArray(_) if is_decimal => {
                let sign = i128::from(bytes.first()?.cast_signed() >> 7);
                bytes
                    .iter()
                    .fold(sign, |sum, byte| sum << 8 | i128::from(*byte))
            }
            Parquet::ByteArray(_) if column.logical_type_ref() == Some(&LogicalType::String) => {
                // An upper bound stays whole if no shorter string follows it.
                str::from_utf8(bytes)
                    .ok()
                    .filter(|it| it.len() <= BOUND_BYTES)?;
                0
            }
            _ => return None,
        };
        let bytes = if is_decimal {
            shortest(number)
        } else {
            bytes.to_vec()
        };
        Some((number, bytes))
    };
    Some([
        bound(statistics.min_bytes_opt()?)?,
        bound(statistics.max_bytes_opt()?)?,
    ])
}

/// Returns an unscaled decimal in big-endian two's complement, in as few bytes as possible.
fn shortest(number: i128) -> Vec<u8> {
    let sign_bits = if number < 0 {
        number.leading_ones()
    } else {
        number.leading_zeros()
    };
    number.to_be_bytes()[(sign_bits as usize - 1) / 8..].to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_decimal_keeps_its_sign_in_the_fewest_bytes() {
        let expected: [&[u8]; 6] = [&[0], &[127], &[0, 128], &[255], &[128], &[255, 127]];
        assert_eq!([0, 127, 128, -1, -128, -129].map(shortest), expected);
    }
}
