//! What a caller knows of a topic, and the records that wait to be written to it.

use crate::fault::WriteError;
use ottla_protocol::record::{Producer, Record};
use std::collections::BTreeMap;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::AtomicU32;
use std::time::Duration;

use ottla_base::ids::TopicId;
use ottla_base::sync::Mutex;
use ottla_client::partitioner::Partitioner;
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use ottla_state::access::Operation;
use tokio::time::Instant;

use crate::fault::{Fault, Result, condition};

/// How often a topic in use is checked for new partitions.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(15);
pub(super) const NO_LEADER: i32 = -1;

/// The leaders of a topic at one time.
pub(crate) struct Route {
    pub(crate) metadata: MetadataResponseTopic,
    pub(crate) by_leader: BTreeMap<i32, Arc<[i32]>>,
    pub(super) partitioner: Partitioner,
    pub(super) looked_up: Instant,
}

pub(crate) struct Topic {
    pub(crate) name: String,
    pub(crate) id: TopicId,
    pub(super) route: Mutex<Arc<Route>>,
    pub(super) lookup: tokio::sync::Mutex<()>,
    /// When a lookup was last begun because the route was old.
    pub(super) checked: Mutex<Instant>,
    pub(super) writers: Mutex<BTreeMap<i32, Arc<Writer>>>,
    pub(super) idle_sweeps: AtomicU32,
    pub(crate) is_deleted: AtomicBool,
}

impl Route {
    /// A sender keeps to one partition for records without a key, so that they stay in order.
    pub(crate) fn partition(&self, key: Option<&[u8]>, origin: u64) -> i32 {
        self.partitioner
            .partition(Some(key.unwrap_or(&origin.to_be_bytes())))
    }

    pub(super) fn leader(&self, partition: i32) -> i32 {
        let partition = usize::try_from(partition)
            .ok()
            .and_then(|it| self.metadata.partitions.get(it));
        partition.map_or(NO_LEADER, |it| it.leader_id)
    }
}

impl Topic {
    pub(crate) fn route(&self) -> Arc<Route> {
        Arc::clone(&self.route.lock())
    }

    /// Returns the route if the caller is to look it up again.
    pub(super) fn claim_old_route(&self) -> Option<Arc<Route>> {
        let (route, mut checked) = (self.route(), self.checked.lock());
        (route.looked_up.max(*checked).elapsed() >= LOOKUP_INTERVAL).then(|| {
            *checked = Instant::now();
            route
        })
    }

    /// Checks a permission as of the last lookup. The leaders check it again for each request.
    pub(crate) fn authorize(&self, operation: Operation) -> Result<()> {
        match self.route().metadata.topic_authorized_operations & (1 << operation.code()) {
            0 => Err(Fault::new(
                condition::UNAUTHORIZED,
                format!(
                    "The user lacks the permission {operation:?} on topic {}. See `ottla acl allow`.",
                    self.name
                ),
            )),
            _ => Ok(()),
        }
    }
}

pub(super) type Written = Result<(), WriteError>;

/// Records that are written in one batch, or not at all.
pub(crate) struct Entry {
    pub(crate) records: Vec<Record>,
    /// Set once a write of the same link has an unknown outcome. Its later messages must not
    /// overtake the one that its client sends again.
    pub(crate) is_broken: Arc<AtomicBool>,
    pub(crate) done: Box<dyn FnOnce(Written) + Send + Sync>,
}

#[derive(Default)]
pub(super) struct Writer(pub(super) Mutex<WriterState>);

#[derive(Default)]
pub(super) struct WriterState {
    pub(super) waiting: VecDeque<Entry>,
    pub(super) is_running: bool,
    /// The producer, while no task runs.
    pub(super) producer: Option<Producer>,
}
