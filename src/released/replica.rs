//! The released paths under `ottla::replica`.

pub use ottla_replica::{
    AppendWaitResult, FollowerState, PendingAppend, Publisher, ReadFailure, ReadLimit, RepairWait,
    Replica, ReplicaSet, Submission, SubmitCallback, SubmitError, Submitted, close_log, log_config,
};
pub use ottla_state::compaction_status::CompactionStatus;

#[deprecated(note = "renamed to `PendingAppend`")]
pub type Appended = ottla_replica::PendingAppend;
#[deprecated(note = "renamed to `AppendWaitResult`")]
pub use ottla_replica::AppendWaitResult as Waited;
#[deprecated(note = "renamed to `RepairWait`")]
pub use ottla_replica::RepairWait as MendPatience;
#[deprecated(note = "renamed to `SubmitCallback`")]
pub use ottla_replica::SubmitCallback as Done;

pub mod leader {
    pub use ottla_replica::leader::{
        BatchResponse, Decision, Leader, PredictedPosition, ReplicaProgress,
    };

    #[deprecated(note = "renamed to `PredictedPosition`")]
    pub type Place = ottla_replica::leader::PredictedPosition;
    #[deprecated(note = "renamed to `BatchResponse`")]
    pub use ottla_replica::leader::BatchResponse as Answer;
}
pub mod set {
    pub use ottla_replica::set::{HostedPartition, ReplicaSet};
}
pub mod watermarks {
    pub use ottla_replica::watermarks::{PublishedWatermarks, ReadyList, Watermarks};

    #[deprecated(note = "renamed to `PublishedWatermarks`")]
    pub type Published = ottla_replica::watermarks::PublishedWatermarks;
}
