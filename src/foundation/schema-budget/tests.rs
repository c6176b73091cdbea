//! Tests of the budget and its cache.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use futures::poll;
use ottla_base::ids::TopicId;
use ottla_base::sync::explore;
use ottla_schema::framing::SchemaRef;
use ottla_schema::{Schema, Strictness};

use crate::{BudgetUsage, Cache, CacheKey, CachedSchema, MemoryBudget, Reservation};

const MIB: usize = 1 << 20;

/// Returns a broker's default budget, which has 224 MiB for large work.
fn budget() -> MemoryBudget {
    MemoryBudget::new(384 * MIB)
}

fn key(owner: u64) -> CacheKey {
    CacheKey::Owned(owner, "t-value".to_owned(), SchemaRef::Id(1))
}

/// Caches a new schema, which is in use as long as the result is kept.
fn insert(cache: &Cache, owner: u64) -> Option<Arc<Schema>> {
    let schema = Arc::new(Schema::parse("AVRO", r#""int""#, &[], Strictness::Strict).unwrap());
    let entry = CachedSchema {
        parsed: Ok(Arc::clone(&schema)),
        expires: None,
        source: None,
    };
    cache.insert(key(owner), entry).ok().map(|()| schema)
}

fn entry_bytes() -> usize {
    let cache = Cache::new(MIB);
    insert(&cache, 0);
    cache.bytes()
}

#[tokio::test(start_paused = true)]
async fn large_work_queues_in_order_and_does_not_delay_small_work() {
    let budget = budget();
    let held = budget.reserve(200 * MIB).await.unwrap();
    let mut first = pin!(budget.run(None, |it| it.fit(100 * MIB)));
    assert!(poll!(&mut first).is_pending());
    assert!(budget.reservation().fit(8 * MIB).is_ok());
    for (bytes, is_retriable) in [(9 * MIB, true), (225 * MIB, false), (usize::MAX, false)] {
        let began = tokio::time::Instant::now();
        let shortage = budget.reserve(bytes).await.err().unwrap();
        assert_eq!(shortage.is_retriable(), is_retriable);
        assert_eq!(began.elapsed().is_zero(), !is_retriable);
    }

    drop(held);
    assert_eq!(first.await, Ok(Ok(())));
    let usage = BudgetUsage {
        busy_refusals: 1,
        size_refusals: 2,
        ..BudgetUsage::default()
    };
    assert_eq!(budget.usage(), usage);
}

#[tokio::test]
async fn only_the_largest_work_moves_to_the_dedicated_thread() {
    let budget = budget();
    for (bytes, is_dedicated) in [(MIB, false), (20 * MIB, false), (100 * MIB, true)] {
        let work = move |it: &Reservation| {
            it.fit(bytes)
                .map(|()| std::thread::current().name() == Some("large-records"))
        };
        assert_eq!(
            budget.run_blocking(None, work).await,
            Ok(Some(Ok(is_dedicated)))
        );
    }
    assert_eq!(budget.usage(), BudgetUsage::default());
}

#[test]
fn the_default_budget_admits_any_json_record_of_one_mib() {
    let schema = Schema::parse("JSON", r#"{"uniqueItems":true}"#, &[], Strictness::Strict).unwrap();
    let nested = |open: &str, close: &str| open.repeat(90) + "0" + &close.repeat(90) + ",";
    for item in ["0,".to_owned(), nested("[", "]"), nested(r#"{"":"#, "}")] {
        let record = format!("[{}0]", item.repeat(MIB / item.len()));
        let bytes = schema.validation_bytes(record.as_bytes());
        assert_eq!(
            budget().reservation().fit(10 * MIB + bytes),
            Ok(()),
            "{item}"
        );
    }
}

#[test]
fn the_cache_evicts_the_least_recently_used_schema_that_is_not_in_use() {
    let cache = Cache::new(3 * entry_bytes());
    let cached = || [0, 1, 2, 3].map(|it| cache.get(&key(it)).is_some());
    let _oldest = insert(&cache, 0);
    drop([insert(&cache, 1), insert(&cache, 2)]);
    drop(cache.get(&key(1)));
    let _replaced = insert(&cache, 3);
    assert_eq!(cached(), [true, true, false, true]);

    let replacement = insert(&cache, 3);
    assert!(insert(&cache, 2).is_none(), "three schemas are in use");
    drop(replacement);
    cache.evict_owner(3);
    assert_eq!(cached(), [true, false, false, false]);
    assert_eq!(cache.bytes(), 2 * entry_bytes());
}

#[test]
fn growing_work_stays_within_the_budget_and_finishes_in_every_interleaving() {
    let entry_bytes = entry_bytes();
    explore(move || {
        let cache = Cache::new(2 * entry_bytes);
        let shared = Arc::new((budget(), cache, AtomicUsize::new(0), AtomicUsize::new(0)));
        let threads = [0, 0, 1].map(|owner| {
            let shared = Arc::clone(&shared);
            shuttle::thread::spawn(move || {
                let (budget, cache, running, schemas) = &*shared;
                let enter = |count: &AtomicUsize, max| {
                    assert!(count.fetch_add(1, SeqCst) < max);
                    shuttle::thread::yield_now();
                    count.fetch_sub(1, SeqCst);
                };
                // If the three waited with their first step's memory, none could take the second.
                let work = |memory: &Reservation| {
                    memory.keep(64 * MIB)?;
                    if let Some(_in_use) = insert(cache, owner) {
                        enter(schemas, 2);
                    }
                    cache.evict_owner(owner);
                    memory.fit(100 * MIB).map(|()| enter(running, 1))
                };
                assert_eq!(
                    shuttle::future::block_on(budget.run(None, work)),
                    Ok(Ok(()))
                );
            })
        });
        threads.into_iter().for_each(|it| it.join().unwrap());
        assert_eq!(shared.0.usage(), BudgetUsage::default());
    });
}

#[tokio::test]
async fn the_slow_work_of_one_topic_leaves_a_thread_for_others() {
    let budget = MemoryBudget::new(64 << 20);
    let (mut slow, mut releases) = (tokio::task::JoinSet::new(), Vec::new());
    for _ in 0..1_000 {
        let ((release, released), budget) = (std::sync::mpsc::channel::<()>(), budget.clone());
        releases.push(release);
        slow.spawn(async move {
            budget
                .run_for_topic(TopicId([1; 16]), None, move |_| released.recv().is_err())
                .await
        });
        tokio::task::yield_now().await;
    }
    let other = budget.run_for_topic(TopicId([2; 16]), None, |_| 7).await;
    assert!(matches!(other, Ok(Some(7))));
    drop(releases);
    assert!(
        slow.join_all()
            .await
            .iter()
            .all(|it| matches!(it, Ok(Some(true))))
    );
}
