//! A prefix in a cloud bucket.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, stream};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{Error, GetOptions, GetRange};
use ottla_bucket::{LIST_PAGE, Listed, ObjectStore, PutMode, StoreError, StoreFuture};

use crate::errors::{Failure, read_length};
use crate::executor::Executor;
use crate::upload::UploadSettings;

const RANGE_NOT_SATISFIABLE: u16 = 416;

/// The library's client for one bucket.
pub(crate) trait Client: object_store::ObjectStore + PaginatedListStore {}

impl<T: object_store::ObjectStore + PaginatedListStore> Client for T {}

pub(crate) struct RemoteStore {
    prefix: Arc<Prefix>,
    executor: Executor,
}

struct Prefix {
    url: String,
    /// Empty, or ends with a slash.
    path: String,
    client: Arc<dyn Client>,
    uploads: UploadSettings,
}

impl RemoteStore {
    pub(crate) fn new(
        url: &str,
        prefix: &str,
        client: Arc<dyn Client>,
        uploads: UploadSettings,
        executor: Executor,
    ) -> Self {
        let prefix = Arc::new(Prefix {
            url: url.to_owned(),
            path: match prefix {
                "" => String::new(),
                _ => format!("{prefix}/"),
            },
            client,
            uploads,
        });
        Self { prefix, executor }
    }
}

impl Prefix {
    fn path_of(&self, name: &str) -> Result<Path, StoreError> {
        Path::parse(format!("{}{name}", self.path))
            .map_err(|_| StoreError::Unavailable(format!("{name:?} is not a valid object name")))
    }

    async fn put(&self, name: String, bytes: Bytes, mode: PutMode) -> Result<(), StoreError> {
        let path = self.path_of(&name)?;
        let mut options = self.uploads.put_options(&name, &bytes);
        options.mode = match mode {
            PutMode::Overwrite => object_store::PutMode::Overwrite,
            PutMode::Create => object_store::PutMode::Create,
        };
        let outcome = self.client.put_opts(&path, bytes.into(), options).await;
        outcome.map(drop).map_err(|error| {
            let failure = Failure::of(&error);
            match (error, mode) {
                (Error::AlreadyExists { .. }, PutMode::Create)
                    if !failure.is_concurrent_write() && !failure.is_about_kms_key() =>
                {
                    StoreError::Exists(name)
                }
                _ => failure.to_error("write to", &self.url),
            }
        })
    }

    async fn get(&self, name: String, range: Option<Range<u64>>) -> Result<Bytes, StoreError> {
        let path = self.path_of(&name)?;
        let options = GetOptions {
            range: range.map(GetRange::Bounded),
            ..GetOptions::default()
        };
        let response = match self.client.get_opts(&path, options).await {
            Ok(response) => response,
            Err(error) => {
                let failure = Failure::of(&error);
                return match error {
                    _ if failure.status == Some(RANGE_NOT_SATISFIABLE) => Ok(Bytes::new()),
                    _ if failure.is_offline() => Err(StoreError::Offline(
                        failure.to_error("read", &self.url).to_string(),
                    )),
                    Error::NotFound { .. } if !failure.is_missing_bucket() => {
                        Err(StoreError::NotFound(name))
                    }
                    // A policy or an owner may apply to this object alone.
                    _ if failure.is_denied() => {
                        Err(failure.to_error(&format!("read object {name} in"), &self.url))
                    }
                    _ => Err(failure.to_error("read", &self.url)),
                };
            }
        };

        // The library has checked that the response is within the requested range.
        let length = read_length(&name, response.range.end - response.range.start)?;
        // One exact allocation, because the cache accounts for the length and not the capacity.
        let mut bytes = Vec::with_capacity(length);
        let mut body = response.into_stream();
        while let Some(piece) = body.next().await {
            let piece = piece.map_err(|error| Failure::of(&error).to_error("read", &self.url))?;
            if piece.len() > length - bytes.len() {
                return Err(StoreError::Corrupt(name));
            }
            bytes.extend_from_slice(&piece);
        }
        Ok(bytes.into())
    }

