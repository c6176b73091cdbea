//! Finds the connection that owns a temporary destination, and passes messages to it.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ottla_base::sync::Mutex;

use crate::address::TEMPORARY_PREFIX;
use crate::fault::{Fault, Result, condition};
use crate::inbox::{Inbox, Mail};
use crate::memory::Account;
use crate::message::{Message, record_bytes};

const TEMPORARY_BYTES_MAX: usize = 32 << 20;

struct Owner {
    namespace: String,
    memory: Arc<Account>,
    inbox: Inbox,
}

#[derive(Default)]
pub(crate) struct Temporaries(Mutex<BTreeMap<String, Arc<Owner>>>);

/// A temporary destination, which accepts messages until this is dropped.
pub(crate) struct TemporaryEntry {
    all: Arc<Temporaries>,
    pub(crate) address: String,
}

impl Drop for TemporaryEntry {
    fn drop(&mut self) {
        let owner = self.all.0.lock().remove(&self.address);
        drop(owner);
    }
}

impl Temporaries {
    /// `name` must start with this broker's id and a colon, and be impossible to guess.
    pub(crate) fn create(
        self: &Arc<Self>,
        name: &str,
        namespace: &str,
        memory: &Arc<Account>,
        inbox: Inbox,
    ) -> TemporaryEntry {
        let address = format!("{TEMPORARY_PREFIX}{name}");
        let owner = Owner {
            namespace: namespace.to_owned(),
            memory: Account::new("A temporary destination", TEMPORARY_BYTES_MAX, Some(memory)),
            inbox,
        };
        self.0.lock().insert(address.clone(), Arc::new(owner));
        TemporaryEntry {
            all: Arc::clone(self),
            address,
        }
    }

    /// With an empty payload, only checks that the destination exists.
    pub(crate) fn send(
        &self,
        namespace: &str,
        address: &str,
        payload: &[u8],
        origin: u64,
        now: i64,
    ) -> Result<()> {
        let owner = self.0.lock().get(address).cloned();
        let gone = || {
            Fault::new(
                condition::NOT_FOUND,
                "The temporary destination has been deleted, its connection has ended, or its broker is offline.",
            )
        };
        let owner = owner
            .filter(|it| it.namespace == namespace)
            .ok_or_else(gone)?;
        if payload.is_empty() {
            return Ok(());
        }
        let payload = Bytes::copy_from_slice(payload);
        let record = Message::parse(&payload)?
            .to_record(&payload, origin, now)?
            .record;
        let value_bytes = record.value.as_ref().map_or(0, Bytes::len);
        let charge = owner
            .memory
            .try_charge(record_bytes(&record) + payload.len() - value_bytes)?;
        owner
            .inbox
            .send(Mail::Temporary(address.to_owned(), record, charge))
            .map_err(|_| gone())
    }
}
