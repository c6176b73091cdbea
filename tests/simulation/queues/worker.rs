//! Workers of a share group. They accept, release, reject and renew records, hang past their locks,
//! and vanish.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::fetch;
use ottla_protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::share_acknowledge::{AcknowledgePartition, AcknowledgeTopic};
use ottla_protocol::messages::share_fetch::{
    AcknowledgementBatch, FetchPartition, FetchTopic, PartitionData,
};
use ottla_protocol::messages::{
    ListOffsetsRequest, ShareAcknowledgeRequest, ShareFetchRequest, ShareGroupHeartbeatRequest,
};
use tokio::time::sleep;

use super::check::CLOCK_SKEW_MS;
use super::history::{Ack, AckResult, AckType, Delivery, FailedFetch};
use super::producer::POISON;
use super::{LOCK_MS, PARTITIONS, Queue, Run, TOPIC, ms, now};
use crate::client::{Client, Lost};
use crate::cluster::clients::pause;
use crate::transactions::connections::{Connections, Target};
use crate::transactions::readers::records;

pub const REQUEST_TIMEOUT_MS: u64 = 1_500;
const HEARTBEAT_INTERVAL_MS: u64 = 500;
pub const FETCH_WAIT_MS: i32 = 300;
/// The errors that guarantee that an acknowledgement had no effect.
const REFUSALS: [ErrorCode; 3] = [
    ErrorCode::INVALID_RECORD_STATE,
    ErrorCode::SHARE_SESSION_NOT_FOUND,
    ErrorCode::INVALID_SHARE_SESSION_EPOCH,
];

/// Acknowledgements, each with the index of its delivery in the history.
type Acks = Vec<(usize, AckType)>;

/// Runs a worker forever. A member that vanishes is replaced by a new one.
pub async fn run(mut member: Member) {
    loop {
        tokio::select! {
            biased;
            () = member.work() => {}
            () = member.keep_heartbeating() => {}
        }
        member = Member::join(&member.run, &member.queue).await;
    }
}

pub struct Member {
    run: Rc<Run>,
    queue: Rc<Queue>,
    pub id: String,
    epoch: Cell<i32>,
    assignment: RefCell<Vec<i32>>,
}

impl Member {
    pub async fn join(run: &Rc<Run>, queue: &Rc<Queue>) -> Self {
        let member = Self {
            run: Rc::clone(run),
            queue: Rc::clone(queue),
            id: format!("member-{}", run.context.draw(1 << 40)),
            epoch: Cell::new(0),
            assignment: RefCell::default(),
        };
        member.heartbeat(&mut Connections::new(&run.context)).await;
        member
    }

    pub async fn keep_heartbeating(&self) {
        let mut connections = Connections::new(&self.run.context);
        loop {
            sleep(ms(HEARTBEAT_INTERVAL_MS)).await;
            self.heartbeat(&mut connections).await;
        }
    }

    async fn heartbeat(&self, connections: &mut Connections) {
        let request = ShareGroupHeartbeatRequest {
            group_id: self.queue.name.as_str().into(),
            member_id: self.id.as_str().into(),
            member_epoch: self.epoch.get(),
            subscribed_topic_names: (self.epoch.get() == 0).then(|| vec![TOPIC.into()]),
            ..Default::default()
        };
        let coordinator = Target::Group(self.queue.name.clone());
        match connections
            .call(&coordinator, 1, &request, |it| it.error_code)
            .await
        {
            Ok(response) => {
                self.epoch.set(response.member_epoch);
                if let Some(assignment) = response.assignment {
                    let topics = assignment.topic_partitions.into_iter();
                    self.assignment
                        .replace(topics.flat_map(|it| it.partitions).collect());
                }
            }
            Err(ErrorCode::UNKNOWN_MEMBER_ID) if self.epoch.get() > 0 => self.epoch.set(0),
            Err(code) => self
                .queue
                .report(format!("queue-error: {request:?} failed with {code}")),
        }
    }

    /// Returns `true` once in `chance` calls, but never while the queues are being drained.
    fn fails_one_in(&self, chance: u64) -> bool {
        !self.run.is_draining.get() && self.run.context.one_in(chance)
    }

    /// Opens one session after another. Returns when the member vanishes.
    async fn work(&self) {
        let context = &self.run.context;
        loop {
            let assignment = self.assignment.borrow().clone();
            let index = usize::try_from(context.draw(assignment.len() as u64)).expect("few");
            if let Some(partition) = assignment.get(index)
                && let Ok(mut session) = Session::connect(self, *partition).await
            {
                match session.consume().await {
                    Ok(SessionEnd::Closed) => continue,
                    Ok(SessionEnd::Vanished) => return session.abandon(),
                    Err(Lost) => {}
                }
            }
            pause().await;
        }
    }
}

