//! What other tasks pass to a connection.

use ottla_protocol::record::Record;
use tokio::sync::mpsc;

use crate::fault::WriteError;
use crate::memory::Charge;
use crate::protocol::Receipt;

/// Each holds a [`Charge`], which bounds the inbox.
pub(crate) enum Mail {
    /// The outcome of a client's message.
    Written(Receipt, Result<(), WriteError>, Charge),
    /// A message for the temporary destination with this address.
    Temporary(String, Record, Charge),
}

pub(crate) type Inbox = mpsc::UnboundedSender<Mail>;
