//! The released paths under `ottla::coordinator`.

pub use ottla_coordinator::{
    CoordinatorError, CoordinatorFaultHook, CoordinatorRound, Coordinators, GroupCoordinators,
    GroupRound, Transactions, Work,
};

#[deprecated(note = "renamed to `CoordinatorError`")]
pub use ottla_coordinator::CoordinatorError as NoAnswer;
#[deprecated(note = "renamed to `CoordinatorFaultHook`")]
pub use ottla_coordinator::CoordinatorFaultHook as Tamper;
#[deprecated(note = "renamed to `CoordinatorRound`")]
pub use ottla_coordinator::CoordinatorRound as Turn;
#[deprecated(note = "renamed to `GroupRound`")]
pub use ottla_coordinator::GroupRound as GroupTurn;

pub mod groups {
    pub use ottla_coordinator::groups::{GroupCoordinators, GroupRound};

    #[deprecated(note = "renamed to `GroupRound`")]
    pub use ottla_coordinator::groups::GroupRound as GroupTurn;
}
pub mod runtime {
    pub use ottla_coordinator::runtime::{
        CoordinatorError, CoordinatorFaultHook, CoordinatorRound, Coordinators, DeliverySource,
        Work,
    };

    #[deprecated(note = "renamed to `CoordinatorError`")]
    pub use ottla_coordinator::runtime::CoordinatorError as NoAnswer;
    #[deprecated(note = "renamed to `CoordinatorFaultHook`")]
    pub use ottla_coordinator::runtime::CoordinatorFaultHook as Tamper;
    #[deprecated(note = "renamed to `CoordinatorRound`")]
    pub use ottla_coordinator::runtime::CoordinatorRound as Turn;
    #[deprecated(note = "renamed to `DeliverySource`")]
    pub use ottla_coordinator::runtime::DeliverySource as Debts;
}
