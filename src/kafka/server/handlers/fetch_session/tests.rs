use bytes::Bytes;
use ottla_base::sync::{acquisitions, explore};
use ottla_protocol::value::Records;
use ottla_replica::watermarks::PublishedWatermarks;
use shuttle::thread;

use super::*;

fn key(partition: i32) -> PartitionKey {
    PartitionKey {
        topic: TopicKey::Id(TopicId([7; 16])),
        partition,
    }
}

fn want(offset: i64) -> FetchPosition {
    FetchPosition {
        offset,
        max_bytes: 1000,
        current_epoch: -1,
        last_fetched_epoch: -1,
    }
}

fn session_request(
    session_id: i32,
    session_epoch: i32,
    partitions: &[i32],
    forgotten: &[i32],
) -> SessionRequest {
    SessionRequest {
        session_id,
        session_epoch,
        uses_ids: true,
        wanted: partitions
            .iter()
            .map(|partition| (key(*partition), want(0)))
            .collect(),
        forgotten: forgotten.iter().map(|partition| key(*partition)).collect(),
    }
}

fn data(high_watermark: i64, records: &'static [u8]) -> PartitionData {
    let records = Some(Records::from(Bytes::from_static(records)));
    PartitionData {
        high_watermark,
        log_start_offset: 0,
        records,
        ..Default::default()
    }
}

fn fetch_results(
    wanted: &[(PartitionKey, FetchPosition)],
    data: impl Fn(i32) -> PartitionData,
) -> Vec<PartitionFetchResult> {
    let one = |(key, want): &(PartitionKey, FetchPosition)| PartitionFetchResult {
        key: key.clone(),
        want: *want,
        data: data(key.partition),
    };
    wanted.iter().map(one).collect()
}

fn partitions(answers: &[PartitionFetchResult]) -> Vec<i32> {
    answers.iter().map(|answer| answer.key.partition).collect()
}

fn run(
    sessions: &FetchSessionCache,
    ask: SessionRequest,
    now: Instant,
    data: impl Fn(i32) -> PartitionData,
) -> SessionResponse {
    let (ticket, wanted) = sessions
        .begin(ask, now)
        .expect("the session id and epoch are valid");
    sessions.finish(ticket, fetch_results(&wanted, data), now)
}

fn open(sessions: &FetchSessionCache, partitions: &[i32], now: Instant) -> i32 {
    run(
        sessions,
        session_request(0, 0, partitions, &[]),
        now,
        |_| data(0, b""),
    )
    .session_id
}

#[test]
fn an_incremental_response_contains_only_changed_partitions() {
    let (sessions, now) = (FetchSessionCache::new(10, 1), Instant::now());
    let id = open(&sessions, &[0, 1, 2], now);
    assert!(id > 0);
    let second = run(&sessions, session_request(id, 1, &[], &[]), now, |_| {
        data(0, b"")
    });
    assert_eq!(
        (second.error, second.session_id, second.answers.len()),
        (ErrorCode::NONE, id, 0)
    );
    let third = run(
        &sessions,
        session_request(id, 2, &[], &[]),
        now,
        |partition| match partition {
            1 => data(5, b"records"),
            2 => data(6, b""),
            _ => data(0, b""),
        },
    );
    assert_eq!(partitions(&third.answers), [1, 2]);
}

#[test]
fn partitions_that_returned_records_move_to_the_end_of_the_fetch_order() {
    let (sessions, now) = (FetchSessionCache::new(10, 1), Instant::now());
    let id = open(&sessions, &[0, 1, 2], now);
    let _ = run(
        &sessions,
        session_request(id, 1, &[], &[]),
        now,
        |partition| data(3, if partition == 0 { b"x" } else { b"" }),
    );
    let (_, wanted) = sessions
        .begin(session_request(id, 2, &[], &[]), now)
        .unwrap();
    assert_eq!(
        wanted
            .iter()
            .map(|(key, _)| key.partition)
            .collect::<Vec<_>>(),
        [1, 2, 0]
    );
}

