//! A store in a directory that several brokers may share.
//!
//! Like a bucket, the directory must exist: creating it would hide a file system that is not
//! mounted. Subdirectories exist only while they hold objects.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_bucket::{Listed, ObjectStore, PutMode, StoreError, StoreFuture};

use crate::errors::read_length;
use crate::executor::Executor;

/// The subdirectory for files that are being written. Names that start with a dot are not objects.
const STAGING: &str = ".staging";
/// A staged file of this age was left by a crash.
const ABANDONED_AFTER: Duration = Duration::from_secs(3_600);
/// A concurrent deletion may remove an empty directory that a PUT has just created.
const PUBLISH_ATTEMPTS: u32 = 10;

pub(crate) struct DirectoryStore {
    root: Arc<Root>,
    executor: Executor,
}

struct Root {
    url: String,
    path: PathBuf,
}

impl DirectoryStore {
    pub(crate) fn new(url: &str, path: PathBuf, executor: Executor) -> Self {
        let url = url.to_owned();
        let root = Arc::new(Root { url, path });
        Self { root, executor }
    }

    fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Root) -> Result<T, StoreError> + Send + 'static,
    ) -> StoreFuture<'_, T> {
        let root = Arc::clone(&self.root);
        Box::pin(self.executor.run_blocking(move || work(&root)))
    }
}

/// Treats one kind of error as success.
fn unless(kind: ErrorKind, outcome: io::Result<()>) -> io::Result<()> {
    match outcome {
        Err(error) if error.kind() == kind => Ok(()),
        outcome => outcome,
    }
}

fn create_directory(path: &Path) -> io::Result<()> {
    unless(
        ErrorKind::AlreadyExists,
        DirBuilder::new().mode(0o750).create(path),
    )
}

/// Syncs a directory, unless a concurrent deletion has removed it.
fn sync_directory(path: &Path) -> io::Result<()> {
    unless(
        ErrorKind::NotFound,
        File::open(path).and_then(|it| it.sync_all()),
    )
}

fn remove_abandoned(staging: &Path) {
    for entry in fs::read_dir(staging).into_iter().flatten().flatten() {
        let modified = entry.metadata().and_then(|it| it.modified());
        if modified.is_ok_and(|it| it.elapsed().is_ok_and(|age| age > ABANDONED_AFTER)) {
            // The next PUT tries again.
            let _ = fs::remove_file(entry.path());
        }
    }
}

/// Appends the objects under `directory` that sort after `after`, until there are `limit`. Each
/// name starts with `prefix`. Enters only subdirectories that can contribute.
fn walk(
    directory: &Path,
    prefix: &str,
    after: &str,
    limit: usize,
    objects: &mut Vec<Listed>,
) -> io::Result<()> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    let mut children = Vec::new();
    for entry in entries {
        let entry = entry?;
        let file_name = entry.file_name();
        let Some(file_name) = file_name.to_str().filter(|it| !it.starts_with('.')) else {
            continue;
        };
        let is_directory = match entry.file_type() {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            kind => kind?.is_dir(),
        };
        // With its slash, a directory sorts where its objects do.
        let name = format!("{prefix}{file_name}{}", if is_directory { "/" } else { "" });
        if name.as_str() > after || (is_directory && after.starts_with(&name)) {
            children.push(name);
        }
    }

    children.sort_unstable();
    for name in children {
        if objects.len() >= limit {
            break;
        }
        let path = directory.join(&name[prefix.len()..]);
        if name.ends_with('/') {
            walk(&path, &name, after, limit, objects)?;
            continue;
        }
        let bytes = match fs::metadata(&path) {
            // The file was deleted after the directory was read.
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            metadata => metadata?.len(),
        };
        objects.push(Listed { name, bytes });
    }
    Ok(())
}

impl Root {
    fn path_of(&self, name: &str) -> Result<PathBuf, StoreError> {
        if name
            .split('/')
            .any(|it| it.is_empty() || it.starts_with('.'))
        {
            let why = format!("{name:?} is not a valid object name");
            return Err(StoreError::Unavailable(why));
        }
        Ok(self.path.join(name))
    }

    fn check_exists(&self) -> Result<(), StoreError> {
        let why = match fs::metadata(&self.path) {
            Ok(metadata) if metadata.is_dir() => return Ok(()),
            Ok(_) => "it is not a directory".to_owned(),
            Err(error) if error.kind() == ErrorKind::NotFound => "it does not exist".to_owned(),
            Err(error) => error.to_string(),
        };
        Err(StoreError::Unavailable(format!(
            "cannot use {}: {why}: create or mount the directory, or correct storage.url",
            self.url
        )))
    }

    fn failure(&self, action: &str, error: &io::Error) -> StoreError {
        let why = format!("cannot {action} {}: {error}", self.url);
        if error.kind() == ErrorKind::PermissionDenied {
            let advice = "give the broker's user access to everything under storage.url";
            return StoreError::Denied(format!("{why}: {advice}"));
        }
        self.check_exists()
            .err()
            .unwrap_or(StoreError::Unavailable(why))
    }

