//! The groups of a run, and which protocols their members speak.

use super::member::Kind;

/// Which protocols the members of a group speak.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupProtocols {
    /// JoinGroup and SyncGroup.
    Classic,
    /// ConsumerGroupHeartbeat (KIP-848).
    Consumer,
    /// Both protocols at once, so the group migrates back and forth.
    Both,
    /// StreamsGroupHeartbeat (KIP-1071).
    Streams,
}

#[derive(Clone, Copy, Debug)]
pub struct Group {
    pub name: &'static str,
    /// The number of static members.
    pub static_members: usize,
    pub speaks: GroupProtocols,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupSet {
    /// Two classic groups: one with only dynamic members, and one that also has static members.
    Classic,
    /// Two consumer protocol groups, with and without static members, and one group that migrates.
    Consumer,
    /// One streams group, with static and dynamic members.
    Streams,
}

const CLASSIC: [Group; 2] = [
    Group {
        name: "dynamic",
        static_members: 0,
        speaks: GroupProtocols::Classic,
    },
    Group {
        name: "mixed",
        static_members: 2,
        speaks: GroupProtocols::Classic,
    },
];

const CONSUMER: [Group; 3] = [
    Group {
        name: "consumers",
        static_members: 0,
        speaks: GroupProtocols::Consumer,
    },
    Group {
        name: "mixed-consumers",
        static_members: 2,
        speaks: GroupProtocols::Consumer,
    },
    Group {
        name: "migrating",
        static_members: 1,
        speaks: GroupProtocols::Both,
    },
];

const STREAMS: [Group; 1] = [Group {
    name: "streams",
    static_members: 2,
    speaks: GroupProtocols::Streams,
}];

impl GroupSet {
    /// Returns the size of each group at the beginning of a run and of each phase.
    pub const fn members(self) -> usize {
        match self {
            Self::Classic | Self::Consumer => 3,
            // Some members share a process.
            Self::Streams => 5,
        }
    }

    /// Returns the groups that have members.
    pub const fn groups(self) -> &'static [Group] {
        match self {
            Self::Classic => &CLASSIC,
            Self::Consumer => &CONSUMER,
            Self::Streams => &STREAMS,
        }
    }

    /// Returns the factor by which clients commit and read offsets less often. Offsets take most of
    /// a run's time, and the other runs cover how they are stored.
    pub const fn slowdown(self) -> u32 {
        match self {
            Self::Classic | Self::Consumer => 1,
            Self::Streams => 3,
        }
    }

    /// Returns the protocols of a group.
    pub fn speaks(group: &str) -> Option<GroupProtocols> {
        CLASSIC
            .iter()
            .chain(&CONSUMER)
            .chain(&STREAMS)
            .find(|it| it.name == group)
            .map(|it| it.speaks)
    }

    pub fn is_streams(group: &str) -> bool {
        Self::speaks(group) == Some(GroupProtocols::Streams)
    }

    /// Returns whether a group has only the classic protocol.
    pub fn is_classic(group: &str) -> bool {
        Self::speaks(group).is_none_or(|speaks| speaks == GroupProtocols::Classic)
    }
}

impl GroupProtocols {
    /// Returns the member kinds that a group must contain at the start of each phase.
    pub const fn kinds(self, classic: Kind) -> (Kind, Option<Kind>) {
        match self {
            Self::Classic => (classic, None),
            Self::Consumer => (Kind::Consumer, None),
            Self::Both => (Kind::Consumer, Some(classic)),
            Self::Streams => (Kind::Streams, None),
        }
    }
}