#[test]
fn an_unchanged_partition_is_included_in_the_next_response_after_an_error() {
    let (sessions, now) = (FetchSessionCache::new(10, 1), Instant::now());
    let id = open(&sessions, &[0], now);
    let error = || PartitionData {
        error_code: ErrorCode::NOT_LEADER_OR_FOLLOWER,
        ..data(0, b"")
    };
    assert_eq!(
        run(&sessions, session_request(id, 1, &[], &[]), now, |_| error(
        ))
        .answers
        .len(),
        1
    );
    assert_eq!(
        run(&sessions, session_request(id, 2, &[], &[]), now, |_| data(
            0, b""
        ))
        .answers
        .len(),
        1
    );
    assert_eq!(
        run(&sessions, session_request(id, 3, &[], &[]), now, |_| data(
            0, b""
        ))
        .answers
        .len(),
        0
    );
}

#[test]
fn an_incremental_request_adds_updates_and_forgets_partitions() {
    let (sessions, now) = (FetchSessionCache::new(10, 1), Instant::now());
    let id = open(&sessions, &[0, 1], now);
    let mut change = session_request(id, 1, &[1, 2], &[0]);
    change.wanted[0].1.offset = 40;
    let (_, wanted) = sessions.begin(change, now).unwrap();
    assert_eq!(wanted, [(key(1), want(40)), (key(2), want(0))]);
}

#[test]
fn a_wrong_epoch_unknown_session_or_switch_to_topic_names_is_rejected() {
    let (sessions, now) = (FetchSessionCache::new(10, 1), Instant::now());
    let id = open(&sessions, &[0], now);
    let refused = |ask| sessions.begin(ask, now).unwrap_err();
    assert_eq!(
        refused(session_request(id, 2, &[], &[])),
        ErrorCode::INVALID_FETCH_SESSION_EPOCH
    );
    let unknown = if id == 77 { 78 } else { 77 };
    assert_eq!(
        refused(session_request(unknown, 1, &[], &[])),
        ErrorCode::FETCH_SESSION_ID_NOT_FOUND
    );
    let by_name = SessionRequest {
        uses_ids: false,
        ..session_request(id, 1, &[], &[])
    };
    assert_eq!(refused(by_name), ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR);
    assert!(
        sessions
            .begin(session_request(id, 1, &[], &[]), now)
            .is_ok(),
        "a rejected request does not advance the epoch"
    );
}

#[test]
fn a_superseded_fetch_returns_invalid_fetch_session_epoch() {
    let (sessions, now) = (FetchSessionCache::new(10, 1), Instant::now());
    let id = open(&sessions, &[0], now);
    let (slow, wanted) = sessions
        .begin(session_request(id, 1, &[], &[]), now)
        .unwrap();
    let _ = run(&sessions, session_request(id, 2, &[], &[]), now, |_| {
        data(0, b"")
    });
    let finished = sessions.finish(slow, fetch_results(&wanted, |_| data(9, b"x")), now);
    assert_eq!(
        (finished.error, finished.session_id),
        (ErrorCode::INVALID_FETCH_SESSION_EPOCH, id)
    );
    assert!(finished.answers.is_empty());
}

#[test]
fn a_session_is_removed_when_closed_replaced_or_emptied() {
    let (sessions, now) = (FetchSessionCache::new(10, 1), Instant::now());
    let id = open(&sessions, &[0], now);
    let closed = run(&sessions, session_request(id, -1, &[0], &[]), now, |_| {
        data(0, b"")
    });
    assert_eq!(
        (closed.session_id, closed.answers.len(), sessions.count()),
        (0, 1, 0)
    );

    let id = open(&sessions, &[0], now);
    let replaced = run(&sessions, session_request(id, 0, &[0], &[]), now, |_| {
        data(0, b"")
    });
    assert_ne!(replaced.session_id, id);
    assert_eq!(sessions.count(), 1);

    let emptied = run(
        &sessions,
        session_request(replaced.session_id, 1, &[], &[0]),
        now,
        |_| data(0, b""),
    );
    assert_eq!(
        (emptied.error, emptied.session_id, sessions.count()),
        (ErrorCode::NONE, 0, 0)
    );
}

