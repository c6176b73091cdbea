//! Fetches from the leaders in turn, and skips those that fail or hang.

use std::time::Duration;

use ottla_protocol::api::ApiKey;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::session::{FetchPlan, FetchedRecords, ShareSession};
use super::{AcquiredRecord, SKIP_AFTER, ShareConsumer};
use crate::error::ClientError;
use crate::retry::RETRY_PAUSE;

/// How long a fetch waits once all brokers have had no records.
const IDLE_WAIT: Duration = Duration::from_millis(200);
/// The minimum duration of an empty poll, because a fetch may return before its wait has ended.
const EMPTY_POLL_MIN: Duration = Duration::from_millis(10);
/// How often the consumer looks for new partitions.
const METADATA_INTERVAL: Duration = Duration::from_secs(30);
/// How soon a busy consumer tries a skipped partition again.
const SKIPPED_INTERVAL: Duration = Duration::from_millis(500);

impl ShareConsumer {
    /// Acquires up to `records_max` records from one broker. Returns none if no broker has any.
    /// Unavailable partitions are skipped: see [`ShareConsumer::take_skipped`].
    ///
    /// # Errors
    /// Fails on errors that a retry cannot fix, and if no partition can be fetched for the client's
    /// timeout.
    pub async fn poll(&mut self, records_max: i32) -> Result<Vec<AcquiredRecord>, ClientError> {
        self.poll_while(records_max, &|| true).await
    }

    /// Like [`ShareConsumer::poll`], but starts no further fetch once `is_wanted` returns false.
    ///
    /// # Errors
    /// Fails like [`ShareConsumer::poll`].
    pub async fn poll_while(
        &mut self,
        records_max: i32,
        is_wanted: &(dyn Fn() -> bool + Sync),
    ) -> Result<Vec<AcquiredRecord>, ClientError> {
        let (began, mut is_retry) = (Instant::now(), false);
        while is_wanted() {
            self.keep_alive().await?;
            match Box::pin(self.poll_once(records_max, is_wanted)).await {
                Ok(records) if !records.is_empty() => return Ok(records),
                // A leader may have moved, or closed an idle connection.
                Ok(_) if self.skipped.is_some() && !is_retry => {}
                Ok(_) => break,
                Err(error) if error.is_transient() && began.elapsed() < self.client.timeout() => {
                    sleep(RETRY_PAUSE).await
                }
                Err(error) => return Err(error),
            }
            (self.next_lookup, is_retry) = (Instant::now(), true);
        }
        sleep_until(began + EMPTY_POLL_MIN).await;
        Ok(Vec::new())
    }

    /// Returns why the last poll skipped a partition, if it did.
    pub fn take_skipped(&mut self) -> Option<ClientError> {
        // The next poll must find the error again if it persists.
        self.skipped
            .take()
            .inspect(|_| self.next_lookup = Instant::now())
    }

    /// Returns whether the consumer has partitions to fetch. Kafka assigns them some time after the
    /// member has joined.
    #[must_use]
    pub fn has_partitions(&self) -> bool {
        !self.leaders.is_empty()
    }

    async fn poll_once(
        &mut self,
        records_max: i32,
        is_wanted: &(dyn Fn() -> bool + Sync),
    ) -> Result<Vec<AcquiredRecord>, ClientError> {
        if Instant::now() >= self.next_lookup {
            self.look_up_leaders().await?;
        }

        let mut empty_fetches = 0;
        while empty_fetches <= self.leaders.len() && is_wanted() {
            let Some((broker, partitions)) = self.leaders.front().cloned() else {
                if let Some(error) = self.take_skipped() {
                    return Err(error);
                }
                sleep(IDLE_WAIT).await;
                break;
            };
            self.leaders.rotate_left(1);
            let count = partitions.len();
            let plan = FetchPlan {
                partitions,
                holder: self
                    .new_holder
                    .map_or_else(|| self.subscription.member.clone(), |new| new().into()),
                records_max,
                read_bytes_max: self.read_bytes_max,
                wait: IDLE_WAIT * u32::from(empty_fetches == self.leaders.len()),
            };

            let (records, errors, has_failed) = match self.fetch(broker, plan).await {
                Ok(fetched) => {
                    self.lock_duration = fetched.lock_duration;
                    let has_failed = fetched.errors.len() >= count;
                    (fetched.records, fetched.errors, has_failed)
                }
                Err(error) if error.is_transient() => (Vec::new(), vec![error], true),
                Err(error) => return Err(error),
            };
            errors.into_iter().for_each(|it| self.skip(it));
            if !records.is_empty() {
                self.restart_lock_timers();
                return Ok(records);
            } else if has_failed {
                self.leaders.pop_back();
                empty_fetches = empty_fetches.min(self.leaders.len());
            } else {
                empty_fetches += 1;
            }
        }
        Ok(Vec::new())
    }

