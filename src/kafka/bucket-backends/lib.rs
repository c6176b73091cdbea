//! The object stores: S3, Google Cloud Storage, Azure Blob Storage and a directory.

mod builders;
mod credentials;
mod directory;
mod errors;
mod executor;
mod remote;
mod transport;
mod upload;

use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use credentials::BrokerProcess;
use directory::DirectoryStore;
use executor::Executor;
use ottla_bucket::ObjectStore;
use ottla_config::{Storage, StorageLocation};
use remote::RemoteStore;
use upload::UploadSettings;

/// Opens the configured store, if there is one, with this process's environment. Reads the
/// credentials, but does not contact the store.
///
/// # Errors
/// Fails if the credentials are missing or malformed. The message starts with a config key.
pub fn open(storage: &Storage) -> Result<Option<Arc<dyn ObjectStore>>, String> {
    let process = BrokerProcess {
        variable: &|name| std::env::var(name).ok(),
        may_read: &|_| true,
    };
    open_as(storage, &process)
}

/// Opens the store like [`open`], on behalf of another process.
///
/// # Errors
/// See [`open`].
pub fn open_as(
    storage: &Storage,
    process: &BrokerProcess<'_>,
) -> Result<Option<Arc<dyn ObjectStore>>, String> {
    let Some(url) = &storage.url else {
        return Ok(None);
    };
    let location = StorageLocation::parse(url).map_err(|why| format!("storage.url: {why}"))?;
    let executor = Executor::start()
        .map_err(|error| format!("storage.url: cannot start the store's threads: {error}"))?;
    let store: Arc<dyn ObjectStore> = match location {
        StorageLocation::Directory(root) => Arc::new(DirectoryStore::new(url, root, executor)),
        StorageLocation::Bucket {
            service,
            bucket,
            prefix,
        } => {
            let (client, signer) = builders::build(service, &bucket, storage, process)?;
            let uploads = UploadSettings::new(storage, signer)?;
            Arc::new(RemoteStore::new(url, &prefix, client, uploads, executor))
        }
    };
    Ok(Some(store))
}

/// Returns the URL by which query engines reach an Azure store. Other stores have only one URL.
#[must_use]
pub fn engine_url(storage: &Storage) -> Option<String> {
    let path = storage.url.as_deref()?.strip_prefix("az://")?;
    let (container, prefix) = path.split_once('/').unwrap_or((path, ""));
    let variable = || {
        builders::AZURE_ACCOUNT
            .iter()
            .find_map(|it| std::env::var(it).ok())
    };
    let account = storage.access_key.clone().or_else(variable)?;
    Some(format!(
        "abfss://{container}@{account}.dfs.core.windows.net/{prefix}"
    ))
}

/// Checks that a directory store is outside the data directory. Unlike the configuration's own
/// check, this one resolves relative paths and symbolic links.
///
/// # Errors
/// The message starts with the config key.
pub fn check_outside(storage: &Storage, data_dir: &Path) -> Result<(), String> {
    let resolve = |path: &Path| -> PathBuf {
        let resolved = path.canonicalize().or_else(|_| std::path::absolute(path));
        resolved.unwrap_or_else(|_| path.to_owned())
    };
    match storage.url.as_deref().map(StorageLocation::parse) {
        Some(Ok(StorageLocation::Directory(root)))
            if resolve(&root).starts_with(resolve(data_dir)) =>
        {
            Err(format!("storage.url: {}", Storage::INSIDE_DATA_DIR))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
