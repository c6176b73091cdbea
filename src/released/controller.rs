//! The released paths under `ottla::controller`.

pub use ottla_controller::ControllerHandle;

pub mod handle {
    pub use ottla_controller::handle::{
        ChangeError, ControllerHandle, ControllerObserver, Unavailable,
    };

    #[deprecated(note = "renamed to `ControllerObserver`")]
    pub type Wake = ottla_controller::handle::ControllerObserver;
}
pub mod leadership {
    pub use ottla_controller::leadership::{
        AT_ONCE, BEHIND_MAX, ElectionOutcome, elect_elsewhere, elect_preferred, hand_over,
    };

    #[deprecated(note = "renamed to `ElectionOutcome`")]
    pub use ottla_controller::leadership::ElectionOutcome as Elected;
}
pub mod pacing {
    pub use ottla_controller::pacing::{BroadcastPacer, SMALL_CLUSTER_MAX};
}
pub mod quorum {
    pub use ottla_controller::quorum::{Quorum, QuorumMember};
}
