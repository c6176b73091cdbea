use super::*;

/// An item of 1,000 bytes, including the overhead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key(usize);

impl Load for Key {
    fn bytes(&self) -> u64 {
        1_000 - OVERHEAD_BYTES
    }
}

type TestPool = Pool<Key, usize>;

fn read(pool: &mut TestPool, key: usize, now: Instant) -> Poll<Result<usize, StoreError>> {
    pool.poll(&Key(key), Some(Waker::noop()), now)
}

fn start_all(pool: &mut TestPool, now: Instant) -> Vec<usize> {
    let started = std::iter::from_fn(|| pool.start_next(now));
    started.map(|(key, _)| key.0).collect()
}

fn finish(pool: &mut TestPool, key: usize, now: Instant) -> Vec<Waker> {
    pool.finish(&Key(key), Ok((key, Key(key).bytes())), now)
}

#[test]
fn readers_of_one_item_share_its_load() {
    let (mut pool, now) = (TestPool::new(10_000), Instant::now());
    assert!(read(&mut pool, 7, now).is_pending());
    assert!(read(&mut pool, 7, now).is_pending());
    assert_eq!(start_all(&mut pool, now), [7]);
    assert!(!finish(&mut pool, 7, now).is_empty());
    assert_eq!(read(&mut pool, 7, now), Poll::Ready(Ok(7)));
    assert_eq!((pool.used(), pool.queued()), (1_000, 0));
}

#[test]
fn a_load_waits_until_an_item_is_released_or_was_left_unread() {
    let (mut pool, now) = (TestPool::new(2_000), Instant::now());
    assert!((0..4).all(|key| read(&mut pool, key, now).is_pending()));
    assert_eq!(start_all(&mut pool, now), [0, 1]);
    assert_eq!(
        pool.next_eviction(now),
        None,
        "running loads hold the memory"
    );
    finish(&mut pool, 0, now);
    finish(&mut pool, 1, now);
    assert!(start_all(&mut pool, now).is_empty());

    pool.release(&Key(1));
    assert_eq!(start_all(&mut pool, now), [2]);
    assert_eq!(pool.next_eviction(now), Some(now + UNREAD_FOR));
    assert_eq!(start_all(&mut pool, now + UNREAD_FOR), [3]);
    assert_eq!(pool.used(), 2_000);
}

#[test]
fn read_ahead_leaves_space_for_a_reader_and_is_dropped_otherwise() {
    let (mut pool, now) = (TestPool::new(3_000), Instant::now());
    assert!((0..4).all(|key| pool.poll(&Key(key), None, now).is_pending()));
    assert!(read(&mut pool, 9, now).is_pending());
    assert_eq!(start_all(&mut pool, now), [0, 1, 9]);
    assert_eq!(pool.queued(), 0);
}

#[test]
fn an_item_that_exceeds_the_budget_is_loaded_alone() {
    let (mut pool, now) = (TestPool::new(10), Instant::now());
    assert!((0..2).all(|key| read(&mut pool, key, now).is_pending()));
    assert_eq!(start_all(&mut pool, now), [0]);
    finish(&mut pool, 0, now);
    assert_eq!(read(&mut pool, 0, now), Poll::Ready(Ok(0)));
    assert_eq!(start_all(&mut pool, now + IN_USE_FOR), [1]);
}

#[test]
fn a_failure_is_served_for_a_while_and_then_the_load_is_repeated() {
    let (mut pool, now) = (TestPool::new(10_000), Instant::now());
    assert!(read(&mut pool, 0, now).is_pending());
    assert_eq!(start_all(&mut pool, now), [0]);
    let error = StoreError::NotFound("x".to_owned());
    pool.finish(&Key(0), Err(error.clone()), now);
    assert_eq!(read(&mut pool, 0, now), Poll::Ready(Err(error)));
    assert!(read(&mut pool, 0, now + FAILED_FOR).is_pending());
    assert_eq!((pool.used(), pool.queued()), (0, 1));
}

#[test]
fn the_queue_and_the_running_loads_are_bounded() {
    let (mut pool, now) = (TestPool::new(1 << 40), Instant::now());
    assert!((0..QUEUED_MAX).all(|key| read(&mut pool, key, now).is_pending()));
    assert!(matches!(
        read(&mut pool, QUEUED_MAX, now),
        Poll::Ready(Err(_))
    ));
    assert_eq!(start_all(&mut pool, now).len(), LOADS_MAX);
    finish(&mut pool, 0, now);
    assert_eq!(start_all(&mut pool, now), [LOADS_MAX]);
}
