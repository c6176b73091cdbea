//! Tests when a follower copies cleaned segments for a snapshot.

use bytes::Bytes;
use ottla_base::ids::{BrokerId, LogId, Offset, RaftIndex};
use ottla_log::Checkpoint;
use ottla_protocol::batch::crc32c;
use ottla_state::StateMachine as _;
use ottla_state::partition::PartitionState;

use super::proto;
use super::wire::Target;
use crate::applier::encode_stored_membership;
use crate::cluster_kit::{Cluster, ID, replica};
use crate::types::{RaftStoredMembership, RaftVote, encode_vote};

/// Sends broker 2 a snapshot that claims to include cleaned segments. The leader has none, so any
/// attempt to copy them fails.
async fn send_snapshot(cluster: &Cluster, id: LogId) -> Result<(), tonic::Status> {
    let snapshot = Checkpoint {
        id,
        membership: encode_stored_membership(&RaftStoredMembership::default()),
        next_offset: Offset(1),
        log_start: Offset(0),
        epochs: Vec::new(),
        machine: PartitionState::default().snapshot(),
        place: None,
        roll: false,
    };
    let data = Bytes::from(snapshot.to_bytes());
    let head = proto::SnapshotHead {
        target: Some(
            Target {
                group: ID,
                replica: replica(2),
            }
            .into(),
        ),
        vote: encode_vote(&RaftVote::new_committed(id.term.0, replica(1))),
        size_bytes: data.len() as u64,
        crc: crc32c(&[&data]),
        is_cleaned: true,
    };
    let chunks = [
        proto::SnapshotChunk {
            head: Some(head),
            data: Bytes::new(),
        },
        proto::SnapshotChunk { head: None, data },
    ];
    let link = cluster.node(1).peers().link(BrokerId(2)).unwrap();
    link.data()
        .install_snapshot(link.request(futures::stream::iter(chunks)))
        .await
        .map(drop)
}

#[tokio::test(start_paused = true)]
async fn cleaned_segments_are_copied_only_for_a_snapshot_that_is_ahead() {
    let cluster = Cluster::start(3, 3).await;
    let term = cluster.elect(1).await;
    let applied = cluster.propose(1, term, "record").await.unwrap().id;
    cluster
        .until("broker 2 has applied it", |it| {
            it.applied_state(2)
                .is_some_and(|seen| seen.next_offset == Offset(1))
        })
        .await;

    send_snapshot(&cluster, applied).await.unwrap();
    let ahead = LogId {
        index: RaftIndex(applied.index.0 + 1),
        ..applied
    };
    assert_eq!(
        send_snapshot(&cluster, ahead).await.unwrap_err().code(),
        tonic::Code::Unavailable
    );
}
