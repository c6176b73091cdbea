//! Pauses a committer at one request to the store.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ottla_base::sync::Mutex;
use ottla_bucket::{Listed, ObjectStore, PutMode, StoreFuture};

use crate::cluster::clients::pause;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Point {
    /// Before it creates the next metadata file.
    Commit,
    /// After that, and before it writes the hint.
    Hint,
    /// After a sweep has read the manifests, and before it lists the data files.
    Sweep,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Pause {
    #[default]
    None,
    Armed(Point),
    /// This broker waits until the state changes.
    Holding(usize),
}

pub struct PausingStore {
    pub store: Arc<dyn ObjectStore>,
    pub broker: usize,
    pub pause: Arc<Mutex<Pause>>,
}

impl PausingStore {
    async fn pass(&self, point: Option<Point>) {
        if point.map(Pause::Armed) == Some(*self.pause.lock()) {
            *self.pause.lock() = Pause::Holding(self.broker);
            while *self.pause.lock() == Pause::Holding(self.broker) {
                pause().await;
            }
        }
    }
}

impl ObjectStore for PausingStore {
    fn location(&self) -> &str {
        self.store.location()
    }

    fn put<'a>(&'a self, name: &'a str, bytes: Bytes, mode: PutMode) -> StoreFuture<'a, ()> {
        let points = [(".metadata.json", Point::Commit), (".text", Point::Hint)];
        let point = points.into_iter().find(|it| name.ends_with(it.0));
        Box::pin(async move {
            self.pass(point.map(|it| it.1)).await;
            self.store.put(name, bytes, mode).await
        })
    }

    fn get<'a>(&'a self, name: &'a str, range: Option<Range<u64>>) -> StoreFuture<'a, Bytes> {
        self.store.get(name, range)
    }

    fn list<'a>(
        &'a self,
        directory: &'a str,
        after: Option<&'a str>,
        limit: usize,
    ) -> StoreFuture<'a, Vec<Listed>> {
        Box::pin(async move {
            self.pass(directory.contains("/data/").then_some(Point::Sweep))
                .await;
            self.store.list(directory, after, limit).await
        })
    }

    fn delete<'a>(&'a self, names: &'a [String]) -> StoreFuture<'a, ()> {
        self.store.delete(names)
    }
}
