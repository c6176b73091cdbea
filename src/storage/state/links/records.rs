//! The stored form of links and mirrors, and the changes to them.

use ottla_base::ids::{ProducerId, TopicId};
use prost::{Enumeration, Message};

use super::failover::{EarlierGroup, Failover, Reversal};
use super::source::SourceChange;
use crate::access::{AccessChange, Acl};
use crate::extensions::read_extensions;
use crate::state_codec::{Reader, StateError, Writer};

// These tags are persisted and must never be reused.
const SET: u8 = 1;
const REMOVED: u8 = 2;
const MIRROR: u8 = 3;
const ACL: u8 = 4;
const PRODUCER_IDS: u8 = 5;
const SOURCE: u8 = 6;
const AUTO_CREATED: u8 = 7;

/// A cluster link. The source's addresses and credentials are in a file with the link's name.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Link {
    /// The link's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The source's cluster id.
    #[prost(string, tag = "2")]
    pub source_cluster: String,
    /// The regular expressions that select new topics.
    #[prost(string, repeated, tag = "3")]
    pub topics: Vec<String>,
    /// The regular expressions that exclude new topics.
    #[prost(string, repeated, tag = "4")]
    pub excluded: Vec<String>,
    /// The regular expressions that select groups.
    #[prost(string, repeated, tag = "5")]
    pub groups: Vec<String>,
    /// The bytes per second that each broker may fetch, or 0 for no limit.
    #[prost(uint64, tag = "6")]
    pub rate: u64,
    /// Whether fetching and syncing are paused.
    #[prost(bool, tag = "7")]
    pub is_paused: bool,
    /// Whether changes of topic configs are synced.
    #[prost(bool, tag = "8")]
    pub syncs_configs: bool,
    /// Whether group offsets are synced.
    #[prost(bool, tag = "9")]
    pub syncs_offsets: bool,
    /// Whether ACLs are synced.
    #[prost(bool, tag = "10")]
    pub syncs_acls: bool,
    /// Whether schemas are synced.
    #[prost(enumeration = "SchemaSync", tag = "11")]
    pub schemas: i32,
    /// The promoted topics that were deleted, and must not be mirrored again.
    #[prost(string, repeated, tag = "12")]
    pub retired: Vec<String>,
    /// Whether the source's producers are known to have other ids than this cluster's.
    #[prost(bool, tag = "13")]
    pub has_distinct_producer_ids: bool,
    /// Whether the operator wants both registries to be equal. It outlasts the registry's promotion.
    #[prost(bool, tag = "14")]
    pub shares_schemas: bool,
    /// For how long group offsets wait for a mirror, or 0 for no limit. This and the following
    /// settings require cluster version 17.
    #[prost(uint32, tag = "15")]
    pub offset_wait_seconds: u32,
    /// Whether synced offsets are removed once the source no longer has them.
    #[prost(bool, tag = "16")]
    pub expires_offsets: bool,
    /// Whether group configs are synced.
    #[prost(bool, tag = "17")]
    pub syncs_group_configs: bool,
    /// Whether quotas are synced.
    #[prost(bool, tag = "18")]
    pub syncs_quotas: bool,
    /// The namespace of the tenant that it mirrors into.
    #[prost(string, tag = "19")]
    pub namespace: String,
}

/// The state of a link's schema sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
pub enum SchemaSync {
    /// The link leaves the registry alone.
    Off = 0,
    /// The registry follows the source's, and is read-only.
    On = 1,
    /// The registry becomes writable after one more complete sync.
    Promoting = 2,
    /// The registry becomes writable without another sync.
    Releasing = 3,
    /// The registry skips the ids that the source may have issued, and is then released.
    Abandoning = 4,
}

/// How far a mirrored topic's promotion has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
pub enum MirrorPhase {
    /// The topic follows its source.
    Mirroring = 0,
    /// A promotion has begun, and can still be canceled.
    Sealing = 1,
    /// The promotion is decided. Some partitions may accept writes.
    Promoting = 2,
    /// All partitions accept writes.
    Promoted = 3,
    /// The topic is becoming a mirror. Some partitions may still accept writes.
    Demoting = 4,
}

/// A topic that a link has created.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Mirror {
    /// The link's name.
    #[prost(string, tag = "1")]
    pub link: String,
    /// The topic's id at the source. All zeros if the source has no topic ids.
    #[prost(bytes = "vec", tag = "2")]
    pub source_topic: Vec<u8>,
    /// How far the promotion has come.
    #[prost(enumeration = "MirrorPhase", tag = "3")]
    pub phase: i32,
    /// Increases with each canceled promotion and each demotion.
    #[prost(uint64, tag = "4")]
    pub attempt: u64,
    /// Why the last promotion was canceled.
    #[prost(string, tag = "5")]
    pub cancellation: String,
    /// Whether the promotion allows groups with members at the source.
    #[prost(bool, tag = "6")]
    pub allows_live_consumers: bool,
    /// Whether the operator will restart the source's producers.
    #[prost(bool, tag = "7")]
    pub allows_shared_producer_ids: bool,
    /// Whether the promotion allows missed offsets and tombstones.
    #[prost(bool, tag = "8")]
    pub allows_incomplete: bool,
    /// The offsets up to which the partitions were mirrored, once they are promoted.
    #[prost(int64, repeated, tag = "9")]
    pub ends: Vec<i64>,
    /// The number of offsets that were written at the source after the promotion.
    #[prost(int64, tag = "10")]
    pub late_offsets: i64,
    /// Whether the source stopped compacting before the mirror did.
    #[prost(bool, tag = "11")]
    pub is_overcompacted: bool,
    /// Whether the promotion allows groups that cannot get the source's offsets.
    #[prost(bool, tag = "12")]
    pub keeps_local_offsets: bool,
    /// Set if the topic is promoted without its source.
    #[prost(message, optional, tag = "13")]
    pub failover: Option<Failover>,
    /// Set if the topic was writable before it became a mirror.
    #[prost(message, optional, tag = "14")]
    pub reversal: Option<Reversal>,
    /// When the promotion was decided. Until then, when it was requested, which identifies the request.
    #[prost(int64, tag = "15")]
    pub promoted_time: i64,
    /// The term in which the first partition was promoted.
    #[prost(uint64, tag = "16")]
    pub promoted_term: u64,
    /// Whether the source has since become a mirror of this topic.
    #[prost(bool, tag = "17")]
    pub is_source_reversed: bool,
    /// Whether this is an auto-created topic that only waits to be replaced. Requires cluster version 17.
    #[prost(bool, tag = "18")]
    pub is_placeholder: bool,
}

