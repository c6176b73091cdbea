//! Fetch sessions (KIP-227): the broker caches the partitions that a client reads, so that requests
//! and responses contain only changes.
//!
//! A session belongs to the broker, not to a connection. The session epoch increases with each
//! request. A request with the wrong epoch is rejected, and a request fails if a later request in
//! the same session has started in the meantime.
//!
//! Invariants:
//! - The number of sessions never exceeds the number of cache slots.
//! - Session ids are positive and generated from the broker's seed.
//! - The epoch wraps from its maximum to 1, because 0 opens a session and -1 closes it.
//!
//! The current time is passed in as an argument, and no function in this module waits. Lock order:
//! the cache, then a session. Only opening and closing a session lock the cache exclusively.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ottla_base::ids::TopicId;
use ottla_base::sync::{Mutex, RwLock, order};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::fetch::PartitionData;
use ottla_protocol::value::Text;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;

pub(super) use self::changes::{ChangeTracker, IdleConditions};

mod changes;

/// The idle time after which a session may be evicted. Also the minimum age at which a session may
/// be evicted in favor of a larger one.
pub const EVICTION_AGE: Duration = Duration::from_secs(120);
/// The maximum number of partitions across all sessions, which use about 250 MB. Beyond this limit,
/// clients get no session.
pub const PARTITIONS_MAX: usize = 1 << 20;
/// How long a full cache refuses sessions without looking for one to evict again.
const REFUSAL_TIME: Duration = Duration::from_secs(1);
/// The session id that means "no session".
const NO_SESSION: i32 = 0;
/// The epoch of a request that opens a session.
const OPEN_EPOCH: i32 = 0;
/// The epoch of a request that closes a session or does not use one.
pub(super) const CLOSE_EPOCH: i32 = -1;
/// The sentinel for a watermark that has not been sent to the client yet.
const NOT_SENT: i64 = -1;

/// A topic in a fetch request, identified by name up to version 12 and by id from version 13.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TopicKey {
    /// The topic name.
    Name(Text),
    /// The topic id.
    Id(TopicId),
}

/// A topic partition in a fetch request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionKey {
    /// The topic.
    pub topic: TopicKey,
    /// The partition index, as sent by the client.
    pub partition: i32,
}

/// The fetch parameters for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchPosition {
    /// The first offset to read.
    pub offset: i64,
    /// The maximum number of bytes to return.
    pub max_bytes: i32,
    /// The leader epoch that the client knows, or -1.
    pub current_epoch: i32,
    /// The leader epoch of the last record that the client fetched, or -1.
    pub last_fetched_epoch: i32,
}

/// The session-related fields of a fetch request.
#[derive(Clone, Debug)]
pub struct SessionRequest {
    /// The session id, or 0 for no session.
    pub session_id: i32,
    /// The session epoch, which is the request's sequence number within the session.
    pub session_epoch: i32,
    /// Whether topics are identified by id.
    pub uses_ids: bool,
    /// The partitions listed in the request, in order.
    pub wanted: Vec<(PartitionKey, FetchPosition)>,
    /// The partitions to remove from the session.
    pub forgotten: Vec<PartitionKey>,
}

/// The fetch result for one partition.
#[derive(Clone, Debug)]
pub struct PartitionFetchResult {
    /// The partition.
    pub key: PartitionKey,
    /// The fetch parameters that the client requested.
    pub want: FetchPosition,
    /// The partition's response data.
    pub data: PartitionData,
}

/// The session fields and partition results of a fetch response.
#[derive(Clone, Debug)]
pub struct SessionResponse {
    /// The top-level error.
    pub error: ErrorCode,
    /// The session id, or 0 for no session.
    pub session_id: i32,
    /// The partition results to send to the client, in order.
    pub answers: Vec<PartitionFetchResult>,
}

/// A fetch request that is in progress between [`FetchSessionCache::begin`] and
/// [`FetchSessionCache::finish`].
#[derive(Debug)]
pub struct PendingFetch(FetchKind);

#[derive(Debug)]
enum FetchKind {
    Sessionless,
    Open {
        uses_ids: bool,
    },
    Incremental {
        id: i32,
        epoch: i32,
        session: Arc<Mutex<FetchSession>>,
    },
}

