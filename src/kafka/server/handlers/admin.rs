//! Ottla's admin API. Each operation needs the same permissions as the pseudo-config that it
//! replaces.

use ottla_base::ids::BrokerId;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::admin::{
    EndangeredPartition, LagSample, OttlaCompactTopicRequest, OttlaCompactTopicResponse,
    OttlaDeclareBrokerLostRequest, OttlaDeclareBrokerLostResponse, OttlaDescribeBrokerRequest,
    OttlaDescribeBrokerResponse, OttlaDescribeCompactionRequest, OttlaDescribeCompactionResponse,
    OttlaDescribeGroupLagRequest, OttlaDescribeGroupLagResponse, PartitionCompaction, RateSample,
    SlowRequest,
};
use ottla_protocol::value::Text;
use ottla_state::access::{Operation, ResourceType};
use ottla_state::metadata::loss_preview::{LossOutcome, PartitionLoss};

use super::{alter, compaction};
use crate::call::Call;

type AdminResult = Result<(), (ErrorCode, String)>;

/// Handles one OttlaDescribeBroker request.
pub async fn describe_broker(
    call: &Call,
    request: OttlaDescribeBrokerRequest,
) -> OttlaDescribeBrokerResponse {
    if let Err(error_code) = call.check_cluster(Operation::DescribeConfigs) {
        count_error(call, error_code);
        return OttlaDescribeBrokerResponse {
            error_code,
            ..Default::default()
        };
    }
    let report = call
        .context
        .metrics
        .history()
        .report(call.context.clock.now().0);
    let rates = report
        .rates
        .iter()
        .filter(|_| request.include_history)
        .map(|rates| RateSample {
            time_ms: rates.time_ms,
            produced_bytes: rates.produced_bytes,
            fetched_bytes: rates.fetched_bytes,
            requests: rates.requests,
        });
    let slow_requests = report
        .slow
        .iter()
        .filter(|_| request.include_history)
        .map(|slow| SlowRequest {
            time_ms: slow.time_ms,
            api: slow.api.as_str().into(),
            duration_ms: signed(slow.took_ms),
            address: slow.address.as_str().into(),
            principal: slow.principal.as_str().into(),
        });
    OttlaDescribeBrokerResponse {
        version: report.version.as_str().into(),
        time_ms: report.time_ms,
        started_ms: report.started_ms,
        rates: rates.collect(),
        slow_requests: slow_requests.collect(),
        ..Default::default()
    }
}

/// Handles one OttlaDescribeGroupLag request.
pub async fn describe_group_lag(
    call: &Call,
    request: OttlaDescribeGroupLagRequest,
) -> OttlaDescribeGroupLagResponse {
    if let Err(error_code) = call.check_cluster(Operation::DescribeConfigs) {
        count_error(call, error_code);
        return OttlaDescribeGroupLagResponse {
            error_code,
            ..Default::default()
        };
    }
    let samples = call
        .context
        .metrics
        .history()
        .lag(&request.group_id)
        .into_iter()
        .map(|sample| LagSample {
            time_ms: sample.time_ms,
            lag: signed(sample.lag),
            partitions: signed(sample.partitions),
        });
    OttlaDescribeGroupLagResponse {
        samples: samples.collect(),
        ..Default::default()
    }
}

/// Handles one OttlaDescribeCompaction request.
pub async fn describe_compaction(
    call: &Call,
    request: OttlaDescribeCompactionRequest,
) -> OttlaDescribeCompactionResponse {
    let exists = |()| {
        call.context
            .controller
            .topic_id(&request.topic)
            .ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
    };
    if let Err(error_code) = call
        .check_topic(Operation::DescribeConfigs, &request.topic)
        .and_then(exists)
    {
        count_error(call, error_code);
        return OttlaDescribeCompactionResponse {
            error_code,
            ..Default::default()
        };
    }
    let partitions = compaction::led_replicas(&call.context, &request.topic).map(|replica| {
        let status = replica.compaction_status();
        PartitionCompaction {
            partition_index: replica.id().partition.0,
            size_bytes: signed(status.size_bytes),
            compacted_bytes: signed(status.cleaned_bytes),
            dirty_bytes: signed(status.dirty_bytes),
            compacted_end_offset: status.cleaned_end,
            last_compaction_ms: status.last_cleaning_ms.unwrap_or(-1),
            waiting_for: status.waits_for.map(Text::from),
            is_blocked: status.is_blocked,
            pending_requests: status.requests.into(),
        }
    });
    OttlaDescribeCompactionResponse {
        partitions: partitions.collect(),
        ..Default::default()
    }
}

