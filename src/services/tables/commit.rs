//! Commits a snapshot together with the table's progress.
//!
//! Each commit rewrites one *open* manifest, which has the recent and the small files. Other files
//! move to *sealed* manifests in groups, so that manifests need no merging.

use std::collections::BTreeSet;

use ottla_base::flaws::Flaw;

use crate::catalog::Loaded;
use crate::environment::Environment;
use crate::error::{Error, Result};
use crate::iceberg::manifest::{self, ADDED, DELETED, DataFile, Entry, Manifest, Statistics};
use crate::iceberg::metadata::{Metadata, Properties, Snapshot, Update};
use crate::progress::{Progress, ROUND, changed};
use crate::warehouse::{FileName, schema_if_small};

const OPEN: &str = "open";
/// The number of files that are sealed together.
const SEALED_FILES: usize = 128;
/// If the open manifest has this many files, they are not being merged, and all are sealed.
const OPEN_FILES_MAX: usize = 512;
/// How often a commit is repeated on top of another engine's.
const ATTEMPTS: u32 = 8;

pub(crate) enum Removed {
    /// Files of the open manifest or of the named one, which must all still be there.
    Files(BTreeSet<String>, Option<String>),
    /// The files of these Kafka partitions.
    Partitions(BTreeSet<i32>),
    Everything,
}

pub(crate) struct Change {
    /// Iceberg's name for what it does.
    pub(crate) operation: &'static str,
    pub(crate) added: Vec<DataFile>,
    pub(crate) removed: Removed,
    /// The progress after it, except that the round is still the last one.
    pub(crate) progress: Progress,
}

pub(crate) struct Committed {
    pub(crate) loaded: Loaded,
    pub(crate) progress: Progress,
    /// The files that may be merged.
    pub(crate) open: Vec<DataFile>,
}

impl Environment {
    pub(crate) async fn manifests(&self, snapshot: Option<&Snapshot>) -> Result<Vec<Manifest>> {
        let Some(snapshot) = snapshot.cloned() else {
            return Ok(Vec::new());
        };
        let file = self.warehouse.get_file(&snapshot.manifest_list).await?;
        self.compute(move || manifest::read_list(&snapshot, &file))
            .await
    }

    pub(crate) async fn entries(&self, manifest: &Manifest) -> Result<Vec<Entry>> {
        let (file, manifest) = (
            self.warehouse.get_file(&manifest.manifest_path).await?,
            manifest.clone(),
        );
        self.compute(move || manifest.read(&file)).await
    }

    /// Returns `None` if the change no longer applies, because another round or engine came first.
    pub(crate) async fn commit(
        &self,
        table: &str,
        mut base: Loaded,
        change: &Change,
    ) -> Result<Option<Committed>> {
        let (before, mut progress) = (Progress::read(&base.metadata)?, change.progress.clone());
        if !before.is_in(&base.metadata) && !matches!(change.removed, Removed::Everything) {
            return Err(changed("it was rolled back to an earlier snapshot"));
        }
        progress.round = before.round + 1;
        for _ in 0..ATTEMPTS {
            let mut draft = Draft::new(self, table, &base.metadata, change, &progress);
            let Some(open) = Box::pin(draft.write_files()).await? else {
                return Ok(None);
            };
            let (id, updates) = (draft.snapshot.snapshot_id, draft.into_updates());
            let (is_confirmed, loaded) = match self.update(table, &base, updates).await? {
                Some(loaded) => (true, loaded),
                None => (false, self.reload(table).await?),
            };
            let now = Progress::read(&loaded.metadata)?;
            let has_snapshot = loaded.metadata.history().any(|it| it.snapshot_id == id);
            if now.round == progress.round && (is_confirmed || has_snapshot) {
                if !is_confirmed {
                    self.publish(table, &loaded).await?;
                }
                return Ok(Some(Committed {
                    loaded,
                    progress: now,
                    open,
                }));
            }
            let is_same = now == before
                && now.is_in(&loaded.metadata)
                && loaded.metadata.table_uuid == base.metadata.table_uuid;
            if !is_same && (has_snapshot || !self.has_flaw(Flaw::TableRoundRepeated)) {
                return Ok(None);
            }
            (base, progress.round) = (loaded, now.round + 1);
        }
        Err(Error::failed(
            "other engines commit too often for Ottla's commit to succeed",
        ))
    }
}

