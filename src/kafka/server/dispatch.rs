//! Routes a request frame to its handler, after the steps that are common to all requests.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task;

use bytes::Bytes;
use ottla_protocol::api::ApiKey;
use ottla_protocol::header::{HeaderError, RequestHeader};
use ottla_protocol::wire::Request;
use tokio::sync::watch;

use crate::authentication::SaslState;
use crate::call::{Call, reply};
use crate::context::Context;
use crate::handlers;
use crate::handlers::share::{self, offsets};
use crate::handlers::{
    add_offsets_to_txn, add_partitions_to_txn, admin, alter_client_quotas, alter_configs,
    alter_partition_reassignments, alter_replica_log_dirs,
    alter_user_scram_credentials as alter_users, api_versions, balance, consumer_group_describe,
    create_acls, create_partitions, create_topics, delegation_tokens as tokens, delete_acls,
    delete_groups, delete_records, delete_topics, describe_acls, describe_activity,
    describe_client_quotas, describe_cluster, describe_configs, describe_groups, describe_health,
    describe_log_dirs, describe_producers, describe_quorum, describe_topic_partitions,
    describe_transactions, describe_user_scram_credentials as describe_users, elect_leaders,
    find_coordinator, heartbeat, incremental_alter_configs, init_producer_id, join_group,
    leave_group, link, list_config_resources, list_groups, list_offsets,
    list_partition_reassignments, list_transactions, metadata, offset_commit, offset_delete,
    offset_fetch, offset_for_leader_epoch, sasl_authenticate, sasl_handshake, schema_registry,
    storage, streams, sync_group, telemetry, txn_offset_commit, unregister_broker, update_features,
    write_txn_markers,
};
use crate::memory::MemoryPermit;
use crate::reply::{ConnectionError, Reply, ReplySlot};
use crate::session::Session;

/// The per-connection state that handlers need.
pub struct Peer {
    /// The client's address.
    pub address: SocketAddr,
    /// The connection's sequence number.
    pub connection: u64,
    /// Becomes true when the client disconnects or the broker shuts down, so that waiting requests
    /// return immediately.
    pub closed: watch::Receiver<bool>,
    /// The connection's session, which holds the listener and the client's principal.
    pub session: Arc<Session>,
    /// Selects the compressed batches whose records are validated.
    pub samples: handlers::batch_sampler::BatchSampler,
}

/// Decodes a request, runs its handler and returns the reply slot. May acquire more memory for the
/// request's permit, `memory`.
///
/// # Errors
/// Fails if the request cannot be decoded. The caller then closes the connection, as Kafka does.
pub(super) async fn dispatch(
    context: &Arc<Context>,
    peer: &Peer,
    sign_in: &mut SaslState,
    frame: Bytes,
    memory: &mut MemoryPermit,
) -> Result<ReplySlot, ConnectionError> {
    let (header, body) = match RequestHeader::decode(frame) {
        Ok(parts) => parts,
        // ApiVersions is the only API that gets a response when the request version is unsupported
        // (KIP-511).
        Err(HeaderError::Version {
            api: ApiKey::ApiVersions,
            correlation_id,
            ..
        }) => {
            return Ok(ReplySlot::Ready(reply(
                0,
                correlation_id,
                &handlers::api_versions::unsupported(),
            )));
        }
        Err(error) => return Err(error.into()),
    };
    context.metrics.request(header.api.key());

    let call = Call::new(
        context,
        header,
        (peer.address, peer.connection),
        &peer.session,
    );
    if sign_in.intercepts(call.header.api) {
        return Box::pin(sign_in.handle(&call, body))
            .await
            .map(ReplySlot::Ready);
    }
    if call.tenant.is_none() && peer.session.tenant().is_some() {
        return Err(ConnectionError::TenantDeleted);
    }
    if sign_in.is_revoked(context) {
        return Err(ConnectionError::SessionOver);
    }
    if !matches!(call.header.api, ApiKey::Produce | ApiKey::Fetch) {
        context
            .request_memory
            .grow_for_lists(memory, body.len())
            .await?;
    }
    handle(&call, peer, body, memory).await
}