    /// Returns the directories between an object and the root, innermost first.
    fn parents<'a>(&self, object: &'a Path) -> Vec<&'a Path> {
        let parents = object.ancestors().skip(1);
        parents.take_while(|it| *it != self.path).collect()
    }

    fn put(&self, name: &str, bytes: &[u8], mode: PutMode) -> Result<(), StoreError> {
        let target = self.path_of(name)?;
        let staging = self.path.join(STAGING);
        let staged = staging.join(format!("{:032x}", rand::random::<u128>()));
        let write = || {
            create_directory(&staging)?;
            remove_abandoned(&staging);
            let mut options = OpenOptions::new();
            let mut file = options
                .write(true)
                .create_new(true)
                .mode(0o640)
                .open(&staged)?;
            file.write_all(bytes)?;
            file.sync_all()?;
            self.publish(&staged, &target, mode, sync_directory)
        };
        let outcome = write();
        // A rename has removed it already. If this fails, it is removed as abandoned.
        let _ = fs::remove_file(&staged);
        outcome.map_err(|error| match (error.kind(), mode) {
            (ErrorKind::AlreadyExists, PutMode::Create) => StoreError::Exists(name.to_owned()),
            _ => self.failure("write to", &error),
        })
    }

    fn publish(
        &self,
        staged: &Path,
        target: &Path,
        mode: PutMode,
        sync_parent: fn(&Path) -> io::Result<()>,
    ) -> io::Result<()> {
        let parents = self.parents(target);
        let link = || {
            parents
                .iter()
                .rev()
                .try_for_each(|it| create_directory(it))?;
            match mode {
                PutMode::Overwrite => fs::rename(staged, target),
                PutMode::Create => fs::hard_link(staged, target),
            }
        };
        let mut outcome = link();
        for _ in 1..PUBLISH_ATTEMPTS {
            if outcome
                .as_ref()
                .is_err_and(|it| it.kind() == ErrorKind::NotFound)
            {
                outcome = link();
            }
        }
        // Sync an existing object too. Callers rely on it, and the PUT that created it may have
        // been interrupted before its syncs.
        if outcome
            .as_ref()
            .is_err_and(|it| it.kind() != ErrorKind::AlreadyExists)
        {
            return outcome;
        }

        // Another broker may have created a parent without having synced it yet.
        parents.into_iter().try_for_each(sync_parent)?;
        File::open(&self.path)?.sync_all()?;
        outcome
    }

    fn get(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, StoreError> {
        let failure = |error: io::Error| self.failure(&format!("read object {name} in"), &error);
        let mut file = match File::open(self.path_of(name)?) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                self.check_exists()?;
                return Err(StoreError::NotFound(name.to_owned()));
            }
            file => file.map_err(failure)?,
        };
        let size = file.metadata().map_err(failure)?.len();
        let range = range.unwrap_or(0..size);
        let (start, end) = (range.start.min(size), range.end.min(size));
        let length = end.saturating_sub(start);

        let mut bytes = Vec::with_capacity(read_length(name, length)?);
        file.seek(SeekFrom::Start(start)).map_err(failure)?;
        file.take(length).read_to_end(&mut bytes).map_err(failure)?;
        Ok(bytes.into())
    }

    fn list(&self, directory: &str, after: &str, limit: usize) -> Result<Vec<Listed>, StoreError> {
        let mut objects = Vec::new();
        walk(&self.path_of(directory)?, "", after, limit, &mut objects)
            .map_err(|error| self.failure(&format!("list {directory} in"), &error))?;
        self.check_exists()?;
        Ok(objects)
    }

    fn delete(&self, names: &[String]) -> Result<(), StoreError> {
        let failure = |error: io::Error| self.failure("delete from", &error);
        let paths = names.iter().map(|name| self.path_of(name));
        let paths = paths.collect::<Result<Vec<_>, _>>()?;
        let mut parents = BTreeSet::new();
        for path in &paths {
            unless(ErrorKind::NotFound, fs::remove_file(path)).map_err(failure)?;
            parents.extend(self.parents(path));
        }

        // In reverse order, children come before their parents. Only an empty one can be removed.
        for parent in parents.into_iter().rev() {
            if fs::remove_dir(parent).is_err() {
                sync_directory(parent).map_err(failure)?;
            }
        }
        sync_directory(&self.path).map_err(failure)?;
        self.check_exists()
    }
}

impl ObjectStore for DirectoryStore {
    fn location(&self) -> &str {
        &self.root.url
    }

    fn compute(&self, work: Box<dyn FnOnce() + Send>) -> StoreFuture<'_, ()> {
        Box::pin(self.executor.run(async move {
            work();
            Ok(())
        }))
    }

    fn put<'a>(&'a self, name: &'a str, bytes: Bytes, mode: PutMode) -> StoreFuture<'a, ()> {
        let name = name.to_owned();
        self.run(move |root| root.put(&name, &bytes, mode))
    }

    fn get<'a>(&'a self, name: &'a str, range: Option<Range<u64>>) -> StoreFuture<'a, Bytes> {
        let name = name.to_owned();
        self.run(move |root| root.get(&name, range))
    }

    fn list<'a>(
        &'a self,
        directory: &'a str,
        after: Option<&'a str>,
        limit: usize,
    ) -> StoreFuture<'a, Vec<Listed>> {
        let (directory, after) = (directory.to_owned(), after.unwrap_or_default().to_owned());
        self.run(move |root| root.list(&directory, &after, limit))
    }

    fn delete<'a>(&'a self, names: &'a [String]) -> StoreFuture<'a, ()> {
        let names = names.to_vec();
        self.run(move |root| root.delete(&names))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retried_put_reports_an_existing_object_only_after_syncing_its_directory() {
        let home = tempfile::tempdir().unwrap();
        let root = Root {
            url: String::new(),
            path: home.path().to_owned(),
        };
        let (staged, target) = (root.path.join("staged"), root.path.join("series/object"));
        fs::write(&staged, "data").unwrap();

        for _ in 0..2 {
            let unsynced = root.publish(&staged, &target, PutMode::Create, |_| {
                Err(ErrorKind::TimedOut.into())
            });
            assert_eq!(unsynced.unwrap_err().kind(), ErrorKind::TimedOut);
        }
        let synced = root.publish(&staged, &target, PutMode::Create, sync_directory);
        assert_eq!(synced.unwrap_err().kind(), ErrorKind::AlreadyExists);
    }
}