/// One attempt at a commit.
struct Draft<'a> {
    environment: &'a Environment,
    table: &'a str,
    base: &'a Metadata,
    change: &'a Change,
    progress: &'a Progress,
    snapshot: Snapshot,
    updates: Vec<Update>,
}

impl<'a> Draft<'a> {
    fn new(
        environment: &'a Environment,
        table: &'a str,
        base: &'a Metadata,
        change: &'a Change,
        progress: &'a Progress,
    ) -> Self {
        let (columns, mut updates) = (&progress.columns, Vec::new());
        let schema_id = base.set_schema(columns.to_schema(0), columns.last_id, &mut updates);
        if matches!(change.removed, Removed::Everything) {
            base.set_spec(progress.partition_column(), &mut updates);
        }
        let snapshot = Snapshot {
            snapshot_id: (environment.random() >> 1).cast_signed().max(1),
            parent_snapshot_id: base.current().map(|it| it.snapshot_id),
            sequence_number: base.last_sequence_number + 1,
            timestamp_ms: environment.now().max(base.last_updated_ms),
            schema_id: Some(schema_id),
            ..Snapshot::default()
        };
        Self {
            environment,
            table,
            base,
            change,
            progress,
            snapshot,
            updates,
        }
    }

    fn into_updates(mut self) -> Vec<Update> {
        self.base.set_snapshot(self.snapshot, &mut self.updates);
        self.updates.push(Update::SetProperties {
            updates: self.progress.to_properties(),
        });
        self.updates
    }

    /// Writes the manifests and their list. Returns the files that may be merged.
    async fn write_files(&mut self) -> Result<Option<Vec<DataFile>>> {
        let parent = self
            .base
            .current()
            .filter(|_| !matches!(self.change.removed, Removed::Everything));
        let (rewritten, mut list): (Vec<_>, Vec<_>) =
            (self.environment.manifests(parent).await?.into_iter())
                .partition(|it| self.rewrites(it));
        // Delete files name the rows of data files, so replacing those would bring the rows back.
        let has_deletes = list.iter().any(|it| !it.has_data() && it.live_files() > 0);
        let entries = self.entries(&rewritten).await?;
        let removed = Vec::from_iter(
            entries
                .iter()
                .filter(|it| it.status == DELETED)
                .map(|it| it.data_file.clone()),
        );
        if let Removed::Files(paths, _) = &self.change.removed
            && (paths.len() != removed.len() || (has_deletes && !paths.is_empty()))
        {
            return Ok(None);
        }

        let (sealed, open) = self.split(entries);
        let mergeable = open
            .iter()
            .filter(|it| it.status != DELETED && !has_deletes)
            .map(|it| it.data_file.clone())
            .collect();
        for (kind, entries) in [("sealed", sealed), (OPEN, open)]
            .into_iter()
            .filter(|it| !it.1.is_empty())
        {
            list.insert(0, self.write_manifest(kind, entries).await?);
        }
        self.snapshot.summary = summary(self.change, parent, &list, &removed, self.progress.round);
        let snapshot = self.snapshot.clone();
        let file = self
            .environment
            .compute(move || manifest::write_list(&list, &snapshot))
            .await?;
        self.snapshot.manifest_list = self.put("list", file).await?;
        Ok(Some(mergeable))
    }

    fn rewrites(&self, manifest: &Manifest) -> bool {
        let path = &manifest.manifest_path;
        match &self.change.removed {
            Removed::Partitions(partitions) => manifest.has_data() && !partitions.is_empty(),
            Removed::Files(_, named) => {
                named.as_ref() == Some(path) || FileName::of(path).is_some_and(|it| it.kind == OPEN)
            }
            Removed::Everything => false,
        }
    }

