use super::*;

const ONE: BrokerId = BrokerId(1);
const TWO: BrokerId = BrokerId(2);

async fn put(store: &MemoryStore, broker: BrokerId, name: &str, text: &'static str) -> bool {
    let handle = store.handle(broker);
    let outcome = handle.put(name, text.into(), PutMode::Overwrite).await;
    outcome.is_ok()
}

#[tokio::test]
async fn a_failed_put_may_land_at_once_or_later() {
    let store = MemoryStore::new(1);
    store.set_faults(Faults {
        lost_response: 1.0,
        ..Faults::default()
    });
    let late = Faults {
        late_put: 1.0,
        ..Faults::default()
    };
    store.set_broker_faults(TWO, Some(late));
    assert!(!put(&store, ONE, "a/1", "x").await);
    assert!(!put(&store, TWO, "a/2", "x").await);
    assert_eq!(store.names(""), ["a/1"]);

    let copy = store.copy(2);
    store.heal();
    assert_eq!(store.names(""), ["a/1", "a/2"]);
    assert_eq!(store.history(1)[0].broker, Some(TWO));
    assert_eq!(copy.names(""), ["a/1"]);
}

#[tokio::test]
async fn a_second_content_is_detected_even_after_a_deletion() {
    let store = MemoryStore::new(1);
    assert!(put(&store, ONE, "a/1", "x").await && put(&store, TWO, "a/1", "x").await);
    assert!(store.rewritten().is_empty());
    store.remove("a/1");
    assert!(put(&store, ONE, "a/1", "y").await);
    assert_eq!(store.rewritten(), ["a/1"]);
}

#[tokio::test]
async fn only_listings_of_topics_are_stale() {
    let store = MemoryStore::new(1);
    store.set_faults(Faults {
        stale_list: 1.0,
        ..Faults::default()
    });
    for (directory, listed) in [("topics", 0), ("owner", 1)] {
        assert!(put(&store, ONE, &format!("{directory}/1"), "x").await);
        let names = store.handle(ONE).list(directory, None, 10).await.unwrap();
        assert_eq!(names.len(), listed);
    }
}

#[tokio::test(start_paused = true)]
async fn a_hanging_request_continues_after_the_outage() {
    let store = MemoryStore::new(1);
    store.set_faults(Faults {
        outage: Some(Outage::Hanging),
        ..Faults::default()
    });
    let mut request = Box::pin(put(&store, ONE, "a/1", "x"));
    let early = tokio::time::timeout(Duration::from_secs(60), &mut request).await;
    assert!(early.is_err());
    store.heal();
    assert!(request.await);
}
