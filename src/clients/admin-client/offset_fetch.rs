//! Builds the OffsetFetch requests for any number of groups, and reads their responses.

use std::collections::BTreeMap;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::offset_fetch::OffsetFetchRequestGroup;
use ottla_protocol::messages::{OffsetFetchRequest, OffsetFetchResponse};
use ottla_protocol::value::Text;

/// The first version that supports multiple groups (KIP-709).
const GROUPS_FROM: i16 = 8;
/// The first version with `require_stable`, which withholds offsets that a pending transaction may
/// replace (KIP-447).
const STABLE_FROM: i16 = 7;
const GROUPS_PER_REQUEST: usize = 200;

/// A group's offsets with their metadata, by topic and partition.
pub type Commits = BTreeMap<(String, i32), (i64, String)>;

/// Returns the requests for all offsets of the groups.
#[must_use]
pub fn requests(version: i16, groups: &[&str], is_stable: bool) -> Vec<OffsetFetchRequest> {
    let request = OffsetFetchRequest {
        require_stable: is_stable && version >= STABLE_FROM,
        ..Default::default()
    };
    let single = |group: &&str| OffsetFetchRequest {
        group_id: (*group).into(),
        topics: None,
        ..request.clone()
    };
    let part = |group: &&str| OffsetFetchRequestGroup {
        group_id: (*group).into(),
        topics: None,
        ..Default::default()
    };
    let batch = |groups: &[&str]| OffsetFetchRequest {
        groups: groups.iter().map(part).collect(),
        ..request.clone()
    };
    match version {
        GROUPS_FROM.. => groups.chunks(GROUPS_PER_REQUEST).map(batch).collect(),
        _ => groups.iter().map(single).collect(),
    }
}

/// Returns the outcome of each group that [`requests`] has asked for. Offsets that are pending in
/// unwanted topics are no error.
pub fn outcomes(
    groups: &[&str],
    responses: &[OffsetFetchResponse],
    is_wanted: &dyn Fn(&str) -> bool,
) -> Vec<Result<Commits, ErrorCode>> {
    macro_rules! outcome {
        ($of:expr) => {{
            let rows = $of.topics.iter().flat_map(|topic| {
                let partitions = topic.partitions.iter();
                partitions.map(|it| Row {
                    topic: &topic.name,
                    partition: it.partition_index,
                    offset: it.committed_offset,
                    metadata: it.metadata.as_ref(),
                    error: it.error_code,
                })
            });
            collect($of.error_code, rows, is_wanted)
        }};
    }
    let batched = responses.iter().flat_map(|it| &it.groups);
    let batched = BTreeMap::from_iter(batched.map(|it| (&*it.group_id, it)));
    let is_single = batched.is_empty() && responses.len() == groups.len();
    let outcome = |(index, group): (usize, &&str)| match batched.get(group) {
        Some(found) => outcome!(found),
        None if is_single => outcome!(responses[index]),
        // A missing answer must not look like a group without offsets.
        None => Err(ErrorCode::UNKNOWN_SERVER_ERROR),
    };
    groups.iter().enumerate().map(outcome).collect()
}

struct Row<'a> {
    topic: &'a str,
    partition: i32,
    offset: i64,
    metadata: Option<&'a Text>,
    error: ErrorCode,
}

fn collect<'a>(
    error: ErrorCode,
    rows: impl Iterator<Item = Row<'a>>,
    is_wanted: &dyn Fn(&str) -> bool,
) -> Result<Commits, ErrorCode> {
    if error.is_error() {
        return Err(error);
    }
    let mut commits = Commits::new();
    for row in rows {
        if row.error == ErrorCode::UNSTABLE_OFFSET_COMMIT && is_wanted(row.topic) {
            return Err(row.error);
        }
        if row.offset >= 0 {
            let metadata = row.metadata.map(ToString::to_string).unwrap_or_default();
            commits.insert(
                (row.topic.to_owned(), row.partition),
                (row.offset, metadata),
            );
        }
    }
    Ok(commits)
}
