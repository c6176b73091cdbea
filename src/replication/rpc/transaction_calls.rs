//! The client and server sides of the transaction RPCs between brokers.

use std::time::Duration;

use ottla_base::ids::{
    PartitionId, PartitionIndex, ProducerId, ProducerIdentity, Timestamp, TransactionNumber,
};
use ottla_net::BoxFuture;
use ottla_protocol::batch::crc_matches;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::marker::Marker;
use ottla_protocol::value::Text;
use ottla_raft::transport::link::Link;
use ottla_raft::transport::proto::join_transaction_request;
use ottla_raft::transport::{proto, wire};
use ottla_state::metadata::names::NAME_BYTES_MAX;
use ottla_state::transactions::{AddPartitions, Partitions};
use tonic::Status;

use crate::call_failed::{CallFailed, call_with_timeout};

/// The timeout for a transaction RPC.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of partitions in one WriteMarkers request.
pub const MARKERS_AT_ONCE: usize = 4096;

/// The result of adding or verifying partitions: the transaction number and the requested
/// partitions that are not in the transaction, or the coordinator's error.
pub type JoinTransactionResult = Result<(TransactionNumber, Vec<PartitionId>), ErrorCode>;

/// Handles transaction RPCs from other brokers. If `relays` is set, the handler forwards the
/// request to the leader.
pub trait TransactionHandler: Send + Sync + 'static {
    /// Asks the coordinator of the transactional id `id` to add or verify partitions.
    fn join(
        &self,
        id: Text,
        join: AddPartitions,
        relays: bool,
    ) -> BoxFuture<'_, JoinTransactionResult>;
    /// Writes a transaction marker to the given partitions. Returns the partitions where the write
    /// was not confirmed.
    fn write_markers(
        &self,
        marker: Marker,
        partitions: Vec<PartitionId>,
        relays: bool,
    ) -> BoxFuture<'_, Vec<PartitionId>>;
    /// Returns whether a coordinator has an open transaction for `producer` that includes
    /// `partition`, or `None` if the coordinator is not on this broker.
    fn holds(
        &self,
        coordinator: PartitionId,
        producer: ProducerId,
        partition: PartitionId,
    ) -> BoxFuture<'_, Option<bool>>;
}

fn put_ids(ids: &[PartitionId]) -> Vec<proto::Group> {
    ids.iter().copied().map(wire::put_group).collect()
}

fn ids(groups: &[proto::Group]) -> Result<Vec<PartitionId>, Status> {
    Ok(groups.iter().map(wire::group).collect::<Result<_, _>>()?)
}

fn short(number: i32) -> Result<i16, Status> {
    number
        .try_into()
        .map_err(|_| Status::invalid_argument("an epoch or error code does not fit in 16 bits"))
}

/// Calls [`TransactionHandler::join`] on another broker.
///
/// # Errors
/// Fails if the broker does not respond or its response is invalid.
pub async fn join(
    link: &Link,
    id: &Text,
    join: &AddPartitions,
    relays: bool,
) -> Result<JoinTransactionResult, CallFailed> {
    let topics =
        join.partitions.topics().map(
            |(topic, name, partitions)| join_transaction_request::Topic {
                name: name.to_string(),
                partitions: partitions
                    .iter()
                    .map(|at| {
                        wire::put_group(PartitionId {
                            topic,
                            partition: PartitionIndex(*at),
                        })
                    })
                    .collect(),
            },
        );
    let request = link.request(proto::JoinTransactionRequest {
        transactional_id: id.to_string(),
        producer_id: join.producer.id.0,
        producer_epoch: join.producer.epoch.0.into(),
        topics: topics.collect(),
        adds: join.adds,
        relays,
    });

    let reply = call_with_timeout(
        link.timing().extend(CALL_TIMEOUT),
        link.coordinators().join_transaction(request),
    )
    .await?;
    Ok(match ErrorCode(short(reply.error_code)?) {
        ErrorCode::NONE => Ok((TransactionNumber(reply.number), ids(&reply.lacking)?)),
        code => Err(code),
    })
}