enum SessionEnd {
    Closed,
    Vanished,
}

/// A share session with all partitions that one broker leads.
struct Session<'a> {
    member: &'a Member,
    client: Client,
    version: i16,
    epoch: i32,
    /// The session's partitions, with the leader epochs that the broker reported at the start.
    leader_epochs: BTreeMap<i32, i32>,
    /// Whether the broker has reported an error or other leader epochs, which ends the session.
    is_stale: bool,
}

impl<'a> Session<'a> {
    async fn connect(member: &'a Member, partition: i32) -> Result<Self, Lost> {
        let context = &member.run.context;
        let host = Connections::new(context)
            .find(&Target::Leader(TOPIC, partition))
            .await;
        let timeout = ms(REQUEST_TIMEOUT_MS);
        let mut session = Self {
            member,
            client: Client::connect_to(&context.clients.history, &host, timeout).await?,
            version: if context.one_in(3) { 1 } else { 2 },
            epoch: 0,
            leader_epochs: BTreeMap::new(),
            is_stale: false,
        };
        session.leader_epochs = session.list_leader_epochs().await?;
        match session.leader_epochs.contains_key(&partition) {
            true => Ok(session),
            false => Err(Lost),
        }
    }

    /// Returns the partitions that the broker leads, with their leader epochs.
    async fn list_leader_epochs(&mut self) -> Result<BTreeMap<i32, i32>, Lost> {
        let partition = |partition_index| ListOffsetsPartition {
            partition_index,
            timestamp: -1,
            ..Default::default()
        };
        let request = ListOffsetsRequest {
            replica_id: -1,
            topics: vec![ListOffsetsTopic {
                name: TOPIC.into(),
                partitions: (0..PARTITIONS).map(partition).collect(),
            }],
            ..Default::default()
        };
        let response = self.client.call(4, &request).await?;
        let partitions = response.topics.iter().flat_map(|it| &it.partitions);
        Ok(partitions
            .filter(|it| it.error_code == ErrorCode::NONE)
            .map(|it| (it.partition_index, it.leader_epoch))
            .collect())
    }

    /// Returns whether the broker has led the session's partitions without interruption.
    async fn has_same_leader(&mut self) -> Result<bool, Lost> {
        let is_same = self.list_leader_epochs().await? == self.leader_epochs;
        self.is_stale |= !is_same;
        Ok(is_same)
    }

    /// Fetches and processes records for a few rounds, and closes the session.
    async fn consume(&mut self) -> Result<SessionEnd, Lost> {
        let (member, context) = (self.member, &self.member.run.context);
        let mut acks = Acks::new();
        for _ in 0..=context.draw(30) {
            let held = self.fetch(&std::mem::take(&mut acks)).await?;
            if !held.is_empty() {
                if member.fails_one_in(50) {
                    return Ok(SessionEnd::Vanished);
                }
                acks = self.process(&held).await?;
                // Otherwise the next request carries the acknowledgements.
                if context.one_in(2) {
                    self.acknowledge(&std::mem::take(&mut acks), false).await?;
                }
            }
            if self.is_stale {
                break;
            }
        }
        self.acknowledge(&acks, true).await?;
        match self.is_stale {
            true => Err(Lost),
            false => Ok(SessionEnd::Closed),
        }
    }

    /// Closes the connection, or leaves it open for a while like a host that lost power.
    fn abandon(self) {
        let (client, delay) = (self.client, self.member.run.context.draw(2) * 2_500);
        tokio::task::spawn_local(async move {
            sleep(ms(delay)).await;
            drop(client);
        });
    }

    /// Spends time on the held records and decides their outcomes.
    async fn process(&mut self, held: &[usize]) -> Result<Acks, Lost> {
        let (member, context) = (self.member, &self.member.run.context);
        let lock_ms = LOCK_MS.unsigned_abs();
        if member.fails_one_in(60) {
            sleep(ms(lock_ms - 100 + context.draw(500))).await;
        } else if self.version >= 2 && member.fails_one_in(60) {
            sleep(ms(lock_ms / 2)).await;
            let renewals: Acks = held.iter().map(|it| (*it, AckType::Renew)).collect();
            self.acknowledge(&renewals, false).await?;
            sleep(ms(lock_ms * 2 / 3)).await;
        } else {
            sleep(ms(context.draw(40))).await;
        }

        let history = member.queue.history.borrow();
        let decide = |index: &usize| {
            let value = history.deliveries[*index].1.value.as_deref();
            let is_poison = value.is_some_and(|it| it.starts_with(POISON.as_bytes()));
            let kind = if is_poison || member.fails_one_in(7) {
                AckType::Release
            } else if member.fails_one_in(12) {
                AckType::Reject
            } else {
                AckType::Accept
            };
            (*index, kind)
        };
        Ok(held.iter().map(decide).collect())
    }

