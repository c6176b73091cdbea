//! Compares a manifest with the store. Bypasses the cache, which may have what the store has lost.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use ottla_base::ids::PartitionId;
use ottla_log::object::Footer;
use ottla_protocol::batch::crc32c;
use ottla_state::archive::{OffsetSet, Page, Row};
use prost::Message;

use crate::bucket::{Bucket, CORRUPT_READ_ATTEMPTS, LIST_PAGE};
use crate::names::{before_end, page_copy, partition_directory, row_name, row_path};
use crate::object_store::StoreError;

/// By default, S3's lifecycle rules move no smaller object to another storage class.
const TRANSITION_BYTES_MIN: u64 = 128 << 10;

/// The sizes of objects, by their names within a partition's directory.
pub type Listing = BTreeMap<String, u64>;

/// The result of comparing rows with a listing.
#[derive(Debug, Default)]
pub struct Comparison {
    /// The offsets that were compared.
    pub offsets: Range<i64>,
    /// Those whose object is missing or truncated, or whose page is unreadable.
    pub missing: OffsetSet,
    /// The name of the first such object.
    pub first_missing: Option<String>,
    /// The readable pages that lack one of their two copies.
    pub single_pages: Vec<Row>,
    /// The listed objects that no row names.
    pub rest: Listing,
}

/// Verifies the objects of one partition. The methods fail if the store is unavailable.
#[derive(Clone, Copy)]
pub struct Verifier<'a> {
    /// The store.
    pub bucket: &'a Bucket,
    /// The partition whose directory has the objects.
    pub id: PartitionId,
}

fn overlap(row: &Row, offsets: &Range<i64>) -> Range<i64> {
    row.first.max(offsets.start)..row.end.min(offsets.end)
}