    fn skip(&mut self, error: ClientError) {
        self.next_lookup = self.next_lookup.min(Instant::now() + SKIPPED_INTERVAL);
        if self.skipped.as_ref().is_none_or(ClientError::is_transient) {
            self.skipped = Some(error);
        }
    }

    pub(super) async fn look_up_leaders(&mut self) -> Result<(), ClientError> {
        let name = self.subscription.topic.clone();
        let mut metadata = self.client.metadata_with_failover(&[&name]).await?;
        let mut topic = match metadata.topics.pop() {
            Some(topic) if !topic.error_code.is_error() => topic,
            // This waits for a topic that is being created, or returns the topic's error.
            _ => self.client.topic(&name, false).await?,
        };
        if topic.topic_id != self.subscription.topic_id {
            self.subscription.topic_id = topic.topic_id;
            self.sessions.clear();
            self.late.clear();
        }
        if self.is_member && !self.is_ottla {
            topic
                .partitions
                .retain(|it| self.assigned.contains(&it.partition_index));
        }

        (self.skipped, self.next_lookup) = (None, Instant::now() + METADATA_INTERVAL);
        // The known leaders keep their order, so that frequent lookups starve none of them.
        self.leaders.iter_mut().for_each(|it| it.1.clear());
        topic.partitions.sort_by_key(|it| it.partition_index);
        for it in topic.partitions {
            let (leader, partition) = (it.leader_id, it.partition_index);
            if !self.client.brokers().contains_key(&leader) {
                self.skip(ClientError::NoLeader {
                    topic: name.to_string(),
                    partition,
                });
            } else if let Some((_, led)) = self.leaders.iter_mut().find(|it| it.0 == leader) {
                led.push(partition);
            } else {
                self.leaders.push_back((leader, vec![partition]));
            }
        }
        self.leaders.retain(|it| !it.1.is_empty());
        Ok(())
    }

    async fn fetch(&mut self, broker: i32, plan: FetchPlan) -> Result<FetchedRecords, ClientError> {
        let mut session = self.take_session(broker).await?;
        if !session.await_quota(IDLE_WAIT).await {
            self.sessions.insert(broker, session);
            return Ok(FetchedRecords {
                records: Vec::new(),
                lock_duration: self.lock_duration,
                errors: Vec::new(),
            });
        }
        // A late fetch that cannot be undone would use up deliveries. A broker that is always slow
        // gets more time.
        let patience = match session.has_lock_holders() {
            true => SKIP_AFTER + session.late_fetch * 2,
            false => Duration::MAX,
        };
        let began = Instant::now();
        let mut fetch = Box::pin(async move { (session.fetch(plan).await, session) });
        if let Ok((fetched, session)) = timeout(patience, &mut fetch).await {
            self.sessions.insert(broker, session);
            return fetched;
        }

        self.late.entry(broker).or_default().spawn(async move {
            let (fetched, mut session) = fetch.await;
            session.late_fetch = began.elapsed();
            session.undo(fetched?.records).await;
            Ok(session)
        });
        Err(self.unresponsive(broker))
    }

    async fn take_session(&mut self, broker: i32) -> Result<ShareSession, ClientError> {
        if let Some(session) = self
            .sessions
            .remove(&broker)
            .filter(ShareSession::is_connected)
        {
            return Ok(session);
        }
        let late = self.late.entry(broker).or_default();
        // A broker that has already timed out is awaited only briefly.
        let (patience, error) = match late.try_join_next() {
            Some(Ok(Ok(session))) => return Ok(session),
            Some(failed) => (RETRY_PAUSE, failed.ok().and_then(Result::err)),
            None if late.is_empty() => (SKIP_AFTER, None),
            None => return Err(self.unresponsive(broker)),
        };

        if let Some(address) = self.client.brokers().get(&broker) {
            let connect = self.client.connect_to(address);
            let (subscription, limit) = (self.subscription.clone(), self.client.timeout());
            late.spawn(async move {
                Ok(ShareSession::new(
                    broker,
                    subscription,
                    connect.await?,
                    limit,
                ))
            });
        }
        match timeout(patience, late.join_next()).await {
            Ok(Some(Ok(connected))) => connected,
            _ => Err(error.unwrap_or_else(|| self.unresponsive(broker))),
        }
    }

    fn unresponsive(&self, broker: i32) -> ClientError {
        let address = self.client.brokers().get(&broker).cloned();
        ClientError::Timeout {
            broker: address.unwrap_or_else(|| broker.to_string()),
            api: ApiKey::ShareFetch,
            after: SKIP_AFTER,
        }
    }
}
