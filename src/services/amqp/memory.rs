//! Counts the memory that clients make the port hold.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use crate::fault::{Fault, Result};

/// A limit on memory. What it counts also counts in its parent.
#[derive(Debug)]
pub(crate) struct Account {
    /// What the limit is for, as the subject of a sentence.
    name: &'static str,
    limit: usize,
    used: AtomicUsize,
    parent: Option<Arc<Account>>,
}

/// Memory that is counted until this is dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    account: Arc<Account>,
    bytes: usize,
}

impl Account {
    pub(crate) fn new(name: &'static str, limit: usize, parent: Option<&Arc<Self>>) -> Arc<Self> {
        Arc::new(Self {
            name,
            limit,
            used: 0.into(),
            parent: parent.cloned(),
        })
    }

    fn chain(&self) -> impl Iterator<Item = &Self> {
        std::iter::successors(Some(self), |it| it.parent.as_deref())
    }

    pub(crate) fn used(&self) -> usize {
        self.used.load(Relaxed)
    }

    /// Fails if `bytes` more would exceed a limit.
    pub(crate) fn check(&self, bytes: usize) -> Result<()> {
        match self.chain().find(|it| it.used() + bytes > it.limit) {
            Some(it) => Err(Fault::limit(format!(
                "{} may hold {} bytes, and that is used up.",
                it.name, it.limit
            ))),
            None => Ok(()),
        }
    }

    /// Fails if twice a limit is used.
    pub(crate) fn check_overdraft(&self) -> Result<()> {
        self.chain()
            .find(|it| it.used() / 2 > it.limit)
            .map_or(Ok(()), |it| it.check(0))
    }

    /// Returns whether the owner must wait. One that holds nothing never does, so all make progress.
    pub(crate) fn is_full(&self) -> bool {
        self.used() > 0 && self.chain().any(|it| it.used() >= it.limit)
    }

    /// Counts memory that is already in use.
    pub(crate) fn charge(self: &Arc<Self>, bytes: usize) -> Charge {
        let mut charge = Charge {
            account: Arc::clone(self),
            bytes: 0,
        };
        charge.set(bytes);
        charge
    }

    pub(crate) fn try_charge(self: &Arc<Self>, bytes: usize) -> Result<Charge> {
        self.check(bytes).map(|()| self.charge(bytes))
    }
}

impl Charge {
    pub(crate) fn set(&mut self, bytes: usize) {
        let change = bytes.wrapping_sub(std::mem::replace(&mut self.bytes, bytes));
        for account in self.account.chain().filter(|_| change != 0) {
            account.used.fetch_add(change, Relaxed);
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}