/// The broker's fetch sessions.
#[derive(Debug)]
pub struct FetchSessionCache {
    cache: RwLock<Cache, order::Sessions>,
}

#[derive(Debug)]
struct Cache {
    slots: usize,
    partitions_max: usize,
    random: StdRng,
    sessions: BTreeMap<i32, CacheEntry>,
    /// The session ids, least recently used first. Every client without a session asks for one in
    /// each request, so finding a session to evict must not scan the cache.
    by_last_use: BTreeSet<(Instant, i32)>,
    /// The ids of the established sessions, by number of partitions.
    established_by_size: BTreeSet<(usize, i32)>,
    /// The sessions whose place in these two orders is outdated.
    used: Mutex<Vec<i32>>,
    /// When no session could last be evicted, and the size of the session that was refused.
    refused: Option<(Instant, usize)>,
    /// The total number of partitions across all sessions.
    partitions: AtomicUsize,
}

/// A session, with its last use and size as of [`Cache::update_eviction_order`].
#[derive(Debug)]
struct CacheEntry {
    session: Arc<Mutex<FetchSession>>,
    created: Instant,
    last_used: Instant,
    partitions: usize,
}

impl CacheEntry {
    /// Returns the session's number of partitions if it has been in use for long enough to be
    /// evicted in favor of a larger one.
    fn established_size(&self) -> Option<usize> {
        (self.last_used.duration_since(self.created) > EVICTION_AGE).then_some(self.partitions)
    }
}

/// One session's partitions, in the order in which they are read.
#[derive(Debug)]
struct FetchSession {
    /// The epoch that the next request must have.
    epoch: i32,
    uses_ids: bool,
    /// The time of the last request, unless the eviction order reflects it.
    used_at: Option<Instant>,
    places: HashMap<PartitionKey, usize>,
    in_order: BTreeMap<usize, CachedPartition>,
    next_place: usize,
    /// The number of partitions of each topic.
    topics: BTreeMap<TopicKey, usize>,
    /// Absent while a request uses it. Without it, the next request reads every partition.
    tracker: Option<ChangeTracker>,
}

#[derive(Debug)]
struct CachedPartition {
    key: PartitionKey,
    want: FetchPosition,
    told_high_watermark: i64,
    told_log_start: i64,
}

fn next_epoch(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}

impl FetchSessionCache {
    /// Creates a cache for up to `slots` sessions. `seed` seeds the generator for session ids.
    #[must_use]
    pub fn new(slots: usize, seed: u64) -> Self {
        Self::for_tenant(slots, 1, seed)
    }

    /// Creates a cache for one `share` of the partitions that a broker's sessions may have.
    pub(crate) fn for_tenant(slots: usize, share: usize, seed: u64) -> Self {
        let random = StdRng::seed_from_u64(seed);
        Self {
            cache: RwLock::new(Cache {
                slots,
                partitions_max: PARTITIONS_MAX / share,
                random,
                sessions: BTreeMap::new(),
                by_last_use: BTreeSet::new(),
                established_by_size: BTreeSet::new(),
                used: Mutex::default(),
                refused: None,
                partitions: AtomicUsize::new(0),
            }),
        }
    }

    /// Returns the number of sessions.
    #[must_use]
    pub fn count(&self) -> usize {
        self.cache.read().sessions.len()
    }

    /// Starts a fetch request. Returns the handle needed to finish the request, and the partitions
    /// to read in order.
    ///
    /// # Errors
    /// Returns the top-level error code if the session is unknown, the epoch is wrong, or the
    /// request switches between topic names and topic ids.
    pub fn begin(
        &self,
        ask: SessionRequest,
        now: Instant,
    ) -> Result<(PendingFetch, Vec<(PartitionKey, FetchPosition)>), ErrorCode> {
        let (ticket, mut wanted) = self.start(ask, now)?;
        if let Some(session) = ticket.session() {
            wanted = session.lock().wanted();
        }
        Ok((ticket, wanted))
    }

