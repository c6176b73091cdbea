//! Orders membership changes with the leader task's proposals. A membership entry would otherwise
//! take the index that was predicted for a proposal, and that proposal would fail.

use ottla_base::flaws::Flaw;
use tokio::sync::oneshot;
use tokio::time::{Duration, timeout};

use crate::state::Replica;
use crate::submission::Request;

/// How long the leader task waits for the proposals that precede a membership entry.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

impl Replica {
    /// Runs `change`, which may append membership entries. Batches and commands stay queued until
    /// it completes or is dropped, so it must not wait for one.
    pub async fn change_membership<T>(&self, change: impl Future<Output = T>) -> T {
        let (paused, is_paused) = oneshot::channel();
        // The planted bug only shows if proposals fail.
        let _resume_on_drop = if self.flaws.has(Flaw::OverlaySurvives) {
            None
        } else {
            self.enqueue(Request::Pause(paused)).await;
            is_paused.await.ok()
        };
        change.await
    }

    /// Handles [`Request::Pause`]. The change need not wait for earlier proposals, because they are
    /// ahead of it in the Raft core's queue.
    pub(super) async fn pause_proposals(&self, paused: oneshot::Sender<oneshot::Sender<()>>) {
        let (resume, resumed) = oneshot::channel();
        drop(paused.send(resume));
        let _ = resumed.await;

        // Only an idle leader can correct its prediction.
        let last = self.log().state().last;
        let blocking = self.proposals.leader.lock().blocking_proposal(last);
        if let Some(index) = blocking {
            let (end, ended) = oneshot::channel::<()>();
            self.proposals.park(index, move |_| drop(end));
            let _ = timeout(DRAIN_TIMEOUT, ended).await;
        }
    }
}
