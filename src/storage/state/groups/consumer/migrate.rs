//! Online migration between the group protocols. A classic consumer group is upgraded when the
//! first consumer protocol member joins, and downgraded when the last one leaves.
//!
//! Members keep their partitions during a migration, and no partition is assigned to a member while
//! another member still owns it (`dual-owner`).

use std::collections::BTreeMap;

use ottla_protocol::consumer_protocol;
use ottla_protocol::consumer_protocol::{Assignment, CONSUMER, Subscription};
use ottla_protocol::value::Text;

use super::classic::{by_id, by_name, classic_value};
use super::group::Group;
use super::heartbeat::sorted;
use super::member::{CurrentAssignment, Member, State};
use super::record::{AssignedPartitions, MemberValue, Partitions};
use crate::groups::member::Member as ClassicMember;
use crate::groups::record::group_key;
use crate::groups::response::Effects;
use crate::groups::setup::{Limits, Topics};
use crate::groups::{Now, classic};
use crate::shard::{Moment, Record};

/// The reason that a classic group cannot be upgraded to the consumer protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MigrationError(pub String);

impl Group {
    /// Converts a classic group into a consumer protocol group.
    ///
    /// # Errors
    /// Returns an error if the members are not consumers or a member's assignment cannot be
    /// converted.
    pub fn from_classic(
        id: &Text,
        classic: &classic::Group,
        limits: &Limits,
        now: Now,
        topics: &dyn Topics,
    ) -> Result<Self, MigrationError> {
        if classic.protocol_type().is_none_or(|kind| *kind != CONSUMER) {
            return Err(MigrationError(format!(
                "Group {id} cannot be upgraded because its protocol type is not consumer."
            )));
        }

        let mut group = Self::new(id.clone(), now);
        (group.epoch, group.target_epoch) = (classic.generation(), classic.generation());
        for member in classic.members() {
            group.import_classic_member(member, classic, limits, topics)?;
        }
        // Rebuild the derived state from the members, in the same way as when a group is loaded.
        group.finish_restore(now, limits.consumer_session_ms);
        group.digest = group.digest_of(topics);
        Ok(group)
    }

    fn import_classic_member(
        &mut self,
        member: &ClassicMember,
        classic: &classic::Group,
        limits: &Limits,
        topics: &dyn Topics,
    ) -> Result<(), MigrationError> {
        let damaged = |what: &str| {
            MigrationError(format!(
                "Member {} of group {} has a malformed {what}.",
                member.id, self.id
            ))
        };
        if self.members.len() >= limits.members_max {
            return Err(MigrationError(format!(
                "Group {} has too many members.",
                self.id
            )));
        }

        let metadata = match classic
            .protocol()
            .filter(|protocol| member.supports(protocol))
        {
            Some(protocol) => member.metadata(protocol),
            None => member
                .protocols
                .first()
                .map(|(_, metadata)| metadata.clone())
                .unwrap_or_default(),
        };
        let subscription = Subscription::decode(metadata).map_err(|_| damaged("subscription"))?;
        let share =
            Assignment::decode(member.assignment.clone()).map_err(|_| damaged("assignment"))?;
        if share.user_data.is_some_and(|data| !data.is_empty()) {
            return Err(MigrationError(format!(
                "Group {} cannot be upgraded because it uses a custom assignor.",
                self.id
            )));
        }

        let target = by_id(&share.topics, topics);
        let epoch = self.epoch;
        let given = with_epoch(target.clone(), epoch);
        let ms = |ms: u64| i32::try_from(ms).unwrap_or(i32::MAX);
        let says = MemberValue {
            instance_id: member.instance_id.clone(),
            rack_id: subscription.rack.as_ref().map(Text::detached),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            topics: sorted(
                &subscription
                    .topics
                    .iter()
                    .map(Text::detached)
                    .collect::<Vec<_>>(),
            ),
            regex: None,
            rebalance_timeout_ms: ms(member.rebalance_timeout_ms),
            assignor: None,
            classic: Some(classic_value(
                ms(member.session_timeout_ms),
                &member.protocols,
            )),
        };

        // The member may still own partitions outside its assignment, because a cooperative member
        // revokes partitions only after it receives the assignment.
        let mut had = by_id(&subscription.owned, topics);
        for (topic, partitions) in &mut had {
            partitions.retain(|partition| {
                !target
                    .get(topic)
                    .is_some_and(|target| target.contains(partition))
            });
        }
        let revoking: AssignedPartitions = with_epoch(had, epoch);
        let state = if revoking.is_empty() {
            State::Stable
        } else {
            State::Revoking
        };
        let standing = CurrentAssignment {
            epoch,
            previous_epoch: epoch,
            state,
            assigned: given,
            revoking,
        };
        self.targets.insert(member.id.clone(), target);
        self.members.insert(
            member.id.clone(),
            Member {
                current: standing,
                ..Member::new(says)
            },
        );
        Ok(())
    }