impl Verifier<'_> {
    /// Reads a range of an object. Returns `None` if it is missing or does not have the `crc`.
    async fn read(
        self,
        name: &str,
        range: Range<u64>,
        crc: u32,
    ) -> Result<Option<Bytes>, StoreError> {
        for _ in 0..CORRUPT_READ_ATTEMPTS {
            let bytes = match self.bucket.get(name, Some(range.clone())).await {
                Err(StoreError::NotFound(_) | StoreError::Offline(_)) => break,
                outcome => StoreError::unless_bad(outcome)?,
            };
            let check = move || Ok(bytes.filter(|it| crc32c(&[it]) == crc));
            if let Some(intact) = self.bucket.compute(check).await? {
                return Ok(Some(intact));
            }
        }
        Ok(None)
    }

    /// Returns a page's contents, unless both copies are damaged.
    pub async fn page_bytes(self, page: &Row) -> Result<Option<Bytes>, StoreError> {
        let (name, crc) = (row_path(self.id, page), page.index_crc);
        match self.read(&name, 0..page.index_bytes, crc).await? {
            None => self.read(&page_copy(&name), 0..page.index_bytes, crc).await,
            intact => Ok(intact),
        }
    }

    /// Returns a page's rows, up to the end of the page's own row, which a repair may have cut.
    pub async fn page(self, page: &Row) -> Result<Option<Vec<Row>>, StoreError> {
        let bytes = self.page_bytes(page).await?;
        let Some(Ok(Page { mut rows })) = bytes.map(Page::decode) else {
            return Ok(None);
        };
        rows.retain(|row| row.first < page.end);
        rows.iter_mut().for_each(|it| it.end = it.end.min(page.end));
        Ok(Some(rows))
    }

    /// Returns the rows of up to `limit` objects with `offsets`, each after its pages. The flag
    /// says whether a row is a page that could be read.
    pub async fn expand(
        self,
        rows: &[Row],
        offsets: &Range<i64>,
        limit: usize,
    ) -> Result<Vec<(Row, bool)>, StoreError> {
        let (mut stack, mut found) = (Vec::from_iter(rows.iter().rev().copied()), Vec::new());
        let mut leaves = 0;
        while let Some(row) = stack.pop().filter(|_| leaves < limit) {
            if overlap(&row, offsets).is_empty() {
                continue;
            }
            let children = match row.is_page() {
                true => self.page(&row).await?,
                false => None,
            };
            leaves += usize::from(children.is_none());
            found.push((row, children.is_some()));
            stack.extend(children.into_iter().flatten().rev());
        }
        Ok(found)
    }

    /// Lists at least the objects that end within `offsets`, or without them the whole directory.
    pub async fn list(self, offsets: Option<&Range<i64>>) -> Result<Listing, StoreError> {
        let (directory, mut listing) = (partition_directory(self.id), Listing::new());
        let mut after = offsets.map(|it| before_end(it.start));
        let last = offsets.map(|it| before_end(it.end.saturating_add(1)));
        loop {
            let page = self.bucket.list_sized(&directory, after.as_deref()).await?;
            after = page.get(LIST_PAGE - 1).map(|it| it.name.clone());
            listing.extend(page.into_iter().map(|it| (it.name, it.bytes)));
            if after.is_none() || (last.is_some() && after >= last) {
                return Ok(listing);
            }
        }
    }

    /// Checks that the objects with `offsets` exist and have their full size.
    pub async fn check_sizes(
        self,
        rows: &[Row],
        offsets: Range<i64>,
    ) -> Result<Comparison, StoreError> {
        let listing = match offsets.is_empty() {
            true => Listing::new(),
            false => self.list(Some(&offsets)).await?,
        };
        self.compare(rows, offsets, listing).await
    }

    /// Like [`Verifier::check_sizes`], with a given listing.
    pub async fn compare(
        self,
        rows: &[Row],
        offsets: Range<i64>,
        mut rest: Listing,
    ) -> Result<Comparison, StoreError> {
        // An offset counts as missing until its object has been seen.
        let (mut missing, mut single_pages) = (OffsetSet::default(), Vec::new());
        let mut first_missing = None;
        missing.insert(offsets.clone());
        for (row, is_expanded) in self.expand(rows, &offsets, usize::MAX).await? {
            let name = row_name(&row);
            let size = rest.remove(&name);
            if is_expanded {
                let sizes = [size, rest.remove(&page_copy(&name))];
                single_pages.extend((sizes != [Some(row.index_bytes); 2]).then_some(row));
            } else if !row.is_page()
                // The listing may be stale, so the footer decides.
                && (size == Some(row.bytes + row.index_bytes) || self.footer(&row).await?.is_some())
            {
                missing.remove(row.first..row.end);
            } else {
                first_missing.get_or_insert_with(|| row_path(self.id, &row));
            }
        }
        Ok(Comparison {
            offsets,
            missing,
            first_missing,
            single_pages,
            rest,
        })
    }

    async fn footer(self, row: &Row) -> Result<Option<Footer>, StoreError> {
        let (name, range) = (
            row_path(self.id, row),
            row.bytes..row.bytes + row.index_bytes,
        );
        let footer = self.read(&name, range, row.index_crc).await?;
        Ok(footer.and_then(Footer::decode))
    }

    /// Reads the footers of the oldest objects with `offsets`, until a small and a large one are
    /// intact, and returns the unreadable offsets. A listing does not show what is offline.
    pub async fn probe(self, rows: &[Row], offsets: Range<i64>) -> Result<OffsetSet, StoreError> {
        let (mut unreadable, mut skips_small) = (OffsetSet::default(), false);
        for (row, _) in self.expand(rows, &offsets, usize::MAX).await? {
            let is_small = row.bytes + row.index_bytes < TRANSITION_BYTES_MIN;
            if row.is_page() || (is_small && skips_small) {
                continue;
            }
            match self.footer(&row).await? {
                None => unreadable.insert(overlap(&row, &offsets)),
                Some(_) if is_small => skips_small = true,
                Some(_) => break,
            }
        }
        Ok(unreadable)
    }

    /// Downloads an object with records, and returns whether all its CRCs match.
    pub async fn is_intact(self, row: &Row) -> Result<bool, StoreError> {
        let Some(footer) = self.footer(row).await? else {
            return Ok(false);
        };
        let name = row_path(self.id, row);
        for chunk in &footer.chunks {
            let range = chunk.position..chunk.position + u64::from(chunk.bytes);
            if self.read(&name, range, chunk.crc).await?.is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Checks the CRCs of up to `limit` objects with `offsets`. Returns the damaged offsets, and
    /// the offset at which the check has ended.
    pub async fn check_crcs(
        self,
        rows: &[Row],
        offsets: Range<i64>,
        limit: usize,
    ) -> Result<(OffsetSet, i64), StoreError> {
        let (mut damaged, mut end) = (OffsetSet::default(), offsets.end);
        for (row, is_expanded) in self.expand(rows, &offsets, limit).await? {
            end = row.end;
            if !is_expanded && (row.is_page() || !self.is_intact(&row).await?) {
                damaged.insert(overlap(&row, &offsets));
            }
        }
        Ok((damaged, end))
    }
}