pub(super) async fn serve_join(
    handler: &dyn TransactionHandler,
    request: proto::JoinTransactionRequest,
) -> Result<proto::JoinTransactionReply, Status> {
    let mut partitions = Partitions::default();
    for topic in &request.topics {
        if ottla_base::namespace::local(&topic.name).len() > NAME_BYTES_MAX {
            return Err(Status::invalid_argument("the topic name is too long"));
        }
        ids(&topic.partitions)?
            .into_iter()
            .for_each(|id| partitions.insert(id, &topic.name));
    }

    let producer = ProducerIdentity::new(request.producer_id, short(request.producer_epoch)?);
    let join = AddPartitions {
        producer,
        partitions,
        adds: request.adds,
        connection: None,
    };
    Ok(
        match handler
            .join(request.transactional_id.into(), join, request.relays)
            .await
        {
            Ok((number, lacking)) => proto::JoinTransactionReply {
                error_code: 0,
                number: number.0,
                lacking: put_ids(&lacking),
            },
            Err(code) => proto::JoinTransactionReply {
                error_code: code.0.into(),
                ..Default::default()
            },
        },
    )
}

/// Calls [`TransactionHandler::write_markers`] on another broker.
///
/// # Errors
/// Fails if the broker does not respond or its response is invalid.
pub async fn write_markers(
    link: &Link,
    marker: Marker,
    partitions: &[PartitionId],
    relays: bool,
) -> Result<Vec<PartitionId>, CallFailed> {
    let request = link.request(proto::WriteMarkersRequest {
        marker: marker.encode(Timestamp(0)),
        partitions: put_ids(partitions),
        relays,
    });
    Ok(ids(&call_with_timeout(
        link.timing().extend(CALL_TIMEOUT),
        link.markers().write_markers(request),
    )
    .await?
    .lacking)?)
}

pub(super) async fn serve_write_markers(
    handler: &dyn TransactionHandler,
    request: proto::WriteMarkersRequest,
) -> Result<proto::WriteMarkersReply, Status> {
    if request.partitions.len() > MARKERS_AT_ONCE {
        return Err(Status::invalid_argument(
            "too many partitions in one marker request",
        ));
    }
    let marker = Marker::decode(&request.marker).filter(|_| crc_matches(&request.marker));
    let marker = marker
        .ok_or_else(|| Status::data_loss("the transaction marker was corrupted in transit"))?;
    let lacking = handler
        .write_markers(marker, ids(&request.partitions)?, request.relays)
        .await;
    Ok(proto::WriteMarkersReply {
        lacking: put_ids(&lacking),
    })
}

/// Calls [`TransactionHandler::holds`] on another broker.
///
/// # Errors
/// Fails if the broker does not respond or its response is invalid.
pub async fn holds(
    link: &Link,
    coordinator: PartitionId,
    producer: ProducerId,
    partition: PartitionId,
) -> Result<Option<bool>, CallFailed> {
    let (coordinator, partition) = (
        Some(wire::put_group(coordinator)),
        Some(wire::put_group(partition)),
    );
    let request = link.request(proto::HoldsTransactionRequest {
        coordinator,
        producer_id: producer.0,
        partition,
    });
    Ok(call_with_timeout(
        link.timing().extend(CALL_TIMEOUT),
        link.coordinators().holds_transaction(request),
    )
    .await?
    .holds)
}

pub(super) async fn serve_holds(
    handler: &dyn TransactionHandler,
    request: proto::HoldsTransactionRequest,
) -> Result<proto::HoldsTransactionReply, Status> {
    let coordinator = wire::group(&request.coordinator.unwrap_or_default())?;
    let partition = wire::group(&request.partition.unwrap_or_default())?;
    Ok(proto::HoldsTransactionReply {
        holds: handler
            .holds(coordinator, ProducerId(request.producer_id), partition)
            .await,
    })
}
