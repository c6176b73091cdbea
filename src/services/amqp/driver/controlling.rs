//! Serves a client's requests to declare, commit and roll back transactions.

use super::transactions::{Locks, Transaction, commit, lost_lock, unknown};
use super::{Driver, Link};
use crate::codec::{Value, descriptor};
use crate::fault::WriteError;
use crate::fault::{Fault, Result, condition};
use crate::kafka::Acknowledgement;
use crate::message::Message;
use crate::protocol::{LinkId, Receipt, Settlement, Transfer, Verdict, transaction_number};
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

impl Driver {
    /// Serves a transfer on a controller's link.
    pub(super) fn control(&mut self, transfer: &Transfer) {
        if let Err(fault) = self.try_control(transfer) {
            self.common
                .protocol
                .settle(transfer.receipt, Verdict::Rejected(&fault));
        }
    }

    fn try_control(&mut self, transfer: &Transfer) -> Result<()> {
        let (receipt, command) = (
            transfer.receipt,
            Message::parse(&transfer.payload)?
                .only_body
                .described_content(),
        );
        let [id, fails]: [Value<'_>; 2] = command.fields();
        match command.descriptor {
            Some(descriptor::DECLARE) if id.is_null() => {
                let number = self
                    .transactions
                    .declare(receipt.link, &self.common.caller)?;
                self.common
                    .protocol
                    .settle(receipt, Verdict::Declared(number));
                Ok(())
            }
            Some(descriptor::DECLARE) => Err(Fault::unsupported(
                "Distributed (XA) transactions are not supported.",
            )),
            Some(descriptor::DISCHARGE) => {
                self.discharge(receipt, transaction_number(id)?, fails.flag()?)
            }
            _ => Err(Fault::malformed(
                "A coordinator accepts only declare and discharge.",
            )),
        }
    }

    /// Adds the outcome of a delivery to its transaction.
    pub(super) fn enlist(&mut self, settlement: Settlement) {
        let link = settlement.link;
        let Some(transaction) = settlement
            .transaction
            .and_then(|it| self.transactions.open.get_mut(&it))
        else {
            self.settle_as_failed(settlement);
            return self.fail_link(link, &unknown());
        };
        match self.links.get_mut(&link) {
            Some(Link::Queue(consumer)) => consumer.set_enlisted(settlement.tag, true),
            Some(Link::Buffered(consumer)) if !consumer.feed.is_browser() => {
                consumer.set_enlisted(settlement.tag, true)
            }
            _ => return,
        }
        transaction.settlements.push(settlement);
    }

    fn discharge(&mut self, receipt: Receipt, number: u64, fails: bool) -> Result<()> {
        if self.common.protocol.has_partial(number) {
            self.transactions.doom(
                number,
                &Fault::illegal("One of its messages is incomplete."),
            );
        }
        let Transaction {
            work,
            settlements,
            refusal,
            ..
        } = self.transactions.open.remove(&number).ok_or_else(unknown)?;
        self.transactions.discharging.insert((receipt.link, number));
        match refusal.map_or_else(|| self.locks_of(&settlements), Err) {
            _ if fails => self.conclude((receipt, number), settlements, false, None),
            Err(fault) => self.conclude((receipt, number), settlements, false, Some(fault)),
            Ok(locks) => {
                let committed = commit(
                    Arc::clone(&self.common.caller),
                    work,
                    locks,
                    self.common.origin,
                );
                self.start(committed, move |driver, committed| {
                    if let Err(WriteError::Unknown(fault)) = &committed {
                        driver.close_in_doubt(&fault.description);
                    }
                    let fault = committed
                        .err()
                        .map(|(WriteError::Refused(it) | WriteError::Unknown(it))| it);
                    driver.conclude((receipt, number), settlements, fault.is_none(), fault);
                });
            }
        }
        Ok(())
    }

    /// Ends the connection, because clients take any rejection of a commit for a rollback.
    fn close_in_doubt(&mut self, why: &str) {
        let why = format!("A transaction may or may not have been committed: {why}");
        self.close(&Fault::new(condition::INTERNAL_ERROR, why));
    }

    fn locks_of(&self, settlements: &[Settlement]) -> Result<Vec<Locks>> {
        let mut all = BTreeMap::new();
        for settlement in settlements {
            match self.links.get(&settlement.link) {
                Some(Link::Queue(consumer)) => {
                    let locks: &mut Locks = all
                        .entry(settlement.link)
                        .or_insert_with(|| (Arc::clone(consumer.reading()), Vec::new()));
                    locks.1.push((
                        Acknowledgement::Renew,
                        consumer.lock(settlement.tag).ok_or_else(lost_lock)?,
                    ));
                }
                Some(_) => {}
                None => return Err(lost_lock()),
            }
        }
        Ok(all.into_values().collect())
    }

    /// Applies a transaction's outcomes or fails its deliveries, and then answers its discharge.
    fn conclude(
        &mut self,
        (receipt, number): (Receipt, u64),
        settlements: Vec<Settlement>,
        is_committed: bool,
        fault: Option<Fault>,
    ) {
        let links: BTreeSet<_> = settlements.iter().map(|it| it.link).collect();
        for settlement in settlements {
            if is_committed {
                self.settle(settlement)
            } else {
                self.settle_as_failed(settlement)
            }
        }
        let acknowledged: Vec<_> = links
            .into_iter()
            .filter_map(|id| match self.links.get_mut(&id) {
                Some(Link::Queue(consumer)) => Some(consumer.acknowledged()),
                _ => None,
            })
            .collect();
        self.start(join_all(acknowledged), move |driver, applied| {
            if is_committed && applied.contains(&Ok(false)) {
                driver.close_in_doubt("The messages that it received may be delivered again.");
            }
            // Qpid JMS takes the condition amqp:transaction:rollback for an unknown outcome.
            let fault = fault.map(|it| {
                Fault::new(
                    it.condition,
                    format!("The transaction was rolled back: {}", it.description),
                )
            });
            driver.common.protocol.settle(
                receipt,
                fault.as_ref().map_or(Verdict::Accepted, Verdict::Rejected),
            );
            driver
                .transactions
                .discharging
                .remove(&(receipt.link, number));
            driver.common.mark(receipt.link);
        });
    }

    /// Rolls back the open transactions of a controller whose link ends.
    pub(super) fn roll_back_all(&mut self, controller: LinkId) {
        let ended: Vec<_> = self
            .transactions
            .open
            .extract_if(.., |_, it| it.controller == controller)
            .collect();
        for settlement in ended.into_iter().flat_map(|it| it.1.settlements) {
            self.settle_as_failed(settlement);
        }
    }

    /// Forgets all open transactions. Their deliveries are unsettled again.
    pub(super) fn abandon_transactions(&mut self) {
        for settlement in std::mem::take(&mut self.transactions.open)
            .into_values()
            .flat_map(|it| it.settlements)
        {
            match self.links.get_mut(&settlement.link) {
                Some(Link::Queue(consumer)) => consumer.set_enlisted(settlement.tag, false),
                Some(Link::Buffered(consumer)) => consumer.set_enlisted(settlement.tag, false),
                _ => {}
            }
        }
    }
}