    /// Like [`FetchSessionCache::begin`], but returns no partitions for an incremental request. The
    /// caller gets those from [`PendingFetch::changed_partitions`].
    pub(super) fn start(
        &self,
        ask: SessionRequest,
        now: Instant,
    ) -> Result<(PendingFetch, Vec<(PartitionKey, FetchPosition)>), ErrorCode> {
        if ask.session_epoch == OPEN_EPOCH || ask.session_epoch == CLOSE_EPOCH {
            if ask.session_id != NO_SESSION {
                self.cache.write().remove(ask.session_id);
            }
            let kind = match ask.session_epoch {
                CLOSE_EPOCH => FetchKind::Sessionless,
                _ => FetchKind::Open {
                    uses_ids: ask.uses_ids,
                },
            };
            return Ok((PendingFetch(kind), without_duplicates(ask.wanted)));
        }

        let id = ask.session_id;
        let found = self.cache.read().advance_session(ask, now)?;
        if !matches!(found, SessionUpdate::Next { .. }) {
            self.cache.write().remove(id);
        }
        match found {
            // The client will request a new session, be denied one, and fetch without a session.
            SessionUpdate::TooLarge => Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND),
            SessionUpdate::Closed(wanted) => Ok((
                PendingFetch(FetchKind::Sessionless),
                without_duplicates(wanted),
            )),
            SessionUpdate::Next { epoch, session } => Ok((
                PendingFetch(FetchKind::Incremental { id, epoch, session }),
                Vec::new(),
            )),
        }
    }

    /// Finishes a fetch request. Creates the session if the request asked for one, and omits
    /// unchanged partitions from an incremental response.
    #[must_use]
    pub fn finish(
        &self,
        ticket: PendingFetch,
        answers: Vec<PartitionFetchResult>,
        now: Instant,
    ) -> SessionResponse {
        self.finish_tracked(ticket, answers, None, now)
    }

    /// Like [`FetchSessionCache::finish`], but keeps `tracker` for the session's next request.
    pub(super) fn finish_tracked(
        &self,
        ticket: PendingFetch,
        answers: Vec<PartitionFetchResult>,
        tracker: Option<ChangeTracker>,
        now: Instant,
    ) -> SessionResponse {
        let done = |session_id, answers| SessionResponse {
            error: ErrorCode::NONE,
            session_id,
            answers,
        };
        match ticket.0 {
            FetchKind::Sessionless => done(NO_SESSION, answers),
            FetchKind::Open { uses_ids } => {
                if self.cache.read().refuses(answers.len(), now) {
                    return done(NO_SESSION, answers);
                }
                done(self.cache.write().open(uses_ids, &answers, now), answers)
            }
            FetchKind::Incremental { id, epoch, session } => {
                let mut session = session.lock();
                if session.epoch != epoch {
                    let error = ErrorCode::INVALID_FETCH_SESSION_EPOCH;
                    return SessionResponse {
                        error,
                        session_id: id,
                        answers: Vec::new(),
                    };
                }
                session.tracker = tracker;
                done(
                    id,
                    answers
                        .into_iter()
                        .filter(|answer| session.must_respond(answer))
                        .collect(),
                )
            }
        }
    }
}

enum SessionUpdate {
    /// The session must be closed because it has no partitions left.
    Closed(Vec<(PartitionKey, FetchPosition)>),
    /// The session must be closed because the cache has too many partitions.
    TooLarge,
    Next {
        epoch: i32,
        session: Arc<Mutex<FetchSession>>,
    },
}

impl Cache {
    fn advance_session(
        &self,
        ask: SessionRequest,
        now: Instant,
    ) -> Result<SessionUpdate, ErrorCode> {
        let id = ask.session_id;
        let slot = self
            .sessions
            .get(&id)
            .ok_or(ErrorCode::FETCH_SESSION_ID_NOT_FOUND)?;
        let shared = Arc::clone(&slot.session);
        let mut session = shared.lock();
        if session.epoch != ask.session_epoch {
            return Err(ErrorCode::INVALID_FETCH_SESSION_EPOCH);
        }
        if session.uses_ids != ask.uses_ids {
            return Err(ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR);
        }

        let before = session.places.len();
        session.update(&ask.wanted, &ask.forgotten);
        let size = session.places.len();
        if size < before {
            self.partitions.fetch_sub(before - size, Relaxed);
        } else if size > before {
            let added = size - before;
            if self.partitions.fetch_add(added, Relaxed) + added > self.partitions_max {
                return Ok(SessionUpdate::TooLarge);
            }
        }
        if size == 0 {
            return Ok(SessionUpdate::Closed(ask.wanted));
        }

        session.epoch = next_epoch(session.epoch);
        let epoch = session.epoch;
        let is_listed = session.used_at.replace(now).is_some();
        drop(session);
        if !is_listed {
            self.used.lock().push(id);
        }
        Ok(SessionUpdate::Next {
            epoch,
            session: shared,
        })
    }

