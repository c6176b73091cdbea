//! Reads an export and detects truncation or modification. A record is verified only by the next
//! checksum, so callers must read the whole file before acting on any record.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;

use ottla_cli_common::connect::Failure;
use ottla_notation::value;
use ottla_protocol::compression::Compression;
use ottla_protocol::record::Record;
use ottla_record_input::decoded::{DecodingReader, strip_line_ending};
use ottla_record_input::json;
use serde::Deserialize;

use super::lines::{Checksum, ExportHeader, LINE_MAX_BYTES, Line, MARK, VERSION};
use crate::record_json;
use crate::record_json::ParsedRecord;

const FIRST_LINE_MAX_BYTES: usize = 4 << 10;
const NO_EXPORT: &str = "not a file written by `ottla topic export`; use `ottla produce --json` \
                         for the output of `ottla consume --format json`";

/// An exported record with its source topic, partition and compression codec.
pub(in crate::topic) struct Entry {
    /// The topic's index in [`ExportHeader::topics`].
    pub(in crate::topic) topic: usize,
    pub(in crate::topic) partition: i32,
    pub(in crate::topic) codec: Compression,
    pub(in crate::topic) record: Record,
}

pub(in crate::topic) struct Reader {
    pub(in crate::topic) head: ExportHeader,
    name: String,
    text: DecodingReader<Box<dyn Read>>,
    /// The most recently read line.
    line: Vec<u8>,
    /// The line number of `line`.
    number: u64,
    checksum: Checksum,
    /// The number of the last line that a checksum has verified.
    confirmed: u64,
    codec: Compression,
    records: u64,
    /// The topic index of the most recent record.
    topic: usize,
    /// The last offset seen in each partition of the current topic.
    offsets: BTreeMap<i32, i64>,
}

impl Reader {
    /// Opens an export, and reads and validates its header.
    pub(super) fn open(name: &str, input: Box<dyn Read>) -> Result<Self, Failure> {
        let mut reader = Self {
            head: ExportHeader::default(),
            name: name.to_owned(),
            text: DecodingReader::new(input, "the file is corrupt"),
            line: Vec::new(),
            number: 1,
            checksum: Checksum::new(),
            confirmed: 0,
            codec: Compression::None,
            records: 0,
            topic: 0,
            offsets: BTreeMap::new(),
        };
        let read = reader.read_version().and_then(|()| reader.read_head());
        read.map_err(|problem| Failure::Data {
            what: name.to_owned(),
            problem,
        })?;
        Ok(reader)
    }

    /// Returns the next record, or `None` after the end line has verified the whole file. Do not
    /// call it again after `None`. Topics appear in header order.
    pub(in crate::topic) fn next(&mut self) -> Result<Option<Entry>, Failure> {
        self.read_entry().map_err(|problem| Failure::Data {
            what: self.name.clone(),
            problem,
        })
    }

    fn read_version(&mut self) -> Result<(), String> {
        /// The fields of the first line that all format versions share.
        #[derive(Deserialize)]
        struct First {
            ottla: String,
            version: u32,
        }

        if self.text.peek()?.is_none() {
            return Err("the file is empty".to_owned());
        }
        self.text
            .read_line(&mut self.line, FIRST_LINE_MAX_BYTES)
            .map_err(|_| NO_EXPORT)?;
        let first = serde_json::from_slice::<First>(&self.line)
            .ok()
            .filter(|first| first.ottla == "export");
        match first.map(|first| first.version) {
            Some(VERSION) => Ok(()),
            Some(other) => Err(format!(
                "the file has format version {other}, but this ottla supports version {VERSION}: \
                 upgrade ottla"
            )),
            None if self.line.starts_with(MARK) => {
                Err(self.corruption_message("invalid first line"))
            }
            None => Err(NO_EXPORT.to_owned()),
        }
    }

    fn read_head(&mut self) -> Result<(), String> {
        loop {
            match self.read_line()? {
                Some(Line::Topic(topic)) => self.head.topics.push(topic),
                Some(Line::Group(group)) => self.head.groups.push(group),
                Some(Line::Check { crc }) => break self.verify_checksum(&crc)?,
                _ => return Err(self.corruption_message("expected a topic, a group or a checksum")),
            }
        }

        let mut partitions = BTreeMap::new();
        for topic in &self.head.topics {
            let is_named = value::topic(&topic.name).is_ok_and(|name| name == topic.name);
            let is_new = partitions.insert(&topic.name, topic.partitions).is_none();
            if !is_named || !is_new || topic.partitions < 1 || topic.replication_factor < 1 {
                return Err(format!(
                    "the header has an invalid or duplicate topic `{}`",
                    value::shown(&topic.name)
                ));
            }
        }

        let mut seen = BTreeSet::new();
        for group in &self.head.groups {
            let all = 0..partitions.get(&group.topic).copied().unwrap_or(0);
            let fits = group
                .offsets
                .iter()
                .all(|it| all.contains(&it.partition) && it.offset >= 0);
            if !fits || !seen.insert((&group.name, &group.topic)) {
                return Err(format!(
                    "the offsets of group {} do not match the exported topics",
                    value::shown(&group.name)
                ));
            }
        }
        Ok(())
    }

