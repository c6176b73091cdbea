//! The follower's side of an append stream, which passes each session's requests to its replica.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use futures::StreamExt;
use ottla_base::ids::{BrokerId, PartitionId, RaftIndex, Term};
use ottla_base::sync::Mutex;
use ottla_log::LogError;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::commits::ApplyBatch;
use super::groups::ReplicaHandle;
use super::peers::STREAMS_MAX;
use super::proto::refusal::Reason;
use super::{proto, wire};
use crate::liveness::IN_USE_FOR;
use crate::node::Node;
use crate::reserve::Purpose;
use crate::types::AppendRequest;

/// Sends a response to the leader. Returns `false` if the stream has closed.
pub(super) type Responder = Arc<dyn Fn(proto::AppendReply) -> bool + Send + Sync>;

type Refusal = (Reason, String);

/// Looks up the open replica that a message is addressed to.
pub(super) fn replica(
    node: &Node,
    target: Option<proto::Target>,
) -> Result<(PartitionId, Arc<dyn ReplicaHandle>), Refusal> {
    let target = wire::target(target).map_err(|error| (Reason::Malformed, error.to_string()))?;
    let Some(replica) = node.groups().get(target.group, target.replica) else {
        let text = format!(
            "replica {} of {} is not open on this broker",
            target.replica, target.group
        );
        return Err((Reason::NoReplica, text));
    };
    Ok((target.group, replica))
}

/// The open sessions of one append stream.
pub(super) struct Incoming {
    node: Arc<Node>,
    respond: Responder,
    sessions: BTreeMap<u64, OpenSession>,
    /// The stamp of the last frame with entries, and the cell from which receipts take it.
    stamp: Option<(u64, Arc<AtomicU64>)>,
}

impl Incoming {
    pub(super) fn new(node: Arc<Node>, respond: Responder) -> Self {
        Self {
            node,
            respond,
            sessions: BTreeMap::new(),
            stamp: None,
        }
    }

    /// Handles a frame from the leader.
    pub(super) fn receive(&mut self, mut frame: proto::AppendFrame) {
        self.record_stamp(&frame);
        let number = frame.session;
        if frame.closes {
            self.sessions.remove(&number);
            return;
        }
        let opened = match frame.target.take() {
            Some(target) => self.open(target, &frame),
            None => Ok(()),
        };
        if let Err((reason, text)) = opened.and_then(|()| self.dispatch(frame)) {
            self.sessions.remove(&number);
            (self.respond)(wire::refuse(number, reason, text));
        }
    }

    fn record_stamp(&mut self, frame: &proto::AppendFrame) {
        if let Some(stream) = frame.stream.as_deref()
            && stream.number as usize <= STREAMS_MAX
            && self.node.peers().link(BrokerId(stream.from)).is_some()
        {
            self.stamp = (self.node.witness()).map(|it| (0, it.stamps.receiver(*stream)));
        }
        if let Some((stamp, cell)) = &mut self.stamp {
            *stamp = stamp.wrapping_add(frame.stamp_delta);
            cell.fetch_max(*stamp, Ordering::Relaxed);
        }
    }

    fn open(&mut self, target: proto::Target, frame: &proto::AppendFrame) -> Result<(), Refusal> {
        let (number, acknowledged) = (frame.session, target.acknowledged.map(RaftIndex));
        let (group, replica) = replica(&self.node, Some(target))?;
        if let Some(witness) = self.node.witness() {
            // A former leader that has resumed may have other entries under the ids of this leader's.
            if let Some(it) = &frame.evidence {
                witness.hear_peer(it.seen_directory.clone(), &it.receipts);
            }
            let term = wire::vote(&frame.vote)
                .ok()
                .map(|it| Term(it.leader_id.term));
            if (acknowledged.zip(term)).is_some_and(|(index, term)| replica.has_lost(index, term)) {
                witness.note_lost_entry();
            }
            let is_refused = match group {
                PartitionId::CONTROLLER => !witness.may_follow_controller(term.unwrap_or_default()),
                _ => witness.is_reverted(),
            };
            if is_refused {
                let text = "this broker's data directory was reverted";
                return Err((Reason::NoReplica, text.to_owned()));
            }
        }
        let (to_core, queue) = mpsc::unbounded_channel();
        let session = Arc::new(Session {
            number,
            node: Arc::clone(&self.node),
            group,
            replica,
            respond: Arc::clone(&self.respond),
            is_over: AtomicBool::new(false),
            unanswered: AtomicUsize::new(0),
            reserved: Mutex::default(),
        });
        session
            .replica
            .spawn(Box::pin(Arc::clone(&session).serve_through_core(queue)));
        let open = OpenSession {
            session,
            to_core,
            batch: ApplyBatch::new(self.node.flaws()),
            noted: None,
        };
        self.sessions.insert(number, open);
        Ok(())
    }

