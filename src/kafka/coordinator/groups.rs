//! The consumer group coordinators and the expiration of their committed offsets.

use std::sync::Arc;

use ottla_base::clock::Clock;
use ottla_base::ids::{PartitionId, Term, TopicId};
use ottla_log::disk::Disk;
use ottla_net::BoxFuture;
use ottla_protocol::value::Text;
use ottla_replica::Replica;
use ottla_state::groups::GroupResponse;
use ottla_state::groups::offsets::ExpiryCursor;
use ottla_state::groups::shard::GroupShard;
use ottla_state::shard::Shard;

use crate::metadata_check::MetadataCheck;
use crate::round::{CoordinatorRound, Work};
use crate::runtime::Coordinators;

/// The group coordinators on this broker.
pub type GroupCoordinators = Coordinators<GroupShard>;

/// The context in which a group coordinator processes a request.
pub type GroupRound<'a> = CoordinatorRound<'a, GroupShard>;

impl GroupCoordinators {
    /// [`Coordinators::start`] for groups. It is not generic, so the coordinator's task is compiled
    /// in this crate, with this crate's optimization level.
    pub fn start_groups(
        &self,
        replica: &Arc<Replica>,
        clock: Arc<dyn Clock>,
        disk: Arc<dyn Disk>,
        setup: <GroupShard as Shard>::Setup,
    ) -> BoxFuture<'static, ()> {
        self.start(replica, clock, disk, setup, None)
    }

    /// Returns the metadata check for a request that has just arrived.
    #[must_use]
    pub fn metadata_check(&self) -> Arc<MetadataCheck> {
        let mut latest = self.latest_check.lock();
        latest.take_if(|check| !check.is_recent());
        Arc::clone(latest.get_or_insert_with(|| Arc::new(MetadataCheck::new())))
    }

    /// Expires obsolete offsets on every coordinator. If `deleted` is set, only removes the offsets
    /// of those topics.
    ///
    /// `catch_up` must wait until `topics` knows all existing topics, and return whether it
    /// succeeded. If it fails, no offsets are removed, because a topic that is unknown to this
    /// broker may have just been created.
    pub async fn expire_offsets(
        &self,
        deleted: Option<Vec<Text>>,
        catch_up: impl Future<Output = bool>,
        topics: impl Fn(&str) -> Option<TopicId> + Clone + Send + 'static,
    ) -> bool {
        let mut terms = Vec::new();
        for id in self.ids() {
            terms.extend(
                self.inspect(id, |turn| turn.term)
                    .await
                    .ok()
                    .map(|term| (id, term)),
            );
        }
        if !catch_up.await {
            return false;
        }

        for (id, term) in terms {
            for topic in deleted.iter().flatten() {
                let forget = || {
                    let (topic, topics) = (topic.clone(), topics.clone());
                    move |turn: &mut GroupRound<'_>| {
                        turn.shard
                            .forget_topic(&topic, turn.committed, topics, turn.out)
                    }
                };
                while self.forget(id, term, forget()).await.is_some() {}
            }
            let (mut after, mut goes_on) = (None, deleted.is_none());
            while goes_on {
                let topics = topics.clone();
                let forget = move |turn: &mut GroupRound<'_>| {
                    turn.shard
                        .expire_offsets(turn.now, &after, turn.committed, topics, turn.out)
                };
                after = self.forget(id, term, forget).await;
                goes_on = after.is_some();
            }
        }
        true
    }

    /// Runs one offset expiration step on a coordinator, unless its shard was reloaded in a
    /// different term. Returns the cursor to resume from if the step stopped early.
    async fn forget(
        &self,
        id: PartitionId,
        term: Term,
        forget: impl FnOnce(&mut GroupRound<'_>) -> ExpiryCursor + Send + 'static,
    ) -> ExpiryCursor {
        let work: Work<GroupShard> = Box::new(move |turn, ticket| {
            // Within this term, `topics` knows the topic of every offset: older offsets were
            // committed before the catch-up, and newer ones were validated by this broker. After a
            // term change, another broker may have accepted offsets for newer topics.
            let rest = if turn.term == term {
                forget(turn)
            } else {
                None
            };
            turn.out.respond(ticket, GroupResponse::Expired(rest));
        });
        match self.call(id, true, work).await {
            Ok(GroupResponse::Expired(rest)) => rest,
            Ok(_) => None,
            Err(error) => {
                tracing::debug!(partition = %id, %error, "failed to expire offsets; will retry");
                None
            }
        }
    }
}
