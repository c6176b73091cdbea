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

pub mod controller {
    #[deprecated(note = "moved to `controller::handle`")]
    pub use ottla_controller::handle::{ChangeError, ControllerHandle, Unavailable};
    #[deprecated(note = "renamed to `controller::handle::ControllerObserver`")]
    pub type Wake = ottla_controller::handle::ControllerObserver;
}
pub mod coordinator {
    #[deprecated(note = "renamed to `coordinator::CoordinatorError`")]
    pub use ottla_coordinator::CoordinatorError as NoAnswer;
    #[deprecated(note = "renamed to `coordinator::CoordinatorFaultHook`")]
    pub use ottla_coordinator::CoordinatorFaultHook as Tamper;
    #[deprecated(note = "renamed to `coordinator::GroupCoordinators`")]
    pub use ottla_coordinator::GroupCoordinators as Coordinators;
    #[deprecated(note = "renamed to `coordinator::GroupRound`")]
    pub use ottla_coordinator::GroupRound as Turn;
    #[deprecated(note = "moved to `coordinator`")]
    pub type Work = ottla_coordinator::Work<ottla_state::groups::shard::GroupShard>;
}
pub mod election {
    #[deprecated(note = "renamed to `controller::leadership::ElectionOutcome`")]
    pub use ottla_controller::leadership::ElectionOutcome as Elected;
    #[deprecated(note = "moved to `controller::leadership`")]
    pub use ottla_controller::leadership::{
        AT_ONCE, BEHIND_MAX, elect_elsewhere, elect_preferred, hand_over,
    };
}
pub mod leader {
    pub use ottla_replica::leader::{
        BatchResponse, Decision, Leader, PredictedPosition, ReplicaProgress,
    };

    #[deprecated(note = "renamed to `PredictedPosition`")]
    pub type Place = ottla_replica::leader::PredictedPosition;
    #[deprecated(note = "renamed to `BatchResponse`")]
    pub use ottla_replica::leader::BatchResponse as Answer;
}
pub mod quorum {
    #[deprecated(note = "moved to `controller::quorum`")]
    pub use ottla_controller::quorum::{Quorum, QuorumMember};
}
pub mod set {
    pub use ottla_replica::set::{HostedPartition, ReplicaSet};

    #[deprecated(note = "renamed to `HostedPartition`")]
    pub use ottla_replica::set::HostedPartition as Held;
}
pub mod watermarks {
    pub use ottla_replica::watermarks::{PublishedWatermarks, ReadyList, Watermarks};

    #[deprecated(note = "renamed to `PublishedWatermarks`")]
    pub type Published = ottla_replica::watermarks::PublishedWatermarks;
}