    fn read_entry(&mut self) -> Result<Option<Entry>, String> {
        loop {
            match self.read_line()? {
                None => {
                    let given = record_json::parse(strip_line_ending(&self.line));
                    let entry =
                        given.and_then(|given| self.validate_entry(given).map_err(str::to_owned));
                    return entry
                        .map(Some)
                        .map_err(|problem| self.corruption_message(&problem));
                }
                Some(Line::Codec { name }) => {
                    self.codec = Compression::from_name(&name)
                        .ok_or_else(|| self.corruption_message("unknown codec"))?;
                }
                Some(Line::Check { crc }) => self.verify_checksum(&crc)?,
                Some(Line::End { records, crc }) => {
                    self.verify_checksum(&crc)?;
                    if records != self.records {
                        return Err(self.corruption_message(&format!(
                            "there are {} records, not {records}",
                            self.records
                        )));
                    }
                    return self.read_rest().map(|()| None);
                }
                Some(_) => return Err(self.corruption_message("expected a record")),
            }
        }
    }

    /// Reads the next line and parses it as a metadata line. Returns `None` if it is a record.
    fn read_line(&mut self) -> Result<Option<Line>, String> {
        // Add the previous line to the checksum only now, because a checksum does not cover its own
        // line.
        self.checksum.add(strip_line_ending(&self.line));
        self.line.clear();
        if !self.text.read_line(&mut self.line, LINE_MAX_BYTES)? {
            return Err(format!(
                "the file is truncated: it ends after line {}, without an end line",
                self.number
            ));
        }
        self.number += 1;
        if !self.line.starts_with(MARK) {
            return Ok(None);
        }
        serde_json::from_slice(&self.line)
            .map(Some)
            .map_err(|error| self.corruption_message(&json::problem(&error)))
    }

    fn read_rest(&mut self) -> Result<(), String> {
        while let Some(byte) = self.text.peek()? {
            if !byte.is_ascii_whitespace() {
                return Err(format!(
                    "line {}: unexpected data after the export's last line",
                    self.text.line()
                ));
            }
            self.text.consume(1);
        }
        Ok(())
    }

    fn verify_checksum(&mut self, crc: &str) -> Result<(), String> {
        if crc != self.checksum.text() {
            let (from, to) = (self.confirmed + 1, self.number);
            return Err(format!(
                "the file is corrupt or was edited in lines {from} to {to}: the checksum does not \
                 match"
            ));
        }
        self.confirmed = self.number - 1;
        Ok(())
    }

    fn validate_entry(&mut self, given: ParsedRecord) -> Result<Entry, &'static str> {
        let ParsedRecord {
            topic: Some(name),
            partition: Some(partition),
            offset: Some(offset),
            ..
        } = &given
        else {
            return Err("the record has no topic, partition or offset");
        };
        let (partition, offset) = (*partition, *offset);
        let ahead = self
            .head
            .topics
            .iter()
            .skip(self.topic)
            .position(|topic| topic.name == *name);
        let ahead = ahead.ok_or("the record's topic is unknown or out of order")?;
        if ahead > 0 {
            self.topic += ahead;
            self.offsets.clear();
        }
        if partition >= self.head.topics[self.topic].partitions {
            return Err("the topic has no such partition");
        }
        if self
            .offsets
            .insert(partition, offset)
            .is_some_and(|before| before >= offset)
        {
            return Err("the offsets are out of order");
        }

        self.records += 1;
        let timestamp = given.timestamp.ok_or("the record has no timestamp")?;
        let record = Record {
            offset,
            timestamp,
            key: given.key,
            value: given.value,
            headers: given.headers,
        };
        Ok(Entry {
            topic: self.topic,
            partition,
            codec: self.codec,
            record,
        })
    }

    fn corruption_message(&self, problem: &str) -> String {
        match strip_line_ending(&self.line).len() == self.line.len() {
            true => format!("the file is truncated: it ends inside line {}", self.number),
            false => format!(
                "the file is corrupt or was edited in line {}: {problem}",
                self.number
            ),
        }
    }
}
