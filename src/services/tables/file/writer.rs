//! Encodes row groups into a Parquet file in memory.

use std::sync::Arc;

use bytes::Bytes;
use ottla_schema::typed::Leaf;
use parquet::basic::{Compression, LogicalType, Repetition, TimeUnit, Type as Physical, ZstdLevel};
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::types::{SchemaDescriptor, Type, TypePtr};

use super::buffer::decimal_bytes;
use super::rows::Rows;
use super::statistics::{self, BOUND_BYTES};
use crate::columns::{Column, Columns, Kind};
use crate::error::Result;
use crate::iceberg::manifest::Statistics;

/// A column with more distinct values than this gains little from a dictionary, and hashing is slow.
const DICTIONARY_BYTES_MAX: usize = 128 << 10;
const CHUNK_METADATA_BYTES: usize = 512;

pub(crate) struct EncodedFile {
    pub(crate) bytes: Bytes,
    pub(crate) rows: i64,
    pub(crate) statistics: Statistics,
}

pub(crate) struct FileWriter(pub(super) SerializedFileWriter<Vec<u8>>);

impl FileWriter {
    pub(crate) fn new(columns: &Columns) -> Result<Self> {
        let fields = columns
            .fields
            .iter()
            .map(|it| parquet_type(it, Repetition::OPTIONAL));
        let schema = Type::group_type_builder("table").with_fields(fields.collect::<Result<_>>()?);
        Self::with_schema(Arc::new(schema.build()?))
    }

    pub(super) fn with_schema(schema: TypePtr) -> Result<Self> {
        let mut properties = WriterProperties::builder()
            .set_compression(Compression::ZSTD(ZstdLevel::try_new(1)?))
            .set_dictionary_page_size_limit(DICTIONARY_BYTES_MAX)
            .set_statistics_enabled(EnabledStatistics::Chunk)
            .set_statistics_truncate_length(Some(BOUND_BYTES));
        for column in SchemaDescriptor::new(Arc::clone(&schema)).columns() {
            // The bounds leave out NaN, which DuckDB takes for the largest number.
            if matches!(column.physical_type(), Physical::FLOAT | Physical::DOUBLE) {
                properties = properties
                    .set_column_statistics_enabled(column.path().clone(), EnabledStatistics::None);
            }
        }
        Ok(Self(SerializedFileWriter::new(
            Vec::new(),
            schema,
            Arc::new(properties.build()),
        )?))
    }

    /// Returns the memory that the file takes.
    pub(crate) fn bytes(&self) -> usize {
        let chunks = self.0.flushed_row_groups().len() * self.0.schema_descr().num_columns();
        self.0.bytes_written() + chunks * CHUNK_METADATA_BYTES
    }

    /// Writes and removes the rows.
    pub(crate) fn write(&mut self, rows: &mut Rows) -> Result<()> {
        if rows.count == 0 {
            return Ok(());
        }
        let mut group = self.0.next_row_group()?;
        for buffer in &mut rows.buffers {
            let mut column = group.next_column()?.expect("both have the same columns");
            buffer.write(rows.count, column.untyped())?;
            column.close()?;
        }
        group.close()?;
        (rows.count, rows.bytes) = (0, 0);
        Ok(())
    }

    /// Returns `None` if the file has no rows.
    pub(crate) fn finish(self) -> Result<Option<EncodedFile>> {
        let groups = self.0.flushed_row_groups();
        let (rows, statistics) = (
            groups.iter().map(|it| it.num_rows()).sum(),
            statistics::of(groups),
        );
        let bytes = self.0.into_inner()?.into();
        Ok((rows > 0).then_some(EncodedFile {
            bytes,
            rows,
            statistics,
        }))
    }
}

fn parquet_type(column: &Column, repetition: Repetition) -> Result<TypePtr> {
    let child = |(position, child)| match column.kind == Kind::Map && position == 0 {
        true => parquet_type(child, Repetition::REQUIRED),
        false => parquet_type(child, Repetition::OPTIONAL),
    };
    let children = column
        .children
        .iter()
        .enumerate()
        .map(child)
        .collect::<Result<Vec<_>>>()?;
    let repeated = |name, children| {
        let group = Type::group_type_builder(name).with_repetition(Repetition::REPEATED);
        group
            .with_fields(children)
            .build()
            .map(|it| vec![Arc::new(it)])
    };
    let (logical, fields) = match column.kind {
        Kind::Leaf(leaf) => return leaf_type(column, leaf, repetition),
        Kind::Struct => (None, children),
        Kind::List => (Some(LogicalType::List), repeated("list", children)?),
        Kind::Map => (Some(LogicalType::Map), repeated("key_value", children)?),
    };
    let group = Type::group_type_builder(&column.name)
        .with_id(Some(column.id))
        .with_repetition(repetition)
        .with_logical_type(logical);
    Ok(Arc::new(group.with_fields(fields).build()?))
}

fn leaf_type(column: &Column, leaf: Leaf, repetition: Repetition) -> Result<TypePtr> {
    let of = |physical, logical| {
        Type::primitive_type_builder(&column.name, physical).with_logical_type(logical)
    };
    let timestamp = |is_utc| {
        of(
            Physical::INT64,
            Some(LogicalType::timestamp(is_utc, TimeUnit::MICROS)),
        )
    };
    let builder = match leaf {
        Leaf::Boolean => of(Physical::BOOLEAN, None),
        Leaf::Int => of(Physical::INT32, None),
        Leaf::Long => of(Physical::INT64, None),
        Leaf::Float => of(Physical::FLOAT, None),
        Leaf::Double => of(Physical::DOUBLE, None),
        Leaf::Date => of(Physical::INT32, Some(LogicalType::Date)),
        Leaf::Timestamp => timestamp(true),
        Leaf::LocalTimestamp => timestamp(false),
        Leaf::String => of(Physical::BYTE_ARRAY, Some(LogicalType::String)),
        Leaf::Binary => of(Physical::BYTE_ARRAY, None),
        Leaf::Decimal(digits, scale) => {
            let (precision, scale) = (digits.cast_signed(), scale.cast_signed());
            let logical = Some(LogicalType::decimal(scale, precision));
            let builder = match decimal_bytes(digits) {
                4 => of(Physical::INT32, logical),
                8 => of(Physical::INT64, logical),
                size => of(Physical::FIXED_LEN_BYTE_ARRAY, logical)
                    .with_length(size.try_into().expect("at most 16")),
            };
            builder.with_precision(precision).with_scale(scale)
        }
    };
    Ok(Arc::new(
        builder
            .with_id(Some(column.id))
            .with_repetition(repetition)
            .build()?,
    ))
}