    /// Sends a ShareFetch, and returns the indexes of the new deliveries.
    async fn fetch(&mut self, acks: &Acks) -> Result<Vec<usize>, Lost> {
        let (member, context) = (self.member, &self.member.run.context);
        let mut batches = self.begin_acks(acks);
        let partition = |index: &i32| FetchPartition {
            partition_index: *index,
            acknowledgement_batches: batches.remove(index).unwrap_or_default(),
        };
        let partitions: Vec<_> = (self.leader_epochs.keys().map(partition))
            .filter(|it| self.epoch == 0 || !it.acknowledgement_batches.is_empty())
            .collect();
        let max_records = 1 + i32::try_from(context.draw(8)).expect("few");
        let request = ShareFetchRequest {
            group_id: Some(member.queue.name.as_str().into()),
            member_id: Some(member.id.as_str().into()),
            share_session_epoch: self.epoch,
            max_wait_ms: FETCH_WAIT_MS,
            min_bytes: 1,
            max_bytes: if context.one_in(8) { 100 } else { 1 << 20 },
            max_records,
            batch_size: max_records,
            share_acquire_mode: i8::from(self.version >= 2 && context.one_in(2)),
            topics: vec![FetchTopic {
                topic_id: member.run.topic_id.get(),
                partitions,
            }],
            ..Default::default()
        };
        self.epoch += 1;

        let sent_at = now();
        let response = self.client.call(self.version, &request).await;
        let response = response.inspect_err(|_| self.record_failed_fetch(sent_at))?;
        let partitions = response.responses.iter().flat_map(|it| &it.partitions);
        let has_failed = response.error_code != ErrorCode::NONE
            || partitions
                .clone()
                .any(|it| it.error_code != ErrorCode::NONE);
        if has_failed {
            self.record_failed_fetch(sent_at);
        }
        let codes = partitions
            .clone()
            .map(|it| (it.partition_index, it.acknowledge_error_code))
            .collect();
        let refused = self.end_acks(acks, sent_at, response.error_code, &codes);
        let held: Vec<usize> = partitions
            .flat_map(|it| self.record_deliveries(it, sent_at))
            .collect();

        self.check_refusal(refused).await?;
        if !held.is_empty() && self.has_same_leader().await? {
            let mut history = member.queue.history.borrow_mut();
            for index in &held {
                let delivery = &mut history.deliveries[*index].0;
                delivery.leader_epoch = self.leader_epochs.get(&delivery.position.0).copied();
            }
        }
        Ok(held)
    }

    fn record_failed_fetch(&mut self, sent_at: i64) {
        self.is_stale = true;
        let failed = self.leader_epochs.keys().map(|partition| FailedFetch {
            partition: *partition,
            sent_at,
            failed_at: now(),
        });
        let mut history = self.member.queue.history.borrow_mut();
        history.failed_fetches.extend(failed);
    }

    /// Adds the acquired records of one partition to the history, and returns their indexes.
    fn record_deliveries(&self, data: &PartitionData, fetched_at: i64) -> Vec<usize> {
        let batches = fetch::PartitionData {
            records: Some(data.records.clone()),
            ..Default::default()
        };
        let mut received: BTreeMap<_, _> = records(&batches)
            .into_iter()
            .filter(|(header, ..)| !header.is_control())
            .map(|(_, record, _)| (record.offset, record))
            .collect();

        let mut history = self.member.queue.history.borrow_mut();
        let first = history.deliveries.len();
        for range in &data.acquired_records {
            for offset in range.first_offset..=range.last_offset {
                let delivery = Delivery {
                    member: self.member.id.clone(),
                    position: (data.partition_index, offset),
                    count: range.delivery_count,
                    fetched_at,
                    received_at: now(),
                    locked_until: fetched_at + LOCK_MS,
                    leader_epoch: None,
                    ack: None,
                };
                match received.remove(&offset) {
                    Some(record) => history.deliveries.push((delivery, record)),
                    None => history
                        .violations
                        .push(format!("phantom: {delivery:?} came without its record")),
                }
            }
        }
        (first..history.deliveries.len()).collect()
    }

