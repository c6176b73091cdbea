//! Merges the small files of a table that has every record.

use std::collections::BTreeMap;

use crate::commit::{Change, Committed, Removed};
use crate::environment::{Environment, View};
use crate::error::{Error, Result};
use crate::iceberg::manifest::DataFile;
use crate::warehouse::{FileName, schema_if_small};
use crate::{export, file};

/// The number of small files from which merging is worth a commit.
const FILES_MIN: usize = 12;
const FILES_MAX: usize = 256;
/// The number of merges after one export. Each takes in more files than a round adds.
const MERGES_MAX: usize = 4;

/// Returns how many of the smallest files to merge. Each file at least doubles, so that a row is
/// rewritten only a few times.
fn choose(ascending_sizes: &[u64], file_bytes: u64) -> Option<usize> {
    let (mut total, mut chosen) = (0, None);
    for (count, size) in (1..=FILES_MAX).zip(ascending_sizes) {
        total += size;
        if total > file_bytes {
            break;
        }
        if 2 * size <= total && (count >= FILES_MIN || total >= file_bytes / 2) {
            chosen = Some(count);
        }
    }
    chosen
}

fn plan(files: &[DataFile], file_bytes: usize) -> Option<Vec<DataFile>> {
    let mut by_schema: BTreeMap<&str, Vec<&DataFile>> = BTreeMap::new();
    for file in files {
        schema_if_small(file, file_bytes)
            .into_iter()
            .for_each(|it| by_schema.entry(it).or_default().push(file));
    }
    by_schema.into_values().find_map(|mut files| {
        files.sort_by_key(|it| it.file_size_in_bytes);
        let count = choose(
            &Vec::from_iter(files.iter().map(|it| it.file_size_in_bytes)),
            file_bytes as u64,
        )?;
        let mut chosen = Vec::from_iter(files[..count].iter().copied().cloned());
        // The names start with the round, so the rows stay in the order of their arrival.
        chosen.sort_by(|a, b| a.file_path.cmp(&b.file_path));
        Some(chosen)
    })
}

/// Copies files of one schema into one for the commit of `round`, without the rows before `kept_from`.
pub(super) async fn rewrite(
    environment: &Environment,
    table: (&str, &str),
    round: u64,
    files: &[DataFile],
    kept_from: Option<i64>,
) -> Result<Option<DataFile>> {
    let _slot = environment.slots.acquire().await;
    let schema = FileName::of(&files[0].file_path)
        .ok_or_else(|| Error::failed("another engine has written the file"))?
        .kind;
    let (mut inputs, group_bytes) = (Vec::new(), environment.file_bytes);
    for files in files.chunks(16) {
        let reads = Vec::from_iter(
            files
                .iter()
                .map(|it| environment.warehouse.get_file(&it.file_path)),
        );
        inputs.extend(futures::future::try_join_all(reads).await?);
    }
    let Some(merged) = environment
        .compute(move || file::rewrite(inputs, kept_from, group_bytes))
        .await?
    else {
        return Ok(None);
    };
    export::store(environment, table, (round, schema), merged, None)
        .await
        .map(Some)
}

/// Returns the table after the last merge, if there was one.
pub(crate) async fn run(
    environment: &Environment,
    view: &View,
    mut last: Committed,
) -> Result<Option<Committed>> {
    let (is_wanted, mut has_merged) = (
        view.config.is_maintained && last.progress.identity.is_append,
        false,
    );
    for _ in 0..MERGES_MAX {
        let Some(files) = plan(&last.open, environment.file_bytes).filter(|_| is_wanted) else {
            break;
        };
        let table = (&*view.name, &*last.loaded.metadata.table_uuid);
        let merged = rewrite(environment, table, last.progress.round + 1, &files, None).await?;
        if merged.as_ref().map(|it| it.record_count)
            != Some(files.iter().map(|it| it.record_count).sum())
        {
            return Err(Error::failed(
                "the files to merge do not have the rows that their manifest lists",
            ));
        }
        let change = Change {
            operation: "replace",
            added: Vec::from_iter(merged),
            removed: Removed::Files(files.into_iter().map(|it| it.file_path).collect(), None),
            progress: last.progress.clone(),
        };
        match environment
            .commit(&view.name, last.loaded.clone(), &change)
            .await?
        {
            Some(committed) => (last, has_merged) = (committed, true),
            None => break,
        }
    }
    Ok(has_merged.then_some(last))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_small_files_remain_and_a_row_is_rewritten_only_a_few_times() {
        const FILE_BYTES: u64 = 32 << 20;
        for (size, per_round) in [(5_000, 1), (5_000, 100), (300_000, 3), (7 << 20, 3)] {
            let (mut small, mut rewritten) = (Vec::new(), 0);
            for _ in 0..3_000 {
                small.extend(vec![size; per_round]);
                for _ in 0..MERGES_MAX {
                    small.sort_unstable();
                    let merged: u64 = small.drain(..choose(&small, FILE_BYTES).unwrap_or(0)).sum();
                    rewritten += merged;
                    small.extend(Some(merged).filter(|it| (1..FILE_BYTES / 2).contains(it)));
                }
                assert!(small.len() < 40, "{size}: {small:?}");
            }
            let times = rewritten / (3_000 * size * per_round as u64);
            assert!(times <= 8, "{size}: {times}");
        }
    }
}
