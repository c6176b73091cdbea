//! Handles the requests that a group coordinator receives for share groups.

use ottla_base::ids::TopicId;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::ShareGroupHeartbeatResponse;
use ottla_protocol::messages::share_group_describe::DescribedGroup;
use ottla_protocol::value::Text;

use super::consumer::GroupError;
use super::group::Group;
use super::response::Effects;
use super::setup::Topics;
use super::shard::GroupShard;
use super::share::{self, ConnectionWatch, ShareHeartbeat, group_error};
use crate::shard::Now;

impl GroupShard {
    /// Handles ShareGroupHeartbeat. Also returns the existing topics that the member subscribes to.
    ///
    /// # Errors
    /// Fails if the request is invalid, the group has another type, or the member is not accepted.
    pub fn share_heartbeat(
        &mut self,
        now: Now,
        id: &Text,
        heartbeat: ShareHeartbeat,
        out: &mut Effects,
    ) -> Result<(ShareGroupHeartbeatResponse, Vec<TopicId>), GroupError> {
        heartbeat.check(id)?;
        if heartbeat.joins() {
            self.create_share_group(now, id, out);
        }
        let members_max = self.limits.share_members_max;
        self.with_share_group(id, |group, topics| {
            group.heartbeat(now, heartbeat, members_max, topics, out)
        })?
    }

    /// Records the connection of a member's accepted heartbeat. If it closes before the next
    /// heartbeat, the member's partitions are also assigned to the other members.
    pub fn watch_share_member(&mut self, id: &Text, member: &Text, connection: ConnectionWatch) {
        if let Some(Group::Share(group)) = self.groups.get_mut(id) {
            group.set_connection(member, Some(connection));
        }
    }

    /// Describes a group for ShareGroupDescribe.
    ///
    /// # Errors
    /// Fails if there is no such share group.
    pub fn describe_share_group(
        &mut self,
        id: &Text,
        out: &mut Effects,
    ) -> Result<DescribedGroup, GroupError> {
        self.with_share_group(id, |group, topics| group.describe(topics, out))
    }

    /// Creates an empty share group, unless a group of any type has this ID.
    pub fn create_share_group(&mut self, now: Now, id: &Text, out: &mut Effects) {
        if !self.groups.contains_key(id) {
            let mut group = share::Group::new(id.clone(), now);
            group.bump_epoch(out);
            self.put(id, Group::Share(group));
        }
    }

    /// Checks that a share group's offsets may be changed.
    ///
    /// # Errors
    /// Fails if there is no such share group or it has members.
    pub fn check_share_group_is_empty(&mut self, id: &Text) -> Result<(), GroupError> {
        match self.with_share_group(id, |group, _| group.size())? {
            0 => Ok(()),
            _ => Err(group_error(
                ErrorCode::NON_EMPTY_GROUP,
                "The group is not empty.",
            )),
        }
    }

    fn with_share_group<T>(
        &mut self,
        id: &Text,
        change: impl FnOnce(&mut share::Group, &dyn Topics) -> T,
    ) -> Result<T, GroupError> {
        let not_found = |why| group_error(ErrorCode::GROUP_ID_NOT_FOUND, why);
        let changed = self.with_group(id, |group, topics| match group {
            Group::Share(group) => Ok(change(group, topics)),
            _ => Err(not_found(format!("Group {id} is not a share group."))),
        });
        changed.unwrap_or_else(|| Err(not_found(format!("Group {id} not found."))))
    }
}
