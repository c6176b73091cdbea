//! The released paths under `ottla::raft`.

pub use ottla_raft::{
    Applied, AppliedState, Command, Group, GroupConfig, Node, Observer, Peers, ProposeError,
    SharedMachine, StartError,
};

pub use ottla_flush::{Fatal, FatalHook, Flusher};

pub mod applier {
    pub use ottla_raft::applier::{
        AppliedState, Applier, ApplierConfig, CheckpointSnapshotBuilder, Observer, SnapshotSource,
    };

    #[deprecated(note = "renamed to `SnapshotSource`")]
    pub use ottla_raft::applier::SnapshotSource as Snapshots;
    #[deprecated(note = "renamed to `CheckpointSnapshotBuilder`")]
    pub type Builder = ottla_raft::applier::CheckpointSnapshotBuilder;
}
pub mod blocking {
    pub use ottla_flush::blocking::{DiskStopped, check_compaction_space, on_disk, swap};
}
pub mod flusher {
    pub use ottla_flush::flusher::{
        Fatal, FatalHook, FlushCallback, Flusher, LogFlusher, PAGE_CACHE_DIRTY_BYTES_MAX,
        is_log_closed,
    };

    #[deprecated(note = "renamed to `FlushCallback`")]
    pub use ottla_flush::flusher::FlushCallback as Flushed;
}
pub mod group {
    pub use ottla_raft::group::{Group, GroupConfig, Members, ProposeError, Proposed, StartError};
}
pub mod liveness {
    pub use ottla_raft::liveness::{
        Ack, BEAT_EVERY, Beat, Claims, Due, FULL_MESH_BROKERS_MAX, LEASE, Lagging,
        LeadershipVersion, LeaseInputs, Liveness, PROMISE, RELAY_EVERY, Reached, Relay,
        SUSPECT_AFTER, Stand,
    };

    #[deprecated(note = "renamed to `LeaseInputs`")]
    pub type Footing = ottla_raft::liveness::LeaseInputs;
}
pub mod log_store {
    pub use ottla_raft::log_store::LogStore;
}
pub mod node {
    pub use ottla_raft::node::{CachedLease, FollowerVersion, Node, ServingHook};
}
pub mod refound {
    #[deprecated(note = "renamed to `raft::unclean_recovery::recover_as_only_voter`")]
    pub use ottla_raft::unclean_recovery::recover_as_only_voter as go_on_alone;
    #[deprecated(note = "moved to `raft::unclean_recovery`")]
    pub use ottla_raft::unclean_recovery::{logged_voters, stored_voters};
}
pub mod reserve {
    pub use ottla_raft::reserve::{Purpose, reserve};
}
pub mod shared_machine {
    pub use ottla_raft::shared_machine::{RestoredState, SharedMachine};

    #[deprecated(note = "renamed to `RestoredState`")]
    pub use ottla_raft::shared_machine::RestoredState as Restored;
}
pub mod transport {
    pub use ottla_raft::transport::{
        Groups, MESSAGE_BYTES_MAX, PROTOCOL, Peers, ReplicaHandle, ReplicaState, VoteKind,
        VotePolicy,
    };

    #[deprecated(note = "renamed to `ReplicaHandle`")]
    pub use ottla_raft::transport::ReplicaHandle as Member;
    #[deprecated(note = "renamed to `VoteKind`")]
    pub use ottla_raft::transport::VoteKind as Asked;
    #[deprecated(note = "renamed to `ReplicaState`")]
    pub type Standing = ottla_raft::transport::ReplicaState;
    #[deprecated(note = "renamed to `VotePolicy`")]
    pub use ottla_raft::transport::VotePolicy as Votes;

    pub mod beats {
        pub use ottla_raft::transport::beats::{BeatThread, is_for_beats};
    }
    pub mod channel {
        pub use ottla_raft::transport::channel::Channel;
    }
    pub mod cleaned {
        pub use ottla_raft::transport::cleaned::{cleaned_end, copy};
    }
    pub mod client {
        pub use ottla_raft::transport::client::{GroupNetwork, Peer};
    }
    pub mod groups {
        pub use ottla_raft::transport::groups::{
            Answers, Behind, Groups, ReplicaHandle, ReplicaState, VoteKind, VotePolicy,
        };

