//! The lines of an export that are no records, and the checksum over all lines.

use std::collections::BTreeMap;

use crc_fast::{CrcAlgorithm, Digest};
use serde::{Deserialize, Serialize};

/// The version of the format. It rises with every change that an older reader would refuse or misread.
pub(super) const VERSION: u32 = 1;
/// How each line begins that is no record.
pub(super) const MARK: &[u8] = br#"{"ottla":"#;
/// A record's bytes may each take an escape of six.
pub(super) const LINE_MAX_BYTES: usize = 1 << 30;

pub(in crate::cli::topic) type Configs = BTreeMap<String, String>;

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "ottla", rename_all = "lowercase", deny_unknown_fields)]
pub(super) enum Line {
    /// The first line.
    Export {
        version: u32,
        timestamp: i64,
    },
    Topic(Topic),
    Group(Group),
    /// The codec of the batches that the following records were in.
    Codec {
        name: String,
    },
    /// The checksum of all lines before. The first one ends the head.
    Check {
        crc: String,
    },
    /// The last line, with the same checksum.
    End {
        records: u64,
        crc: String,
    },
}

/// All that stands before the records.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::cli::topic) struct Head {
    pub(in crate::cli::topic) topics: Vec<Topic>,
    pub(in crate::cli::topic) groups: Vec<Group>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::cli::topic) struct Topic {
    pub(in crate::cli::topic) name: String,
    pub(in crate::cli::topic) partitions: i32,
    pub(in crate::cli::topic) replication_factor: i16,
    /// Those that were set on the topic.
    pub(in crate::cli::topic) configs: Configs,
    /// The defaults of its cluster that decide which records it keeps.
    pub(in crate::cli::topic) inherited: Configs,
}

/// A group's offsets in one topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::cli::topic) struct Group {
    pub(in crate::cli::topic) name: String,
    pub(in crate::cli::topic) topic: String,
    pub(in crate::cli::topic) offsets: Vec<GroupOffset>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::cli::topic) struct GroupOffset {
    pub(in crate::cli::topic) partition: i32,
    pub(in crate::cli::topic) offset: i64,
    pub(in crate::cli::topic) metadata: String,
}

/// CRC-64/NVME of lines, each ended by a line feed alone: a copy that has got other line ends stays valid.
pub(super) struct Checksum(Box<Digest>);

impl Checksum {
    pub(super) fn new() -> Self {
        Self(Box::new(Digest::new(CrcAlgorithm::Crc64Nvme)))
    }

    /// Adds a line that comes without its end.
    pub(super) fn add(&mut self, line: &[u8]) {
        self.0.update(line);
        self.0.update(b"\n");
    }

    pub(super) fn text(&self) -> String {
        format!("{:016x}", self.0.finalize())
    }
}