async fn handle(
    call: &Call,
    peer: &Peer,
    body: Bytes,
    memory: &mut MemoryPermit,
) -> Result<ReplySlot, ConnectionError> {
    match call.header.api {
        ApiKey::Produce => handlers::produce::handle(call, body, memory, &peer.samples).await,
        ApiKey::Fetch => handlers::fetch::handle(call, body, memory, peer.closed.clone()).await,
        ApiKey::ListOffsets => run_handler(call, body, list_offsets::handle).await,
        ApiKey::Metadata => run_handler(call, body, metadata::handle).await,
        ApiKey::OffsetCommit => run_handler(call, body, offset_commit::handle).await,
        ApiKey::OffsetFetch => run_handler(call, body, offset_fetch::handle).await,
        ApiKey::FindCoordinator => run_handler(call, body, find_coordinator::handle).await,
        ApiKey::JoinGroup => {
            run_handler(call, body, async |call: &Call, it| {
                join_group::handle(call, it, memory).await
            })
            .await
        }
        ApiKey::Heartbeat => run_handler(call, body, heartbeat::handle).await,
        ApiKey::LeaveGroup => run_handler(call, body, leave_group::handle).await,
        ApiKey::SyncGroup => {
            run_handler(call, body, async |call: &Call, it| {
                sync_group::handle(call, it, memory).await
            })
            .await
        }
        ApiKey::DescribeGroups => run_handler(call, body, describe_groups::handle).await,
        ApiKey::ListGroups => run_handler(call, body, list_groups::handle).await,
        ApiKey::SaslHandshake => run_handler(call, body, sasl_handshake::handle).await,
        ApiKey::ApiVersions => Box::pin(run_api_versions(call, body)).await,
        ApiKey::CreateTopics => run_handler(call, body, create_topics::handle).await,
        ApiKey::DeleteTopics => run_handler(call, body, delete_topics::handle).await,
        ApiKey::DeleteRecords => run_handler(call, body, delete_records::handle).await,
        ApiKey::InitProducerId => run_handler(call, body, init_producer_id::handle).await,
        ApiKey::OffsetForLeaderEpoch => {
            run_handler(call, body, offset_for_leader_epoch::handle).await
        }
        ApiKey::EndTxn => handlers::end_txn::handle(call, body).await,
        ApiKey::AddPartitionsToTxn => run_handler(call, body, add_partitions_to_txn::handle).await,
        ApiKey::AddOffsetsToTxn => run_handler(call, body, add_offsets_to_txn::handle).await,
        ApiKey::WriteTxnMarkers => run_handler(call, body, write_txn_markers::handle).await,
        ApiKey::TxnOffsetCommit => run_handler(call, body, txn_offset_commit::handle).await,
        ApiKey::DescribeProducers => run_handler(call, body, describe_producers::handle).await,
        ApiKey::DescribeTransactions => {
            run_handler(call, body, describe_transactions::handle).await
        }
        ApiKey::ListTransactions => run_handler(call, body, list_transactions::handle).await,
        ApiKey::DescribeAcls => run_handler(call, body, describe_acls::handle).await,
        ApiKey::CreateAcls => run_handler(call, body, create_acls::handle).await,
        ApiKey::DeleteAcls => run_handler(call, body, delete_acls::handle).await,
        ApiKey::DescribeConfigs => run_handler(call, body, describe_configs::handle).await,
        ApiKey::AlterConfigs => run_handler(call, body, alter_configs::handle).await,
        ApiKey::AlterReplicaLogDirs => {
            run_handler(call, body, alter_replica_log_dirs::handle).await
        }
        ApiKey::DescribeLogDirs => run_handler(call, body, describe_log_dirs::handle).await,
        ApiKey::SaslAuthenticate => run_handler(call, body, sasl_authenticate::handle).await,
        ApiKey::CreatePartitions => run_handler(call, body, create_partitions::handle).await,
        ApiKey::DeleteGroups => run_handler(call, body, delete_groups::handle).await,
        ApiKey::OffsetDelete => run_handler(call, body, offset_delete::handle).await,
        ApiKey::IncrementalAlterConfigs => {
            run_handler(call, body, incremental_alter_configs::handle).await
        }
        ApiKey::ElectLeaders => run_handler(call, body, elect_leaders::handle).await,
        ApiKey::AlterPartitionReassignments => {
            run_handler(call, body, alter_partition_reassignments::handle).await
        }
        ApiKey::ListPartitionReassignments => {
            run_handler(call, body, list_partition_reassignments::handle).await
        }
        ApiKey::UnregisterBroker => run_handler(call, body, unregister_broker::handle).await,
        ApiKey::UpdateFeatures => run_handler(call, body, update_features::handle).await,
        ApiKey::DescribeCluster => run_handler(call, body, describe_cluster::handle).await,
        ApiKey::DescribeClientQuotas => {
            run_handler(call, body, describe_client_quotas::handle).await
        }
        ApiKey::AlterClientQuotas => run_handler(call, body, alter_client_quotas::handle).await,
        ApiKey::DescribeUserScramCredentials => {
            run_handler(call, body, describe_users::handle).await
        }
        ApiKey::AlterUserScramCredentials => run_handler(call, body, alter_users::handle).await,
        ApiKey::DescribeQuorum => run_handler(call, body, describe_quorum::handle).await,
        ApiKey::ConsumerGroupHeartbeat => {
            let handle = async |call: &Call, request| {
                handlers::consumer_group_heartbeat::handle(call, request, memory).await
            };
            run_handler(call, body, handle).await
        }
        ApiKey::ConsumerGroupDescribe => {
            run_handler(call, body, consumer_group_describe::handle).await
        }
        ApiKey::DescribeTopicPartitions => {
            run_handler(call, body, describe_topic_partitions::handle).await
        }
        ApiKey::ListConfigResources => run_handler(call, body, list_config_resources::handle).await,
        ApiKey::ShareGroupHeartbeat => run_handler(call, body, share::heartbeat::handle).await,
        ApiKey::ShareGroupDescribe => run_handler(call, body, share::describe::handle).await,
        ApiKey::ShareFetch => share::fetch::handle(call, body, peer.closed.clone()),
        ApiKey::ShareAcknowledge => run_handler(call, body, share::acknowledge::handle).await,
        ApiKey::DescribeShareGroupOffsets => run_handler(call, body, offsets::describe).await,
        ApiKey::AlterShareGroupOffsets => run_handler(call, body, offsets::alter).await,
        ApiKey::DeleteShareGroupOffsets => run_handler(call, body, offsets::delete).await,
        ApiKey::StreamsGroupHeartbeat => {
            let handle = async |call: &Call, it| streams::heartbeat(call, it, memory).await;
            run_handler(call, body, handle).await
        }
        ApiKey::StreamsGroupDescribe => run_handler(call, body, streams::describe).await,
        ApiKey::StreamsGroupTopologyDescriptionUpdate => {
            run_handler(call, body, streams::update_description).await
        }
        ApiKey::CreateDelegationToken => run_handler(call, body, tokens::create).await,
        ApiKey::RenewDelegationToken => run_handler(call, body, tokens::renew).await,
        ApiKey::ExpireDelegationToken => run_handler(call, body, tokens::expire).await,
        ApiKey::DescribeDelegationToken => run_handler(call, body, tokens::describe).await,
        ApiKey::GetTelemetrySubscriptions => {
            run_handler(call, body, telemetry::subscriptions).await
        }
        ApiKey::PushTelemetry => run_handler(call, body, telemetry::push).await,
        ApiKey::OttlaDescribeQueues => run_handler(call, body, share::queues::handle).await,
        ApiKey::OttlaAcknowledge => run_handler(call, body, share::acknowledge::for_session).await,
        ApiKey::OttlaSchemaRegistry => run_handler(call, body, schema_registry::handle).await,
        ApiKey::OttlaStorage => run_handler(call, body, storage::handle).await,
        ApiKey::OttlaTable => run_handler(call, body, crate::handlers::table::handle).await,
        ApiKey::OttlaTenant => run_handler(call, body, handlers::tenant::handle).await,
        ApiKey::OttlaView => run_handler(call, body, handlers::view::handle).await,
        ApiKey::OttlaMultiplex => run_handler(call, body, handlers::amqp::multiplex).await,
        ApiKey::OttlaReceive => run_handler(call, body, share::receive::refuse).await,
        ApiKey::OttlaAmqp => run_handler(call, body, handlers::amqp::handle).await,
        ApiKey::OttlaLink => run_handler(call, body, link::handle).await,
        ApiKey::OttlaBalance => run_handler(call, body, balance::handle).await,
        ApiKey::OttlaDescribeBroker => run_handler(call, body, admin::describe_broker).await,
        ApiKey::OttlaDescribeGroupLag => run_handler(call, body, admin::describe_group_lag).await,
        ApiKey::OttlaDescribeCompaction => {
            run_handler(call, body, admin::describe_compaction).await
        }
        ApiKey::OttlaDescribeHealth => run_handler(call, body, describe_health::handle).await,
        ApiKey::OttlaDescribeActivity => run_handler(call, body, describe_activity::handle).await,
        ApiKey::OttlaCompactTopic => run_handler(call, body, admin::compact_topic).await,
        ApiKey::OttlaAcceptLoss => {
            run_handler(call, body, crate::handlers::accept_loss::handle).await
        }
        ApiKey::OttlaDeclareBrokerLost => run_handler(call, body, admin::declare_broker_lost).await,
    }
}

