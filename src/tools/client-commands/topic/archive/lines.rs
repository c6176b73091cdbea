//! The metadata lines of an export file, and the running checksum over all its lines.

use std::collections::BTreeMap;

use crc_fast::{CrcAlgorithm, Digest};
use serde::{Deserialize, Serialize};

/// The export format version. Increment it for any change that an older reader would reject or
/// misread.
pub(super) const VERSION: u32 = 1;
/// The prefix of every metadata (non-record) line.
pub(super) const MARK: &[u8] = br#"{"ottla":"#;
/// The maximum line length. JSON escaping can expand each byte of a record to six bytes.
pub(super) const LINE_MAX_BYTES: usize = 1 << 30;

pub(in crate::topic) type Configs = BTreeMap<String, String>;

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "ottla", rename_all = "lowercase", deny_unknown_fields)]
pub(super) enum Line {
    /// The first line of an export.
    Export {
        version: u32,
        timestamp: i64,
    },
    Topic(Topic),
    Group(Group),
    /// The compression codec of the batches that the following records came from.
    Codec {
        name: String,
    },
    /// The checksum of all preceding lines. The first `Check` line ends the header.
    Check {
        crc: String,
    },
    /// The last line of an export, with the record count and the checksum of all preceding lines.
    End {
        records: u64,
        crc: String,
    },
}

/// The header of an export: the topics and group offsets that precede the records.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::topic) struct ExportHeader {
    pub(in crate::topic) topics: Vec<Topic>,
    pub(in crate::topic) groups: Vec<Group>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::topic) struct Topic {
    pub(in crate::topic) name: String,
    pub(in crate::topic) partitions: i32,
    pub(in crate::topic) replication_factor: i16,
    /// The config overrides that were set on the topic.
    pub(in crate::topic) configs: Configs,
    /// The source cluster's defaults for the configs that determine which records the topic keeps.
    pub(in crate::topic) inherited: Configs,
}

/// A group's offsets in one topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::topic) struct Group {
    pub(in crate::topic) name: String,
    pub(in crate::topic) topic: String,
    pub(in crate::topic) offsets: Vec<GroupOffset>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::topic) struct GroupOffset {
    pub(in crate::topic) partition: i32,
    pub(in crate::topic) offset: i64,
    pub(in crate::topic) metadata: String,
}

/// A CRC-64/NVME checksum over lines. Line endings are normalized to LF, so that a copy with
/// converted line endings stays valid.
pub(super) struct Checksum(Box<Digest>);

impl Checksum {
    pub(super) fn new() -> Self {
        Self(Box::new(Digest::new(CrcAlgorithm::Crc64Nvme)))
    }

    /// Adds a line, which must not include its line ending.
    pub(super) fn add(&mut self, line: &[u8]) {
        self.0.update(line);
        self.0.update(b"\n");
    }

    pub(super) fn text(&self) -> String {
        format!("{:016x}", self.0.finalize())
    }
}