    /// Sends a ShareAcknowledge, which ends the session if `closes` is set.
    async fn acknowledge(&mut self, acks: &Acks, closes: bool) -> Result<(), Lost> {
        let partition = |(partition_index, acknowledgement_batches)| AcknowledgePartition {
            partition_index,
            acknowledgement_batches,
        };
        let request = ShareAcknowledgeRequest {
            group_id: Some(self.member.queue.name.as_str().into()),
            member_id: Some(self.member.id.as_str().into()),
            share_session_epoch: if closes { -1 } else { self.epoch },
            is_renew_ack: acks.iter().any(|(_, kind)| *kind == AckType::Renew),
            topics: vec![AcknowledgeTopic {
                topic_id: self.member.run.topic_id.get(),
                partitions: self.begin_acks(acks).into_iter().map(partition).collect(),
            }],
        };
        self.epoch += 1;

        let sent_at = now();
        let response = self.client.call(self.version, &request).await?;
        let codes = (response.responses.iter())
            .flat_map(|it| &it.partitions)
            .map(|it| (it.partition_index, it.error_code))
            .collect();
        let refused = self.end_acks(acks, sent_at, response.error_code, &codes);
        self.check_refusal(refused).await
    }

    /// Records that the acknowledgements are being sent, and returns their batches by partition.
    fn begin_acks(&self, acks: &Acks) -> BTreeMap<i32, Vec<AcknowledgementBatch>> {
        let mut history = self.member.queue.history.borrow_mut();
        let mut partitions: BTreeMap<i32, Vec<AcknowledgementBatch>> = BTreeMap::new();
        for &(index, kind) in acks {
            let delivery = &mut history.deliveries[index].0;
            delivery.ack = (kind != AckType::Renew).then(|| Ack {
                kind,
                sent_at: now(),
                result: AckResult::Unanswered,
            });

            let (partition, offset) = delivery.position;
            let batches = partitions.entry(partition).or_default();
            match batches.last_mut() {
                Some(batch) if batch.last_offset + 1 == offset => {
                    batch.last_offset = offset;
                    batch.acknowledge_types.push(kind as i8);
                }
                _ => batches.push(AcknowledgementBatch {
                    first_offset: offset,
                    last_offset: offset,
                    acknowledge_types: vec![kind as i8],
                }),
            }
        }
        // A range with a single outcome is sent with one type, as real clients do.
        for batch in partitions.values_mut().flatten() {
            let types = &mut batch.acknowledge_types;
            if types.iter().all(|it| *it == types[0]) {
                types.truncate(1);
            }
        }
        partitions
    }

    /// Records the results of the acknowledgements. Returns a delivery whose acknowledgement was
    /// refused before its lock could expire, if there is one.
    fn end_acks(
        &mut self,
        acks: &Acks,
        sent_at: i64,
        request_code: ErrorCode,
        partition_codes: &BTreeMap<i32, ErrorCode>,
    ) -> Option<Delivery> {
        let mut history = self.member.queue.history.borrow_mut();
        let mut refused = None;
        for &(index, kind) in acks {
            let delivery = &mut history.deliveries[index].0;
            let code = match request_code {
                ErrorCode::NONE => *partition_codes
                    .get(&delivery.position.0)
                    .expect("queue-error: an acknowledged partition is missing in the response"),
                code => code,
            };
            let result = match code {
                ErrorCode::NONE => AckResult::Confirmed(now()),
                code if REFUSALS.contains(&code) => AckResult::Refused,
                _ => AckResult::Unknown,
            };
            if let Some(ack) = &mut delivery.ack {
                ack.result = result;
            }
            if result == AckResult::Refused && now() + CLOCK_SKEW_MS < delivery.locked_until {
                refused = Some(delivery.clone());
            }
            // A renewal below the start offset succeeds too, so a late one proves nothing.
            if kind == AckType::Renew
                && code == ErrorCode::NONE
                && now() + CLOCK_SKEW_MS < delivery.locked_until
            {
                delivery.locked_until = sent_at + LOCK_MS;
                history.renewals += 1;
            }
            if result == AckResult::Unknown && !code.is_retriable() {
                let violation = format!("queue-error: an acknowledgement failed with {code}");
                history.violations.push(violation);
            }
        }
        self.is_stale |= request_code != ErrorCode::NONE;
        refused
    }

    /// Checks that a lock ended early only because the leader changed.
    async fn check_refusal(&mut self, refused: Option<Delivery>) -> Result<(), Lost> {
        if let Some(delivery) = refused
            && self.has_same_leader().await?
        {
            self.member.queue.report(format!(
                "lock-lost: the acknowledgement of {delivery:?} was refused in time"
            ));
        }
        Ok(())
    }
}
