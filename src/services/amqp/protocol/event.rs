//! What the peer asks for.

use bytes::Bytes;

use super::terminus::Attach;
use crate::codec::{Field, Value, descriptor};
use crate::fault::{Fault, Result};

/// Identifies a link. Unlike a handle, it is never used again.
pub(crate) type LinkId = u64;

#[derive(Debug)]
pub(crate) enum Event {
    /// A user and a password. The answer is `finish_sasl`.
    Authenticate(String, String),
    /// The answer is `accept_open`, `refuse_container` or `close`.
    Open {
        container: String,
        is_sole: bool,
    },
    /// The answer is `accept_link` or `refuse_link`.
    Attach(LinkId, Box<Attach>),
    /// A whole message has arrived. The caller must `settle` it.
    Transfer(Transfer),
    /// The credit of a link on which the port sends has changed.
    Flow(LinkId),
    Settle(Settlement),
    /// Links end, alone or with their session or connection. The answer is `finish_detach`.
    Detach {
        links: Vec<LinkId>,
        /// Whether a link is closed, which also ends its durable subscription.
        is_closed: bool,
        has_error: bool,
    },
    /// A message or an outcome of this transaction was dropped, so it must not commit.
    Doom(u64, Fault),
    /// The protocol has detached a link.
    LinkFailed(LinkId),
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum SaslCode {
    Ok = 0,
    Denied = 1,
    TryAgain = 4,
}

/// Identifies a message that has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Receipt {
    pub(crate) link: LinkId,
    /// `None` if the sender has settled the message, and so expects no outcome.
    pub(super) delivery: Option<u32>,
}

#[derive(Clone, Debug)]
pub(crate) struct Transfer {
    pub(crate) receipt: Receipt,
    pub(crate) payload: Bytes,
    pub(crate) transaction: Option<u64>,
}

/// The outcome of a message that the port has sent.
#[derive(Clone, Debug)]
pub(crate) struct Settlement {
    pub(crate) link: LinkId,
    pub(crate) tag: u64,
    pub(crate) outcome: Outcome,
    pub(crate) transaction: Option<u64>,
    /// The delivery id, if the peer waits for the port to `confirm` the outcome.
    pub(crate) unconfirmed: Option<u32>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Outcome {
    Accepted,
    /// The message is not to be delivered again.
    Rejected(Option<String>),
    /// The application has not seen the message.
    Released,
    /// The application has seen the message, and it is to be delivered again.
    Failed,
}

/// Returns the number of a transaction id. No transaction has the number 0.
pub(crate) fn transaction_number(id: Value<'_>) -> Result<u64> {
    let id = id.binary()?.unwrap_or_default();
    Ok(id.try_into().map_or(0, u64::from_be_bytes))
}

impl Outcome {
    /// Reads a delivery state, and returns its outcome and its transaction.
    pub(super) fn parse(state: Value<'_>) -> Result<(Option<Self>, Option<u64>)> {
        let [first, second] = state.fields();
        let outcome = match state.descriptor {
            None | Some(descriptor::RECEIVED) => return Ok((None, None)),
            Some(descriptor::TRANSACTIONAL_STATE) => {
                return Ok((Self::parse(second)?.0, Some(transaction_number(first)?)));
            }
            Some(descriptor::ACCEPTED) => Self::Accepted,
            Some(descriptor::REJECTED) => {
                let [condition, description] = first.fields();
                let reason = description.text()?.or(condition.text()?);
                // A range of deliveries copies the reason for each.
                Self::Rejected(reason.map(|it| it[..it.floor_char_boundary(256)].to_owned()))
            }
            Some(descriptor::MODIFIED) if second.flag()? => Self::Rejected(None),
            Some(descriptor::MODIFIED) if first.flag()? => Self::Failed,
            Some(descriptor::MODIFIED | descriptor::RELEASED) => Self::Released,
            Some(_) => return Err(Fault::malformed("A delivery state is unknown.")),
        };
        Ok((Some(outcome), None))
    }

    pub(super) const fn field(&self) -> Field<'static> {
        match self {
            Self::Accepted => Field::Described(descriptor::ACCEPTED, &[]),
            Self::Rejected(_) => Field::Described(descriptor::REJECTED, &[]),
            Self::Released => Field::Described(descriptor::RELEASED, &[]),
            Self::Failed => Field::Described(descriptor::MODIFIED, &[Field::Bool(true)]),
        }
    }
}