#[test]
fn an_epoch_wraps_to_one() {
    let (sessions, now) = (FetchSessionCache::new(10, 1), Instant::now());
    let id = open(&sessions, &[0], now);
    let session = Arc::clone(&sessions.cache.read().sessions[&id].session);
    session.lock().epoch = i32::MAX;
    assert!(
        sessions
            .begin(session_request(id, i32::MAX, &[], &[]), now)
            .is_ok()
    );
    assert!(
        sessions
            .begin(session_request(id, 1, &[], &[]), now)
            .is_ok()
    );
}

#[test]
fn a_full_cache_evicts_idle_or_smaller_sessions_but_not_new_ones() {
    let (sessions, start) = (FetchSessionCache::new(2, 1), Instant::now());
    let (small, large) = (
        open(&sessions, &[0], start),
        open(&sessions, &[0, 1, 2], start),
    );
    assert_eq!(
        open(&sessions, &[0, 1], start),
        0,
        "both sessions are too new to evict"
    );

    let later = start + EVICTION_AGE + Duration::from_secs(1);
    for id in [small, large] {
        let _ = run(&sessions, session_request(id, 1, &[], &[]), later, |_| {
            data(0, b"")
        });
    }
    assert_eq!(
        open(&sessions, &[5], later),
        0,
        "the new session is not larger than any cached one"
    );
    let middle = open(&sessions, &[0, 1], later);
    assert!(middle > 0);
    assert_eq!(
        sessions
            .begin(session_request(small, 2, &[], &[]), later)
            .unwrap_err(),
        ErrorCode::FETCH_SESSION_ID_NOT_FOUND
    );

    let much_later = later + EVICTION_AGE + Duration::from_secs(1);
    assert!(
        open(&sessions, &[9], much_later) > 0,
        "an idle session is evicted"
    );
    assert_eq!(sessions.count(), 2);
}

#[test]
fn the_eviction_order_follows_sessions_that_are_used_resized_and_closed() {
    let (sessions, start) = (FetchSessionCache::new(2, 1), Instant::now());
    let (grown, other) = (
        open(&sessions, &[0], start),
        open(&sessions, &[0, 1], start),
    );
    let later = start + EVICTION_AGE + Duration::from_secs(1);
    let fetch = |request| run(&sessions, request, later, |_| data(0, b"")).error;
    for id in [grown, other] {
        assert_eq!(fetch(session_request(id, 1, &[], &[])), ErrorCode::NONE);
    }
    let more = session_request(grown, 2, &[1, 2, 3], &[]);
    assert_eq!(fetch(more), ErrorCode::NONE);
    assert_eq!(open(&sessions, &[0, 1], later), 0);

    let new = open(&sessions, &[0, 1, 2], later);
    assert!(!sessions.cache.read().sessions.contains_key(&other));
    for id in [grown, new] {
        assert_eq!(fetch(session_request(id, -1, &[], &[])), ErrorCode::NONE);
    }
    let cache = sessions.cache.read();
    assert_eq!(cache.sessions.len(), 0);
    assert_eq!(cache.by_last_use.len(), 0);
    assert_eq!(cache.established_by_size.len(), 0);
}