    fn update_eviction_order(&mut self) {
        let used = std::mem::take(&mut *self.used.lock());
        for id in used {
            let Some(slot) = self.sessions.get_mut(&id) else {
                continue;
            };
            self.by_last_use.remove(&(slot.last_used, id));
            self.established_by_size.remove(&(slot.partitions, id));

            let mut session = slot.session.lock();
            slot.last_used = session.used_at.take().unwrap_or(slot.last_used);
            slot.partitions = session.places.len();
            self.by_last_use.insert((slot.last_used, id));
            self.established_by_size
                .extend(slot.established_size().map(|size| (size, id)));
        }
    }

    fn remove(&mut self, id: i32) {
        if let Some(slot) = self.sessions.remove(&id) {
            *self.partitions.get_mut() -= slot.session.lock().places.len();
            self.by_last_use.remove(&(slot.last_used, id));
            self.established_by_size.remove(&(slot.partitions, id));
        }
    }

    /// Returns whether a new session of this size is refused without an attempt to evict another.
    fn refuses(&self, partitions: usize, now: Instant) -> bool {
        let is_repeated = |(at, size)| now.duration_since(at) < REFUSAL_TIME && partitions <= size;
        self.partitions.load(Relaxed) + partitions > self.partitions_max
            || (self.sessions.len() >= self.slots && self.refused.is_some_and(is_repeated))
    }

    /// Creates a session and returns its id, or 0 if the cache is full.
    fn open(&mut self, uses_ids: bool, answers: &[PartitionFetchResult], now: Instant) -> i32 {
        if self.refuses(answers.len(), now) {
            return NO_SESSION;
        }
        // While slots are free, this only keeps closed sessions from accumulating in `used`.
        if self.sessions.len() >= self.slots || self.used.lock().len() > 2 * self.sessions.len() {
            self.update_eviction_order();
        }
        if self.sessions.len() >= self.slots && !self.evict(answers.len(), now) {
            self.refused = Some((now, answers.len()));
            return NO_SESSION;
        }

        let mut session = FetchSession::new(uses_ids);
        for answer in answers {
            let PartitionFetchResult { key, want, data } = answer;
            session.insert(
                key.clone(),
                *want,
                data.high_watermark,
                data.log_start_offset,
            );
        }
        let id = loop {
            let id = self.random.random_range(1..=i32::MAX);
            if !self.sessions.contains_key(&id) {
                break id;
            }
        };
        *self.partitions.get_mut() += session.places.len();
        let session = Arc::new(Mutex::new(session));
        self.by_last_use.insert((now, id));
        self.sessions.insert(
            id,
            CacheEntry {
                session,
                created: now,
                last_used: now,
                partitions: answers.len(),
            },
        );
        id
    }

    /// Tries to evict a session to make space for a new one with `partitions` partitions. Prefers
    /// an idle session, and otherwise picks the smallest established session if it is smaller than
    /// the new one. Returns whether a session was evicted.
    fn evict(&mut self, partitions: usize, now: Instant) -> bool {
        let oldest = self.by_last_use.first();
        let idle = oldest.filter(|(last_used, _)| now.duration_since(*last_used) > EVICTION_AGE);
        let victim = idle.map(|(_, id)| *id).or_else(|| {
            let (size, id) = self.established_by_size.first()?;
            (*size < partitions).then_some(*id)
        });
        if let Some(id) = victim {
            self.remove(id);
        }
        victim.is_some()
    }
}

impl FetchSession {
    fn new(uses_ids: bool) -> Self {
        let epoch = next_epoch(OPEN_EPOCH);
        Self {
            epoch,
            uses_ids,
            used_at: None,
            places: HashMap::new(),
            in_order: BTreeMap::new(),
            next_place: 0,
            topics: BTreeMap::new(),
            tracker: None,
        }
    }

