//! A common wrapper for classic, consumer protocol, share and streams groups.

use ottla_base::ids::Timestamp;
use ottla_protocol::consumer_protocol::CONSUMER;
use ottla_protocol::messages::list_groups::ListedGroup;
use ottla_protocol::value::Text;

use super::{Moment, classic, consumer, share, streams};

/// The group type names that are reported to clients.
const CLASSIC_TYPE: &str = "classic";
const CONSUMER_TYPE: &str = "consumer";

/// A group of any type.
#[derive(Debug)]
pub(super) enum Group {
    /// A classic group, whose leader member computes the assignments.
    Classic(classic::Group),
    /// A consumer protocol group, for which the coordinator computes the assignments (KIP-848).
    Consumer(consumer::Group),
    /// A share group (KIP-932).
    Share(share::Group),
    /// A streams group (KIP-1071).
    Streams(streams::Group),
}

impl Group {
    pub(super) fn next_deadline(&self) -> Option<Moment> {
        match self {
            Self::Classic(group) => group.next_deadline(),
            Self::Consumer(group) => group.next_deadline(),
            Self::Share(group) => group.next_deadline(),
            Self::Streams(group) => group.next_deadline(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        match self {
            Self::Classic(group) => group.state() == classic::State::Empty,
            Self::Consumer(group) => group.state() == consumer::State::Empty,
            Self::Share(group) => group.size() == 0,
            Self::Streams(group) => group.size() == 0,
        }
    }

    /// Returns the time at which the group entered its current state.
    pub(super) fn since(&self) -> Timestamp {
        match self {
            Self::Classic(group) => group.since(),
            Self::Consumer(group) => group.since(),
            Self::Share(group) => group.since(),
            Self::Streams(group) => group.since(),
        }
    }

    /// Returns whether this is a simple group, which stores offsets but has never had members.
    pub(super) fn is_simple(&self) -> bool {
        match self {
            Self::Classic(group) => group.protocol_type().is_none(),
            Self::Consumer(_) | Self::Share(_) | Self::Streams(_) => false,
        }
    }

    pub(super) fn state_name(&self) -> &'static str {
        match self {
            Self::Classic(group) => group.state().name(),
            Self::Consumer(group) => group.state().name(),
            Self::Share(group) => group.state_name(),
            Self::Streams(group) => group.state_name(),
        }
    }

    pub(super) fn size(&self) -> usize {
        match self {
            Self::Classic(group) => group.members().count(),
            Self::Consumer(group) => group.size(),
            Self::Share(group) => group.size(),
            Self::Streams(group) => group.size(),
        }
    }

    pub(super) fn listed(&self, id: &Text) -> ListedGroup {
        let (protocol_type, group_type) = match self {
            Self::Classic(group) => (
                group.protocol_type().cloned().unwrap_or_default(),
                CLASSIC_TYPE,
            ),
            Self::Consumer(_) => (Text::from_static(CONSUMER), CONSUMER_TYPE),
            Self::Share(_) => (Text::from_static(share::SHARE), share::SHARE),
            Self::Streams(_) => (Text::from_static(streams::STREAMS), streams::STREAMS),
        };
        ListedGroup {
            group_id: id.clone(),
            protocol_type,
            group_state: Text::from_static(self.state_name()),
            group_type: Text::from_static(group_type),
        }
    }
}