#[test]
fn resizing_a_session_and_a_repeated_refusal_need_no_exclusive_lock() {
    let (sessions, now) = (FetchSessionCache::new(1, 1), Instant::now());
    let id = open(&sessions, &[0], now);
    assert_eq!(open(&sessions, &[0], now), NO_SESSION);

    let before = acquisitions::exclusive::<order::Sessions>();
    let resize = session_request(id, 1, &[1, 2], &[0]);
    assert_eq!(run(&sessions, resize, now, |_| data(0, b"")).session_id, id);
    assert_eq!(open(&sessions, &[0], now), NO_SESSION);
    assert_eq!(acquisitions::exclusive::<order::Sessions>(), before);
}

#[test]
fn an_idle_session_is_either_used_or_evicted_in_every_interleaving() {
    explore(|| {
        let (sessions, start) = (Arc::new(FetchSessionCache::new(1, 1)), Instant::now());
        let id = open(&sessions, &[0], start);
        let later = start + 2 * EVICTION_AGE;

        let shared = Arc::clone(&sessions);
        let grow = session_request(id, 1, &[1, 2], &[]);
        let fetch = thread::spawn(move || shared.begin(grow, later).is_ok());
        let is_evicted = open(&sessions, &[0, 1], later) != NO_SESSION;
        assert_ne!(fetch.join().unwrap(), is_evicted);

        let partitions = sessions.cache.read().partitions.load(Relaxed);
        assert_eq!(partitions, if is_evicted { 2 } else { 3 });
    });
}

#[test]
fn a_duplicate_partition_keeps_its_first_position_and_its_last_fetch_offset() {
    let (sessions, now) = (FetchSessionCache::new(2, 1), Instant::now());
    let mut twice = session_request(0, -1, &[3, 4, 3], &[]);
    twice.wanted[2].1.offset = 30;
    let (_, wanted) = sessions.begin(twice, now).unwrap();
    assert_eq!(wanted, [(key(3), want(30)), (key(4), want(0))]);
}

#[test]
fn topic_names_in_a_session_do_not_pin_the_request_buffer() {
    let frame = Bytes::from_static(b"....topic....");
    let name = Text::from_utf8(frame.slice(4..9)).unwrap();
    let mut session = FetchSession::new(false);
    for partition in 0..2 {
        session.insert(
            PartitionKey {
                topic: TopicKey::Name(name.clone()),
                partition,
            },
            want(0),
            NOT_SENT,
            NOT_SENT,
        );
    }
    let kept = |place: usize| match &session.in_order[&place].key.topic {
        TopicKey::Name(kept) => kept.as_ptr(),
        TopicKey::Id(_) => panic!("expected a topic name"),
    };
    assert_ne!(kept(0), name.as_ptr());
    assert_eq!(kept(0), kept(1));
}

/// A session of three partitions, whose requests are handled the way the Fetch handler does.
struct TrackedSession {
    sessions: FetchSessionCache,
    id: i32,
    epoch: i32,
    marks: [PublishedWatermarks; 4],
    conditions: IdleConditions,
    /// The partition that is not idle after it is read, and the records that it returns.
    busy: Option<(i32, &'static [u8])>,
}

impl TrackedSession {
    fn new() -> Self {
        let sessions = FetchSessionCache::new(10, 1);
        let mut session = Self {
            id: open(&sessions, &[0, 1, 2], Instant::now()),
            sessions,
            epoch: 0,
            marks: Default::default(),
            conditions: IdleConditions {
                follower_version: None,
                lease_generation: Some(1),
                replicas_version: 1,
                read_committed: false,
                topics: BTreeMap::from([(key(0).topic, Ok(TopicId([7; 16])))]),
            },
            busy: None,
        };
        assert_eq!(session.fetch(&[], &[]), [0, 1, 2]);
        assert!(session.fetch(&[], &[]).is_empty());
        session
    }

    fn start(&mut self, listed: &[i32], forgotten: &[i32]) -> PendingFetch {
        self.epoch += 1;
        let request = session_request(self.id, self.epoch, listed, forgotten);
        self.sessions.start(request, Instant::now()).unwrap().0
    }