    async fn list(
        &self,
        directory: String,
        after: Option<String>,
        limit: usize,
    ) -> Result<Vec<Listed>, StoreError> {
        let prefix = format!("{}{directory}/", self.path);
        let mut options = PaginatedListOptions {
            offset: after.as_ref().map(|after| format!("{prefix}{after}")),
            // Azure's listing includes the offset itself.
            max_keys: Some(limit.saturating_add(1).min(LIST_PAGE)),
            ..PaginatedListOptions::default()
        };
        let mut objects: Vec<Listed> = Vec::new();
        // A page may be short or empty although more follow.
        loop {
            let request = self.client.list_paginated(Some(&prefix), options.clone());
            let page = request.await;
            let page = page.map_err(|error| Failure::of(&error).to_error("list", &self.url))?;
            for object in page.result.objects {
                let path = String::from(object.location);
                // Some servers ignore the offset.
                let name = path.strip_prefix(&prefix);
                let name = name.filter(|name| Some(*name) > after.as_deref());
                objects.extend(name.map(|name| Listed {
                    name: name.to_owned(),
                    bytes: object.size,
                }));
            }
            if objects.len() >= limit || page.page_token.is_none() {
                break;
            }
            (options.page_token, options.max_keys) = (page.page_token, Some(LIST_PAGE));
        }
        objects.sort_unstable();
        objects.truncate(limit);
        Ok(objects)
    }

    async fn delete(&self, paths: Vec<Path>) -> Result<(), StoreError> {
        let paths = stream::iter(paths.into_iter().map(Ok)).boxed();
        let mut outcomes = self.client.delete_stream(paths);
        while let Some(outcome) = outcomes.next().await {
            let Err(error) = outcome else { continue };
            let failure = Failure::of(&error);
            if !matches!(error, Error::NotFound { .. }) || failure.is_missing_bucket() {
                return Err(failure.to_error("delete from", &self.url));
            }
        }
        Ok(())
    }
}

impl ObjectStore for RemoteStore {
    fn location(&self) -> &str {
        &self.prefix.url
    }

    fn compute(&self, work: Box<dyn FnOnce() + Send>) -> StoreFuture<'_, ()> {
        Box::pin(self.executor.run(async move {
            work();
            Ok(())
        }))
    }

    fn put<'a>(&'a self, name: &'a str, bytes: Bytes, mode: PutMode) -> StoreFuture<'a, ()> {
        let (prefix, name) = (Arc::clone(&self.prefix), name.to_owned());
        Box::pin(
            self.executor
                .run(async move { prefix.put(name, bytes, mode).await }),
        )
    }

    fn get<'a>(&'a self, name: &'a str, range: Option<Range<u64>>) -> StoreFuture<'a, Bytes> {
        let (prefix, name) = (Arc::clone(&self.prefix), name.to_owned());
        Box::pin(
            self.executor
                .run(async move { prefix.get(name, range).await }),
        )
    }

    fn list<'a>(
        &'a self,
        directory: &'a str,
        after: Option<&'a str>,
        limit: usize,
    ) -> StoreFuture<'a, Vec<Listed>> {
        let prefix = Arc::clone(&self.prefix);
        let (directory, after) = (directory.to_owned(), after.map(str::to_owned));
        Box::pin(
            self.executor
                .run(async move { prefix.list(directory, after, limit).await }),
        )
    }

    fn delete<'a>(&'a self, names: &'a [String]) -> StoreFuture<'a, ()> {
        let prefix = Arc::clone(&self.prefix);
        let paths: Result<Vec<_>, _> = names.iter().map(|name| prefix.path_of(name)).collect();
        Box::pin(
            self.executor
                .run(async move { prefix.delete(paths?).await }),
        )
    }
}