    /// Appends a partition to the session. Copies the topic name, so that the session does not keep
    /// the request frame in memory.
    fn insert(
        &mut self,
        mut key: PartitionKey,
        want: FetchPosition,
        told_high_watermark: i64,
        told_log_start: i64,
    ) {
        if let TopicKey::Name(name) = &mut key.topic {
            // The partitions of a topic are adjacent, so they can share one copy of the topic name.
            *name = match self
                .in_order
                .last_key_value()
                .map(|(_, last)| &last.key.topic)
            {
                Some(TopicKey::Name(last)) if last == name => last.clone(),
                _ => name.detached(),
            };
        }
        *self.topics.entry(key.topic.clone()).or_default() += 1;
        self.places.insert(key.clone(), self.next_place);
        self.append(CachedPartition {
            key,
            want,
            told_high_watermark,
            told_log_start,
        });
    }

    fn append(&mut self, cached: CachedPartition) {
        self.in_order.insert(self.next_place, cached);
        self.mark_unread(self.next_place);
        self.next_place += 1;
    }

    fn mark_unread(&mut self, place: usize) {
        if let Some(tracker) = &mut self.tracker {
            tracker.mark_unread(place);
        }
    }

    fn update(&mut self, wanted: &[(PartitionKey, FetchPosition)], forgotten: &[PartitionKey]) {
        for (key, want) in wanted {
            match self.places.get(key).copied() {
                Some(place) => {
                    self.in_order
                        .entry(place)
                        .and_modify(|cached| cached.want = *want);
                    self.mark_unread(place);
                }
                None => self.insert(key.clone(), *want, NOT_SENT, NOT_SENT),
            }
        }
        for key in forgotten {
            if let Some(place) = self.places.remove(key) {
                self.in_order.remove(&place);
                match self.topics.get_mut(&key.topic) {
                    Some(count) if *count > 1 => *count -= 1,
                    _ => drop(self.topics.remove(&key.topic)),
                }
            }
        }
    }

    fn wanted(&self) -> Vec<(PartitionKey, FetchPosition)> {
        self.in_order
            .values()
            .map(|cached| (cached.key.clone(), cached.want))
            .collect()
    }

    /// Returns whether the partition must be included in the incremental response, and records the
    /// watermarks sent to the client. A partition that returned records moves to the end of the
    /// session, so that it cannot starve the others when the response size limit is reached.
    fn must_respond(&mut self, answer: &PartitionFetchResult) -> bool {
        let data = &answer.data;
        let has_records = data
            .records
            .as_ref()
            .is_some_and(|records| !records.is_empty());
        let diverges = data.diverging_epoch.epoch >= 0;
        // The lookup always succeeds: the partition was read for this request, and the epoch check
        // shows that no other request has changed the session.
        let Some(place) = self.places.get_mut(&answer.key) else {
            return true;
        };
        let cached = self.in_order.get_mut(place).expect("a place is in use");
        let moved = cached.told_high_watermark != data.high_watermark
            || cached.told_log_start != data.log_start_offset;
        cached.told_high_watermark = data.high_watermark;
        cached.told_log_start = data.log_start_offset;
        if data.error_code.is_error() {
            // Reset the cached high watermark, so that the partition is sent again once the error
            // clears.
            cached.told_high_watermark = NOT_SENT;
        }
        if has_records {
            let before = std::mem::replace(place, self.next_place);
            let cached = self.in_order.remove(&before).expect("it was found above");
            self.append(cached);
        }
        has_records
            || moved
            || diverges
            || data.error_code.is_error()
            || data.preferred_read_replica >= 0
    }
}

/// Removes duplicate partitions. Each partition keeps its first position in the list and its last
/// fetch parameters.
fn without_duplicates(
    mut wanted: Vec<(PartitionKey, FetchPosition)>,
) -> Vec<(PartitionKey, FetchPosition)> {
    // Most clients list their partitions in order, which is cheaper to check than hashing them.
    if wanted.is_sorted_by(|(one, _), (next, _)| one < next) {
        return wanted;
    }
    let mut seen = HashSet::with_capacity(wanted.len());
    if wanted.iter().all(|(key, _)| seen.insert(key)) {
        return wanted;
    }
    let last: HashMap<PartitionKey, FetchPosition> = wanted.iter().cloned().collect();
    let mut placed = HashSet::with_capacity(last.len());
    wanted.retain(|(key, _)| placed.insert(key.clone()));
    for (key, want) in &mut wanted {
        *want = last[key];
    }
    wanted
}

#[cfg(test)]
mod tests;