    /// Returns the entries of the manifests that are rewritten, and those that the change adds.
    async fn entries(&self, rewritten: &[Manifest]) -> Result<Vec<Entry>> {
        let (id, sequence) = (
            Some(self.snapshot.snapshot_id),
            Some(self.snapshot.sequence_number),
        );
        let mut entries = Vec::new();
        for manifest in rewritten {
            if manifest.partition_spec_id != self.progress.spec(self.base)?.spec_id {
                return Err(changed("it has files with another partition spec"));
            }
            entries.extend(self.environment.entries(manifest).await?);
        }
        for entry in &mut entries {
            let is_removed = match &self.change.removed {
                Removed::Files(paths, _) => paths.contains(&entry.data_file.file_path),
                Removed::Partitions(all) => entry
                    .data_file
                    .partition()
                    .is_some_and(|it| all.contains(&it)),
                Removed::Everything => true,
            };
            if is_removed {
                (entry.status, entry.snapshot_id) = (DELETED, id);
                // The bounds are values of rows that may have been erased.
                entry.data_file.statistics = Statistics::default();
            }
        }
        entries.extend(self.change.added.iter().map(|file| Entry {
            status: ADDED,
            snapshot_id: id,
            sequence_number: sequence,
            file_sequence_number: sequence,
            data_file: file.clone(),
        }));
        Ok(entries)
    }

    /// Returns the entries to seal, and the others.
    fn split(&self, entries: Vec<Entry>) -> (Vec<Entry>, Vec<Entry>) {
        let (schema, is_crowded) = (
            self.base.current_schema_id.to_string(),
            entries.len() >= OPEN_FILES_MAX,
        );
        let is_final = |it: &Entry| {
            let is_mergeable =
                schema_if_small(&it.data_file, self.environment.file_bytes) == Some(&schema);
            self.progress.identity.is_append
                && it.status != DELETED
                && (is_crowded || !is_mergeable)
        };
        match entries.iter().filter(|it| is_final(it)).count() >= SEALED_FILES {
            true => entries.into_iter().partition(is_final),
            false => (Vec::new(), entries),
        }
    }

    async fn write_manifest(&self, kind: &str, entries: Vec<Entry>) -> Result<Manifest> {
        let (spec, schema) = (self.progress.spec(self.base)?, self.base.schema().clone());
        let copy = spec.clone();
        let write = move || Ok((manifest::write(&entries, &schema, &copy)?, entries));
        let (file, entries) = self.environment.compute(write).await?;
        let bytes = file.len();
        Ok(Manifest::new(
            self.put(kind, file).await?,
            bytes,
            &entries,
            spec,
            &self.snapshot,
        ))
    }

    async fn put(&self, kind: &str, file: bytes::Bytes) -> Result<String> {
        let warehouse = &self.environment.warehouse;
        let [_, directory] = warehouse.file_directories(self.table, &self.base.table_uuid);
        let name = (self.progress.round, kind, self.environment.random());
        warehouse.put_file(&directory, name, "avro", file).await
    }
}

fn summary(
    change: &Change,
    parent: Option<&Snapshot>,
    list: &[Manifest],
    removed: &[DataFile],
    round: u64,
) -> Properties {
    let (data, added) = (|| list.iter().filter(|it| it.has_data()), &change.added[..]);
    let count = |files: &[DataFile]| files.iter().map(|_| 1).sum::<i64>();
    let rows = |files: &[DataFile]| files.iter().map(|it| it.record_count).sum();
    let bytes = |files: &[DataFile]| {
        files
            .iter()
            .map(|it| it.file_size_in_bytes)
            .sum::<u64>()
            .cast_signed()
    };
    let inherited = |key| parent.map_or(Some(0), |it| it.total(key));
    let figures = [
        (ROUND, Some(round.cast_signed())),
        ("added-data-files", Some(count(added))),
        ("added-records", Some(rows(added))),
        ("added-files-size", Some(bytes(added))),
        ("deleted-data-files", Some(count(removed))),
        ("deleted-records", Some(rows(removed))),
        ("removed-files-size", Some(bytes(removed))),
        (
            "total-data-files",
            Some(data().map(Manifest::live_files).sum()),
        ),
        ("total-records", Some(data().map(Manifest::live_rows).sum())),
        (
            "total-files-size",
            inherited("total-files-size").map(|it| it + bytes(added) - bytes(removed)),
        ),
    ];
    let deletes = [
        "total-delete-files",
        "total-position-deletes",
        "total-equality-deletes",
    ]
    .map(|it| (it, inherited(it)));
    let figures = figures
        .into_iter()
        .chain(deletes)
        .filter_map(|(key, value)| Some((key.to_owned(), value?.to_string())));
    figures
        .chain([("operation".to_owned(), change.operation.to_owned())])
        .collect()
}