impl Link {
    /// Returns the name under which this cluster stores a topic or a group of the source.
    #[must_use]
    pub fn stored<'a>(&self, name: &'a str) -> std::borrow::Cow<'a, str> {
        ottla_base::namespace::qualify(&self.namespace, name)
    }
}

impl Mirror {
    /// Returns [`Reversal::groups`].
    #[must_use]
    pub fn earlier_groups(&self) -> &[EarlierGroup] {
        self.reversal.as_ref().map_or(&[], |it| &it.groups)
    }
}

/// Consecutive producer ids.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ProducerIdRange {
    /// The first id.
    #[prost(int64, tag = "1")]
    pub start: i64,
    /// The id after the last one.
    #[prost(int64, tag = "2")]
    pub end: i64,
}

impl ProducerIdRange {
    /// Returns whether the range has this id.
    #[must_use]
    pub fn contains(self, id: ProducerId) -> bool {
        (self.start..self.end).contains(&id.0)
    }
}

/// A change to the cluster links.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinkChange {
    /// A link was created or changed.
    Set(Box<Link>),
    /// A link was deleted. Its promoted topics and its ACLs stay.
    Removed(String),
    /// A mirror was created or changed.
    Mirror(TopicId, Box<Mirror>),
    /// A link has added (`true`) or removed an ACL.
    Acl(String, Box<Acl>, bool),
    /// No producer id below this one is issued any more.
    ProducerIds(ProducerId),
    /// A link has learned something about its source.
    Source(Box<SourceChange>),
    /// A client's request for metadata has created this topic, while the cluster had a link.
    AutoCreated(TopicId),
}

pub(super) fn write_message(out: &mut Writer, message: &impl Message) {
    out.count(message.encoded_len());
    out.raw(&message.encode_to_vec());
}

pub(super) fn read_message<M: Message + Default>(from: &mut Reader<'_>) -> Result<M, StateError> {
    read_extensions(Reader::new(from.bytes("link")?))
}

impl LinkChange {
    pub(crate) fn write(&self, out: &mut Writer) {
        match self {
            Self::Set(link) => {
                out.u8(SET);
                write_message(out, link);
            }
            Self::Removed(name) => {
                out.u8(REMOVED);
                out.text(name);
            }
            Self::Mirror(topic, mirror) => {
                out.u8(MIRROR);
                out.raw(&topic.0);
                write_message(out, mirror);
            }
            Self::Acl(link, acl, is_added) => {
                out.u8(ACL);
                out.text(link);
                match is_added {
                    true => AccessChange::AclAdded(Acl::clone(acl)).write(out),
                    false => AccessChange::AclRemoved(Acl::clone(acl)).write(out),
                }
            }
            Self::ProducerIds(first) => {
                out.u8(PRODUCER_IDS);
                out.i64(first.0);
            }
            Self::Source(change) => {
                out.u8(SOURCE);
                write_message(out, change);
            }
            Self::AutoCreated(topic) => {
                out.u8(AUTO_CREATED);
                out.raw(&topic.0);
            }
        }
    }

    pub(crate) fn read(from: &mut Reader<'_>) -> Result<Self, StateError> {
        Ok(match from.u8("link change")? {
            SET => Self::Set(read_message(from)?),
            REMOVED => Self::Removed(from.text("link")?.to_owned()),
            MIRROR => Self::Mirror(TopicId(from.array("topic id")?), read_message(from)?),
            ACL => match (from.text("link")?.to_owned(), AccessChange::read(from)?) {
                (link, AccessChange::AclAdded(acl)) => Self::Acl(link, acl.into(), true),
                (link, AccessChange::AclRemoved(acl)) => Self::Acl(link, acl.into(), false),
                _ => return Err(StateError::Invalid("ACL of a link")),
            },
            PRODUCER_IDS => Self::ProducerIds(ProducerId(from.i64("producer id")?)),
            SOURCE => Self::Source(read_message(from)?),
            AUTO_CREATED => Self::AutoCreated(TopicId(from.array("topic id")?)),
            tag => {
                return Err(StateError::Newer {
                    what: "link change",
                    number: tag.into(),
                });
            }
        })
    }
}
