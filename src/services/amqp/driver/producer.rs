//! A client's producers, and where their messages go.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use ottla_state::access::Operation;

use crate::address::Address;
use crate::fault::{Fault, Result, condition};
use crate::kafka::{Caller, Topic};
use crate::memory::Account;
use crate::message::Incoming;
use crate::protocol::Kind;
use crate::service::LinkEntry;

/// No further frame is read while the messages that await their outcome have this size.
const IN_FLIGHT_BYTES: usize = 8 << 20;

#[derive(Clone)]
pub(super) enum Destination {
    /// A topic, and the share group if the address is a queue.
    Log(Arc<Topic>, Option<Arc<str>>),
    /// The broker and the address of a temporary destination.
    Temporary(i32, Arc<str>),
}

pub(super) struct Producer {
    pub(super) entry: LinkEntry,
    /// Without one, each message names its own.
    pub(super) target: Option<(Address, Destination)>,
    pub(super) is_broken: Arc<AtomicBool>,
}

/// What the producers of a connection share.
pub(super) struct Sends {
    pub(super) in_flight: Arc<Account>,
    pub(super) known: BTreeMap<Address, Destination>,
    /// Whether a message waits for its address to be resolved.
    pub(super) is_resolving: bool,
    /// Keeps the messages for temporary destinations in order.
    pub(super) turn: Arc<tokio::sync::Mutex<()>>,
}

impl Destination {
    pub(super) fn is_current(&self) -> bool {
        !matches!(self, Self::Log(topic, _) if topic.is_deleted.load(Relaxed))
    }

    /// Creates a missing queue, so that it keeps the messages for its first consumer.
    pub(super) async fn resolve(caller: Arc<Caller>, address: Address) -> Result<Self> {
        let (name, group, kind) = match address {
            Address::Log { topic, group, kind } => (topic, group, kind),
            Address::Temporary { broker, name } => {
                caller
                    .send_temporary((broker, &name), Bytes::new(), 0)
                    .await?;
                return Ok(Self::Temporary(broker, name.into()));
            }
        };
        caller.check_not_a_view(&name)?;
        let group = group.unwrap_or_else(|| name.clone());
        let topic = match (kind, caller.find_topic(&name).await?) {
            (None | Some(Kind::Topic), Some(topic)) => topic,
            (Some(Kind::Topic), None) => caller.ensure_topic(&name).await?,
            (Some(Kind::Queue), Some(topic)) if caller.reads(&group, &topic) => topic,
            (_, found) => match (caller.ensure_queue(&name, &group).await, found) {
                // Whoever creates the queue later gets the topic's messages from its start.
                (Err(fault), Some(topic)) if fault.condition == condition::UNAUTHORIZED => topic,
                (created, _) => created?,
            },
        };
        topic.authorize(Operation::Write)?;
        Ok(Self::Log(
            topic,
            (kind != Some(Kind::Topic)).then(|| group.into()),
        ))
    }
}

/// Refuses a message that needs a config which its queue lacks.
pub(super) fn require_config(
    caller: &Caller,
    (topic, group): (&Topic, &str),
    feature: &str,
    (config, is_set): (&str, bool),
) -> Result<()> {
    match is_set || !caller.reads(group, topic) {
        true => Ok(()),
        false => Err(Fault::new(
            condition::PRECONDITION_FAILED,
            format!(
                "{feature} needs {config} on share group {group}. `ottla queue create --jms` sets it for a new queue."
            ),
        )),
    }
}

pub(super) fn check_rules(
    caller: &Caller,
    queue: (&Topic, &str),
    message: &Incoming,
) -> Result<()> {
    if message.is_delayed || message.is_grouped {
        let rules = caller.group_config(queue.1).rules;
        require_config(
            caller,
            queue,
            "A delivery delay",
            (
                "share.schedule.enable=true",
                rules.is_scheduled || !message.is_delayed,
            ),
        )?;
        require_config(
            caller,
            queue,
            "A message group",
            (
                "share.ordering=key",
                rules.is_ordered || !message.is_grouped,
            ),
        )?;
    }
    Ok(())
}

impl Producer {
    pub(super) fn new(entry: LinkEntry, target: Option<(Address, Destination)>) -> Self {
        Self {
            entry,
            target,
            is_broken: Arc::default(),
        }
    }

    /// Returns whether all of its messages have their outcomes.
    pub(super) fn is_quiet(&self) -> bool {
        self.entry.unsettled() == 0
    }
}

impl Sends {
    pub(super) fn new(caller: &Caller) -> Self {
        Self {
            in_flight: Account::new(
                "A connection's sends",
                IN_FLIGHT_BYTES,
                Some(&caller.memory),
            ),
            known: BTreeMap::new(),
            is_resolving: false,
            turn: Arc::default(),
        }
    }

    pub(super) fn is_paused(&self) -> bool {
        self.is_resolving || self.in_flight.is_full()
    }
}
