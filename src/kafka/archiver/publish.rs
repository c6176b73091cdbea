//! Writes a partition's head, which is what allows local files and objects to be deleted.

use ottla_base::flaws::Flaw;
use ottla_base::ids::Offset;
use ottla_bucket::envelope;
use ottla_bucket::series::{Series, StoredRevision};
use ottla_bucket::verifier::Comparison;
use ottla_flush::blocking::on_bulk_lane;
use ottla_log::Log;
use ottla_log::disk::BulkLane;
use ottla_state::archive::{ArchiveCommand, ArchiveState, LedgerChange, Publication, Revision};
use prost::Message;

use crate::error::{ArchiveError, refused};
use crate::leader::Leader;

impl Leader<'_> {
    /// Writes and commits a head.
    pub(crate) async fn publish(&self) -> Result<Publication, ArchiveError> {
        let author = self.author().await?;
        let state = self.state().0;
        let name = Revision {
            generation: author.generation,
            term: author.term,
            number: state.revision,
        };
        if state.ledger.is_some_and(|it| it.heads.contains(name)) {
            // This increases the revision. The ledger may have changed, and no name has two contents.
            self.commit(ArchiveCommand::Flushed(0)).await?;
        }
        // A coordinator's values may be large.
        let replica = self.replica.clone();
        let encode = move || {
            let head = replica.machine().lock().head().unwrap_or_default();
            let object = envelope::seal(&head.encode_to_vec());
            (head.revision, head.log_start, head.flushed_for, object)
        };
        let (revision, log_start, flushed_for, object) =
            on_bulk_lane(&self.environment.disk, BulkLane::Archive, encode).await?;
        let publication = Publication {
            generation: author.generation,
            term: author.term,
            revision,
            log_start,
            flushed_for,
            local_start: 0,
            max_timestamp: -1,
            at: self.now(),
        };

        self.record(LedgerChange::BeginHead(publication.head()))
            .await?;
        let (bucket, heads) = (self.environment.bucket()?, Series::heads(self.replica.id()));
        heads
            .write(bucket, publication.head(), object, publication.at)
            .await?;
        self.commit(ArchiveCommand::Published(publication)).await?;
        Ok(publication)
    }

    /// Returns whether the store has all copies of the last head, if there is one. Lists the heads
    /// unless they are given.
    pub(crate) async fn has_intact_head(
        &self,
        state: &ArchiveState,
        heads: Option<Vec<StoredRevision>>,
    ) -> Result<bool, ArchiveError> {
        let (bucket, Some(last)) = (
            self.environment.bucket()?,
            state.published.map(|it| it.head()),
        ) else {
            return Ok(true);
        };
        let heads = match heads {
            Some(heads) => heads,
            None => {
                Series::heads(self.replica.id())
                    .list(bucket, Some(last))
                    .await?
            }
        };
        Ok(match heads.iter().find(|it| it.revision == last) {
            Some(head) => head.intact_copies(bucket).await? > usize::from(state.ledger.is_some()),
            None => false,
        })
    }

    /// Advances the local start offset, if the store has the records that leave the local tier. A
    /// head that lists them must have been seen in the store.
    pub(crate) async fn evict(
        &self,
        head: Publication,
        local_start: Offset,
    ) -> Result<Comparison, ArchiveError> {
        let ((state, log_start), flaws) = (self.state(), self.environment.flaws);
        let leaving = log_start.max(Offset(state.local_start))..local_start;
        let offsets = leaving.start.0..leaving.end.0;
        let comparison =
            match flaws.has(Flaw::EvictionUnverified) || flaws.has(Flaw::LocalStartPastArchive) {
                true => Comparison {
                    offsets,
                    ..Comparison::default()
                },
                false => {
                    self.verifier()?
                        .check_sizes(&state.manifest.rows, offsets)
                        .await?
                }
            };
        if !comparison.missing.is_empty() {
            return Ok(comparison);
        }

        let newest = self
            .on_log(move |log: &Log| log.max_timestamp(leaving))
            .await;
        // Corruption must not keep files that the store has too.
        let max_timestamp = newest.map_or(state.manifest.max_timestamp(), |newest| {
            newest.map_or(-1, |record| record.timestamp.0)
        });
        if flaws.has(Flaw::LocalStartPastArchive) {
            self.replica.machine().lock().force_local_start(local_start);
        }
        // The owner of the prefix may delete what this cluster has just seen.
        self.author().await?;
        let damaged = state
            .ledger
            .and_then(|it| it.damage.all().first_from(comparison.offsets.start));
        // Not an assertion, because a successor may have found the damage in the meantime.
        if damaged.is_some_and(|it| it.start < local_start.0) {
            return refused(format!(
                "the store's copy is damaged below offset {local_start}"
            ));
        }
        let local_start = local_start.0;
        self.commit(ArchiveCommand::Published(Publication {
            local_start,
            max_timestamp,
            ..head
        }))
        .await?;
        Ok(comparison)
    }
}
