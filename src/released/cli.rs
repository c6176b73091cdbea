//! The released paths under `ottla::cli`.

pub use ottla_cli::{Cli, run, run_with_version};

#[deprecated(note = "moved to `cli::exit`")]
pub use ottla_cli_common::exit::Exit;

pub mod acl {
    pub use ottla_client_commands::acl::{Args, run};
}
pub mod bench {
    pub use ottla_bench::{Args, run};
}
pub mod broker {
    pub use ottla_client_commands::broker::{Args, run};
}
pub mod client {
    pub use ottla_client::{
        Acknowledge, AcquiredRecord, Batches, BatchesError, CLIENT_ID, Client, ClientError,
        Connection, Credentials, Endpoint, ListedOffset, LocalRoute, Login, OffsetSpec,
        RETRY_PAUSE, ReadFrameError, SOURCE_TOPIC, ShareConsumer, SharedClient, Stream,
        TOPIC_RESOURCE, TransactionCoordinator, TransactionManager, Versions, fetch_request,
        group_by_leader, newest, read_frame, read_secret, secret, take_frame,
    };

    #[deprecated(note = "renamed to `LocalRoute`")]
    pub type Shortcut = ottla_client::LocalRoute;
    #[deprecated(note = "renamed to `ListedOffset`")]
    pub type Found = ottla_client::ListedOffset;
    #[deprecated(note = "renamed to `TransactionManager`")]
    pub type Transactor = ottla_client::TransactionManager;
    #[deprecated(note = "renamed to `OffsetSpec`")]
    pub use ottla_client::OffsetSpec as ListOffsets;
    #[deprecated(note = "renamed to `group_by_leader`")]
    pub use ottla_client::group_by_leader as by_leader;

    pub mod aborted {
        pub use ottla_client::aborted::AbortedBatchFilter;
    }
    pub mod partitioner {
        pub use ottla_client::partitioner::Partitioner;
    }
    pub mod sender {
        pub use ottla_client::sender::{AckedRecords, Batch, Sender};
    }
}
pub mod cluster {
    pub use ottla_cli::cluster::{Args, run};
}
pub mod completion {
    pub use ottla_cli::completion::{Args, run};
}
pub mod config {
    pub use ottla_cli::config::{Args, LoadError, environment, load, run};
}
pub mod connect {
    pub use ottla_cli_common::connect::{
        Brokers, Connect, DEFAULT_PORT, DEFAULT_TIMEOUT, Failure, Format, brokers, config, finish,
        run, seconds, setting,
    };
    pub use ottla_cli_common::output::stream::{print_json, print_table, print_text};

    #[deprecated(note = "renamed to `finish`")]
    pub use ottla_cli_common::connect::finish as end;
}
pub mod consume {
    pub use ottla_client_commands::consume::{Args, run};
}
pub mod data_dir {
    pub use ottla_cli::data_dir::open;
}
pub mod dev {
    pub use ottla_cli::dev::{Args, DevError, run};
}
pub mod doctor {
    pub use ottla_cli::doctor::{Args, run};
}
pub mod escape {
    pub use ottla_cli_common::escape::{escape, unescape};
}
pub mod exit {
    pub use ottla_cli_common::exit::Exit;
}
pub mod group {
    pub use ottla_client_commands::group::{Args, run};
}
pub mod logging {
    pub use ottla_cli::logging::init;
}
pub mod login {
    pub use ottla_cli_common::login::{Login, Profile, ProfileName, Profiles, escaped};
}
pub mod man {
    pub use ottla_cli::man::{Args, run};
}
pub mod migrate {
    pub use ottla_client_commands::migrate::{Args, run};
}
pub mod partition {
    pub use ottla_client_commands::partition::{Args, run};
}
pub mod position {
    pub use ottla_cli_common::position::Position;
}
pub mod probe {
    pub use ottla_cli::probe::{Args, run};
}
pub mod produce {
    pub use ottla_client_commands::produce::{Args, run};
}
pub mod profile {
    pub use ottla_client_commands::profile::{Args, run};
}
pub mod queue {
    pub use ottla_client_commands::queue::{Args, run};
}
pub mod quota {
    pub use ottla_client_commands::quota::{Args, run};
}
pub mod repair {
    pub use ottla_cli::repair::{Args, run};
}
pub mod schema {
    pub use ottla_client_commands::schema::{Args, run};
}
pub mod serve {
    pub use ottla_cli::serve::{Args, run};
}
pub mod stopped {
    #[deprecated(note = "moved to `cli::data_dir`")]
    pub use ottla_cli::data_dir::open;
}
pub mod support {
    pub use ottla_cli::support::{Args, run};
}
pub mod top {
    pub use ottla_client_commands::top::{Args, run};
}
pub mod topic {
    pub use ottla_client_commands::topic::{Args, run};
}
pub mod txn {
    pub use ottla_client_commands::txn::{Args, run};
}
pub mod user {
    pub use ottla_client_commands::user::{Args, run};
}
pub mod value {
    pub use ottla_cli_common::value::{
        acks, address, find_word, group, ip, keyword, lookalike, name, normalize_path, number,
        one_of, shell_quote, shown, topic, transactional_id, user, with_lenient_parsing, word,
    };
}
