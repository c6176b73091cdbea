//! The successive heads of a partition, or backups of the controller.
//!
//! From cluster version 11, each has a second copy whose name ends with its time.

use bytes::Bytes;
use ottla_base::ids::PartitionId;
use ottla_state::archive::{Head, Revision};

use crate::bucket::Bucket;
use crate::names::{CLUSTER, HEAD, partition_directory};
use crate::object_store::{Listed, StoreError};

/// A live leader may replace a revision between the listing and the download.
const ATTEMPTS: u32 = 3;
/// The number of damaged revisions after which no older one is tried.
const FALLBACKS_MAX: usize = 16;

/// Where the revisions of a head or of the controller's backup are.
pub struct Series {
    directory: String,
    prefix: &'static str,
}

/// A revision that is in the store.
#[derive(Clone, Debug)]
pub struct StoredRevision {
    /// Its name.
    pub revision: Revision,
    /// When it was written, if it has a second copy.
    pub time: Option<i64>,
    /// Its copies, with their full names.
    pub objects: Vec<Listed>,
}

/// The revision that a restore starts from.
#[derive(Debug)]
pub struct Selection<T> {
    /// The revision and its contents, unless none is readable.
    pub found: Option<(Revision, T)>,
    /// Why the requested revision is unreadable. `found` is then an older one.
    pub damage: Option<StoreError>,
    /// Whether all revisions are after the requested time. `found` is then the oldest.
    pub is_too_new: bool,
}

impl Series {
    /// Returns the heads of a partition.
    #[must_use]
    pub fn heads(id: PartitionId) -> Self {
        let (directory, prefix) = (partition_directory(id), HEAD);
        Self { directory, prefix }
    }

    /// Returns the backups of the controller.
    #[must_use]
    pub fn backups() -> Self {
        let (directory, prefix) = (CLUSTER.to_owned(), "");
        Self { directory, prefix }
    }

    fn name(&self, revision: Revision) -> String {
        let (generation, term, number) = (revision.generation, revision.term, revision.number);
        format!("{}{generation:010}-{term:020}-{number:020}", self.prefix)
    }

    /// Returns the full name of a revision's first copy.
    #[must_use]
    pub fn path(&self, revision: Revision) -> String {
        format!("{}/{}", self.directory, self.name(revision))
    }

    /// Returns the revision and the time in a name within the directory.
    #[must_use]
    pub fn parse(&self, name: &str) -> Option<(Revision, Option<i64>)> {
        let (name, time) = match name.split_once('.') {
            Some((name, time)) => (name, Some(time.parse().ok()?)),
            None => (name, None),
        };
        let mut parts = name.strip_prefix(self.prefix)?.splitn(3, '-');
        let revision = Revision {
            generation: parts.next()?.parse().ok()?,
            term: parts.next()?.parse().ok()?,
            number: parts.next()?.parse().ok()?,
        };
        (self.name(revision) == name).then_some((revision, time))
    }

    /// Groups the objects of a sorted listing of the directory by revision.
    pub fn group(&self, listing: impl IntoIterator<Item = Listed>) -> Vec<StoredRevision> {
        let mut all: Vec<StoredRevision> = Vec::new();
        for mut object in listing {
            let Some((revision, time)) = self.parse(&object.name) else {
                continue;
            };
            object.name = format!("{}/{}", self.directory, object.name);
            match all.last_mut().filter(|it| it.revision == revision) {
                Some(last) => {
                    last.time = last.time.or(time);
                    last.objects.push(object);
                }
                None => all.push(StoredRevision {
                    revision,
                    time,
                    objects: vec![object],
                }),
            }
        }
        all
    }

    /// Lists the revisions from `first` on, oldest first.
    pub async fn list(
        &self,
        bucket: &Bucket,
        first: Option<Revision>,
    ) -> Result<Vec<StoredRevision>, StoreError> {
        let mut after = self.name(first.unwrap_or_default());
        after.pop();
        let mut all = self.group(bucket.list_all(&self.directory, Some(&after)).await?);
        all.retain(|it| Some(it.revision) >= first);
        Ok(all)
    }

    /// Stores a sealed revision, and its second copy.
    pub async fn write(
        &self,
        bucket: &Bucket,
        revision: Revision,
        object: Bytes,
        time: i64,
    ) -> Result<(), StoreError> {
        let (path, generation) = (self.path(revision), revision.generation);
        // First, so that a revision is never listed without its time.
        let copy = format!("{path}.{time:015}");
        bucket.put(generation, &copy, object.clone()).await?;
        bucket.put_once(generation, &path, object).await
    }