pub(super) async fn run_handler<R: Request>(
    call: &Call,
    body: Bytes,
    handler: impl AsyncFnOnce(&Call, R) -> R::Response,
) -> Result<ReplySlot, ConnectionError> {
    // Box the future so that every connection's task does not permanently grow to the size of the
    // largest handler.
    let mut handling = Box::pin(async move {
        let request = call.decode::<R>(body)?;
        let response = handler(call, request).await;
        Ok(ReplySlot::Ready(call.respond(response)))
    });
    poll_fn(|task| poll_without_inlining(handling.as_mut(), task)).await
}

async fn run_api_versions(call: &Call, body: Bytes) -> Result<ReplySlot, ConnectionError> {
    let request = call.decode(body)?;
    let is_last = api_versions::expects_link_source(call, &request);
    Ok(ReplySlot::Ready(
        match call.respond(api_versions::handle(call, request).await) {
            Reply::Frame(slices) if is_last => Reply::Last(slices),
            reply => reply,
        },
    ))
}

/// Polls a handler without inlining it into the caller. With all handlers inlined into one
/// function, the optimizer takes many minutes.
#[inline(never)]
fn poll_without_inlining<F: Future>(
    handling: Pin<&mut F>,
    task: &mut task::Context<'_>,
) -> task::Poll<F::Output> {
    handling.poll(task)
}
