//! Acquires as many records as a consumer has credit for, and sends them.

use crate::driver::common::Response;
use std::sync::Arc;
use std::time::Duration;

use ottla_client::ClientError;
use ottla_protocol::messages::OttlaReceiveRequest;
use ottla_protocol::messages::amqp::{receive_mode, receive_status};
use ottla_protocol::record::Record;
use tokio::time::Instant;

use super::{Held, QueueConsumer};
use crate::driver::common::Common;
use crate::driver::polls::Found;
use crate::fault::{Fault, Result};
use crate::kafka::{Acknowledgement, Lock, Received};
use crate::message::{Position, Stored};

/// How long a consumer that holds all it may can go without settling any.
const LIMIT_PATIENCE: Duration = Duration::from_secs(60);

impl QueueConsumer {
    pub(super) fn acquire(&mut self, now: Instant, common: &mut Common) {
        let (id, credit) = (self.id, common.protocol.credit(self.id));
        if self.isolated.is_some() && common.isolation.deadline(id).is_none_or(|it| it <= now) {
            self.isolated = None;
        }
        if self.isolated.is_none() && (credit == 0 || self.last_delivery_at.is_none()) {
            common.isolation.release(id);
        }
        let is_draining = common.protocol.is_draining(id);
        // What is given back must keep its place, and a drain must see what acceptance unblocks.
        let is_awaited = |it: &super::Batch| it.has_releases || is_draining;
        let is_stuck = if credit == 0 || self.isolated.is_some() || common.isolation.blocks(id) {
            self.polls.cancel();
            true
        } else if self.next.has_releases
            || self.sent.as_ref().is_some_and(is_awaited)
            || !common.wait_for_room(id)
        {
            false
        } else {
            !self.ask_leaders(credit.min(common.protocol.window(id)), now, common)
        };
        if is_stuck || self.polls.finish_drain(now) {
            common.protocol.finish_drain(id);
            self.polls.note_flow(false);
        }
        for at in [self.polls.next_time(now), common.isolation.deadline(id)]
            .into_iter()
            .flatten()
            .filter(|it| *it > now)
        {
            common.mark_at(id, at);
        }
    }

    /// Returns `false` if the consumer must wait for the connection's other messages.
    fn ask_leaders(&mut self, credit: u32, now: Instant, common: &mut Common) -> bool {
        let mut askable = self.polls.askable(now);
        let (mut mode, mut max_records) = (
            receive_mode::ACQUIRE,
            credit.div_ceil(self.polls.leader_count().try_into().unwrap_or(1)),
        );
        let chosen = self.last_delivery_at.or(self.favored.front().copied());
        if let Some(leader) = chosen {
            if self.polls.is_probing(leader) {
                return true;
            }
            if !askable.iter().any(|it| it.0 == leader) {
                self.pass_turn(leader);
                common.mark(self.id);
                return true;
            }
            askable.retain(|it| it.0 == leader);
        }
        if self.last_delivery_at.is_some() {
            if !common.isolation.admits(self.id, now) {
                return false;
            }
            (mode, max_records) = (receive_mode::ACQUIRE_ANY, 1);
        }
        for (leader, partitions) in askable {
            let request = OttlaReceiveRequest {
                partitions: partitions.to_vec(),
                max_records: max_records.try_into().unwrap_or(i32::MAX),
                ..self.reading().request(&self.holder, mode)
            };
            self.holders.insert((leader, self.holder.clone()));
            let poll = self.polls.begin(leader, &partitions, chosen.is_none());
            let (id, caller, reading) = (
                self.id,
                Arc::clone(&common.caller),
                Arc::clone(self.reading()),
            );
            caller.keep_fresh(&reading.topic);
            common.request(id, async move {
                Response::Received(leader, caller.receive(poll, &reading, request).await)
            });
        }
        true
    }

    fn pass_turn(&mut self, leader: i32) {
        self.last_delivery_at.take_if(|it| *it == leader);
        self.favored.retain(|it| *it != leader);
    }

    /// A response that was lost may have locked records. Their holder must not get later records of
    /// the same keys.
    fn replace_holder(&mut self, common: &Common) {
        let in_use = self
            .held
            .values()
            .map(|it| &it.lock.holder)
            .chain([&self.holder]);
        let in_use: std::collections::BTreeSet<_> = in_use.collect();
        if self.sent.is_none() && self.next.locks.is_empty() {
            for (broker, holder) in self.holders.extract_if(.., |it| !in_use.contains(&it.1)) {
                common
                    .caller
                    .close_holder(&self.joined.reading, broker, holder);
            }
        }
        self.holder = common.service().random_id().into();
        self.polls.cancel();
    }

