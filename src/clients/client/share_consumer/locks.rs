//! Acknowledges and renews a consumer's records, and follows their locks to a new leader.

use std::sync::Arc;

use ottla_protocol::messages::admin::{UNDO_ACKNOWLEDGE_TYPE, delivery_outcome};
use tokio::time::Instant;

use super::session::{Locks, session_lost};
use super::{Acknowledge, AcquiredRecord, ShareConsumer};
use crate::error::ClientError;

impl ShareConsumer {
    /// Acknowledges records that one call of [`ShareConsumer::poll`] returned. If the broker can
    /// transfer locks, this is retried at the current leader for as long as the locks last.
    ///
    /// # Errors
    /// Fails if the acknowledgement is not confirmed. The records may then be delivered again.
    pub async fn acknowledge(
        &mut self,
        records: &[AcquiredRecord],
        how: Acknowledge,
    ) -> Result<(), ClientError> {
        Box::pin(self.send(records, how as i8, self.locked_until)).await
    }

    /// Returns records that no worker has seen, without using up a delivery. Kafka and older
    /// brokers release them instead.
    ///
    /// # Errors
    /// Fails if the broker does not confirm it. The deliveries may then count.
    pub async fn undo(&mut self, records: &[AcquiredRecord]) -> Result<(), ClientError> {
        let deadline = self
            .locked_until
            .min(Instant::now() + self.client.timeout());
        Box::pin(self.send(records, UNDO_ACKNOWLEDGE_TYPE, deadline)).await
    }

    /// Renews the locks of the records from the last poll, once a third of their time has passed.
    /// While the locks are moving to another leader, each call makes one attempt.
    ///
    /// # Errors
    /// Fails if the renewal is not confirmed. It is attempted again only if the error is retriable.
    pub async fn renew_if_due(&mut self, records: &[AcquiredRecord]) -> Result<(), ClientError> {
        let now = Instant::now();
        if self.next_renewal.is_none_or(|at| now < at) {
            return Ok(());
        }
        let can_move = now < self.locked_until && records.iter().all(|it| it.holder.is_some());
        match Box::pin(self.send(records, Acknowledge::Renew as i8, now)).await {
            Ok(()) => self.restart_lock_timers(),
            Err(error) if error.is_transient() && can_move => {}
            Err(error) => {
                self.next_renewal = error.is_transient().then(|| now + self.lock_duration / 3);
                return Err(error);
            }
        }
        Ok(())
    }

    pub(super) fn restart_lock_timers(&mut self) {
        let now = Instant::now();
        // A stopping leader renews the locks once more.
        self.locked_until = now + 2 * self.lock_duration;
        self.next_renewal = Some(now + self.lock_duration / 3);
    }

    async fn send(
        &mut self,
        records: &[AcquiredRecord],
        kind: i8,
        deadline: Instant,
    ) -> Result<(), ClientError> {
        let Some(first) = records.first() else {
            return Ok(());
        };
        let (locks, session) = (Locks::of(records), self.sessions.get_mut(&first.broker));
        let Some(requests) = locks.requests(&self.subscription, kind) else {
            let session = session.ok_or_else(|| session_lost(first.broker))?;
            return session.acknowledge_in_session(&locks, kind).await;
        };

        // The session's broker usually still leads, and must not close the connection as idle.
        let mut responses = Vec::new();
        if let Some(session) = session {
            // The requests without a response are repeated below.
            drop(
                session
                    .acknowledge_as_holder(&requests, &mut responses)
                    .await,
            );
        }
        let (topic, mut responses) = (&*self.subscription.topic, responses.into_iter());
        let (mut settled, mut repeated) = (Vec::new(), Vec::new());
        for request in requests {
            match responses.next() {
                Some(response) if !response.error_code.is_retriable() => settled.push(response),
                _ => repeated.push((topic, request)),
            }
        }

        let results = self
            .client
            .acknowledge_at_leaders(&mut self.new_leaders, repeated, deadline)
            .await;
        let results: Result<Vec<_>, _> = results.into_iter().collect();
        let owned = |error| Arc::into_inner(error).expect("the other results were dropped");
        for response in results.map_err(owned)? {
            // An attempt whose response was lost may have finished the records.
            let is_finished = kind != Acknowledge::Renew as i8
                && !response.outcomes.is_empty()
                && !response.outcomes.contains(&delivery_outcome::NOT_HELD);
            settled.extend((!is_finished).then_some(response));
        }
        let what = format!("acknowledging records of topic {topic}");
        settled.iter().try_for_each(|it| {
            ClientError::check(&what, it.error_code, it.error_message.as_deref())
        })
    }
}
