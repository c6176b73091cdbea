//! Routes a request frame to its handler, after the steps that are common to all requests.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task;

use bytes::Bytes;
use tokio::sync::watch;

use super::call::{Call, reply};
use super::context::Context;
use super::handlers::{
    self, alter_user_scram_credentials as alter_users, describe_user_scram_credentials as describe_users, join_group,
    sync_group,
};
use super::memory::MemoryPermit;
use super::reply::{ConnectionError, Slot};
use super::session::Session;
use super::sign_in::SignIn;
use crate::protocol::api::ApiKey;
use crate::protocol::frame::decode_request;
use crate::protocol::header::{HeaderError, RequestHeader};
use crate::protocol::wire::Request;

/// The per-connection state that handlers need.
pub struct Peer {
    /// The client's address.
    pub address: SocketAddr,
    /// The connection's sequence number.
    pub connection: u64,
    /// Becomes true when the client disconnects or the broker shuts down, so that waiting requests return immediately.
    pub closed: watch::Receiver<bool>,
    /// The connection's session, which holds the listener and the client's principal.
    pub session: Arc<Session>,
    /// Selects the compressed batches whose records are validated.
    pub samples: handlers::batch_sampler::BatchSampler,
}

/// Decodes a request, runs its handler and returns the reply slot. May acquire more memory for the request's permit, `memory`.
///
/// # Errors
/// Fails if the request cannot be decoded. The caller then closes the connection, as Kafka does.
pub(super) async fn dispatch(
    context: &Arc<Context>,
    peer: &Peer,
    sign_in: &mut SignIn,
    frame: Bytes,
    memory: &mut MemoryPermit,
) -> Result<Slot, ConnectionError> {
    let (header, body) = match RequestHeader::decode(frame) {
        Ok(parts) => parts,
        // ApiVersions is the only API that gets a response when the request version is unsupported (KIP-511).
        Err(HeaderError::Version { api: ApiKey::ApiVersions, correlation_id, .. }) => {
            return Ok(Slot::Ready(reply(0, correlation_id, &handlers::api_versions::unsupported())));
        }
        Err(error) => return Err(error.into()),
    };
    context.metrics.request(header.api.key());

    let call = Call::new(context, header, (peer.address, peer.connection), &peer.session);
    if sign_in.takes(call.header.api) {
        return Box::pin(sign_in.handle(&call, body)).await.map(Slot::Ready);
    }
    if !matches!(call.header.api, ApiKey::Produce | ApiKey::Fetch) {
        context.request_memory.grow_for_lists(memory, body.len()).await?;
    }
    handle(&call, peer, body, memory).await
}