    fn dispatch(&mut self, frame: proto::AppendFrame) -> Result<(), Refusal> {
        // Ignore a frame that was in flight when its session ended.
        let Some(open) = self.sessions.get_mut(&frame.session) else {
            return Ok(());
        };
        let (log, now) = (open.session.replica.log(), Instant::now());
        let (bytes, has_records) = wire::space_needed(&frame, |id| {
            log.as_ref()
                .is_some_and(|it| it.id_at(id.index) == Some(id))
        });
        if open.noted.is_none_or(|at| now - at > IN_USE_FOR / 4) && wire::has_new_records(&frame) {
            open.noted = Some(now);
            self.node.note_group_use(open.session.group);
        }
        let mut request =
            wire::append(frame).map_err(|error| (Reason::Malformed, error.to_string()))?;

        let session = &open.session;
        if !session.replica.wants_prompt_commits() {
            let is_deferred = open.batch.defer_commit(&mut request, bytes, now);
            if session.append_directly(&request) {
                if !is_deferred {
                    session.replica.hand_over();
                }
                return Ok(());
            }
        }
        session.unanswered.fetch_add(1, Ordering::SeqCst);
        // A stopped core reports the failure in its response stream.
        drop(open.to_core.send(Received {
            request,
            bytes,
            has_records,
        }));
        Ok(())
    }
}

/// A request from the leader, with its size and whether it contains client records.
struct Received {
    request: AppendRequest,
    bytes: u64,
    has_records: bool,
}

/// The part of a session that belongs to the stream's reader.
struct OpenSession {
    session: Arc<Session>,
    to_core: mpsc::UnboundedSender<Received>,
    batch: ApplyBatch,
    /// When records were last reported to the failure detector. Reporting takes the detector's
    /// lock, so it is not done for every request.
    noted: Option<Instant>,
}

impl Drop for OpenSession {
    fn drop(&mut self) {
        self.session.is_over.store(true, Ordering::Relaxed);
        self.session.replica.hand_over();
    }
}

struct Session {
    number: u64,
    node: Arc<Node>,
    group: PartitionId,
    replica: Arc<dyn ReplicaHandle>,
    respond: Responder,
    /// Set when the session ends, so that queued requests no longer reach the core.
    is_over: AtomicBool,
    /// The number of requests that were queued for the core and have no response yet.
    unanswered: AtomicUsize,
    reserved: Mutex<Reservations>,
}

/// The sizes of the requests that are in the core. Disk space is reserved for their total.
#[derive(Default)]
struct Reservations {
    sizes: VecDeque<u64>,
    total: u64,
}

impl Session {
    fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }

    fn refuse(&self, reason: Reason, text: String) {
        self.is_over.store(true, Ordering::Relaxed);
        (self.respond)(wire::refuse(self.number, reason, text));
    }

    /// Returns whether the request was appended without the core.
    fn append_directly(self: &Arc<Self>, request: &AppendRequest) -> bool {
        // The leader expects the responses in the order of its requests.
        if self.is_over() || self.unanswered.load(Ordering::SeqCst) > 0 {
            return false;
        }
        let (this, last) = (Arc::clone(self), request.entries.last().map(|it| it.log_id));
        let done = move |flushed: std::io::Result<()>| match flushed {
            Ok(()) => drop((this.respond)(wire::put_result(this.number, Ok(last)))),
            Err(error) => this.refuse(Reason::Stopped, error.to_string()),
        };
        self.replica.append_directly(request, Box::new(done))
    }

    /// Passes the queued requests to the core, and its responses to the leader. Waiting for disk
    /// space does not block other sessions.
    async fn serve_through_core(self: Arc<Self>, queue: mpsc::UnboundedReceiver<Received>) {
        let state = (Arc::clone(&self), queue);
        let requests = futures::stream::unfold(state, |(this, mut queue)| async move {
            let received = queue.recv().await.filter(|_| !this.is_over())?;
            this.reserve(received.bytes, received.has_records).await;
            // The session may have ended during the reservation.
            (!this.is_over()).then_some((received.request, (this, queue)))
        });

        let mut answers = self.replica.append(requests.boxed()).await;
        while let Some(answer) = answers.next().await {
            {
                let mut reserved = self.reserved.lock();
                reserved.total -= reserved.sizes.pop_front().unwrap_or_default();
            }
            let result = match answer {
                Ok(result) => result,
                Err(stopped) => return self.refuse(Reason::Stopped, stopped),
            };
            let is_accepted = result.is_ok();
            let reply = proto::AppendReply {
                wants_prompt_commits: self.replica.wants_prompt_commits(),
                ..wire::put_result(self.number, result)
            };
            if !(self.respond)(reply) || !is_accepted {
                return;
            }
            self.unanswered.fetch_sub(1, Ordering::SeqCst);
        }
    }

    /// Reserves disk space for a request and for earlier requests that are not yet appended. Ends
    /// the session if that fails.
    async fn reserve(&self, bytes: u64, has_records: bool) {
        let total = {
            let mut reserved = self.reserved.lock();
            reserved.sizes.push_back(bytes);
            reserved.total += bytes;
            reserved.total
        };
        if bytes == 0 {
            return;
        }
        let purpose = if has_records {
            Purpose::Records
        } else {
            Purpose::Commands
        };
        match self.replica.reserve(total, purpose).await {
            Ok(()) => {}
            Err(error @ LogError::Full) => {
                self.node
                    .full_disks
                    .note_refusal(self.group, self.node.me());
                self.refuse(Reason::Full, error.to_string());
            }
            Err(error) => self.refuse(Reason::Stopped, error.to_string()),
        }
    }
}
