//! The released paths under `ottla::broker`.

pub use ottla_broker::{Broker, BrokerError, Env, Tuning, check_audit};

pub mod blocking {
    #[deprecated(note = "moved to `raft::blocking`")]
    pub use ottla_flush::blocking::{DiskStopped, on_disk};
}
pub mod identity {
    pub use ottla_broker::identity::{
        DataDir, FORMAT_VERSION, Identity, IdentityError, InitialIdentity, InspectedDataDir,
        LastRun, RunState, announce, directory, inspect, replace, replace_run_record, stored,
    };

    #[deprecated(note = "renamed to `InitialIdentity`")]
    pub type Founding = ottla_broker::identity::InitialIdentity;
    #[deprecated(note = "renamed to `RunState`")]
    pub use ottla_broker::identity::RunState as LifeState;
    #[deprecated(note = "renamed to `InspectedDataDir`")]
    pub type Inspected = ottla_broker::identity::InspectedDataDir;
    #[deprecated(note = "renamed to `replace_run_record`")]
    pub use ottla_broker::identity::replace_run_record as replace_life;
    #[deprecated(note = "renamed to `DataDir`")]
    pub type Home = ottla_broker::identity::DataDir;
    #[deprecated(note = "renamed to `LastRun`")]
    pub type Life = ottla_broker::identity::LastRun;
}
pub mod repair {
    pub use ottla_broker::repair::{CorruptLog, RepairError, RepairOptions, RepairReport, repair};

    #[deprecated(note = "renamed to `RepairOptions`")]
    pub type Wanted = ottla_broker::repair::RepairOptions;
    #[deprecated(note = "renamed to `RepairReport`")]
    pub type Report = ottla_broker::repair::RepairReport;
    #[deprecated(note = "renamed to `CorruptLog`")]
    pub type Damaged = ottla_broker::repair::CorruptLog;
}
pub mod unsafe_recover {
    pub use ottla_broker::unsafe_recover::{
        NamedPartition, RecoverError, RecoveryPlan, unsafe_recover,
    };

    #[deprecated(note = "renamed to `NamedPartition`")]
    pub use ottla_broker::unsafe_recover::NamedPartition as Named;
    #[deprecated(note = "renamed to `RecoveryPlan`")]
    pub type Plan = ottla_broker::unsafe_recover::RecoveryPlan;
}
pub mod watchdog {
    pub use ottla_broker::watchdog::{
        EXIT_BROKEN, RUNTIME, exit_after_grace_period, exit_on_fatal_panic, start_watchdog,
    };
}
