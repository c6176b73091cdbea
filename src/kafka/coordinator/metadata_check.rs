//! Checks that this broker has not missed the deletion of a topic (decision 8).
//!
//! Most clients name the topic of an offset, and the coordinator resolves the name to an id. If the
//! topic has been re-created without its knowledge, it stores and returns offsets of the old topic.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;

use futures::stream::{FuturesUnordered, StreamExt};
use ottla_base::ids::{BrokerId, LogId, PartitionId, RaftIndex, ReplicaId};
use ottla_controller::ControllerHandle;
use ottla_log::entry::RaftEntryKind;
use ottla_protocol::batch::{BatchHeader, HEADER_BYTES};
use ottla_raft::Node;
use ottla_raft::liveness::SUSPECT_AFTER;
use ottla_raft::transport::lending;
use ottla_state::groups::Topics;
use ottla_state::metadata::{Record, record};
use tokio::sync::OnceCell;
use tokio::time::{Duration, Instant, timeout};

/// Requests that arrive within this time share one check, so their view can be this much out of date.
const SHARED_FOR: Duration = Duration::from_millis(50);
/// How long to wait for the controller leader before the voters are asked too.
const ASK_VOTERS_AFTER: Duration = Duration::from_millis(50);
/// The timeout for each round of calls to the voters.
const VOTERS_TIMEOUT: Duration = Duration::from_secs(1);

/// The result of a [`MetadataCheck`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetadataStatus {
    /// This broker has applied every topic deletion that was committed when the check began.
    Current,
    /// The controller's log has entries that this broker lacks, and that may delete a topic.
    Behind,
    /// No majority of the controller's voters responds. They may be down, or have a leader that
    /// this broker cannot reach.
    Unknown,
}

/// One check, which runs when its first request waits for it.
#[derive(Debug)]
pub struct MetadataCheck {
    created: Instant,
    status: OnceCell<MetadataStatus>,
}

impl MetadataCheck {
    pub(super) fn new() -> Self {
        Self {
            created: Instant::now(),
            status: OnceCell::new(),
        }
    }

    pub(super) fn is_recent(&self) -> bool {
        self.created.elapsed() < SHARED_FOR
    }

    /// Returns whether the check has already finished with [`MetadataStatus::Current`].
    #[must_use]
    pub fn has_passed(&self) -> bool {
        self.status.get() == Some(&MetadataStatus::Current)
    }

    /// Runs the check, or waits for the request that is running it.
    pub async fn status(&self, controller: &ControllerHandle, node: &Node) -> MetadataStatus {
        *self.status.get_or_init(|| check(controller, node)).await
    }
}

async fn check(controller: &ControllerHandle, node: &Node) -> MetadataStatus {
    let mut caught_up = pin!(controller.catch_up());
    match timeout(ASK_VOTERS_AFTER, &mut caught_up).await {
        Ok(true) => MetadataStatus::Current,
        Ok(false) => ask_voters(controller, node).await,
        Err(_) => tokio::select! {
            biased;
            true = caught_up => MetadataStatus::Current,
            status = ask_voters(controller, node) => status,
        },
    }
}

/// Checks without the controller leader, so that an election or one bad link stops no commits. The
/// newest log in any majority of the voters contains every committed entry.
async fn ask_voters(controller: &ControllerHandle, node: &Node) -> MetadataStatus {
    let limit = node.timing().extend(VOTERS_TIMEOUT);
    let first = RaftIndex(controller.version()).next();
    let Ok(Some((voter, last))) = timeout(limit, newest_log(controller, node)).await else {
        return MetadataStatus::Unknown;
    };

    let are_harmless = async {
        let link = node.peers().link(voter)?;
        let missing = first..last.index.next();
        let entries = lending::borrow(&link, PartitionId::CONTROLLER, missing, last).await;
        Some(count_harmless(&entries.ok()?) > last.index.0 - first.0)
    };
    let has_applied = || controller.version() >= last.index.0;
    if has_applied() || timeout(limit, are_harmless).await == Ok(Some(true)) || has_applied() {
        MetadataStatus::Current
    } else {
        MetadataStatus::Behind
    }
}

/// Returns the voter with the newest log among the first majority to respond, and its last entry.
async fn newest_log(controller: &ControllerHandle, node: &Node) -> Option<(BrokerId, LogId)> {
    let sets = controller.group().members().voters;
    let voters: BTreeSet<_> = sets.iter().flatten().map(|it| it.broker).collect();
    let last_of = |voter: BrokerId| async move {
        if voter == node.me() {
            return Some((voter, controller.log().state().last?));
        }
        // A voter that hangs would delay every commit by the timeout.
        let is_silent = node.is_silent_for(voter, node.timing().extend(SUSPECT_AFTER));
        let link = node.peers().link(voter).filter(|_| !is_silent)?;
        let end = lending::end(&link, PartitionId::CONTROLLER, None).await;
        Some((voter, end.ok()?.last?))
    };

    let mut calls: FuturesUnordered<_> = voters.into_iter().map(last_of).collect();
    let mut ends: BTreeMap<BrokerId, LogId> = BTreeMap::new();
    while let Some(end) = calls.next().await {
        ends.extend(end);
        let has_majority = |set: &BTreeSet<ReplicaId>| {
            2 * set
                .iter()
                .filter(|it| ends.contains_key(&it.broker))
                .count()
                > set.len()
        };
        if sets.iter().all(has_majority) {
            // Of equal logs, only a peer's can be fetched.
            let newest = ends.into_iter();
            return newest.max_by_key(|(voter, last)| (last.term, last.index, *voter != node.me()));
        }
    }
    None
}

/// Counts the stored entries before the first one that may delete a topic or change the voters.
/// After a change of the voters, another majority may have committed more entries.
fn count_harmless(mut entries: &[u8]) -> u64 {
    let mut count = 0;
    while let Ok(header) = BatchHeader::parse(entries)
        && let Some((entry, rest)) = entries.split_at_checked(header.size_bytes())
        && is_harmless(header.attributes, &entry[HEADER_BYTES..])
    {
        (count, entries) = (count + 1, rest);
    }
    count
}

fn is_harmless(kind: i16, body: &[u8]) -> bool {
    let deletes = |record: &Record| matches!(record, Record::TopicDeleted { .. });
    kind == RaftEntryKind::Blank as i16
        || (kind == RaftEntryKind::Command as i16
            && record::decode_entry(body).is_ok_and(|records| !records.iter().any(deletes)))
}
