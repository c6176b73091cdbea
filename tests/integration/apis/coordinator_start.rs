//! A broker that names itself as a coordinator accepts that coordinator's requests.

use std::pin::pin;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex};
use std::task::{self, Wake, Waker};
use std::time::Duration;

use ottla_base::ids::PartitionId;
use ottla_coordinator::{CoordinatorFaultHook, GroupCoordinators};
use ottla_log::disk::mem_disk::MemDisk;
use ottla_replica::watermarks::ReadyList;
use ottla_state::groups::shard::GroupShard;
use ottla_state::last_values::LastValues;
use ottla_state::metadata::CoordinatorKind;

use crate::apis::kit::Server;
use crate::support::coordinator::await_group;

const GROUP: &str = "readers";
const PATIENCE: Duration = Duration::from_secs(60);

/// Creates the offsets topic, and returns the partition of [`GROUP`].
fn coordinator_partition(server: &Server) -> PartitionId {
    let mut client = server.connect();
    await_group(&mut client, GROUP);
    // Leaders are reported in order, so no report about the offsets topic follows this topic's.
    client.create_topic("later", 1);
    let controller = &server.context().controller;
    let id = controller.read(|it| it.coordinator_for(CoordinatorKind::Group, GROUP));
    id.unwrap()
}

/// Reports whether a partition has a coordinator, from the thread that wakes it.
struct Probe {
    coordinators: Arc<GroupCoordinators>,
    id: PartitionId,
    tell: Sender<bool>,
}

impl Wake for Probe {
    fn wake(self: Arc<Self>) {
        let _ = self.tell.send(self.coordinators.ids().contains(&self.id));
    }
}

#[test]
fn a_coordinator_accepts_requests_from_the_moment_its_partition_is_served() {
    let server = Server::start_in_memory(&MemDisk::inline());
    let (id, context) = (coordinator_partition(&server), server.context());
    let replica = context.replicas.get(id).unwrap();
    context.coordinators.stop(id);
    replica.serves(None);

    // The replica wakes its subscribers while it publishes its term, so the probe sees that moment.
    let (changes, (tell, told)) = (ReadyList::new(), channel());
    let _ = replica.subscribe(&changes, 0);
    let waker = Waker::from(Arc::new(Probe {
        coordinators: Arc::clone(&context.coordinators),
        id,
        tell,
    }));
    let mut changed = pin!(changes.wait());
    let mut polling = task::Context::from_waker(&waker);
    assert!(changed.as_mut().poll(&mut polling).is_pending());

    server.block_on(async { context.node.renotify_hook(id) });
    assert_eq!(told.recv_timeout(PATIENCE), Ok(true));
}

/// Records the partition of each load.
#[derive(Default)]
struct Loads(Mutex<Vec<PartitionId>>);

impl CoordinatorFaultHook<GroupShard> for Loads {
    fn loads(&self, id: PartitionId, _committed: &LastValues) -> Option<LastValues> {
        self.0.lock().unwrap().push(id);
        None
    }
}

/// A replica that is elected while it is being opened reports its leadership twice.
#[test]
fn a_repeated_report_of_leadership_keeps_the_coordinator() {
    let loads = Arc::new(Loads::default());
    let server = Server::builder()
        .disk(&MemDisk::inline())
        .tamper(loads.clone())
        .start();
    let (id, context) = (coordinator_partition(&server), server.context());
    let count_loads = || {
        let loaded = context.coordinators.inspect(id, |_| ());
        server.block_on(loaded).unwrap();
        let all = loads.0.lock().unwrap();
        all.iter().filter(|it| **it == id).count()
    };

    assert_eq!(count_loads(), 1);
    server.block_on(async { context.node.renotify_hook(id) });
    assert_eq!(count_loads(), 1);
}
