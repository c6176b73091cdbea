//! Asks a peer for evidence of a revert before a new append stream carries its first request.
//!
//! A leader that resumes from a memory snapshot would reuse the indexes of its term, and followers
//! would acknowledge entries that they do not have. Its old connections are broken, so this check comes
//! before any such request, which a heartbeat may not (decision 44).

use std::sync::Arc;

use ottla_base::ids::BrokerId;
use ottla_log::witness::Witness;
use tonic::Status;

use super::append_stream::DirectoryCheck;
use super::channel::{Channel, Destination};
use super::proto;
use super::proto::liveness_client::LivenessClient;
use crate::node::directory_witness::DirectoryWitness;

/// Returns the check for a stream that is opened now, or `None` before the run has begun.
pub(super) fn check(
    peer: &Destination,
    mut client: LivenessClient<Channel>,
    me: BrokerId,
    witness: &Arc<DirectoryWitness>,
) -> Option<DirectoryCheck> {
    let lineage = Some(witness.announced()).filter(|it| !it.is_empty())?;
    let request = peer.request(proto::BeatRequest {
        from: me.0,
        lineage,
        extension: Some(proto::BeatExtension {
            padding: vec![0].into(),
            ..Default::default()
        }),
        ..Default::default()
    });
    let witness = Arc::clone(witness);
    // Each session checks the evidence that is known when it opens.
    let known = witness.read(Witness::evidence);
    Some(Box::pin(async move {
        let reply = client.beat(request).await?.into_inner();
        witness.hear_peer(reply.seen_directory, &reply.receipts);
        match witness.read(Witness::evidence) == known {
            true => Ok(()),
            false => Err(Status::aborted("this broker's data directory was reverted")),
        }
    }))
}