    /// Runs one request and returns the partitions that it read.
    fn fetch(&mut self, listed: &[i32], forgotten: &[i32]) -> Vec<i32> {
        let ticket = self.start(listed, forgotten);
        let capture = |topics| {
            assert_eq!(topics, [key(0).topic]);
            self.conditions.clone()
        };
        let changed = ticket.changed_partitions(capture).unwrap();
        let (mut tracker, mut results) = (changed.tracker, Vec::new());
        for (place, key, want) in changed.partitions {
            let marks = &self.marks[usize::try_from(key.partition).unwrap()];
            let high_watermark = marks.subscribe_once(&tracker.list, place).high_watermark;
            let busy = self.busy.filter(|(busy, _)| *busy == key.partition);
            if busy.is_some() {
                tracker.mark_unread(place);
            }
            let data = data(high_watermark.0, busy.map_or(b"", |(_, records)| records));
            results.push(PartitionFetchResult { key, want, data });
        }
        let read = partitions(&results);
        let response = self
            .sessions
            .finish_tracked(ticket, results, Some(tracker), Instant::now());
        assert_eq!(response.error, ErrorCode::NONE);
        read
    }

    fn append(&self, partition: usize) {
        self.marks[partition].update(|marks| marks.high_watermark.0 += 1);
    }
}

#[test]
fn an_incremental_request_reads_only_the_partitions_that_changed() {
    let mut session = TrackedSession::new();
    session.append(2);
    assert_eq!(session.fetch(&[0, 3], &[]), [0, 2, 3]);
    assert!(session.fetch(&[], &[]).is_empty());

    session.append(1);
    session.append(2);
    assert_eq!(session.fetch(&[], &[1]), [2]);
    assert_eq!(session.fetch(&[1], &[]), [1]);
}

#[test]
fn a_partition_that_is_not_idle_is_read_again_and_tracked_at_its_new_place() {
    for (records, order) in [(&b""[..], [0, 1]), (b"records", [1, 0])] {
        let mut session = TrackedSession::new();
        session.busy = Some((0, records));
        assert_eq!(session.fetch(&[0], &[]), [0]);
        session.busy = None;
        assert_eq!(session.fetch(&[], &[]), [0]);
        assert!(session.fetch(&[], &[]).is_empty());
        session.append(0);
        session.append(1);
        assert_eq!(session.fetch(&[], &[]), order);
    }
}

#[test]
fn a_change_of_leases_replicas_isolation_or_permissions_reads_every_partition() {
    let changes: [fn(&mut IdleConditions); 4] = [
        |conditions| conditions.lease_generation = Some(2),
        |conditions| conditions.replicas_version = 2,
        |conditions| conditions.read_committed = true,
        |conditions| {
            let denied = Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
            conditions.topics.insert(key(0).topic, denied);
        },
    ];
    for change in changes {
        let mut session = TrackedSession::new();
        change(&mut session.conditions);
        assert_eq!(session.fetch(&[], &[]), [0, 1, 2]);
    }

    let mut session = TrackedSession::new();
    session.conditions.lease_generation = None;
    for _ in 0..2 {
        assert_eq!(session.fetch(&[], &[]), [0, 1, 2]);
    }
}

#[test]
fn changes_are_not_lost_with_a_superseded_request() {
    let mut session = TrackedSession::new();
    session.append(1);
    let ticket = session.start(&[], &[]);
    let changed = ticket
        .changed_partitions(|_| session.conditions.clone())
        .unwrap();
    assert!(changed.has_idle);
    assert_eq!(session.fetch(&[], &[]), [0, 1, 2]);

    let late =
        session
            .sessions
            .finish_tracked(ticket, Vec::new(), Some(changed.tracker), Instant::now());
    assert_eq!(late.error, ErrorCode::INVALID_FETCH_SESSION_EPOCH);
    session.append(1);
    assert_eq!(session.fetch(&[], &[]), [1]);
}