    /// Appends the records that persist an upgraded group and delete the classic group's record.
    pub fn write_upgrade_records(&self, now: Now, out: &mut Effects) {
        // Delete the classic record last, so that it is still intact if only some of the new
        // records are committed.
        self.write_all_records(now, out);
        out.records.push(Record {
            key: group_key(&self.id),
            value: None,
        });
    }

    /// Downgrades a group whose members all use the classic protocol. Triggers a rebalance unless
    /// every member has reached its target assignment.
    pub fn into_classic(
        self,
        now: Now,
        limits: &Limits,
        topics: &dyn Topics,
        out: &mut Effects,
    ) -> classic::Group {
        let is_settled = self.epoch == self.target_epoch && self.state() == super::State::Stable;
        let of = |(id, member): (&Text, &Member)| classic_member(id, member, now.moment, topics);
        let members = self.members.iter().map(of).collect();
        // Use the target epoch as the generation. The members know this epoch, and a later one
        // would fence them.
        let mut group =
            classic::Group::of_consumers(self.id.clone(), self.target_epoch, members, now);
        group.resume_after_migration(now, limits, is_settled, out);
        // Delete the consumer group's records last, so that the members are persisted at all times.
        self.delete_all_records(out);
        group
    }
}

/// Tags each partition with the assignment epoch `epoch`.
fn with_epoch(partitions: Partitions, epoch: i32) -> AssignedPartitions {
    let of = |(topic, partitions): (_, std::collections::BTreeSet<i32>)| {
        (
            topic,
            partitions
                .into_iter()
                .map(|partition| (partition, epoch))
                .collect::<BTreeMap<_, _>>(),
        )
    };
    partitions
        .into_iter()
        .map(of)
        .filter(|(_, partitions)| !partitions.is_empty())
        .collect()
}

fn classic_member(id: &Text, member: &Member, now: Moment, topics: &dyn Topics) -> ClassicMember {
    let classic = member.metadata.classic.clone().unwrap_or_default();
    let session_timeout_ms = u64::try_from(classic.session_timeout_ms).unwrap_or(0);
    let version = classic
        .protocols
        .first()
        .and_then(|first| consumer_protocol::version_of(&first.metadata).ok());
    ClassicMember {
        id: id.clone(),
        instance_id: member.metadata.instance_id.clone(),
        client_id: member.metadata.client_id.clone(),
        client_host: member.metadata.client_host.clone(),
        rebalance_timeout_ms: member.rebalance_timeout_ms(),
        session_timeout_ms,
        protocols: classic
            .protocols
            .into_iter()
            .map(|protocol| (protocol.name, protocol.metadata))
            .collect(),
        assignment: by_name(&member.current.assigned, topics).encode(version.unwrap_or(0)),
        waiting: None,
        is_new: false,
        synced: true,
        expires: Some(now.after(session_timeout_ms)),
    }
}