    /// Reads the last revision that is not after the time `as_of`, or else the nearest readable one.
    /// The revision `known` is not after that time, whatever its writer's clock said.
    pub async fn select(
        &self,
        bucket: &Bucket,
        as_of: Option<i64>,
        known: Option<Revision>,
    ) -> Result<Selection<Bytes>, StoreError> {
        let mut attempts = 0;
        'listing: loop {
            attempts += 1;
            let mut all = self.list(bucket, None).await?;
            let later = all
                .iter()
                .position(|it| as_of.is_some() && it.time > as_of && Some(it.revision) > known);
            all.truncate(later.map_or(usize::MAX, |at| at.max(1)));

            let (mut found, mut damage) = (None, None);
            for stored in all.iter().rev().take(FALLBACKS_MAX) {
                match stored.read(bucket).await {
                    Ok(body) => {
                        found = Some((stored.revision, body));
                        break;
                    }
                    Err(StoreError::NotFound(_)) if attempts < ATTEMPTS => continue 'listing,
                    Err(error) if error.is_bad_object() => _ = damage.get_or_insert(error),
                    Err(error) => return Err(error),
                }
            }
            if let Some(known) =
                known.filter(|known| all.last().is_some_and(|it| it.revision < *known))
            {
                damage.get_or_insert(StoreError::NotFound(self.path(known)));
            }
            return Ok(Selection {
                found,
                damage,
                is_too_new: later == Some(0),
            });
        }
    }
}

impl StoredRevision {
    /// Returns the body of the first intact copy.
    pub async fn read(&self, bucket: &Bucket) -> Result<Bytes, StoreError> {
        let mut outcome = bucket.get_sealed(&self.objects[0].name).await;
        for copy in &self.objects[1..] {
            if outcome.as_ref().is_err_and(StoreError::is_bad_object) {
                outcome = bucket.get_sealed(&copy.name).await;
            }
        }
        outcome
    }

    /// Returns the number of intact copies.
    pub async fn intact_copies(&self, bucket: &Bucket) -> Result<usize, StoreError> {
        let mut intact = 0;
        for copy in &self.objects {
            let body = StoreError::unless_bad(bucket.get_sealed(&copy.name).await)?;
            intact += usize::from(body.is_some());
        }
        Ok(intact)
    }
}

/// Reads a partition's head, as [`Series::select`] does.
///
/// # Errors
/// Fails if the store does, or if the head is from a newer release.
pub async fn select_head(
    bucket: &Bucket,
    id: PartitionId,
    as_of: Option<i64>,
    known: Option<Revision>,
) -> Result<Selection<Head>, StoreError> {
    let series = Series::heads(id);
    let selection = series.select(bucket, as_of, known).await?;
    let decode = |(revision, body): (Revision, Bytes)| match Head::read(&body) {
        Ok(head) => Ok((revision, head)),
        Err(why) => Err(format!("object {}: {why}", series.path(revision))),
    };
    let found = selection.found.map(decode).transpose();
    Ok(Selection {
        found: found.map_err(StoreError::Unavailable)?,
        damage: selection.damage,
        is_too_new: selection.is_too_new,
    })
}

/// Returns a partition's newest readable head. Fails like [`select_head`].
pub async fn newest_head(bucket: &Bucket, id: PartitionId) -> Result<Option<Head>, StoreError> {
    let found = select_head(bucket, id, None, None).await?.found;
    Ok(found.map(|(_, head)| head))
}

#[cfg(test)]
mod tests {
    use ottla_base::ids::BrokerId;

    use super::*;
    use crate::envelope::seal;
    use crate::memory::MemoryStore;

    fn revision(number: u8) -> Revision {
        Revision {
            generation: 1,
            term: 2,
            number: number.into(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_selection_survives_one_bad_copy_and_reports_any_substitute() {
        let (store, series) = (MemoryStore::new(1), Series::backups());
        let bucket = Bucket::new(store.handle(BrokerId(1)), "a");
        bucket.set_claim(Some(bucket.claim(1, 7).await.unwrap().token));
        for number in [9, 10, 11] {
            let time = 100 * i64::from(number);
            series
                .write(&bucket, revision(number), seal(&[number]), time)
                .await
                .unwrap();
        }
        store.replace(&format!("{}.bak", series.path(revision(12))), seal(&[12]));
        let select = async |as_of| {
            let it = series.select(&bucket, as_of, None).await.unwrap();
            (it.found.unwrap().1[0], it.damage.is_some(), it.is_too_new)
        };
        assert_eq!(select(Some(1_099)).await, (10, false, false));
        assert_eq!(select(Some(899)).await, (9, false, true));

        let copies = store.names(&series.path(revision(11)));
        store.replace(&copies[0], "cut".into());
        assert_eq!(select(None).await, (11, false, false));
        store.remove(&copies[1]);
        assert_eq!(select(None).await, (10, true, false));

        // A damaged object is replaced, but not that of another history.
        let write = async |body| {
            series
                .write(&bucket, revision(11), seal(&[body]), 1_100)
                .await
        };
        assert_eq!(write(11).await, Ok(()));
        assert!(matches!(write(99).await, Err(StoreError::NotOwner(_))));
        assert_eq!(select(None).await, (11, false, false));
    }
}
