//! Reports a group's delivery state on a partition that this broker leads.

use ottla_base::ids::PartitionId;
use ottla_protocol::value::Text;
use ottla_rpc::queue_calls::QueueStatus;
use ottla_state::group_config::GroupConfig;
use ottla_state::queues::{QueueState, RecordState};

use crate::error::QueueError;
use crate::partition::GroupAccess;
use crate::queues::Queues;
use crate::retention::waits_for;

const NO_WORKER: &str = "no worker is fetching from the leader";

impl Queues {
    /// Describes a group on a partition, without waking the partition.
    ///
    /// # Errors
    /// Fails if this broker is not the leader or the group has no subscription.
    pub async fn status(&self, group: &Text, id: PartitionId) -> Result<QueueStatus, QueueError> {
        let view = self.environment.view(group, id)?;
        let replica = self
            .environment
            .replicas
            .get(id)
            .ok_or_else(QueueError::not_leader)?;
        let (marks, now) = (replica.watermarks(), self.environment.clock.now());
        let mut status = QueueStatus {
            leader_epoch: marks.term.ok_or_else(QueueError::not_leader)?.epoch(),
            start: -1,
            end: marks.high_watermark.0,
            ..QueueStatus::default()
        };

        {
            let machine = replica.machine().lock();
            let unread = QueueState {
                start: marks.log_start,
                ..QueueState::default()
            };
            let stored = machine
                .queues()
                .get(group)
                .filter(|it| it.epoch >= view.epoch);
            let Some(stored) = stored.or(view.is_new_partition.then_some(&unread)) else {
                return Ok(status);
            };
            status.start = stored.start.0;
            status.lag = stored.unfinished_below(marks.high_watermark);
            status.outcomes = stored.outcome_counts().0.to_vec();
            let locks = stored.locks.values().filter(|it| it.until > now.0);
            status.in_flight = locks.map(|_| 1).sum();
            (status.dead_letters, status.lost) = (stored.dead_letters, stored.lost);
            for (offsets, state) in stored.runs.iter() {
                let records = offsets.end - offsets.start;
                match state {
                    RecordState::Retry { due, .. } if due > now => status.delayed += records,
                    RecordState::Dead { .. } => status.pending_dead_letters += records,
                    RecordState::Retry { .. } | RecordState::Finished => {}
                }
            }
        }

        if status.pending_dead_letters > 0 {
            // A new leader has not loaded a group without members, so nothing writes its letters.
            self.led(id)?.load(&view)?;
        }
        if status.lag > status.in_flight + status.delayed + status.pending_dead_letters {
            status.wait_reason = Some(NO_WORKER.to_owned());
        }
        if let Some(partition) = self.loaded(id) {
            partition.with_group(group, |access| {
                let (delivery, end) = (&access.group.delivery, access.group.end(&access.marks));
                status.in_flight = delivery.counts().locked;
                status.delayed = status.delayed.max(delivery.counts().delayed);
                status.dead_letter_problem = access.group.letter_problem.clone().map(|it| it.0);
                status.is_look_ahead_full = delivery.cursor() < end
                    && delivery.counts().ready == 0
                    && delivery.is_full(access.look_ahead);
                status.blocked = delivery.counts().blocked;
                status.wait_reason =
                    wait_reason(&access, &view.config).filter(|_| status.lag > status.in_flight);
            });
        }

        if status.lag > 0 {
            let created = self
                .oldest_records
                .timestamp(&replica, marks, group, status.start)
                .await;
            let created = created.filter(|created| *created >= 0);
            status.oldest_age_ms = created.map(|created| now.0.saturating_sub(created).max(0));
        }
        let topic = replica.config();
        status.holds_retention = topic.delete
            && waits_for(&topic, &view.config)
            && topic
                .retention_ms
                .is_some_and(|ms| status.oldest_age_ms > Some(ms));
        Ok(status)
    }
}

/// Explains why a member without locks would get no record.
fn wait_reason(access: &GroupAccess<'_>, config: &GroupConfig) -> Option<String> {
    let (counts, marks) = (access.group.delivery.counts(), &access.marks);
    let (cursor, end) = (access.group.delivery.cursor(), access.group.end(marks));
    if access.is_draining {
        return Some(
            "the leader is about to change, and waits for the records in flight".to_owned(),
        );
    }
    if counts.limited_locks() >= config.record_locks {
        return Some(format!(
            "{} records are in flight: raise share.partition.max.record.locks",
            counts.locked
        ));
    }
    if access.has_work() && !access.group.delivery.has_members() {
        return Some(NO_WORKER.to_owned());
    }
    if counts.ready > 0 {
        let why = "the next record has one delivery left, and needs a worker that holds no other";
        return access
            .group
            .delivery
            .needs_isolation()
            .then(|| why.to_owned());
    }
    let causes = [
        (counts.delayed > 0, "a retry or their scheduled time"),
        (counts.blocked > 0, "an earlier record of their key"),
        (counts.dead > 0, "their dead letters"),
        (
            cursor >= end && end < marks.high_watermark.0,
            "an open transaction",
        ),
    ];
    let causes: Vec<_> = causes
        .into_iter()
        .filter(|it| it.0)
        .map(|it| it.1)
        .collect();
    let unread = match cursor < end {
        true => format!("; those from offset {cursor} have not been read yet"),
        false => String::new(),
    };
    (!causes.is_empty())
        .then(|| format!("the records wait for {}{unread}", causes.join(", or for ")))
}
