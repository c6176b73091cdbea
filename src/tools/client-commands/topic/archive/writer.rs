//! Writes an export: the header, the records with periodic checksums, and the end line.

use ottla_cli_common::connect::Failure;
use ottla_protocol::compression::Compression;
use ottla_protocol::record::Record;

use super::lines::{Checksum, ExportHeader, LINE_MAX_BYTES, Line, VERSION};
use super::output::Output;
use crate::record_json;
use crate::record_json::{DecodedParts, RecordOrigin};

/// The number of records between checksums. Periodic checksums let a reader locate corruption.
const RECORDS_PER_CHECKSUM: u64 = 1000;

pub(in crate::topic) struct Writer {
    output: Output,
    checksum: Checksum,
    line: Vec<u8>,
    codec: Compression,
    records: u64,
}

impl Writer {
    pub(in crate::topic) fn begin(
        output: Output,
        head: &ExportHeader,
        timestamp: i64,
    ) -> Result<Self, Failure> {
        let mut writer = Self {
            output,
            checksum: Checksum::new(),
            line: Vec::new(),
            codec: Compression::None,
            records: 0,
        };
        writer.write_metadata_line(&Line::Export {
            version: VERSION,
            timestamp,
        })?;
        head.topics
            .iter()
            .try_for_each(|topic| writer.write_metadata_line(&Line::Topic(topic.clone())))?;
        head.groups
            .iter()
            .try_for_each(|group| writer.write_metadata_line(&Line::Group(group.clone())))?;
        writer.write_metadata_line(&Line::Check {
            crc: writer.checksum.text(),
        })?;
        Ok(writer)
    }

    pub(in crate::topic) fn record(
        &mut self,
        place: RecordOrigin<'_>,
        codec: Compression,
        record: &Record,
    ) -> Result<(), Failure> {
        if std::mem::replace(&mut self.codec, codec) != codec {
            self.write_metadata_line(&Line::Codec {
                name: codec.name().to_owned(),
            })?;
        }
        record_json::print(&mut self.line, place, record, &DecodedParts::default())
            .expect("writing to a Vec cannot fail");
        if self.line.len() >= LINE_MAX_BYTES {
            let what = format!(
                "offset {} in partition {} of topic {}",
                record.offset, place.partition, place.topic
            );
            return Err(Failure::Data {
                what,
                problem: format!("the record exceeds {LINE_MAX_BYTES} bytes as JSON"),
            });
        }
        self.write_line()?;
        self.records += 1;
        match self.records.is_multiple_of(RECORDS_PER_CHECKSUM) {
            true => self.write_metadata_line(&Line::Check {
                crc: self.checksum.text(),
            }),
            false => Ok(()),
        }
    }

    /// Writes the end line, finishes the output, and returns the number of records written.
    pub(in crate::topic) fn finish(mut self) -> Result<u64, Failure> {
        self.write_metadata_line(&Line::End {
            records: self.records,
            crc: self.checksum.text(),
        })?;
        self.output.finish()?;
        Ok(self.records)
    }

    fn write_metadata_line(&mut self, line: &Line) -> Result<(), Failure> {
        serde_json::to_writer(&mut self.line, line).expect("writing to a Vec cannot fail");
        self.line.push(b'\n');
        self.write_line()
    }

    fn write_line(&mut self) -> Result<(), Failure> {
        self.checksum.add(&self.line[..self.line.len() - 1]);
        self.output.write(&self.line)?;
        self.line.clear();
        Ok(())
    }
}
