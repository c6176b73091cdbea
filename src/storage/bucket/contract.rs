//! Checks that a store behaves as [`ObjectStore`] requires. `ottla doctor` and the tests share it.

use std::fmt::Debug;
use std::time::Duration;

use bytes::Bytes;
use ottla_base::printable::shown;
use tokio::time::sleep;

use crate::object_store::{Listed, ObjectStore, PutMode, StoreError, StoreFuture};

/// The objects that the check writes, in ascending order. No name continues a directory's name with
/// a character below `/`, because SeaweedFS orders such names differently, and brokers have none.
const NAMES: [&str; 6] = ["a", "b/1", "b/2/x", "b0", "c-1", "c0"];
const OBJECT_BYTES: usize = 70_000;
/// Google Cloud Storage allows one change of a name per second.
const REWRITE_PAUSE: Duration = Duration::from_millis(1100);

/// Writes, reads, lists and deletes a few objects under `directory`, which must be unused. Each
/// request may take `timeout`.
///
/// # Errors
/// Describes the first request that failed or returned a wrong result.
pub async fn check(
    store: &dyn ObjectStore,
    directory: &str,
    timeout: Duration,
) -> Result<(), String> {
    let probe = Probe {
        store,
        directory,
        timeout,
    };
    let outcome = async {
        probe.check_writes().await?;
        probe.check_reads().await?;
        probe.check_listings().await
    }
    .await;
    // Also after a failure, so that nothing is left behind.
    let deleted = probe.check_deletion().await;
    outcome.and(deleted)
}

fn contents() -> Bytes {
    (0..=250_u8).cycle().take(OBJECT_BYTES).collect()
}

struct Probe<'a> {
    store: &'a dyn ObjectStore,
    directory: &'a str,
    timeout: Duration,
}

impl Probe<'_> {
    fn name(&self, name: &str) -> String {
        format!("{}/{name}", self.directory)
    }

    async fn expect<T: Debug + PartialEq>(
        &self,
        what: &str,
        request: StoreFuture<'_, T>,
        expected: Result<T, StoreError>,
    ) -> Result<(), String> {
        let outcome = tokio::time::timeout(self.timeout, request).await;
        match outcome {
            Ok(outcome) if outcome == expected => Ok(()),
            Ok(Err(error)) => Err(format!("{what} failed: {error}")),
            Ok(Ok(_)) if expected.is_err() => Err(format!("{what} succeeded, but must fail")),
            Ok(Ok(result)) => {
                let start: String = format!("{result:?}").chars().take(100).collect();
                Err(format!("{what} returned a wrong result: {}", shown(&start)))
            }
            Err(_) => Err(format!("{what} got no response within {:?}", self.timeout)),
        }
    }

    async fn check_writes(&self) -> Result<(), String> {
        let first = self.name(NAMES[0]);
        let request = self.store.put(&first, "old".into(), PutMode::Create);
        self.expect("a conditional write", request, Ok(())).await?;
        sleep(REWRITE_PAUSE).await;
        for name in NAMES.map(|name| self.name(name)) {
            let request = self.store.put(&name, contents(), PutMode::Overwrite);
            self.expect("a write", request, Ok(())).await?;
        }

        sleep(REWRITE_PAUSE).await;
        let request = self.store.put(&first, "new".into(), PutMode::Create);
        let what = "a conditional write (If-None-Match) of an existing object";
        let exists = StoreError::Exists(first.clone());
        self.expect(what, request, Err(exists)).await
    }

    async fn check_reads(&self) -> Result<(), String> {
        let (name, all, size) = (self.name(NAMES[0]), contents(), OBJECT_BYTES as u64);
        for (what, range, expected) in [
            ("a read", None, all.clone()),
            ("a range read", Some(5..66_000), all.slice(5..66_000)),
            ("a read of one byte", Some(0..1), all.slice(..1)),
            (
                "a range read across the end",
                Some(size - 3..size + 9),
                all.slice(OBJECT_BYTES - 3..),
            ),
            (
                "a range read beyond the end",
                Some(size + 1..size + 9),
                Bytes::new(),
            ),
        ] {
            let request = self.store.get(&name, range);
            self.expect(what, request, Ok(expected)).await?;
        }

        let name = self.name("missing/object");
        let missing = Err(StoreError::NotFound(name.clone()));
        let request = self.store.get(&name, Some(0..1));
        self.expect("a read of a missing object", request, missing)
            .await
    }

    async fn check_listings(&self) -> Result<(), String> {
        let listed = |name: &&str| Listed {
            name: (*name).to_owned(),
            bytes: OBJECT_BYTES as u64,
        };
        let owned = |names: &[&str]| names.iter().map(listed).collect::<Vec<_>>();
        for (what, after, limit, expected) in [
            ("a listing", None, 100, 0..6),
            ("a limited listing", None, 2, 0..2),
            ("a listing after an object", Some("b/1"), 2, 2..4),
            ("a listing after a missing name", Some("c"), 100, 4..6),
            ("a listing after the last object", Some("c0"), 100, 6..6),
        ] {
            let request = self.store.list(self.directory, after, limit);
            self.expect(what, request, Ok(owned(&NAMES[expected])))
                .await?;
        }
        for (directory, expected) in [("b", owned(&["1", "2/x"])), ("missing", Vec::new())] {
            let directory = self.name(directory);
            let request = self.store.list(&directory, None, 100);
            self.expect("a listing of a subdirectory", request, Ok(expected))
                .await?;
        }
        Ok(())
    }

    async fn check_deletion(&self) -> Result<(), String> {
        let mut names = vec![self.name("missing/object")];
        names.extend(NAMES.map(|name| self.name(name)));
        self.expect("a deletion", self.store.delete(&names), Ok(()))
            .await?;
        let request = self.store.list(self.directory, None, 100);
        self.expect("a listing after the deletion", request, Ok(Vec::new()))
            .await
    }
}