    pub(in crate::driver) fn deliver(
        &mut self,
        leader: i32,
        received: Result<Received, ClientError>,
        common: &mut Common,
    ) -> Result<()> {
        let (id, now) = (self.id, Instant::now());
        let is_chosen = self.last_delivery_at == Some(leader);
        self.pass_turn(leader);
        let found = received.as_ref().map(|it| match it.status {
            receive_status::EMPTY => Found::Nothing,
            receive_status::BUSY => Found::Later,
            receive_status::AT_LIMIT => Found::Withheld,
            _ => Found::More,
        });
        let checked = self.polls.finish(leader, found);
        let received = match received {
            Ok(received) => received,
            Err(error) => {
                if error.code().is_none() && !matches!(error, ClientError::Connect { .. }) {
                    self.replace_holder(common);
                }
                return checked;
            }
        };
        if received.status == receive_status::NEEDS_ISOLATION {
            self.delivery_limit = common
                .caller
                .group_config(&self.reading().group)
                .delivery_limit;
            self.last_delivery_at.get_or_insert(leader);
        }
        if received.status == receive_status::AT_LIMIT
            && self.holds_messages()
            && now >= self.progressed + LIMIT_PATIENCE
        {
            return Err(Fault::limit(format!(
                "The consumer holds {} unsettled messages, and can get no more. Acknowledge or commit more often.",
                self.held.len()
            )));
        }

        let is_other_isolated = !is_chosen && common.isolation.deadline(id).is_some();
        let may_send = !self.is_ending
            && !is_other_isolated
            && !common.isolation.blocks(id)
            && common.wait_for_room(id);
        let (now_ms, mut outcome) = (common.service().now_ms(), Ok(()));
        for (lock, record) in received.records {
            match record {
                Err(how) => self.next.push(how, lock),
                Ok(_) if self.tags.contains_key(&(lock.partition, lock.offset)) => {
                    // The lock was lost, but the client still has the message.
                    self.held
                        .entry(self.tags[&(lock.partition, lock.offset)])
                        .and_modify(|it| it.lock = lock);
                }
                Ok(record)
                    if may_send
                        && outcome.is_ok()
                        && common.protocol.credit(id) > 0
                        && common.protocol.window(id) > 0 =>
                {
                    outcome = self.send(lock, &record, now_ms, common);
                }
                Ok(_) => {
                    self.next.push(Acknowledgement::Undo, lock);
                    if self.favored.back() != Some(&leader) {
                        self.favored.push_back(leader);
                    }
                }
            }
        }
        if self.renew_at.is_none() && self.holds_messages() {
            self.schedule_renewal(now, received.lock_ms);
        }
        if received.status == receive_status::LAST_DELIVERY
            && self.holds_messages()
            && common.isolation.note_sent(id, now)
        {
            self.isolated = self.held.keys().next().copied();
        }
        outcome
    }

    fn send(
        &mut self,
        lock: Lock,
        record: &Record,
        now_ms: i64,
        common: &mut Common,
    ) -> Result<()> {
        let stored = Stored::of(record);
        if stored.expires().is_some_and(|it| it <= now_ms) {
            self.next.push(
                Acknowledgement::Reject(Some("The message has expired.".to_owned())),
                lock,
            );
            return Ok(());
        }
        let position = Position {
            partition: lock.partition,
            failures: u32::try_from(lock.deliveries - 1).unwrap_or(0),
        };
        let tag = self.next_tag;
        self.next_tag += 1;
        let sent = common
            .protocol
            .send(self.id, tag, stored.encode(position, now_ms));
        let is_settled = sent.inspect_err(|_| {
            self.next
                .push(Acknowledgement::Release { has_backoff: true }, lock.clone())
        })?;
        self.entry.count_message();
        if is_settled {
            self.entry.count_outcome();
            self.next.push(Acknowledgement::Accept, lock);
            return Ok(());
        }
        if self.held.is_empty() {
            self.progressed = Instant::now();
        }
        common.isolation.held += 1;
        self.tags.insert((lock.partition, lock.offset), tag);
        self.held.insert(
            tag,
            Held {
                lock,
                is_enlisted: false,
                has_key: record.key.is_some(),
            },
        );
        Ok(())
    }
}
