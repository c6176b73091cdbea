//! The names of objects. Numbers are zero-padded, so that names sort by them.

use ottla_base::ids::{PartitionId, TopicId};
use ottla_state::archive::Row;

/// The directory of the objects that name the prefix's owners.
pub const OWNERS: &str = "owner";
/// The directory of the controller's backups.
pub const CLUSTER: &str = "cluster";
/// The directory that has one directory for each topic.
pub const TOPICS: &str = "topics";
/// The start of a head's name. It sorts after the other names of a partition.
pub const HEAD: &str = "head-";

/// Returns the name of the owner of `generation`.
#[must_use]
pub fn owner_name(generation: u32) -> String {
    format!("{OWNERS}/{generation:010}")
}

/// Returns the name of a lease of `generation`.
#[must_use]
pub fn lease_name(generation: u32, number: u64) -> String {
    format!("{}-{number:020}", owner_name(generation))
}

/// Returns the directory of a topic.
#[must_use]
pub fn topic_directory(topic: TopicId) -> String {
    format!("{TOPICS}/{topic}")
}

/// Returns the directory of a partition.
#[must_use]
pub fn partition_directory(id: PartitionId) -> String {
    format!("{TOPICS}/{}/{}", id.topic, id.partition.0)
}

/// The leader that wrote an object. A later leader is greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Author {
    /// The ownership generation of its cluster.
    pub generation: u32,
    /// Its term.
    pub term: u64,
}

/// What the name of an object in a partition's directory says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectName {
    /// Records or a page, with the offset at which they end.
    Row(Author, i64),
    /// A head, with the revision that it describes.
    Head(Author, u64),
}

impl ObjectName {
    /// Parses a name within a partition's directory. Returns `None` if Ottla did not write it.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let author = |generation: &str, term: &str| {
            let (generation, term) = (generation.parse().ok()?, term.parse().ok()?);
            Some(Author { generation, term })
        };
        match name.split('-').collect::<Vec<_>>()[..] {
            ["head", generation, term, revision] => Some(Self::Head(
                author(generation, term)?,
                revision.parse().ok()?,
            )),
            [end, _, generation, term, nonce] if u64::from_str_radix(nonce, 16).is_ok() => {
                Some(Self::Row(author(generation, term)?, end.parse().ok()?))
            }
            _ => None,
        }
    }
}

/// Returns a string that sorts directly before the names of the rows that end at `offset`.
#[must_use]
pub fn before_end(offset: i64) -> String {
    format!("{offset:020}")
}

/// Returns the name of a row's object within its partition's directory.
#[must_use]
pub fn row_name(row: &Row) -> String {
    let (end, first, nonce) = (row.stored_end, row.first, row.nonce);
    format!(
        "{end:020}-{first}-{}-{}-{nonce:016x}",
        row.generation, row.term
    )
}

/// Returns the full name of a row's object.
#[must_use]
pub fn row_path(id: PartitionId, row: &Row) -> String {
    format!("{}/{}", partition_directory(id), row_name(row))
}

/// Returns the name of a page's second copy, which exists from cluster version 11.
#[must_use]
pub fn page_copy(name: &str) -> String {
    format!("{name}.copy")
}
