//! OttlaBalance: explains the balancer's next moves, and changes its settings.

use ottla_base::ids::{BrokerId, ReplicaId};
use ottla_controller::shared_metadata::run_blocking;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::balance::{BalanceProblem, ManualTopic, PlannedMove};
use ottla_protocol::messages::{OttlaBalanceRequest, OttlaBalanceResponse};
use ottla_state::access::Operation;
use ottla_state::metadata::ClusterMetadata;
use ottla_state::metadata::balance::BalanceReport;

use super::alter::{self, ApiError, change_failed, controller_error, denied};
use crate::call::Call;

/// Handles one OttlaBalance request.
pub async fn handle(call: &Call, request: OttlaBalanceRequest) -> OttlaBalanceResponse {
    balance(call, &request).await.unwrap_or_else(|error| {
        let (error_code, error_message) = alter::into_result(call, Err(error));
        OttlaBalanceResponse {
            error_code,
            error_message,
            ..Default::default()
        }
    })
}

async fn balance(
    call: &Call,
    request: &OttlaBalanceRequest,
) -> Result<OttlaBalanceResponse, ApiError> {
    let is_paused = (request.pause || request.resume).then_some(request.pause);
    let released: Vec<&str> = request.release_topics.iter().map(|it| &**it).collect();
    let is_change = is_paused.is_some() || !released.is_empty();
    let operation = if is_change {
        Operation::Alter
    } else {
        Operation::Describe
    };
    call.check_cluster(operation).map_err(denied)?;
    let controller = &call.context.controller;
    if !controller.leads() {
        return Err((
            ErrorCode::NOT_CONTROLLER,
            "This broker is not the controller leader.".to_owned(),
        ));
    }

    if is_change {
        let decide = |cluster: &ClusterMetadata| {
            let records = cluster.decide_balancer_settings(is_paused, &released);
            records.map(|it| (it, ())).map_err(controller_error)
        };
        controller.change(decide).await.map_err(change_failed)?;
        if let Some(is_paused) = is_paused {
            call.audit_change(format_args!("balancer paused: {is_paused}"));
        }
        for topic in &released {
            call.audit_change(format_args!("released to the balancer: topic {topic}"));
        }
    }

    let members = controller.group().members();
    let voters: Vec<BrokerId> = members
        .voters
        .iter()
        .take(1)
        .flatten()
        .map(|it| it.broker)
        .collect();
    let inputs = controller.balancer_inputs.lock().clone();
    Ok(controller.read(|cluster| {
        let explanation = run_blocking(|| cluster.explain_balance(&inputs, &voters));
        response(cluster, explanation)
    }))
}

fn response(cluster: &ClusterMetadata, report: BalanceReport) -> OttlaBalanceResponse {
    let number = |count: usize| i32::try_from(count).unwrap_or(i32::MAX);
    let brokers =
        |replicas: &[ReplicaId]| -> Vec<i32> { replicas.iter().map(|it| it.broker.0).collect() };
    let moves = report.moves.into_iter().filter_map(|(it, reason)| {
        Some(PlannedMove {
            topic: cluster
                .topic_by_id(it.partition.topic)?
                .name
                .as_str()
                .into(),
            partition: it.partition.partition.0,
            replicas: brokers(cluster.replicas(it.partition)?),
            new_replicas: brokers(&it.replicas),
            goal: it.goal.name().into(),
            reason: reason.into(),
        })
    });
    let problems = report
        .problems
        .into_iter()
        .map(|(goal, reason)| BalanceProblem {
            goal: goal.name().into(),
            reason: reason.into(),
        });
    let manual = cluster
        .manual_topics()
        .map(|(topic, partitions, violating)| ManualTopic {
            topic: topic.into(),
            partitions: number(partitions),
            rack_violations: number(violating),
        });
    OttlaBalanceResponse {
        state: report.state.into(),
        moving: number(report.moving),
        waiting_for: report.waiting_for.iter().map(|it| it.0).collect(),
        moves: moves.collect(),
        problems: problems.collect(),
        manual_topics: manual.collect(),
        ..Default::default()
    }
}
