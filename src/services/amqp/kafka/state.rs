//! The group members, claims and transactional producers that a caller keeps.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::sync::{Arc, Weak};

use ottla_base::sync::Mutex;
use ottla_client::Client;
use ottla_protocol::value::Text;
use tokio::sync::Notify;

use super::channel::Channel;
use crate::service::Service;
use ottla_client::TransactionManager;

/// The members by group and topic, each with the number of its consumers.
pub(super) type Members = Mutex<BTreeMap<(Text, Text), (Arc<Member>, usize)>>;

pub(super) struct Member {
    pub(super) key: (Text, Text),
    pub(super) id: Text,
    /// The member's epoch and its coordinator.
    pub(super) state: tokio::sync::Mutex<(i32, Option<i32>)>,
    pub(super) unused: Notify,
}

pub(super) struct Claimed {
    pub(super) name: String,
    pub(super) hash: u64,
    pub(super) owner: u64,
    /// The broker that has the claim, and the connection that it depends on.
    pub(super) home: Mutex<(Option<i32>, Weak<Channel>)>,
    pub(super) is_dropped: AtomicBool,
}

/// The number in a transactional id, which no other producer of this broker has meanwhile.
pub(super) struct IdNumber(pub(super) Arc<Service>, pub(super) u32);

impl Drop for IdNumber {
    fn drop(&mut self) {
        self.0.transactional_ids.lock().remove(&self.1);
    }
}

pub(super) struct Transactor {
    pub(super) client: Client,
    pub(super) manager: TransactionManager,
    /// The producer id and epoch, and the next sequence numbers that they have.
    pub(super) sequences: ((i64, i16), BTreeMap<(ottla_base::ids::TopicId, i32), i32>),
    pub(super) idle_sweeps: AtomicU32,
    pub(super) _number: IdNumber,
}
