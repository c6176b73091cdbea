//! Acknowledges single deliveries for their holder, without a share session.

use ottla_base::ids::PartitionId;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::OttlaAcknowledgeRequest;
use ottla_protocol::messages::admin::delivery_outcome::{APPLIED, FINISHED, NOT_HELD};
use ottla_protocol::messages::admin::{REJECT_REASON_BYTES_MAX, UNDO_ACKNOWLEDGE_TYPE};
use ottla_protocol::value::Text;
use ottla_state::group_config::YEAR_MS;
use ottla_state::queues::{QueueState, REASONS_MAX, RecordState};

use crate::acknowledgement::{AckType, invalid};
use crate::error::QueueError;
use crate::queues::Queues;
use crate::span::MemberId;

fn parse(request: &OttlaAcknowledgeRequest) -> Result<AckType, QueueError> {
    let kind = match request.acknowledge_type {
        UNDO_ACKNOWLEDGE_TYPE => AckType::Undo,
        code => AckType::parse(code, true)?,
    };
    if request
        .reason
        .as_ref()
        .is_some_and(|it| kind != AckType::Reject || it.len() > REJECT_REASON_BYTES_MAX)
    {
        return Err(invalid(&format!(
            "Only a reject can have a reason, of at most {REJECT_REASON_BYTES_MAX} bytes."
        )));
    }
    if request
        .deliveries
        .iter()
        .any(|it| !(0..i64::MAX).contains(&it.offset))
    {
        return Err(invalid("An offset is out of range."));
    }
    match (kind, request.delay_ms) {
        (_, -1) => Ok(kind),
        (AckType::Release(_), delay @ 0..=YEAR_MS) => Ok(AckType::Release(Some(delay))),
        _ => Err(invalid(
            "Only a release can have a delay, of 0 to 366 days.",
        )),
    }
}

fn is_final(stored: &QueueState, offset: i64) -> bool {
    let state = stored
        .runs
        .pieces(offset..offset + 1)
        .next()
        .and_then(|it| it.1);
    offset < stored.start.0
        || matches!(
            state,
            Some(RecordState::Finished | RecordState::Dead { .. })
        )
}

impl Queues {
    /// Returns the outcome of each delivery once it is committed. If `is_atomic`, they succeed or
    /// fail together.
    ///
    /// # Errors
    /// Fails if the request is malformed, this broker is not the leader, or the outcome is unknown.
    pub async fn acknowledge_deliveries(
        &self,
        id: PartitionId,
        request: &OttlaAcknowledgeRequest,
        is_atomic: bool,
    ) -> Result<Vec<i8>, QueueError> {
        let (kind, reason) = (parse(request)?, request.reason.as_ref().map(Text::detached));
        let (name, holder) = (&request.group_id, MemberId::of(&request.member_id));
        let view = self.environment.view(name, id)?;
        let (partition, mut outcomes) = (self.led(id)?, vec![NOT_HELD; request.deliveries.len()]);
        if !partition.load(&view)? {
            return Ok(outcomes);
        }

        let stored_reasons = partition
            .with_stored(name, |it| it.reasons.len())
            .unwrap_or(0);
        let commit = partition.change_locks(name, |access| {
            let (delivery, mut needs_commit) = (&mut access.group.delivery, false);
            delivery.check_allowed(kind)?;
            let mut all = request.deliveries.iter();
            if is_atomic && !all.all(|it| delivery.holds(holder, it.offset, it.delivery_count)) {
                return Ok(false);
            }
            for (it, outcome) in request.deliveries.iter().zip(&mut outcomes) {
                if delivery.holds(holder, it.offset, it.delivery_count) {
                    *outcome = APPLIED;
                    delivery.apply(it.offset..it.offset + 1, kind, access.now);
                    if let Some(reason) = &reason {
                        delivery.explain(
                            it.offset,
                            reason,
                            REASONS_MAX.saturating_sub(stored_reasons),
                        );
                    }
                }
                // A repeated request also waits, for the outcome of the first one.
                needs_commit = needs_commit || delivery.is_settling(it.offset);
            }
            Ok(needs_commit)
        });
        commit?.wait().await?;
        // Version 0 knows only locks that belong to a session.
        if is_atomic
            && outcomes.contains(&NOT_HELD)
            && self.find_session(name, &request.member_id).is_none()
        {
            return Err(ErrorCode::SHARE_SESSION_NOT_FOUND.into());
        }

        partition.with_stored(name, |stored| {
            for (it, outcome) in request.deliveries.iter().zip(&mut outcomes) {
                if *outcome == NOT_HELD && is_final(stored, it.offset) {
                    *outcome = FINISHED;
                }
            }
        });
        Ok(outcomes)
    }
}
