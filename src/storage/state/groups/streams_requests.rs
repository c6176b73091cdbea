//! Handles the requests that a group coordinator receives for streams groups.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::streams_group_describe::DescribedGroup;
use ottla_protocol::value::Text;

use super::consumer::GroupError;
use super::group::Group;
use super::response::Effects;
use super::scoped::Scoped;
use super::setup::Topics;
use super::shard::GroupShard;
use super::share::group_error;
use super::streams::{self, Heartbeat, HeartbeatOutcome};
use crate::shard::Now;

impl GroupShard {
    /// Handles StreamsGroupHeartbeat. An empty classic or consumer group becomes a streams group,
    /// and keeps its offsets.
    ///
    /// # Errors
    /// Fails if the group has another type, or the member is not accepted.
    pub fn streams_heartbeat(
        &mut self,
        now: Now,
        id: &Text,
        heartbeat: Heartbeat,
        out: &mut Effects,
    ) -> Result<HeartbeatOutcome, GroupError> {
        let limits = self.limits;
        let is_convertible = self.groups.get(id).is_none_or(|group| {
            matches!(group, Group::Classic(_) | Group::Consumer(_)) && group.is_empty()
        });
        if !is_convertible || !heartbeat.joins() {
            self.check_had_members(id)?;
            return self.with_streams_group(id, |group, topics| {
                group.heartbeat(now, &limits, heartbeat, topics, out)
            })?;
        }

        let mut group = streams::Group::new(id.clone(), now);
        let outcome =
            group.heartbeat(now, &limits, heartbeat, &Scoped::new(&self.topics, id), out)?;
        self.retire(id, out);
        self.put(id, Group::Streams(group));
        Ok(outcome)
    }

    /// Describes a group for StreamsGroupDescribe.
    ///
    /// # Errors
    /// Fails if there is no such streams group.
    pub fn describe_streams_group(&mut self, id: &Text) -> Result<DescribedGroup, GroupError> {
        self.with_streams_group(id, |group, topics| {
            group.refresh_layout(topics);
            group.describe()
        })
    }

    fn with_streams_group<T>(
        &mut self,
        id: &Text,
        change: impl FnOnce(&mut streams::Group, &dyn Topics) -> T,
    ) -> Result<T, GroupError> {
        let not_found = |why| group_error(ErrorCode::GROUP_ID_NOT_FOUND, why);
        let changed = self.with_group(id, |group, topics| match group {
            Group::Streams(group) => Ok(change(group, topics)),
            _ => Err(not_found(format!("Group {id} is not a streams group."))),
        });
        changed.unwrap_or_else(|| Err(not_found(format!("Group {id} not found."))))
    }
}
