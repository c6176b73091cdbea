//! The console's pages, one file per page, each with the handlers for its forms.

pub(super) mod acls;
pub(super) mod backups;
mod config_table;
pub(super) mod configs;
pub(super) mod group;
pub(super) mod groups;
pub(super) mod links;
pub(super) mod message;
mod message_list;
pub(super) mod messages;
pub(super) mod overview;
pub(super) mod partitions;
pub(super) mod produce;
mod produce_schemas;
pub(super) mod queue_create;
pub(super) mod queues;
pub(super) mod quotas;
pub(super) mod reset;
pub(super) mod slow;
pub(super) mod subject;
pub(super) mod subjects;
mod tabs;
pub(super) mod topic;
mod topic_activity;
pub(super) mod topics;
pub(super) mod transactions;
pub(super) mod users;