async fn handle(call: &Call, peer: &Peer, body: Bytes, memory: &mut MemoryPermit) -> Result<Slot, ConnectionError> {
    match call.header.api {
        ApiKey::Produce => handlers::produce::handle(call, body, memory, &peer.samples).await,
        ApiKey::Fetch => handlers::fetch::handle(call, body, memory, peer.closed.clone()).await,
        ApiKey::ListOffsets => answer(call, body, handlers::list_offsets::handle).await,
        ApiKey::Metadata => answer(call, body, handlers::metadata::handle).await,
        ApiKey::OffsetCommit => answer(call, body, handlers::offset_commit::handle).await,
        ApiKey::OffsetFetch => answer(call, body, handlers::offset_fetch::handle).await,
        ApiKey::FindCoordinator => answer(call, body, handlers::find_coordinator::handle).await,
        ApiKey::JoinGroup => {
            answer(call, body, async |call: &Call, it| join_group::handle(call, it, memory).await).await
        }
        ApiKey::Heartbeat => answer(call, body, handlers::heartbeat::handle).await,
        ApiKey::LeaveGroup => answer(call, body, handlers::leave_group::handle).await,
        ApiKey::SyncGroup => {
            answer(call, body, async |call: &Call, it| sync_group::handle(call, it, memory).await).await
        }
        ApiKey::DescribeGroups => answer(call, body, handlers::describe_groups::handle).await,
        ApiKey::ListGroups => answer(call, body, handlers::list_groups::handle).await,
        ApiKey::SaslHandshake => answer(call, body, handlers::sasl_handshake::handle).await,
        ApiKey::ApiVersions => answer(call, body, handlers::api_versions::handle).await,
        ApiKey::CreateTopics => answer(call, body, handlers::create_topics::handle).await,
        ApiKey::DeleteTopics => answer(call, body, handlers::delete_topics::handle).await,
        ApiKey::DeleteRecords => answer(call, body, handlers::delete_records::handle).await,
        ApiKey::InitProducerId => answer(call, body, handlers::init_producer_id::handle).await,
        ApiKey::OffsetForLeaderEpoch => answer(call, body, handlers::offset_for_leader_epoch::handle).await,
        ApiKey::EndTxn => handlers::end_txn::handle(call, body).await,
        ApiKey::AddPartitionsToTxn => answer(call, body, handlers::add_partitions_to_txn::handle).await,
        ApiKey::AddOffsetsToTxn => answer(call, body, handlers::add_offsets_to_txn::handle).await,
        ApiKey::WriteTxnMarkers => answer(call, body, handlers::write_txn_markers::handle).await,
        ApiKey::TxnOffsetCommit => answer(call, body, handlers::txn_offset_commit::handle).await,
        ApiKey::DescribeProducers => answer(call, body, handlers::describe_producers::handle).await,
        ApiKey::DescribeTransactions => answer(call, body, handlers::describe_transactions::handle).await,
        ApiKey::ListTransactions => answer(call, body, handlers::list_transactions::handle).await,
        ApiKey::DescribeAcls => answer(call, body, handlers::describe_acls::handle).await,
        ApiKey::CreateAcls => answer(call, body, handlers::create_acls::handle).await,
        ApiKey::DeleteAcls => answer(call, body, handlers::delete_acls::handle).await,
        ApiKey::DescribeConfigs => answer(call, body, handlers::describe_configs::handle).await,
        ApiKey::AlterConfigs => answer(call, body, handlers::alter_configs::handle).await,
        ApiKey::AlterReplicaLogDirs => answer(call, body, handlers::alter_replica_log_dirs::handle).await,
        ApiKey::DescribeLogDirs => answer(call, body, handlers::describe_log_dirs::handle).await,
        ApiKey::SaslAuthenticate => answer(call, body, handlers::sasl_authenticate::handle).await,
        ApiKey::CreatePartitions => answer(call, body, handlers::create_partitions::handle).await,
        ApiKey::DeleteGroups => answer(call, body, handlers::delete_groups::handle).await,
        ApiKey::OffsetDelete => answer(call, body, handlers::offset_delete::handle).await,
        ApiKey::IncrementalAlterConfigs => answer(call, body, handlers::incremental_alter_configs::handle).await,
        ApiKey::ElectLeaders => answer(call, body, handlers::elect_leaders::handle).await,
        ApiKey::AlterPartitionReassignments => {
            answer(call, body, handlers::alter_partition_reassignments::handle).await
        }
        ApiKey::ListPartitionReassignments => answer(call, body, handlers::list_partition_reassignments::handle).await,
        ApiKey::UnregisterBroker => answer(call, body, handlers::unregister_broker::handle).await,
        ApiKey::UpdateFeatures => answer(call, body, handlers::update_features::handle).await,
        ApiKey::DescribeCluster => answer(call, body, handlers::describe_cluster::handle).await,
        ApiKey::DescribeClientQuotas => answer(call, body, handlers::describe_client_quotas::handle).await,
        ApiKey::AlterClientQuotas => answer(call, body, handlers::alter_client_quotas::handle).await,
        ApiKey::DescribeUserScramCredentials => answer(call, body, describe_users::handle).await,
        ApiKey::AlterUserScramCredentials => answer(call, body, alter_users::handle).await,
        ApiKey::DescribeQuorum => answer(call, body, handlers::describe_quorum::handle).await,
        ApiKey::ConsumerGroupHeartbeat => {
            let handle =
                async |call: &Call, request| handlers::consumer_group_heartbeat::handle(call, request, memory).await;
            answer(call, body, handle).await
        }
        ApiKey::ConsumerGroupDescribe => answer(call, body, handlers::consumer_group_describe::handle).await,
        ApiKey::DescribeTopicPartitions => answer(call, body, handlers::describe_topic_partitions::handle).await,
    }
}

async fn answer<R: Request>(
    call: &Call,
    body: Bytes,
    handler: impl AsyncFnOnce(&Call, R) -> R::Response,
) -> Result<Slot, ConnectionError> {
    // Box the future so that every connection's task does not permanently grow to the size of the largest handler.
    let mut handling = Box::pin(async move {
        let request = decode_request::<R>(body, call.version())?;
        let response = handler(call, request).await;
        Ok(Slot::Ready(call.respond(response)))
    });
    poll_fn(|task| poll_apart(handling.as_mut(), task)).await
}

/// Polls a handler without inlining it into the caller. With all handlers inlined into one function, the optimizer takes many minutes.
#[inline(never)]
fn poll_apart<F: Future>(handling: Pin<&mut F>, task: &mut task::Context<'_>) -> task::Poll<F::Output> {
    handling.poll(task)
}
