//! The released paths under `ottla::cluster`.

pub use ottla_rpc::{
    ChangeOutcome, ElectionOutcome, HelloResponse, Introduction, JoinOutcome, MembershipHandler,
    PROTOCOL, Peer, Quorum, QuorumMember,
};

#[deprecated(note = "renamed to `ChangeOutcome`")]
pub use ottla_rpc::ChangeOutcome as Changed;
#[deprecated(note = "renamed to `ElectionOutcome`")]
pub use ottla_rpc::ElectionOutcome as Elected;
#[deprecated(note = "renamed to `HelloResponse`")]
pub type Hello = ottla_rpc::HelloResponse;
#[deprecated(note = "renamed to `JoinOutcome`")]
pub use ottla_rpc::JoinOutcome as Joined;
#[deprecated(note = "renamed to `MembershipHandler`")]
pub use ottla_rpc::MembershipHandler as Desk;

pub mod bootstrap {
    pub use ottla_rpc::bootstrap::{BootstrapError, BootstrapStep, misdirected, step};

    #[deprecated(note = "renamed to `BootstrapError`")]
    pub use ottla_rpc::bootstrap::BootstrapError as Trouble;
    #[deprecated(note = "renamed to `BootstrapStep`")]
    pub use ottla_rpc::bootstrap::BootstrapStep as Step;
}
pub mod calls {
    pub use ottla_rpc::calls::{
        CallFailed, append_audit, await_applied, barrier, change, elect, hello, join, make_ready,
        quorum,
    };
}
pub mod desk {}
pub mod founding {
    #[deprecated(note = "renamed to `cluster::bootstrap::BootstrapError`")]
    pub use ottla_rpc::bootstrap::BootstrapError as Trouble;
    #[deprecated(note = "renamed to `cluster::bootstrap::BootstrapStep`")]
    pub use ottla_rpc::bootstrap::BootstrapStep as Step;
    #[deprecated(note = "moved to `cluster::bootstrap`")]
    pub use ottla_rpc::bootstrap::step;
}
pub mod membership_service {}
pub mod port {
    pub use ottla_rpc::port::{Services, serve};
}
pub mod queue_calls {
    pub use ottla_rpc::queue_calls::{
        APPEND_TIMEOUT, PARTITIONS_PER_CALL, QueueAction, QueueHandler, QueueResult, QueueStatus,
        append_dead_letters, run,
    };
}
pub mod transaction_calls {
    pub use ottla_rpc::transaction_calls::{
        CALL_TIMEOUT, JoinTransactionResult, MARKERS_AT_ONCE, TransactionHandler, holds, join,
        write_markers,
    };

    #[deprecated(note = "renamed to `CALL_TIMEOUT`")]
    pub use ottla_rpc::transaction_calls::CALL_TIMEOUT as PATIENCE;
    #[deprecated(note = "renamed to `JoinTransactionResult`")]
    pub use ottla_rpc::transaction_calls::JoinTransactionResult as Joined;
}
