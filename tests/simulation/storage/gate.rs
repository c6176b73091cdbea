//! Delays one search for orphans, or denies one object, which random faults would rarely single out.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use bytes::Bytes;
use ottla_base::sync::Mutex;
use ottla_bucket::{Listed, ObjectStore, PutMode, StoreError, StoreFuture};

use crate::cluster::clients::pause;

#[derive(Default)]
pub struct Gate {
    /// Whether the next listing of a search is held.
    pub is_armed: AtomicBool,
    /// Whether a listing is held. Clearing this releases it.
    pub is_holding: AtomicBool,
    /// The object that may not be read.
    pub denied: Mutex<Option<String>>,
}

pub struct GatedStore(pub Arc<dyn ObjectStore>, pub Arc<Gate>);

impl ObjectStore for GatedStore {
    fn location(&self) -> &str {
        self.0.location()
    }

    fn put<'a>(&'a self, name: &'a str, bytes: Bytes, mode: PutMode) -> StoreFuture<'a, ()> {
        self.0.put(name, bytes, mode)
    }

    fn get<'a>(&'a self, name: &'a str, range: Option<Range<u64>>) -> StoreFuture<'a, Bytes> {
        if self.1.denied.lock().as_deref() == Some(name) {
            let denied = StoreError::Denied(format!("access to {name} is denied"));
            return Box::pin(std::future::ready(Err(denied)));
        }
        self.0.get(name, range)
    }

    fn list<'a>(
        &'a self,
        directory: &'a str,
        after: Option<&'a str>,
        limit: usize,
    ) -> StoreFuture<'a, Vec<Listed>> {
        Box::pin(async move {
            let is_search =
                directory.starts_with("topics/") && after.is_some_and(|it| it.starts_with('0'));
            if is_search && self.1.is_armed.swap(false, Relaxed) {
                self.1.is_holding.store(true, Relaxed);
                while self.1.is_holding.load(Relaxed) {
                    pause().await;
                }
            }
            self.0.list(directory, after, limit).await
        })
    }

    fn delete<'a>(&'a self, names: &'a [String]) -> StoreFuture<'a, ()> {
        self.0.delete(names)
    }
}
