//! Finds the state with which a writable partition becomes a mirror.

use ottla_base::ids::Offset;
use ottla_protocol::batch::BatchHeader;
use ottla_replica::watermarks::Watermarks;
use ottla_replica::{ReadLimit, RepairWait, Replica};
use ottla_state::mirror::MirrorState;
use serde::{Deserialize, Serialize};

/// Where and when a partition and its new source stopped following each other.
#[derive(Clone, Copy, Deserialize, Serialize)]
pub(crate) struct Separation {
    pub(crate) shared_end: Option<i64>,
    pub(crate) at: i64,
}

impl Separation {
    /// Returns `None` while a transaction is open, or the last batch cannot be read.
    pub(super) async fn first_state(
        self,
        replica: &Replica,
        marks: Watermarks,
    ) -> Option<MirrorState> {
        if marks.transactions.first_open.is_some() {
            return None;
        }
        let (mut state, config, end) = (
            MirrorState::default(),
            replica.config(),
            marks.high_watermark.0,
        );
        let before = replica.mirror_state();
        let is_unwritten = before.promotion().is_some_and(|it| it.1.0 == end);
        state.records_end = if is_unwritten {
            before.records_end
        } else {
            end
        };
        state.caught_up_at = Some(self.at);
        state.tombstones_ms = config
            .compact
            .then_some(config.compaction.delete_retention_ms);
        state.divergence = match self.shared_end {
            None => Some("the source's copy of it is incomplete".to_owned()),
            Some(shared) => (shared < end)
                .then(|| format!("the source never got its offsets {shared} to {end}")),
        };

        // The fetcher compares this batch first, because equal offsets do not prove equal logs.
        if state.divergence.is_none() && marks.log_start.0 < end {
            let (last, limit) = (
                Offset(end - 1),
                ReadLimit {
                    bytes: 1,
                    whole_first: true,
                    is_copied: true,
                },
            );
            let read = replica
                .read(marks, last, limit, &mut RepairWait::with_store())
                .await
                .ok()?;
            if read.slices.is_empty() && read.next_offset <= last {
                return None;
            }
            let header = read
                .slices
                .first()
                .and_then(|it| BatchHeader::parse(it).ok());
            state.last_batch = header.as_ref().map(Into::into);
        }
        Some(state)
    }
}