        #[deprecated(note = "renamed to `ReplicaHandle`")]
        pub use ottla_raft::transport::groups::ReplicaHandle as Member;
        #[deprecated(note = "renamed to `VoteKind`")]
        pub use ottla_raft::transport::groups::VoteKind as Asked;
        #[deprecated(note = "renamed to `ReplicaState`")]
        pub type Standing = ottla_raft::transport::groups::ReplicaState;
        #[deprecated(note = "renamed to `VotePolicy`")]
        pub use ottla_raft::transport::groups::VotePolicy as Votes;
    }
    pub mod lending {
        pub use ottla_raft::transport::lending::{End, borrow, end};
    }
    pub mod link {
        pub use ottla_raft::transport::link::{Link, Replies};
    }
    pub mod offsets {
        pub use ottla_raft::transport::offsets::ask;
    }
    pub mod peers {
        pub use ottla_raft::transport::peers::Peers;
    }
    pub mod proto {
        pub use ottla_raft::transport::proto::{
            AppendAuditReply, AppendAuditRequest, AppendDeadLettersReply, AppendDeadLettersRequest,
            AppendFrame, AppendReply, AwaitAppliedReply, AwaitAppliedRequest, BarrierReply,
            BarrierRequest, BeatExtension, BeatReply, BeatReplyExtension, BeatRequest, Behind,
            BrokerUpdate, ChangeReply, ChangeRequest, Claim, ClaimChanges, ClaimsPosition,
            CompareReply, CompareRequest, DirectoryAck, DirectoryUpdate, ElectReply, ElectRequest,
            EndReply, EndRequest, Entry, Group, Groups, HelloReply, HelloRequest,
            HoldsTransactionReply, HoldsTransactionRequest, Introduction, JoinReply, JoinRequest,
            JoinTransactionReply, JoinTransactionRequest, Joined, LendCleanedReply,
            LendCleanedRequest, LendReply, LendRequest, Life, LogEnd, LogId, MakeReadyReply,
            MakeReadyRequest, Matching, PartitionOffsets, Peer, QueueReply, QueueRequest,
            QueueStatus, Quorum, QuorumMember, QuorumReply, QuorumRequest, Refusal, Relay,
            RequestElectionsReply, SnapshotChunk, SnapshotHead, SnapshotReply, Target, VoteReply,
            VoteRequest, WriteMarkersReply, WriteMarkersRequest,
        };

        pub mod append_reply {
            pub use ottla_raft::transport::proto::append_reply::Outcome;
        }
        pub mod barrier_reply {
            pub use ottla_raft::transport::proto::barrier_reply::Outcome;
        }
        pub mod broker_update {
            pub use ottla_raft::transport::proto::broker_update::Status;
        }
        pub mod change_reply {
            pub use ottla_raft::transport::proto::change_reply::Outcome;
        }
        pub mod elect_reply {
            pub use ottla_raft::transport::proto::elect_reply::Outcome;
        }
        pub mod entry {
            pub use ottla_raft::transport::proto::entry::Payload;
        }
        pub mod join_reply {
            pub use ottla_raft::transport::proto::join_reply::Outcome;
        }
        pub mod join_transaction_request {
            pub use ottla_raft::transport::proto::join_transaction_request::Topic;
        }
        pub mod liveness_client {
            pub use ottla_raft::transport::proto::liveness_client::LivenessClient;
        }
        pub mod liveness_server {
            pub use ottla_raft::transport::proto::liveness_server::{
                Liveness, LivenessServer, SERVICE_NAME,
            };
        }
        pub mod membership_client {
            pub use ottla_raft::transport::proto::membership_client::MembershipClient;
        }
        pub mod membership_server {
            pub use ottla_raft::transport::proto::membership_server::{
                Membership, MembershipServer, SERVICE_NAME,
            };
        }
        pub mod queue_request {
            pub use ottla_raft::transport::proto::queue_request::{Action, Partition};
        }
        pub mod quorum_reply {
            pub use ottla_raft::transport::proto::quorum_reply::Outcome;
        }
        pub mod refusal {
            pub use ottla_raft::transport::proto::refusal::Reason;
        }
        pub mod replication_client {
            pub use ottla_raft::transport::proto::replication_client::ReplicationClient;
        }
        pub mod replication_server {
            pub use ottla_raft::transport::proto::replication_server::{
                Replication, ReplicationServer, SERVICE_NAME,
            };
        }
        pub mod vote_request {
            pub use ottla_raft::transport::proto::vote_request::Kind;
        }
    }
    pub mod serve {
        pub use ottla_raft::transport::serve::{
            Heard, serve_beats, serve_beats_and_hello, serve_connection,
        };
    }
    pub mod service {
        pub use ottla_raft::transport::service::{Service, check_cluster};
    }
    pub mod wire {
        pub use ottla_raft::transport::wire::{
            Malformed, Target, ack, append, beat, group, has_records, id, put_ack, put_append,
            put_beat, put_group, put_id, put_result, refuse, result, size_bytes, target, vote,
        };
    }
}
pub mod types {
    pub use ottla_raft::types::{
        AppendRequest, Applied, Callback, Command, ConditionalPayload, RaftEntry, RaftLogId,
        RaftMembership, RaftStoredMembership, RaftVote, Runtime, TypeConfig, decode_membership,
        decode_vote, encode_membership, encode_vote, log_id, raft_log_id,
    };

    #[deprecated(note = "renamed to `ConditionalPayload`")]
    pub use ottla_raft::types::ConditionalPayload as Placed;
}
pub mod unclean_recovery {
    pub use ottla_raft::unclean_recovery::{logged_voters, recover_as_only_voter, stored_voters};
}
