//! Cluster links: topics that are mirrored from another cluster with the same offsets (decision 43).
//!
//! Every broker runs a `fetch` for the partitions that it leads. The controller leader runs the
//! `driver`, which calls `sync` and `promotion`. `requests` handles the operator's commands.

mod driver;
mod environment;
mod error;
mod fetch;
mod groups;
mod handover;
mod local_topics;
mod peers;
mod profiles;
mod promotion;
mod report;
mod requests;
mod runtime;
mod service;
mod source;
mod source_links;
mod source_records;
mod status;
mod sync;
mod tracker;

pub use profiles::{Profiles, SourceProfile};
pub use service::Links;