/// Handles one OttlaCompactTopic request.
pub async fn compact_topic(
    call: &Call,
    request: OttlaCompactTopicRequest,
) -> OttlaCompactTopicResponse {
    let allowed = call
        .check_topic(Operation::AlterConfigs, &request.topic)
        .map_err(denied);
    let result =
        allowed.and_then(|()| compaction::request_compaction(&call.context, &request.topic));
    let (error_code, error_message) = alter::into_result(call, result);
    OttlaCompactTopicResponse {
        error_code,
        error_message,
        ..Default::default()
    }
}

/// Handles one OttlaDeclareBrokerLost request.
pub async fn declare_broker_lost(
    call: &Call,
    request: OttlaDeclareBrokerLostRequest,
) -> OttlaDeclareBrokerLostResponse {
    let allowed = call
        .check_cluster(Operation::AlterConfigs)
        .and_then(|()| call.check_cluster(Operation::Alter));
    let result = match allowed {
        Ok(()) => declare_lost(call, BrokerId(request.broker_id), request.validate_only).await,
        Err(code) => Err(denied(code)),
    };
    let has_preview = result.is_ok() && !request.preview_broker_ids.is_empty();
    let (error_code, error_message) = alter::into_result(call, result);
    OttlaDeclareBrokerLostResponse {
        error_code,
        error_message,
        partitions: has_preview.then(|| preview_loss(call, &request.preview_broker_ids)),
        ..Default::default()
    }
}

fn preview_loss(call: &Call, lost: &[i32]) -> Vec<EndangeredPartition> {
    let context = &call.context;
    let lost: Vec<BrokerId> = lost.iter().copied().map(BrokerId).collect();
    let describe = |loss: PartitionLoss| {
        // A canceled reduction leaves no trace in the metadata, even if it had changed the voters.
        let is_stalled = || {
            context.leader(loss.id).is_none()
                && loss.survivors.iter().all(|it| context.is_alive(*it))
        };
        let outcome = loss
            .outcome
            .or_else(|| is_stalled().then_some(LossOutcome::AtRisk))?;
        call.may(Operation::Describe, ResourceType::Topic, &loss.topic)
            .then(|| EndangeredPartition {
                topic: loss.topic.as_str().into(),
                partition_index: loss.id.partition.0,
                outcome: outcome as i8,
                survivors: loss.survivors.iter().map(|it| it.0).collect(),
            })
    };
    let affected = context.controller.read(|it| it.preview_loss(&lost));
    affected.into_iter().filter_map(describe).collect()
}

/// Declares a broker permanently lost, which discards all records that only that broker had. This
/// happens only at an operator's request.
pub(super) async fn declare_lost(
    call: &Call,
    broker: BrokerId,
    validate_only: bool,
) -> AdminResult {
    let is_alive = call.context.is_alive(broker);
    let changed = call.context.controller.change(|controller| {
        let records = controller
            .decide_declare_lost(broker, is_alive)
            .map_err(alter::controller_error)?;
        Ok((if validate_only { Vec::new() } else { records }, ()))
    });
    changed.await.map_err(alter::change_failed)?;
    if !validate_only {
        call.audit_change(format_args!("given up: broker {broker}"));
        tracing::error!(
            broker = broker.0,
            "an operator declared a broker permanently lost: its partitions continue from their \
             remaining replicas"
        );
    }
    Ok(())
}

fn denied(code: ErrorCode) -> (ErrorCode, String) {
    (code, code.meaning().to_owned())
}

fn count_error(call: &Call, code: ErrorCode) {
    call.context.metrics.error(call.header.api.key(), code.0);
}

fn signed(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}
