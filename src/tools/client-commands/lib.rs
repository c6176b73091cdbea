//! The commands that need only a connection to a cluster, and so compile without the broker. Each
//! public module has a subcommand's `Args` and its `run`.

pub mod acl;
pub mod apply;
pub mod broker;
pub mod consume;
mod figures;
pub mod group;
pub mod hints;
mod input_file;
pub mod link;
pub mod migrate;
pub mod partition;
mod plan;
pub mod produce;
pub mod profile;
mod progress;
pub mod queue;
pub mod quota;
mod record_json;
pub mod schema;
mod stop;
pub mod table;
pub mod tenant;
pub mod top;
pub mod topic;
pub mod txn;
pub mod user;
pub mod view;
