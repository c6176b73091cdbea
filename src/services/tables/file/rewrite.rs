//! Copies the rows of files with one schema into one file, column by column.

use bytes::Bytes;
use parquet::column::reader::{ColumnReaderImpl, get_typed_column_reader};
use parquet::column::writer::{ColumnWriter, ColumnWriterImpl};
use parquet::data_type::{DataType, Int64Type};
use parquet::file::reader::{FileReader, RowGroupReader, SerializedFileReader};

use super::writer::{EncodedFile, FileWriter};
use crate::columns::TIMESTAMP;
use crate::error::{Error, Result};

/// The number of rows that are decoded at once. They may be large.
const STEP_ROWS: usize = 256;

/// A row group, and which of its rows are kept if not all.
struct Input<'a>(Box<dyn RowGroupReader + 'a>, Option<Vec<bool>>);

/// Leaves out the rows whose timestamp is before `kept_from`, in microseconds. Returns `None` if no
/// row is left.
pub(crate) fn rewrite(
    files: Vec<Bytes>,
    kept_from: Option<i64>,
    group_bytes: usize,
) -> Result<Option<EncodedFile>> {
    let readers = files
        .into_iter()
        .map(SerializedFileReader::new)
        .collect::<Result<Vec<_>, _>>()?;
    let mut schemas = readers.iter().map(|it| {
        it.metadata()
            .file_metadata()
            .schema_descr()
            .root_schema_ptr()
    });
    let schema = schemas
        .next()
        .filter(|first| schemas.all(|it| it == *first));
    let mut writer =
        FileWriter::with_schema(schema.ok_or_else(|| Error::failed("the files' schemas differ"))?)?;

    let (mut inputs, mut bytes) = (Vec::new(), 0);
    for (reader, index) in readers
        .iter()
        .flat_map(|it| (0..it.num_row_groups()).map(move |index| (it, index)))
    {
        let group = reader.get_row_group(index)?;
        let kept = kept_from.map(|from| {
            let times = read_group::<Int64Type>(&*group, TIMESTAMP)?;
            Ok::<_, Error>(Vec::from_iter(
                times.into_iter().map(|it| it.is_none_or(|it| it >= from)),
            ))
        });
        let kept = kept.transpose()?;
        if kept.as_ref().is_none_or(|it| it.contains(&true)) {
            bytes += usize::try_from(group.metadata().total_byte_size()).unwrap_or(0);
            inputs.push(Input(group, kept));
        }
        if bytes >= group_bytes {
            write_group(&mut writer, &std::mem::take(&mut inputs))?;
            bytes = 0;
        }
    }
    if !inputs.is_empty() {
        write_group(&mut writer, &inputs)?;
    }
    writer.finish()
}

fn write_group(writer: &mut FileWriter, inputs: &[Input<'_>]) -> Result<()> {
    let (mut group, mut index) = (writer.0.next_row_group()?, 0);
    while let Some(mut column) = group.next_column()? {
        for input in inputs {
            match column.untyped() {
                ColumnWriter::BoolColumnWriter(to) => copy(input, index, to),
                ColumnWriter::Int32ColumnWriter(to) => copy(input, index, to),
                ColumnWriter::Int64ColumnWriter(to) => copy(input, index, to),
                ColumnWriter::FloatColumnWriter(to) => copy(input, index, to),
                ColumnWriter::DoubleColumnWriter(to) => copy(input, index, to),
                ColumnWriter::ByteArrayColumnWriter(to) => copy(input, index, to),
                ColumnWriter::FixedLenByteArrayColumnWriter(to) => copy(input, index, to),
                ColumnWriter::Int96ColumnWriter(_) => {
                    Err(Error::failed("Ottla did not write the file"))
                }
            }?;
        }
        column.close()?;
        index += 1;
    }
    group.close()?;
    Ok(())
}

fn copy<T: DataType>(
    Input(group, kept): &Input<'_>,
    index: usize,
    to: &mut ColumnWriterImpl<'_, T>,
) -> Result<()> {
    let mut from: ColumnReaderImpl<T> = get_typed_column_reader(group.get_column_reader(index)?);
    let is_repeated = to.get_descriptor().max_rep_level() > 0;
    let runs = kept
        .as_deref()
        .unwrap_or_default()
        .chunk_by(|a, b| a == b)
        .map(|it| (it[0], it.len()));
    let whole = kept.is_none().then_some((true, usize::MAX));
    let (mut levels, mut repetitions, mut values) = (Vec::new(), Vec::new(), Vec::new());
    for (is_kept, mut rows) in whole.into_iter().chain(runs) {
        while rows > 0 {
            let (read, ..) = from.read_records(
                rows.min(STEP_ROWS),
                Some(&mut levels),
                Some(&mut repetitions),
                &mut values,
            )?;
            if is_kept && read > 0 {
                to.write_batch(&values, Some(&levels), is_repeated.then_some(&repetitions))?;
            }
            rows = if read == 0 { 0 } else { rows - read };
            levels.clear();
            repetitions.clear();
            values.clear();
        }
    }
    Ok(())
}

/// Returns a top-level column's value in each row.
fn read_group<T: DataType>(group: &dyn RowGroupReader, name: &str) -> Result<Vec<Option<T::T>>> {
    let columns = group.metadata().columns();
    let index = columns
        .iter()
        .position(|it| it.column_path().parts() == [name]);
    let index = index.ok_or_else(|| Error::failed(format!("the file has no column {name}")))?;
    let mut reader: ColumnReaderImpl<T> = get_typed_column_reader(group.get_column_reader(index)?);
    let (mut levels, mut values) = (Vec::new(), Vec::new());
    while reader
        .read_records(STEP_ROWS, Some(&mut levels), None, &mut values)?
        .0
        > 0
    {}
    let mut values = values.into_iter();
    Ok(levels
        .iter()
        .map(|it| (*it > 0).then(|| values.next()).flatten())
        .collect())
}

/// Like [`read_group`], for a whole file.
#[cfg(feature = "test-kit")]
pub(crate) fn read_column<T: DataType>(file: &Bytes, name: &str) -> Result<Vec<Option<T::T>>> {
    let (reader, mut all) = (SerializedFileReader::new(file.clone())?, Vec::new());
    for index in 0..reader.num_row_groups() {
        all.extend(read_group::<T>(&*reader.get_row_group(index)?, name)?);
    }
    Ok(all)
}
