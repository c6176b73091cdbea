use ottla_base::ids::BrokerId;

use super::*;
use crate::memory::{Faults, MemoryStore, Outage};

fn bucket(store: &MemoryStore, cluster_id: &str) -> Arc<Bucket> {
    Bucket::new(store.handle(BrokerId(1)), cluster_id)
}

async fn owner(store: &MemoryStore, cluster_id: &str, generation: u32) -> Arc<Bucket> {
    let (bucket, token) = (bucket(store, cluster_id), u64::from(generation) + 100);
    assert_eq!(bucket.claim(generation, token).await.unwrap().token, token);
    assert!(bucket.set_claim(Some(token)));
    bucket
}

#[tokio::test(start_paused = true)]
async fn only_the_cluster_with_the_owners_id_and_token_writes() {
    let store = MemoryStore::new(1);
    let first = owner(&store, "a", 1).await;
    first.put(1, "x/1", "1".into()).await.unwrap();
    let lost = bucket(&store, "b").claim(1, 7).await.unwrap();
    assert_eq!((lost.cluster_id.as_str(), lost.token), ("a", 101));

    for (cluster_id, claim) in [("b", Some(101)), ("a", Some(7)), ("a", None)] {
        let other = bucket(&store, cluster_id);
        other.set_claim(claim);
        let put = other.put(1, "x/2", "2".into()).await;
        assert!(matches!(put, Err(StoreError::NotOwner(_))), "{put:?}");
        let deleted = other.delete(1, &["x/1".to_owned()]).await;
        assert!(
            matches!(deleted, Err(StoreError::NotOwner(_))),
            "{deleted:?}"
        );
        assert_eq!(other.get("x/1", None).await.unwrap(), "1");
    }
    assert_eq!(store.names("x/"), ["x/1"]);
}

#[tokio::test(start_paused = true)]
async fn the_previous_owner_stops_writing_when_its_lease_ends() {
    let store = MemoryStore::new(1);
    let first = owner(&store, "a", 1).await;
    assert_eq!(first.generation().await, Ok(1));
    let second = owner(&store, "b", 2).await;
    let requests = store.requests();
    assert_eq!(first.generation().await, Ok(1));
    assert_eq!(store.requests(), requests, "the lease needs no request");

    tokio::time::advance(OWNERSHIP_LEASE).await;
    for writer in [&first, &second] {
        let put = writer.put(1, "x/1", "1".into()).await;
        assert!(matches!(put, Err(StoreError::NotOwner(_))), "{put:?}");
    }
    assert_eq!(second.put(2, "x/1", "1".into()).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_store_that_hangs_times_out_and_is_not_asked_again_at_once() {
    let store = MemoryStore::new(1);
    let bucket = owner(&store, "a", 1).await;
    store.set_faults(Faults {
        outage: Some(Outage::Hanging),
        ..Faults::default()
    });
    for _ in 0..2 {
        assert!(matches!(
            bucket.generation().await,
            Err(StoreError::Unavailable(_))
        ));
    }
    assert_eq!((bucket.stats().lists, bucket.stats().failures), (1, 1));
    store.heal();
    tokio::time::advance(FAILURE_PAUSE).await;
    assert_eq!(bucket.generation().await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn a_short_range_is_corrupt() {
    let store = MemoryStore::new(1);
    store.replace("x/1", "abcdef".into());
    let bucket = bucket(&store, "a");
    assert_eq!(bucket.get("x/1", Some(1..4)).await.unwrap(), "bcd");
    store.set_faults(Faults {
        short_read: 1.0,
        ..Faults::default()
    });
    let corrupt = StoreError::Corrupt("x/1".to_owned());
    assert_eq!(bucket.get("x/1", Some(1..4)).await, Err(corrupt));
}

#[tokio::test(start_paused = true)]
async fn listings_and_deletions_span_several_pages() {
    let store = MemoryStore::new(1);
    let bucket = owner(&store, "a", 1).await;
    let names: Vec<_> = (0..=LIST_PAGE).map(|it| format!("{it:04}")).collect();
    let paths: Vec<_> = names.iter().map(|it| format!("x/{it}")).collect();
    paths.iter().for_each(|it| store.replace(it, Bytes::new()));
    for (after, first) in [(None, 0), (Some("0998"), 999)] {
        let listed = bucket.list_all("x", after).await.unwrap();
        assert!(listed.iter().map(|it| &it.name).eq(&names[first..]));
    }
    bucket.delete(1, &paths).await.unwrap();
    assert_eq!((store.names("x/").len(), bucket.stats().deletes), (0, 2));
}
